//! The *outlet* of a connection to another broker, where arbiters leave the frames of their replicas.
//!
//! An arbiter writes a short frame itself if the socket is free and has no TLS. That saves a wake-up of the socket's
//! thread, which writes all other frames, the keepalives, and the rest of a frame that the kernel has not taken whole.
//! No lock is held during a write. So an arbiter never waits, and the thread waits for at most one system call.

use std::collections::{BTreeMap, VecDeque};
use std::io::{IoSlice, Write};
use std::net::TcpStream;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use metrics::Counter;
use millrace_cluster::sessions::{LinkId, OutgoingFrame, PeerStatus, QUEUE_BYTES};
use millrace_replica::SendBudget;
use millrace_types::BrokerId;
use parking_lot::{Mutex, RwLock};
use smallvec::SmallVec;
use tokio::sync::Notify;

/// The longest frame that an arbiter writes itself. A longer one would take a good part of a turn.
const SHORT_FRAME: usize = 64 << 10;

/// The memory of a queued frame besides its bytes.
const FRAME_COST: usize = 256;

/// The maximum number of buffers in one vectored write.
const CHUNKS_PER_WRITE: usize = 64;

/// The outlets of all connections.
#[derive(Debug)]
pub(crate) struct Outlets {
    outlets: RwLock<BTreeMap<LinkId, Arc<Outlet>>>,
    send_budget: Arc<SendBudget>,
    /// How often an outlet to each broker has overflowed.
    overflows: Mutex<BTreeMap<BrokerId, u64>>,
}

/// The outlet of one connection.
#[derive(Debug)]
pub(super) struct Outlet {
    broker: BrokerId,
    state: Mutex<State>,
    send_budget: Arc<SendBudget>,
    bytes_out: Counter,
    /// Wakes the connection's writer.
    pub(super) changed: Notify,
    /// Wakes the connection so that it ends.
    pub(super) ended: Notify,
}

/// The thread that may write to the socket now.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Writer {
    Nobody,
    Arbiter,
    /// An arbiter writes, and the socket's thread is next.
    ArbiterThenThread,
    #[default]
    Thread,
}

#[derive(Debug, Default)]
struct State {
    /// `None` with TLS.
    socket: Option<Arc<TcpStream>>,
    writer: Writer,
    /// The rest of a frame that an arbiter has begun to write.
    rest: VecDeque<Bytes>,
    frames: VecDeque<OutgoingFrame>,
    /// The bytes and the messages of `frames`.
    bytes: usize,
    messages: usize,
    /// Whether further frames are dropped.
    is_closed: bool,
}

impl Outlets {
    /// Records count as [leaving](SendBudget::leave) in `send_budget` until their frame is written or dropped.
    pub(crate) fn new(send_budget: Arc<SendBudget>) -> Self {
        Self { outlets: RwLock::default(), send_budget, overflows: Mutex::default() }
    }

    /// Adds the outlet of a new connection. The connection's thread may write until it calls [`Outlet::release`].
    pub(super) fn add(&self, link: LinkId, broker: BrokerId, bytes_out: Counter) -> Arc<Outlet> {
        let outlet = Arc::new(Outlet {
            broker,
            state: Mutex::default(),
            send_budget: Arc::clone(&self.send_budget),
            bytes_out,
            changed: Notify::new(),
            ended: Notify::new(),
        });
        self.outlets.write().insert(link, Arc::clone(&outlet));
        outlet
    }

    /// Removes the outlet of a connection that has ended.
    pub(super) fn remove(&self, link: LinkId) {
        let outlet = self.outlets.write().remove(&link);
        outlet.inspect(|outlet| outlet.close());
    }

    /// Sends a frame to `broker` after the earlier ones of its connection. It is lost if that has ended.
    pub(crate) fn send(&self, broker: BrokerId, link: LinkId, frame: OutgoingFrame) {
        let outlet = self.outlets.read().get(&link).cloned();
        let Some(outlet) = outlet else { return self.send_budget.arrive(broker, frame.load().1) };
        if !outlet.send(frame) {
            tracing::warn!(%broker, "the send queue to a peer is full: dropping its messages");
            *self.overflows.lock().entry(broker).or_default() += 1;
            outlet.close();
            outlet.ended.notify_one();
        }
    }

