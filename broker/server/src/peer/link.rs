//! One connection to another broker: reads and writes frames, and sends periodic keepalives.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::pending;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use millrace_cluster::sessions::{
    IncomingFrame, LinkId, MAX_FRAME, OutgoingFrame, PeerEvent, SessionsEvent, UNREPORTED_BYTES, frame_size,
    is_keepalive, keepalive_frame,
};
use millrace_types::BrokerId;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::yield_now;
use tokio::time::{Interval, MissedTickBehavior, interval};

use super::common::PeerContext;
use super::deliveries::Deliveries;
use super::outlet::{self, Outlet};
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

/// `TCP_USER_TIMEOUT`: how long sent bytes may stay unacknowledged before the kernel closes the connection.
const USER_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether and how a connection has been asked to close.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CloseRequest {
    /// The connection stays open.
    Open,
    /// Close after sending the queued frames. The sessions actor requested the close, so it is not notified.
    Drain,
    /// Reset at once, and notify the sessions. A full outlet has the same effect.
    GiveUp,
}

/// One connection to another broker. The sessions actor addresses it by its `LinkId`.
pub(super) struct Link {
    pub(super) id: LinkId,
    broker: BrokerId,
    /// The frames of the sessions actor.
    out: RefCell<VecDeque<OutgoingFrame>>,
    /// The frames of the arbiters.
    outlet: Arc<Outlet>,
    keepalive: Cell<Option<Duration>>,
    end: Cell<CloseRequest>,
    /// The certificate of the other broker; `None` without TLS.
    certified: RefCell<Option<PeerCertificate>>,
}

impl Link {
    /// A connection with `broker`.
    pub(super) fn new(id: LinkId, broker: BrokerId, outlet: Arc<Outlet>) -> Rc<Self> {
        Rc::new(Self {
            id,
            broker,
            out: RefCell::default(),
            outlet,
            keepalive: Cell::new(None),
            end: Cell::new(CloseRequest::Open),
            certified: RefCell::default(),
        })
    }

    /// Queues a frame to be sent after the earlier ones.
    pub(super) fn write(&self, frame: OutgoingFrame) {
        if self.end.get() == CloseRequest::Open {
            self.out.borrow_mut().push_back(frame);
            self.outlet.changed.notify_one();
        }
    }

