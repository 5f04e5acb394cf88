//! A client's non-blocking socket: reads request frames and writes queued responses.
//!
//! The connection's actor does all reading and writing during its turns. A helper task only waits until the socket is
//! ready, and wakes the actor. So a request that arrives while the arbiter is busy is read, handled and answered with a
//! single wake-up.
//!
//! A client that holds memory which others need must keep a *pace*: it must send its request, or read its responses, at
//! a minimum rate. Otherwise it is disconnected. The module `reserved` has the rates and the accounts of that memory.

mod encrypted;
mod reserved;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use futures_util::future::OptionFuture;
use millrace_node::wire::Frame;
use millrace_storage::send_mapped;
use millrace_types::Instant;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::frame::{FrameError, FrameReader};
use super::hang_up::HangUp;
use super::memory::ClientMemory;
use super::presence::IdleClientState;
use super::records::HANDSHAKE;
use crate::clock::Clock;
use encrypted::TlsState;
use reserved::SocketMemory;

/// The limit on a connection's unsent response bytes. Above it, the broker reads no further requests from the client.
const WRITE_BOUND: usize = 4 << 20;

/// The most bytes of one read. With TLS, they stay in the CPU's cache between the kernel and the cipher.
const READ_SIZE: usize = 256 << 10;

/// The most bytes of one write. The kernel would go on for as long as a fast client reads. Smaller writes cost more.
const WRITE_SIZE: usize = 512 << 10;

/// From this size on, a copy costs more than a system call of its own.
const LARGE_CHUNK: usize = 128 << 10;

/// The most bytes read in one turn of a client that has not logged in. Its memory is checked only between turns.
const RESTRICTED_READ_PER_TURN: usize = 64 * 1024;

/// The maximum number of chunks in one write.
const CHUNKS_PER_WRITE: usize = 64;

/// How often the pace of a client that holds memory is checked.
const PROGRESS_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The result of a read.
#[derive(Debug)]
pub(crate) enum ReadOutcome {
    /// A complete frame.
    Frame(Bytes),
    /// No complete frame yet; the actor is woken when more bytes arrive.
    Nothing,
    /// No complete frame yet, but this turn has used up its read budget.
    Enough,
    /// The client has closed the connection, or the socket has failed.
    Ended,
    /// The length prefix or a TLS record is invalid.
    Invalid(FrameError),
}

/// A client's socket.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: Arc<TcpStream>,
    reader: RefCell<FrameReader>,
    /// Set when a TLS handshake is complete.
    tls: OnceCell<Box<RefCell<TlsState>>>,
    /// Whether the client has yet to log in.
    restricted: Cell<bool>,
    /// The memory that is reserved for the requests and responses of this client.
    reserved: RefCell<SocketMemory>,
    clock: Clock,
    /// Whether a request has got the memory for which it waited, and the actor does not know that yet.
    has_memory: Cell<bool>,
    /// Whether the actor is woken every [`PROGRESS_CHECK_INTERVAL`]. It then checks the client's pace, reads again
    /// after a pause, or ends a waiting fetch whose memory others need.
    is_measured: Cell<bool>,
    /// Whether nothing is read until the next such check. A fetch was answered early for lack of memory, and the client
    /// would repeat it at once.
    is_paused: Cell<bool>,
    /// Whether the client has left in the middle of a request that waits for memory.
    has_left: Cell<bool>,
    read_this_turn: Cell<usize>,
    out: RefCell<VecDeque<Bytes>>,
    out_bytes: Cell<usize>,
    /// Whether the kernel's receive buffer was empty at the last read.
    starved: Cell<bool>,
    /// Whether the kernel's write buffer is full.
    blocked: Cell<bool>,
    broken: Cell<bool>,
    interest_changed: Notify,
    /// Bytes received and sent since the last idle check (sweep).
    moved: Cell<u64>,
    sweep: Cell<bool>,
}