    /// Adds the outlets to `broker` to the `status` of its session, which knows only the queues of the core.
    pub(crate) fn complete(&self, broker: BrokerId, mut status: PeerStatus) -> PeerStatus {
        for outlet in self.outlets.read().values().filter(|outlet| outlet.broker == broker) {
            let state = outlet.state.lock();
            status.queued_bytes += state.bytes;
            status.queued_messages += state.messages;
        }
        status.overflows += self.overflows.lock().get(&broker).unwrap_or(&0);
        status
    }
}

impl Outlet {
    /// Lets arbiters write to `socket`, which must not block.
    pub(super) fn share(&self, socket: Arc<TcpStream>) {
        self.state.lock().socket = Some(socket);
    }

    /// Returns `false` if the queue is full. The connection must then end, so that both brokers notice the loss.
    fn send(&self, frame: OutgoingFrame) -> bool {
        let mut state = self.state.lock();
        let is_free = state.writer == Writer::Nobody && state.frames.is_empty() && state.rest.is_empty();
        if is_free
            && frame.size() <= SHORT_FRAME
            && let Some(socket) = state.socket.clone()
        {
            state.writer = Writer::Arbiter;
            drop(state);
            self.write(&socket, frame);
            return true;
        }
        let memory = state.bytes + frame.size() + state.frames.len() * FRAME_COST;
        if state.is_closed || (memory > QUEUE_BYTES && !state.frames.is_empty()) {
            self.send_budget.arrive(self.broker, frame.load().1);
            return state.is_closed;
        }
        state.bytes += frame.size();
        state.messages += frame.load().0;
        state.frames.push_back(frame);
        drop(state);
        // A writer looks for frames when it has finished.
        if is_free {
            self.changed.notify_one();
        }
        true
    }

    /// Writes as much of `frame` as the kernel takes. The socket's thread gets the rest, and so meets any error itself.
    fn write(&self, mut socket: &TcpStream, frame: OutgoingFrame) {
        self.send_budget.arrive(self.broker, frame.load().1);
        let mut rest: VecDeque<Bytes> = frame.seal().into_chunks().collect();
        let written = socket.write_vectored(&slices(&rest)).unwrap_or(0);
        advance(&mut rest, written);
        self.bytes_out.increment(written as u64);
        let mut state = self.state.lock();
        state.rest = rest;
        let has_work = state.writer == Writer::ArbiterThenThread || !state.rest.is_empty() || !state.frames.is_empty();
        state.writer = if has_work { Writer::Thread } else { Writer::Nobody };
        drop(state);
        if has_work {
            self.changed.notify_one();
        }
    }

    /// Waits until the socket's thread may write. Returns the bytes that it must write first.
    pub(super) async fn claim(&self) -> VecDeque<Bytes> {
        loop {
            if let Some(rest) = self.try_claim() {
                return rest;
            }
            self.changed.notified().await;
        }
    }

    fn try_claim(&self) -> Option<VecDeque<Bytes>> {
        let mut state = self.state.lock();
        if matches!(state.writer, Writer::Arbiter | Writer::ArbiterThenThread) {
            state.writer = Writer::ArbiterThenThread;
            return None;
        }
        state.writer = Writer::Thread;
        Some(std::mem::take(&mut state.rest))
    }

    /// Lets arbiters write again. Returns `false`, and changes nothing, if frames wait.
    pub(super) fn release(&self) -> bool {
        let mut state = self.state.lock();
        if state.frames.is_empty() {
            state.frames.shrink_to(CHUNKS_PER_WRITE);
            state.writer = Writer::Nobody;
        }
        state.frames.is_empty()
    }

    /// Takes the next frame, if its size passes `fits`.
    pub(super) fn pop_if(&self, fits: impl FnOnce(usize) -> bool) -> Option<OutgoingFrame> {
        let mut state = self.state.lock();
        let frame = state.frames.pop_front_if(|frame| fits(frame.size()))?;
        state.bytes -= frame.size();
        state.messages -= frame.load().0;
        self.send_budget.arrive(self.broker, frame.load().1);
        Some(frame)
    }

    /// Whether frames wait.
    pub(super) fn has_frames(&self) -> bool {
        !self.state.lock().frames.is_empty()
    }

    /// Drops the waiting frames, and all later ones.
    fn close(&self) {
        let mut state = self.state.lock();
        state.is_closed = true;
        state.bytes = 0;
        state.messages = 0;
        let _socket = state.socket.take();
        let frames = std::mem::take(&mut state.frames);
        drop(state);
        self.send_budget.arrive(self.broker, frames.iter().map(|frame| frame.load().1).sum());
    }
}