    /// Sends a keepalive now, and then at this interval.
    pub(super) fn keep_alive(&self, every: Duration) {
        // A timer needs an interval above zero.
        self.keepalive.set(Some(every.max(Duration::from_millis(1))));
        self.outlet.changed.notify_one();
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
            self.outlet.changed.notify_one();
            self.outlet.ended.notify_one();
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
                if let Some(second) = self.watch(common, &stream) {
                    self.outlet.share(second);
                }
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

    /// Lets other threads poll the socket for its end. Returns its duplicate.
    fn watch(&self, common: &PeerContext, stream: &TcpStream) -> Option<Arc<std::net::TcpStream>> {
        let second = common.ends.add(self.id, self.broker, stream);
        second
            .inspect_err(|error| tracing::debug!(broker = %self.broker, %error, "cannot duplicate a peer socket"))
            .ok()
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
                () = self.outlet.ended.notified() => (Ok(()), false),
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

    fn tell(&self, common: &PeerContext, event: PeerEvent) {
        common.arrivals.push(SessionsEvent::Peer { broker: self.broker, event });
    }

    /// Passes received frames on.
    ///
    /// A keepalive is passed on only if it is the connection's first frame. The sessions actor does not need the
    /// others: every read is already reported to it as a sign of life, even in the middle of a long frame.
    async fn reading(&self, common: &PeerContext, mut read: impl AsyncRead + Unpin) -> io::Result<()> {
        let mut turn = TurnBudget::default();
        let mut reader = FrameReader::new(MAX_FRAME);
        reader.trust();
        let mut greeted = false;
        let mut deliveries = Deliveries::new(common, self.id, self.broker);
        loop {
            while let Some(frame) = next_frame(&mut reader)? {
                if greeted && is_keepalive(&frame) {
                    continue;
                }
                greeted = true;
                deliveries.room().await;
                deliveries.pass_on(IncomingFrame::from(frame)).await;
            }
            deliveries.room().await;
            let count = read_some(&mut read, &mut reader, common).await?;
            if count == 0 {
                return Ok(());
            }
            common.arrivals.progress(self.id, self.broker, common.clock.instant());
            turn.spend(count).await;
        }
    }

    /// Writes frames and keepalives until a close has been requested and all queued frames are sent.
    ///
    /// The frames of the sessions actor and those of the outlet take turns, so that neither waits for the other's backlog.
    async fn writing(&self, common: &PeerContext, mut write: impl AsyncWrite + Unpin) -> io::Result<()> {
        let mut turn = TurnBudget::default();
        let mut beat: Option<Interval> = None;
        let mut tick = 0;
        let mut unreported = 0;
        let mut due = false;
        let mut is_turn_of_outlet = false;
        let count = |written: usize| common.meters.bytes_out.increment(written as u64);
        // The sessions actor learns only of the bytes that it has queued itself.
        let mut report = |written: usize| {
            count(written);
            unreported += written;
            if unreported >= UNREPORTED_BYTES {
                self.tell(common, PeerEvent::Written { connection: self.id, bytes: std::mem::take(&mut unreported) });
            }
        };
        loop {
            write_all(&mut write, self.outlet.claim().await, &mut turn, count).await?;
            if let (None, Some(every)) = (&beat, self.keepalive.get()) {
                beat = Some(beats(common.clock, every));
                due = true;
            }
            let mut is_due = || beat.as_mut().is_some_and(|beat| beat.tick().now_or_never().is_some());
            if std::mem::take(&mut due) || is_due() {
                tick += 1;
                write.write_all(&keepalive_frame(tick)).await?;
            }
            is_turn_of_outlet = self.out.borrow().is_empty() || (!is_turn_of_outlet && self.outlet.has_frames());
            if is_turn_of_outlet {
                write_all(&mut write, seal_some(|fits| self.outlet.pop_if(fits)), &mut turn, count).await?;
            } else {
                let chunks = seal_some(|fits| self.out.borrow_mut().pop_front_if(|frame| fits(frame.size())));
                write_all(&mut write, chunks, &mut turn, &mut report).await?;
            }
            // TLS keeps encrypted bytes that the kernel has not taken, and sends them only with a later write or flush.
            write.flush().await?;
            if !self.out.borrow().is_empty() {
                continue;
            }
            if self.end.get() != CloseRequest::Open && !self.outlet.has_frames() {
                return write.shutdown().await;
            }
            if !self.outlet.release() {
                continue;
            }
            tokio::select! {
                () = self.outlet.changed.notified() => {}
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
    let written = write.write_vectored(&outlet::slices(chunks)).await?;
    if written == 0 {
        return Err(io::ErrorKind::WriteZero.into());
    }
    outlet::advance(chunks, written);
    Ok(written)
}

/// Writes all `chunks`, and calls `report` with the bytes of each write.
async fn write_all(
    write: &mut (impl AsyncWrite + Unpin),
    mut chunks: VecDeque<Bytes>,
    turn: &mut TurnBudget,
    mut report: impl FnMut(usize),
) -> io::Result<()> {
    while !chunks.is_empty() {
        let written = write_some(write, &mut chunks).await?;
        report(written);
        turn.spend(written).await;
    }
    Ok(())
}

/// Seals only a few frames at a time, so that a keepalive can be sent in between. `pop_if` takes the next frame if its
/// size passes the test.
fn seal_some(mut pop_if: impl FnMut(&dyn Fn(usize) -> bool) -> Option<OutgoingFrame>) -> VecDeque<Bytes> {
    let mut chunks = VecDeque::new();
    let mut bytes = 0;
    while let Some(frame) = pop_if(&|size| bytes == 0 || bytes + size <= KEEPALIVE_BYTES) {
        bytes += frame.size();
        chunks.extend(frame.seal().into_chunks());
    }
    chunks
}
