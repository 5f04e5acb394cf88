//! A client's non-blocking socket: reads request frames and writes queued responses.
//!
//! The connection's actor does all reading and writing during its turns. A helper task only waits until the socket is
//! ready, and wakes the actor. So a request that arrives while the arbiter is busy is read, handled and answered with a
//! single wake-up.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::rc::Rc;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use millrace_node::wire::Frame;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::Notify;

use super::arriving::{AGAIN, Arrival};
use super::frame::{FrameError, FrameReader};
use crate::clock::Clock;

/// The limit on a connection's unsent response bytes. Above it, the broker reads no further requests from the client.
const WRITE_BOUND: usize = 4 << 20;

/// The maximum number of bytes read in one turn, so that other actors of the arbiter can run.
const READ_PER_TURN: usize = 4 << 20;

/// The maximum number of chunks in one write.
const CHUNKS_PER_WRITE: usize = 64;

/// The result of a read.
#[derive(Debug)]
pub(crate) enum Incoming {
    /// A complete frame.
    Frame(Bytes),
    /// No complete frame yet; the actor is woken when more bytes arrive.
    Nothing,
    /// No complete frame yet, but this turn has used up its read budget.
    Enough,
    /// The client has closed the connection, or the socket has failed.
    Ended,
    /// The length prefix is invalid.
    Invalid(FrameError),
}

/// A client's socket.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: Arc<TcpStream>,
    reader: RefCell<FrameReader>,
    arrival: RefCell<Arrival>,
    clock: Clock,
    /// Whether reading is paused because large requests have reached the broker's memory limit.
    waits_for_room: Cell<bool>,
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
    /// Wraps `stream`. Frames above `max_frame` bytes are rejected, and `arrival` tracks the memory of large frames.
    pub(crate) fn new(stream: TcpStream, max_frame: usize, arrival: Arrival, clock: Clock) -> Rc<Self> {
        let stream = Arc::new(stream);
        arrival.share_socket(Arc::clone(&stream));
        Rc::new(Self {
            stream,
            reader: RefCell::new(FrameReader::new(max_frame)),
            arrival: RefCell::new(arrival),
            clock,
            waits_for_room: Cell::new(false),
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

    /// Whether the unsent responses exceed their limit. If so, no more requests are read until the client catches up.
    pub(crate) fn is_congested(&self) -> bool {
        self.out_bytes.get() > WRITE_BOUND
    }

    /// Whether all bytes were written to the kernel.
    pub(crate) fn is_drained(&self) -> bool {
        self.out_bytes.get() == 0
    }

    /// Whether the socket has failed.
    pub(crate) fn is_broken(&self) -> bool {
        self.broken.get()
    }

    /// Reads the next frame.
    pub(crate) fn receive(&self) -> Incoming {
        let (mut reader, mut arrival) = (self.reader.borrow_mut(), self.arrival.borrow_mut());
        loop {
            match reader.next() {
                Ok(Some(frame)) => {
                    arrival.end();
                    return Incoming::Frame(frame);
                }
                Ok(None) => {}
                Err(error) => return Incoming::Invalid(error),
            }
            let (arrived, missing) = reader.progress();
            let starved = self.starved.get();
            if starved || self.read_this_turn.get() > READ_PER_TURN {
                arrival.note(arrived, missing, || self.clock.instant());
                return if starved { Incoming::Nothing } else { Incoming::Enough };
            }
            if !arrival.may_read(arrived, missing, || self.clock.instant()) {
                self.waits_for_room.set(true);
                self.interest_changed.notify_one();
                return Incoming::Nothing;
            }
            let room = match reader.room() {
                Ok(room) => room,
                Err(error) => return Incoming::Invalid(error),
            };
            match self.stream.try_read_buf(room) {
                Ok(0) => return Incoming::Ended,
                Ok(count) => {
                    self.read_this_turn.set(self.read_this_turn.get() + count);
                    self.count(count);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.starved.set(true);
                    self.interest_changed.notify_one();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => return Incoming::Ended,
            }
        }
    }

    /// Queues a frame to be sent.
    pub(crate) fn enqueue(&self, frame: Frame) {
        self.out_bytes.set(self.out_bytes.get() + frame.len());
        self.out.borrow_mut().extend(frame.into_chunks());
    }

    /// Writes queued responses until the kernel's buffer is full, and resets the read budget. Called after each turn.
    pub(crate) fn flush(&self) {
        self.read_this_turn.set(0);
        let mut out = self.out.borrow_mut();
        while !out.is_empty() && !self.blocked.get() {
            let mut slices = [IoSlice::new(&[]); CHUNKS_PER_WRITE];
            let count = out
                .iter()
                .take(CHUNKS_PER_WRITE)
                .zip(&mut slices)
                .map(|(chunk, slice)| *slice = IoSlice::new(chunk))
                .count();
            match self.stream.try_write_vectored(slices.get(..count).unwrap_or(&[])) {
                Ok(written) => {
                    self.count(written);
                    self.out_bytes.set(self.out_bytes.get().saturating_sub(written));
                    discard(&mut out, written);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.blocked.set(true);
                    self.interest_changed.notify_one();
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    self.broken.set(true);
                    return;
                }
            }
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
        if moved == 0 {
            self.reader.borrow_mut().release();
        }
        Some(moved)
    }

    /// Calls `wake` whenever a read or write that had to wait can be retried. Returns only if the socket fails.
    pub(crate) async fn wait_ready(self: Rc<Self>, wake: impl Fn()) {
        loop {
            if self.waits_for_room.replace(false) {
                tokio::time::sleep(AGAIN).await;
                wake();
            }
            let interest = match (self.starved.get(), self.blocked.get()) {
                (true, true) => Interest::READABLE | Interest::WRITABLE,
                (true, false) => Interest::READABLE,
                (false, true) => Interest::WRITABLE,
                (false, false) => {
                    self.interest_changed.notified().await;
                    continue;
                }
            };
            let ready = tokio::select! {
                ready = self.stream.ready(interest) => ready,
                () = self.interest_changed.notified() => continue,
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