/// The first chunks, for a vectored write.
pub(super) fn slices(chunks: &VecDeque<Bytes>) -> SmallVec<[IoSlice<'_>; CHUNKS_PER_WRITE]> {
    chunks.iter().take(CHUNKS_PER_WRITE).map(|chunk| IoSlice::new(chunk)).collect()
}

/// Removes the first `written` bytes from `chunks`.
pub(super) fn advance(chunks: &mut VecDeque<Bytes>, mut written: usize) {
    while let Some(first) = chunks.pop_front_if(|first| first.len() <= written) {
        written -= first.len();
    }
    if let Some(first) = chunks.front_mut() {
        first.advance(written);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::net::TcpListener;

    use futures_util::FutureExt;

    use super::*;

    const PEER: BrokerId = BrokerId(2);

    /// The outlet of connection 1 with a free socket, and the socket's other end.
    fn connected() -> (Outlets, Arc<Outlet>, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        socket.set_nonblocking(true).unwrap();
        let outlets = Outlets::new(Arc::new(SendBudget::new(1)));
        let outlet = outlets.add(1, PEER, Counter::noop());
        outlet.share(Arc::new(socket));
        assert!(outlet.release());
        (outlets, outlet, listener.accept().unwrap().0)
    }

    fn frame(byte: u8, len: usize) -> OutgoingFrame {
        Bytes::from(vec![byte; len]).into()
    }

    fn is_woken(outlet: &Outlet) -> bool {
        outlet.changed.notified().now_or_never().is_some()
    }

    #[test]
    fn a_short_frame_wakes_no_thread_and_never_overtakes_a_long_one() {
        let (outlets, outlet, mut peer) = connected();
        outlets.send(PEER, 1, frame(1, 3));
        let mut received = [0; 3];
        peer.read_exact(&mut received).unwrap();
        assert_eq!((received, is_woken(&outlet)), ([1; 3], false));

        outlets.send(PEER, 1, frame(2, SHORT_FRAME + 1));
        outlets.send(PEER, 1, frame(3, 3));
        assert!(is_woken(&outlet) && outlet.try_claim().is_some() && !outlet.release());
        let sizes: Vec<usize> = std::iter::from_fn(|| outlet.pop_if(|_| true)).map(|frame| frame.size()).collect();
        assert_eq!(sizes, [SHORT_FRAME + 1, 3]);
        outlets.send(PEER, 1, frame(4, 3));
        assert!(outlet.has_frames(), "the thread still writes");
    }

    #[test]
    fn the_thread_gets_the_rest_of_a_frame_that_the_kernel_has_not_taken() {
        let (outlets, outlet, mut peer) = connected();
        let mut sent = 0;
        while !is_woken(&outlet) {
            outlets.send(PEER, 1, frame(7, 50_001));
            sent += 50_001;
        }
        outlets.send(PEER, 1, frame(8, 1));
        let rest: usize = outlet.try_claim().unwrap().iter().map(Bytes::len).sum();
        assert!(rest > 0 && outlet.has_frames());
        outlets.remove(1);
        let mut received = Vec::new();
        peer.read_to_end(&mut received).unwrap();
        assert_eq!(received.len() + rest, sent);
    }

    #[test]
    fn a_keepalive_is_next_after_the_write_that_is_under_way() {
        let (outlets, outlet, _peer) = connected();
        let socket = outlet.state.lock().socket.clone().unwrap();
        outlet.state.lock().writer = Writer::Arbiter;
        assert!(outlet.try_claim().is_none());
        outlet.write(&socket, frame(1, 1));
        outlets.send(PEER, 1, frame(2, 1));
        assert!(is_woken(&outlet) && outlet.has_frames(), "the next arbiter leaves the socket to the thread");
        assert!(outlet.try_claim().is_some());
    }

    #[test]
    fn a_full_outlet_ends_its_connection() {
        let (outlets, outlet, _peer) = connected();
        let megabyte = frame(0, 1 << 20);
        (0..255).for_each(|_| outlets.send(PEER, 1, megabyte.clone()));
        assert_eq!(outlets.complete(PEER, PeerStatus::default()).queued_bytes, 255 << 20);
        assert!(outlet.ended.notified().now_or_never().is_none());
        (0..2).for_each(|_| outlets.send(PEER, 1, megabyte.clone()));
        assert!(outlet.ended.notified().now_or_never().is_some());
        let status = outlets.complete(PEER, PeerStatus::default());
        assert_eq!((status.queued_bytes, status.overflows), (0, 1));
    }
}