impl Socket {
    /// Wraps `stream`. Frames above `max_frame` bytes are rejected.
    pub(crate) fn new(
        stream: TcpStream,
        max_frame: usize,
        memory: Arc<ClientMemory>,
        hang_up: &HangUp,
        clock: Clock,
    ) -> Rc<Self> {
        let stream = Arc::new(stream);
        hang_up.share(Arc::clone(&stream));
        Rc::new(Self {
            stream,
            reader: RefCell::new(FrameReader::new(max_frame)),
            tls: OnceCell::new(),
            restricted: Cell::new(false),
            reserved: RefCell::new(SocketMemory::new(memory)),
            clock,
            has_memory: Cell::new(false),
            is_measured: Cell::new(false),
            is_paused: Cell::new(false),
            has_left: Cell::new(false),
            read_this_turn: Cell::new(0),
            out: RefCell::default(),
            out_bytes: Cell::new(0),
            starved: Cell::new(false),
            blocked: Cell::new(false),
            broken: Cell::new(false),
            interest_changed: Notify::new(),
            moved: Cell::new(0),
            sweep: Cell::new(false),
        })
    }

    /// Returns the TCP connection. Only a TLS handshake may read or write it, since that would disturb the frames.
    pub(crate) fn tcp(&self) -> &TcpStream {
        &self.stream
    }

    /// Applies the limits of a client that has not logged in. Its frames have at most `max_frame` bytes, and get no
    /// memory in advance. It must take each response before its next request is read.
    pub(crate) fn restrict(&self, max_frame: usize) {
        self.set_limits(true, max_frame);
    }

    /// Lifts the limits of [`Socket::restrict`].
    pub(crate) fn admit(&self, max_frame: usize) {
        self.set_limits(false, max_frame);
    }

    fn set_limits(&self, is_restricted: bool, max_frame: usize) {
        self.restricted.set(is_restricted);
        let reader = &mut self.reader.borrow_mut();
        reader.limit(max_frame);
        reader.set_frugal(is_restricted);
        self.reserved.borrow_mut().shrink(reader);
    }

    pub(crate) fn is_restricted(&self) -> bool {
        self.restricted.get()
    }

    /// Returns the approximate bytes of the read buffer and the unsent responses.
    pub(crate) fn memory(&self) -> usize {
        self.reader.borrow().memory() + self.out_bytes.get()
    }

    /// Whether the next bytes look like the start of a TLS handshake, although the socket has no TLS (security S20).
    pub(crate) fn has_unexpected_tls(&self) -> bool {
        self.tls.get().is_none() && matches!(self.reader.borrow().prefix(), Some([HANDSHAKE, 3, 0..=4, _]))
    }

    /// Makes the socket count as failed, so that its actor closes it in its next turn.
    pub(crate) fn abandon(&self) {
        self.broken.set(true);
    }

    /// Whether the unsent responses exceed their limit. If so, no more requests are read until the client catches up.
    pub(crate) fn is_congested(&self) -> bool {
        let is_strict = || self.restricted.get() || self.reserved.borrow().lacks_room_for_responses();
        self.out_bytes.get() > WRITE_BOUND || (!self.is_drained() && is_strict())
    }

    /// Whether a request waits for memory.
    pub(crate) fn waits_for_memory(&self) -> bool {
        self.reserved.borrow().is_waiting()
    }

    /// Whether all bytes were written to the kernel.
    pub(crate) fn is_drained(&self) -> bool {
        self.out_bytes.get() == 0
    }

    /// Whether the kernel may take more bytes. If it does not, the actor is woken when that changes.
    pub(crate) fn can_write(&self) -> bool {
        !self.blocked.get() && !self.broken.get()
    }

    /// Whether the socket has failed.
    pub(crate) fn is_broken(&self) -> bool {
        self.broken.get()
    }

    /// Checks whether the client has closed the connection, without reading from it.
    pub(crate) fn presence(&self) -> IdleClientState {
        IdleClientState::of(&*self.stream, self.reader.borrow().progress().0)
    }

