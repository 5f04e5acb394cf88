//! One connection to another broker: reads and writes frames, and sends periodic keepalives.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::pending;
use std::io::{self, IoSlice};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures_util::FutureExt;
use millrace_cluster::sessions::{
    IncomingFrame, LinkId, MAX_FRAME, OutgoingFrame, PeerEvent, SessionsEvent, UNREPORTED_BYTES, frame_size,
    is_keepalive, keepalive_frame,
};
use millrace_types::BrokerId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::yield_now;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::common::PeerContext;
use super::handoff::{Budget, SocketEvent};
use super::stream::PeerStream;
use super::tls::advice::advice;
use super::tls::{PeerCertificate, PeerTls};
use crate::clock::Clock;
use crate::metrics::peer_tls::PEER_PLAIN_CONNECTIONS;
use crate::net::frame::FrameReader;

/// How long a closing connection may take to send its queued frames.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The limit on unsent bytes in the kernel's socket buffer.
///
/// The sessions actor counts those bytes as already sent. With a larger buffer on a slow network, frames could wait
/// there for seconds without the actor noticing.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 256 << 10;

/// The writer checks for a due keepalive after this many bytes, or after one longer frame.
const KEEPALIVE_BYTES: usize = 256 << 10;

/// A connection lets the other connections run after it has read or written this many bytes. Otherwise a broker that
/// catches up could delay their records and keepalives.
const TURN_BYTES: usize = 256 << 10;

/// The maximum number of buffers in one vectored write.
const CHUNKS_PER_WRITE: usize = 64;

/// `TCP_USER_TIMEOUT`: how long sent bytes may stay unacknowledged before the kernel closes the connection.
const USER_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether and how a connection has been asked to close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseRequest {
    /// The connection stays open.
    Open,
    /// Close after sending the queued frames. The sessions actor requested the close, so it is not notified.
    Drain,
    /// Reset at once, and notify the sessions.
    GiveUp,
}

/// One connection to another broker. The sessions actor addresses it by its `LinkId`.
pub(super) struct Link {
    pub(super) id: LinkId,
    broker: BrokerId,
    out: RefCell<VecDeque<OutgoingFrame>>,
    keepalive: Cell<Option<Duration>>,
    end: Cell<CloseRequest>,
    /// Wakes the writer when a frame is queued or an end is requested.
    changed: Notify,
    ended: Notify,
    budget: Arc<Budget>,
    /// The certificate of the other broker; `None` without TLS.
    certified: RefCell<Option<PeerCertificate>>,
}

impl Link {
    /// A connection with `broker`.
    pub(super) fn new(id: LinkId, broker: BrokerId) -> Rc<Self> {
        Rc::new(Self {
            id,
            broker,
            out: RefCell::default(),
            keepalive: Cell::new(None),
            end: Cell::new(CloseRequest::Open),
            changed: Notify::new(),
            ended: Notify::new(),
            budget: Arc::default(),
            certified: RefCell::default(),
        })
    }

    /// Queues a frame to be sent after the earlier ones.
    pub(super) fn write(&self, frame: OutgoingFrame) {
        if self.end.get() == CloseRequest::Open {
            self.out.borrow_mut().push_back(frame);
            self.changed.notify_one();
        }
    }

    /// Sends a keepalive now, and then at this interval.
    pub(super) fn keep_alive(&self, every: Duration) {
        // A timer needs an interval above zero.
        self.keepalive.set(Some(every.max(Duration::from_millis(1))));
        self.changed.notify_one();
    }

    /// Closes the connection once the queued frames are sent.
    pub(super) fn close(&self) {
        self.finish(CloseRequest::Drain);
    }

    /// Resets the connection, and notifies the sessions.
    pub(super) fn give_up(&self) {
        self.finish(CloseRequest::GiveUp);
    }

    fn finish(&self, end: CloseRequest) {
        if self.end.get() == CloseRequest::Open {
            self.end.set(end);
            self.changed.notify_one();
            self.ended.notify_one();
        }
    }

    /// Resets the connection if the key or CA behind the other broker's certificate has been removed. Returns whether
    /// the certificate had to be verified again, which is the case once after each change of the keys or CAs.
    pub(super) fn end_if_distrusted(&self, tls: &PeerTls) -> bool {
        let verdict = self.certified.borrow_mut().as_mut().and_then(|certified| tls.verify_again(certified));
        if verdict == Some(false) {
            tracing::info!(peer = %self.broker, "ending a peer connection: its cluster key or CA has been removed");
            self.give_up();
        }
        verdict.is_some()
    }