    /// Reads the next frame, in a turn that should end at `turn_end`.
    pub(crate) fn receive(self: &Rc<Self>, turn_end: Instant) -> ReadOutcome {
        let mut reader = self.reader.borrow_mut();
        let mut reserved = self.reserved.borrow_mut();
        let mut tls = self.tls.get().map(|tls| tls.borrow_mut());
        if self.has_left.get() {
            return ReadOutcome::Ended;
        }
        if self.is_paused.get() || (!self.restricted.get() && reserved.must_await_response()) {
            return ReadOutcome::Nothing;
        }
        loop {
            match reader.next() {
                Ok(Some(frame)) => {
                    reserved.frame_read(&mut reader);
                    return ReadOutcome::Frame(frame);
                }
                Ok(None) => {}
                Err(error) => return ReadOutcome::Invalid(error),
            }
            if let Some(end) = tls.as_ref().and_then(|tls| tls.end()) {
                return end;
            }
            if self.starved.get() {
                return ReadOutcome::Nothing;
            }
            let read = self.read_this_turn.get();
            let is_late = read >= READ_SIZE && self.clock.instant() >= turn_end;
            if is_late || (self.restricted.get() && read > RESTRICTED_READ_PER_TURN) {
                return ReadOutcome::Enough;
            }
            let room = match self.make_room(&mut reader, &mut reserved) {
                Ok(true) => reader.buffer(),
                Ok(false) => return ReadOutcome::Nothing,
                Err(error) => return ReadOutcome::Invalid(error),
            };
            let result = self.stream.try_read_buf(&mut room.limit(READ_SIZE));
            match result {
                Ok(0) => return ReadOutcome::Ended,
                Ok(count) => {
                    let overhead = tls.as_mut().map_or(0, |tls| tls.decrypt(&mut reader, count));
                    self.read_this_turn.set(self.read_this_turn.get() + count + overhead);
                    reserved.received.add(count);
                    self.count(count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.starved.set(true);
                    self.interest_changed.notify_one();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return ReadOutcome::Ended,
            }
        }
    }

    /// Queues a frame to be sent.
    pub(crate) fn enqueue(&self, frame: Frame) {
        self.out_bytes.set(self.out_bytes.get() + frame.len());
        self.out.borrow_mut().extend(frame.into_chunks());
        // `queued` caches the memory of the queued responses, which must now be counted again.
        self.reserved.borrow_mut().queued = None;
    }

    /// Writes one piece of the queued responses, and more until `turn_end`. Resets the read budget. Called after each
    /// turn.
    pub(crate) fn flush(&self, mut turn_end: Instant) {
        self.read_this_turn.set(0);
        loop {
            match self.tls.get() {
                Some(tls) => self.flush_encrypted(&mut tls.borrow_mut()),
                None => self.flush_plain(),
            }
            if self.is_drained() || !self.can_write() {
                return;
            }
            if self.clock.instant() >= turn_end {
                // The turn is over. The remaining responses wait for the next one, if there is memory to keep them.
                if self.keep_responses() {
                    return;
                }
                // There is none, and the client could be closed for responses that do not fit, although it reads them.
                // So the writing goes on without a deadline, until all is written or the kernel takes no more.
                turn_end = Instant::NEVER;
            }
        }
    }

    fn flush_plain(&self) {
        let mut out = self.out.borrow_mut();
        if out.is_empty() || !self.can_write() {
            return;
        }
        match self.write_piece(&out) {
            Ok(written) => {
                self.count_sent(written);
                self.out_bytes.set(self.out_bytes.get().saturating_sub(written));
                discard(&mut out, written);
            }
            Err(error) => self.write_failed(&error),
        }
    }

    /// Sends a large chunk from its file if it has one. Otherwise writes the chunks before the next large one.
    fn write_piece(&self, out: &VecDeque<Bytes>) -> io::Result<usize> {
        if let Some(chunk) = out.front().filter(|chunk| chunk.len() >= LARGE_CHUNK) {
            // The inner division gives the fewest pieces of at most `2 * LARGE_CHUNK` bytes, and the outer one makes
            // them equally long. So the last piece is still a large chunk, and needs no copy either.
            let piece = &chunk[..chunk.len().div_ceil(chunk.len().div_ceil(2 * LARGE_CHUNK))];
            let sent = self.stream.try_io(Interest::WRITABLE, || send_mapped(self.stream.as_fd(), piece))?;
            if sent > 0 {
                return Ok(sent);
            }
        }
        let mut slices = [IoSlice::new(&[]); CHUNKS_PER_WRITE];
        let mut count = 0;
        let mut room = WRITE_SIZE;
        for (chunk, slice) in out.iter().zip(&mut slices) {
            if room == 0 || (count > 0 && chunk.len() >= LARGE_CHUNK) {
                break;
            }
            let length = chunk.len().min(room);
            *slice = IoSlice::new(&chunk[..length]);
            count += 1;
            room -= length;
        }
        self.stream.try_write_vectored(&slices[..count])
    }

    fn write_failed(&self, error: &io::Error) {
        match error.kind() {
            io::ErrorKind::WouldBlock => {
                self.blocked.set(true);
                self.interest_changed.notify_one();
            }
            io::ErrorKind::Interrupted => {}
            _ => self.broken.set(true),
        }
    }

    /// Marks an idle check (sweep) as due. The actor performs it in its next turn, by calling [`Socket::take_sweep`].
    pub(crate) fn sweep_requested(&self) {
        self.sweep.set(true);
    }

    /// Performs a pending idle check (sweep): returns the bytes received and sent since the previous check, and frees
    /// an empty read buffer if there was no traffic. Returns `None` if no check was requested.
    pub(crate) fn take_sweep(&self) -> Option<u64> {
        if !self.sweep.replace(false) {
            return None;
        }
        let moved = self.moved.replace(0);
        if moved == 0 && self.reader.borrow().progress().0 == 0 {
            self.reserved.borrow_mut().shrink(&mut self.reader.borrow_mut());
        }
        Some(moved)
    }

    /// Calls `wake` whenever a read or write that had to wait can be retried. Returns only if the socket fails.
    pub(crate) async fn wait_ready(self: Rc<Self>, wake: impl Fn()) {
        let mut check = None;
        loop {
            if self.has_memory.replace(false) {
                wake();
            }
            let interest = match (self.starved.get(), self.blocked.get()) {
                (true, true) => Some(Interest::READABLE | Interest::WRITABLE),
                (true, false) => Some(Interest::READABLE),
                (false, true) => Some(Interest::WRITABLE),
                (false, false) => None,
            };
            // The time of a check stays, however often the actor is woken before it.
            check = self
                .is_measured
                .get()
                .then(|| check.unwrap_or_else(|| Box::pin(tokio::time::sleep(PROGRESS_CHECK_INTERVAL))));
            let ready = tokio::select! {
                Some(ready) = OptionFuture::from(interest.map(|interest| self.stream.ready(interest))) => ready,
                () = self.interest_changed.notified() => continue,
                Some(()) = OptionFuture::from(check.as_mut()) => {
                    check = None;
                    self.is_paused.set(false);
                    wake();
                    continue;
                }
            };
            match ready {
                Ok(ready) => {
                    if ready.is_readable() || ready.is_read_closed() {
                        self.starved.set(false);
                    }
                    if ready.is_writable() || ready.is_write_closed() {
                        self.blocked.set(false);
                    }
                }
                Err(_) => {
                    self.broken.set(true);
                    return wake();
                }
            }
            wake();
        }
    }

    fn count_sent(&self, bytes: usize) {
        self.reserved.borrow_mut().sent.add(bytes);
        self.count(bytes);
    }

    fn count(&self, bytes: usize) {
        self.moved.set(self.moved.get().saturating_add(bytes as u64));
    }
}

/// Drops the first `written` bytes.
fn discard(out: &mut VecDeque<Bytes>, mut written: usize) {
    while let Some(first) = out.front_mut() {
        if first.len() > written {
            first.advance(written);
            return;
        }
        written -= first.len();
        out.pop_front();
    }
}

#[cfg(test)]
mod tests;