    /// Serves the connection until it ends. Calls `forget` before the sessions actor learns of the end.
    pub(super) async fn run(&self, common: &PeerContext, stream: PeerStream, forget: impl FnOnce()) {
        match stream {
            PeerStream::Plain(mut stream) => {
                self.watch(common, &stream);
                let plain = metrics::gauge!(PEER_PLAIN_CONNECTIONS);
                plain.increment(1);
                self.serve(common, stream.split(), forget).await;
                plain.decrement(1);
            }
            PeerStream::Tls(secured) => {
                let (socket, certified) = *secured;
                self.watch(common, socket.get_ref().0.get_ref());
                self.certified.replace(Some(certified));
                self.serve(common, tokio::io::split(socket), forget).await;
            }
        }
    }

    fn watch(&self, common: &PeerContext, stream: &TcpStream) {
        if let Err(error) = common.ends.add(self.id, self.broker, stream) {
            tracing::debug!(broker = %self.broker, %error, "cannot duplicate a peer socket to poll for disconnects");
        }
    }

    async fn serve(
        &self,
        common: &PeerContext,
        halves: (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
        forget: impl FnOnce(),
    ) {
        let (read, write) = halves;
        let ended = {
            let mut writing = pin!(self.writing(common, write));
            let (ended, wrote) = tokio::select! {
                () = self.ended.notified() => (Ok(()), false),
                ended = self.reading(common, read) => (ended, false),
                ended = &mut writing => (ended, true),
            };
            if self.end.get() == CloseRequest::Drain && !wrote {
                let _late = tokio::time::timeout(CLOSE_TIMEOUT, writing).await;
            }
            ended
        };
        if let Err(error) = &ended {
            tracing::debug!(broker = %self.broker, connection = self.id, %error, "a peer connection has ended");
            // In TLS 1.3 the dialing end learns only after its handshake that its certificate was refused.
            if let Some(why) = advice(error) {
                tracing::warn!(broker = %self.broker, why, "a TLS connection with another broker has failed");
            }
        }
        if self.end.get() != CloseRequest::Drain {
            // Requests for leaders now wait until the sessions actor has handled the close, and name no dead leader.
            common.directory.note_disconnect(common.clock.instant(), self.broker);
        }
        forget();
        if self.end.get() != CloseRequest::Drain {
            self.tell(common, PeerEvent::Closed { connection: self.id });
        }
    }

    /// Seals only a few queued frames into `chunks` at a time, so that a keepalive can be sent in between.
    fn next_chunks(&self, chunks: &mut VecDeque<Bytes>) {
        let mut out = self.out.borrow_mut();
        let mut bytes = 0;
        while let Some(frame) = out.pop_front_if(|frame| bytes == 0 || bytes + frame.size() <= KEEPALIVE_BYTES) {
            bytes += frame.size();
            chunks.extend(frame.seal().into_chunks());
        }
    }

    fn tell(&self, common: &PeerContext, event: PeerEvent) {
        common.arrivals.push(SessionsEvent::Peer { broker: self.broker, event });
    }

    /// Passes received frames to the sessions actor, starting with any already buffered in `reader`.
    ///
    /// A keepalive is passed on only if it is the connection's first frame. The actor does not need the others: every
    /// read is already reported to it as a sign of life, even in the middle of a long frame.
    async fn reading(&self, common: &PeerContext, mut read: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut turn = TurnBudget::default();
        let mut reader = FrameReader::new(MAX_FRAME);
        reader.trust();
        let mut greeted = false;
        loop {
            while let Some(frame) = next_frame(&mut reader)? {
                if greeted && is_keepalive(&frame) {
                    continue;
                }
                greeted = true;
                self.budget.room().await;
                let frame = IncomingFrame::from(frame);
                let charge = Some(self.budget.charge(frame.memory()));
                let event = PeerEvent::Frame { connection: self.id, frame };
                common.arrivals.push(SocketEvent { event: SessionsEvent::Peer { broker: self.broker, event }, charge });
            }
            self.budget.room().await;
            let count = read_some(&mut read, &mut reader, common).await?;
            if count == 0 {
                return Ok(());
            }
            common.arrivals.progress(self.id, self.broker, common.clock.instant());
            turn.spend(count).await;
        }
    }

    /// Writes frames and keepalives until a close has been requested and all queued frames are sent.
    async fn writing(&self, common: &PeerContext, mut write: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut turn = TurnBudget::default();
        let mut chunks: VecDeque<Bytes> = VecDeque::new();
        let mut beat: Option<Interval> = None;
        let mut tick = 0;
        let mut unreported = 0;
        let mut due = false;
        loop {
            if let (None, Some(every)) = (&beat, self.keepalive.get()) {
                beat = Some(beats(common.clock, every));
                due = true;
            }
            let mut is_due = || beat.as_mut().is_some_and(|beat| beat.tick().now_or_never().is_some());
            if std::mem::take(&mut due) || is_due() {
                tick += 1;
                // The sessions actor did not queue this keepalive, so its bytes are not reported to the actor as
                // written.
                write.write_all(&keepalive_frame(tick)).await?;
            }
            self.next_chunks(&mut chunks);
            while !chunks.is_empty() {
                let written = write_some(&mut write, &mut chunks).await?;
                common.meters.bytes_out.increment(written as u64);
                unreported += written;
                if unreported >= UNREPORTED_BYTES {
                    self.tell(
                        common,
                        PeerEvent::Written { connection: self.id, bytes: std::mem::take(&mut unreported) },
                    );
                }
                turn.spend(written).await;
            }
            // TLS keeps encrypted bytes that the kernel has not taken, and sends them only with a later write or flush.
            write.flush().await?;
            if !self.out.borrow().is_empty() {
                continue;
            }
            if self.end.get() != CloseRequest::Open {
                return write.shutdown().await;
            }
            tokio::select! {
                () = self.changed.notified() => {}
                () = next_beat(&mut beat) => due = true,
            }
        }
    }
}

/// Counts the bytes that one direction of a connection has handled since it last let the other connections run.
#[derive(Default)]
struct TurnBudget {
    bytes: usize,
}

impl TurnBudget {
    async fn spend(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_add(bytes);
        if self.bytes >= TURN_BYTES {
            self.bytes = 0;
            yield_now().await;
        }
    }
}

async fn next_beat(beat: &mut Option<Interval>) {
    match beat {
        Some(beat) => drop(beat.tick().await),
        None => pending().await,
    }
}

/// Returns the keepalive timer. Its ticks are aligned across connections, so an idle broker wakes once for all of them.
/// Missed ticks are skipped.
fn beats(clock: Clock, every: Duration) -> Interval {
    let now = clock.instant().as_micros();
    let period = u64::try_from(every.as_micros()).unwrap_or(u64::MAX).max(1);
    let mut timer = interval(every);
    timer.set_missed_tick_behavior(MissedTickBehavior::Skip);
    timer.reset_after(Duration::from_micros(period - now % period));
    timer
}

/// Sets the socket options of a connection to another broker.
pub(super) fn prepare(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    #[cfg(target_os = "linux")]
    socket2::SockRef::from(stream).set_tcp_notsent_lowat(UNSENT_BYTES)?;
    // TCP doubles its pause after each lost retransmission, so an outage of 1.7 s would last for 3.3 s and end the
    // session. With this option, the first pauses of a connection with few bytes in flight stay short. It only helps,
    // and some sandboxes lack it.
    #[cfg(target_os = "linux")]
    let _optional = socket2::SockRef::from(stream).set_tcp_thin_linear_timeouts(true);
    millrace_storage::platform::set_user_timeout(std::os::fd::AsFd::as_fd(stream), USER_TIMEOUT)
}

/// Returns the next frame, or `None` if it is incomplete. The length is validated before memory is allocated.
fn next_frame(reader: &mut FrameReader) -> io::Result<Option<Bytes>> {
    let invalid = |error: &dyn std::fmt::Display| io::Error::new(io::ErrorKind::InvalidData, error.to_string());
    if let Some(prefix) = reader.prefix() {
        frame_size(prefix, true).map_err(|error| invalid(&error))?;
    }
    reader.next().map_err(|error| invalid(&error))
}

/// Reads the available bytes; returns 0 when the other end has closed.
async fn read_some(
    read: &mut (impl AsyncRead + Unpin),
    reader: &mut FrameReader,
    common: &PeerContext,
) -> io::Result<usize> {
    let room = reader.room().map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))?;
    let count = read.read_buf(room).await?;
    common.meters.bytes_in.increment(count as u64);
    Ok(count)
}

/// Writes as many bytes as the kernel takes, and removes them from `chunks`.
async fn write_some(write: &mut (impl AsyncWrite + Unpin), chunks: &mut VecDeque<Bytes>) -> io::Result<usize> {
    let mut slices = [IoSlice::new(&[]); CHUNKS_PER_WRITE];
    let count = chunks.iter().zip(&mut slices).map(|(chunk, slice)| *slice = IoSlice::new(chunk)).count();
    let written = write.write_vectored(slices.get(..count).unwrap_or(&[])).await?;
    if written == 0 {
        return Err(io::ErrorKind::WriteZero.into());
    }
    let mut left = written;
    while let Some(first) = chunks.front_mut() {
        if first.len() > left {
            first.advance(left);
            break;
        }
        left -= first.len();
        chunks.pop_front();
    }
    Ok(written)
}
