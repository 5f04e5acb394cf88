//! The memory that a [`Socket`] reserves for its requests and responses (`docs/design/process.md#memory`).
//!
//! When a connection needs a new buffer, it takes the first of these kinds that is available:
//!
//! 1. Its own memory: up to 4 KiB, with TLS one record more, unless two such buffers hold unanswered requests. So
//!    heartbeats and fetches never wait for other clients.
//! 2. *Spare* memory, which is the main pool while at most half of it is in use: up to 64 KiB for several requests, or
//!    the next part of a larger one. That takes few reads, and no copies.
//! 3. Exactly the whole request from a pool, after a wait if necessary. The request then needs no further memory, so
//!    waiting connections cannot block each other.
//!
//! Further rules keep clients from holding request memory that others need:
//!
//! - A connection that a quota mutes leaves the queues. It keeps only the bytes that it has received, or the buffer of
//!   a request that it has begun to read.
//! - A decoded request needs memory beside its buffer. It counts as 512 bytes, 600 more for each partition of a
//!   Produce, and the size of its recompressed batches. When that sum reaches 8 KiB on a connection, it is charged to
//!   the pool of the connection's buffer, even if that overdraws the pool. While the main pool is overdrawn, an owner
//!   without room is limited to one request at a time on each connection.
//! - While others wait for a pool, a client that holds memory of that pool must keep sending, or it is disconnected.
//!   The minimum is 64 KiB in 10 s in the main pool, and 1 MiB in 2 s in the other two.
//! - While more than an eighth of the main pool is in use, a connection frees its empty buffer at once, instead of
//!   keeping it for the next request.
//! - An HTTP body above 16 KiB reserves four times its length in the main pool, up to 4 MiB, and waits until that much
//!   is free. The wait, the transfer and the request's handler may take 90 s in all.
//!
//! When the pool `responses` runs short, the broker reacts in three ways:
//!
//! - Waiting fetches may take half of the pool. A fetch for which its owner has no room is answered without waiting for
//!   records. Its connection is then not read for half a second, since the client would fetch again at once. A waiting
//!   fetch is ended in the same way if other clients wait for the memory of its request buffer.
//! - While more than half of the pool is used, the broker slows each owner that holds at least as much as it may still
//!   add. Such an owner's connection is not read while it has unsent responses, and is closed if its client receives
//!   less than 1 MiB in 2 s.
//! - A connection whose responses do not fit is closed.

use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

use actix_rt::task::JoinHandle;
use bytes::Bytes;
use millrace_node::connection::ConnectionLoad;
use millrace_pools::{Charge, Owner};

use super::Socket;
use crate::net::frame::{FrameError, FrameReader};
use crate::net::memory::{Accounts, ClientMemory, Progress};
use crate::net::pool::Reservation;

/// The most uncounted buffers of a connection that hold unanswered requests.
const FREE_BUFFERS: usize = 2;

/// The state of requests, and responses, belong to the connection's own memory up to this size.
const FREE_BYTES: usize = 8 << 10;

/// The reservations of one socket.
#[derive(Debug)]
pub(super) struct SocketMemory {
    all: Arc<ClientMemory>,
    /// Nothing is reserved before [`Socket::charge_to`] has named the owner.
    accounts: Accounts,
    /// That of the reader's buffer. The smallest buffers have none.
    current: Option<Reservation>,
    /// Whether that buffer is for one frame only. Its memory is not spare, so others may be waiting for it.
    is_exact: bool,
    /// The numbers of frames: all that were read, those before the current buffer, and the answered ones.
    frames: u64,
    earlier: u64,
    answered: u64,
    /// The earlier buffers with unanswered frames, each with the number of frames up to its last one.
    retired: VecDeque<(u64, Option<Reservation>)>,
    wait: Option<Wait>,
    /// Whether reading goes on when a request is answered.
    awaits_response: bool,
    /// For the state of the unanswered requests, that of a waiting fetch, and the queued responses.
    state: Option<Reservation>,
    fetch: Option<(Reservation, Charge)>,
    responses: Option<Reservation>,
    /// The memory of the queued responses, unless more were queued since it was counted.
    pub(super) queued: Option<usize>,
    pub(super) received: Progress,
    pub(super) sent: Progress,
}

/// The next steps that a connection's memory asks for.
#[derive(Debug, Default)]
pub(crate) struct MemoryActions {
    /// Reading can go on, although no byte has arrived.
    pub(crate) may_read: bool,
    /// The waiting fetch must be answered.
    pub(crate) ends_fetch: bool,
}

/// A request that waits for memory.
struct Wait {
    granted: Rc<Cell<Option<Reservation>>>,
    task: JoinHandle<()>,
}

impl std::fmt::Debug for Wait {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Wait")
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl SocketMemory {
    pub(super) fn new(all: Arc<ClientMemory>) -> Self {
        Self {
            accounts: all.accounts(&Owner::Broker),
            all,
            current: None,
            is_exact: false,
            frames: 0,
            earlier: 0,
            answered: 0,
            retired: VecDeque::new(),
            wait: None,
            awaits_response: false,
            state: None,
            fetch: None,
            responses: None,
            queued: None,
            received: Progress::default(),
            sent: Progress::default(),
        }
    }

    /// Moves the unhandled bytes into a new buffer of `capacity` bytes, for which `reservation` was made.
    fn replace(&mut self, reader: &mut FrameReader, capacity: usize, reservation: Option<Reservation>) {
        reader.reallocate(capacity);
        let old = std::mem::replace(&mut self.current, reservation);
        if self.frames > self.earlier.max(self.answered) {
            self.retired.push_back((self.frames, old));
        }
        self.earlier = self.frames;
        self.is_exact = false;
    }

    fn replace_exactly(&mut self, reader: &mut FrameReader, reservation: Reservation) {
        self.replace(reader, reservation.bytes(), Some(reservation));
        self.is_exact = true;
    }

    /// Takes the memory for which a request has waited, if it is granted.
    fn end_wait(&mut self, reader: &mut FrameReader) {
        if let Some(reservation) = self.wait.as_ref().and_then(|wait| wait.granted.take()) {
            self.wait = None;
            self.replace_exactly(reader, reservation);
        }
    }

    /// Gives up the reader's buffer, if its unhandled bytes fit into an uncounted one.
    pub(super) fn shrink(&mut self, reader: &mut FrameReader) {
        let (unhandled, _) = reader.progress();
        if unhandled <= reader.smallest() {
            self.replace(reader, unhandled, None);
        }
    }

    /// Notes that `reader` has returned a frame.
    pub(super) fn frame_read(&mut self, reader: &mut FrameReader) {
        self.frames += 1;
        self.received.rest();
        if self.is_exact {
            self.shrink(reader);
        }
    }

    /// Whether responses must be taken before further requests are read.
    pub(super) fn lacks_room_for_responses(&self) -> bool {
        self.accounts.responses.crowds()
    }

    /// Whether the next request must wait for a response, because the state of requests has overdrawn the main pool.
    pub(super) fn must_await_response(&mut self) -> bool {
        let must = self.frames > self.answered && self.accounts.main.is_overdrawn();
        self.awaits_response |= must;
        must
    }

    /// The reservations of all buffers, the newest first.
    fn buffers(&self) -> impl Iterator<Item = &Reservation> {
        self.current.iter().chain(self.retired.iter().rev().filter_map(|(_, reservation)| reservation.as_ref()))
    }

    /// Frees the buffers of answered requests, and counts the state of the others. That is known only after they are
    /// decoded, so it holds up later requests in the same pool. Returns whether a request was answered.
    fn follow(&mut self, load: &ConnectionLoad) -> bool {
        let before = std::mem::replace(&mut self.answered, self.frames.saturating_sub(load.requests as u64));
        self.retired.drain(..self.retired.partition_point(|(frames, _)| *frames <= self.answered));
        let bytes = load.memory / FREE_BYTES * FREE_BYTES;
        if bytes != self.state.as_ref().map_or(0, Reservation::bytes) {
            self.state = (bytes > 0).then(|| match self.buffers().next() {
                Some(buffer) => buffer.charge_beside(bytes),
                None => self.accounts.main.charge(bytes),
            });
        }
        self.answered > before
    }

    /// Counts the waiting fetch. Returns whether it must end, because it does not fit or others wait for its buffer.
    fn ends_fetch(&mut self, load: &ConnectionLoad) -> bool {
        let needed = Some(load.fetch_memory).filter(|bytes| *bytes > FREE_BYTES);
        if needed != self.fetch.as_ref().map(|(held, _)| held.bytes()) {
            self.fetch = None;
            self.fetch = needed.and_then(|bytes| self.accounts.try_fetch(bytes));
        }
        let is_awaited = |(_, held): &(u64, Option<Reservation>)| held.as_ref().is_some_and(Reservation::is_awaited);
        (needed.is_some() && self.fetch.is_none()) || (load.fetches > 0 && self.retired.iter().any(is_awaited))
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }
}

impl Socket {
    /// Charges all further reservations to `owner`.
    pub(crate) fn charge_to(&self, owner: &Owner) {
        let own = &mut *self.reserved.borrow_mut();
        own.accounts = own.all.accounts(owner);
    }

    /// Gives up the memory for bytes that have not arrived, since a quota keeps the broker from reading them.
    ///
    /// A begun request keeps an exact buffer. That is not spare memory, so it must not wait for more later.
    pub(crate) fn release_unused(&self) {
        let reader = &mut *self.reader.borrow_mut();
        let own = &mut *self.reserved.borrow_mut();
        own.wait = None;
        let (Some(held), (unhandled, _)) = (&own.current, reader.progress()) else { return };
        if unhandled <= reader.smallest() {
            own.shrink(reader);
        } else if !own.is_exact && unhandled < held.bytes() / 2 {
            let smaller = held.charge_beside(unhandled);
            own.replace(reader, unhandled, Some(smaller));
        }
    }

    /// Gives `reader` room for the next read, or returns `false` and wakes the actor later.
    pub(super) fn make_room(
        self: &Rc<Self>,
        reader: &mut FrameReader,
        own: &mut SocketMemory,
    ) -> Result<bool, FrameError> {
        own.end_wait(reader);
        if own.is_waiting() {
            return Ok(false);
        }
        let Some(wanted) = reader.wanted()?.filter(|_| !own.is_exact) else { return Ok(true) };
        let has_free = own.retired.iter().filter(|(_, reservation)| reservation.is_none()).count() < FREE_BUFFERS;
        let smallest = reader.smallest();
        let least = reader.least()?;
        // The buffers of a client that has not logged in have a limit of their own.
        if self.restricted.get() || (wanted <= smallest && has_free) {
            own.replace(reader, wanted, None);
        } else if let Some(spare) = own.accounts.main.try_spare(wanted) {
            own.replace(reader, wanted, Some(spare));
        } else if reader.has_capacity() {
            // An announced length alone must not reserve memory.
        } else if least <= smallest {
            own.awaits_response = !has_free;
            if has_free {
                own.replace(reader, smallest, None);
            }
            return Ok(has_free);
        } else if let Some(reservation) = own.accounts.main.try_reserve(least) {
            own.replace_exactly(reader, reservation);
        } else {
            own.shrink(reader);
            own.wait = Some(self.wait_for(own, least, reader.progress().1));
            return Ok(false);
        }
        Ok(true)
    }

    fn wait_for(self: &Rc<Self>, own: &SocketMemory, bytes: usize, missing: usize) -> Wait {
        let all = Arc::clone(&own.all);
        let main = own.accounts.main.clone();
        let granted = Rc::new(Cell::new(None));
        let slot = Rc::clone(&granted);
        let stream = Arc::clone(&self.stream);
        let socket = Rc::downgrade(self);
        let task = actix_rt::spawn(async move {
            let reservation = all.reserve(&main, bytes, missing, &stream).await;
            if let Some(socket) = socket.upgrade() {
                socket.has_left.set(reservation.is_none());
                slot.set(reservation);
                socket.has_memory.set(true);
                socket.interest_changed.notify_one();
            }
        });
        Wait { granted, task }
    }

    /// Frees and reserves memory after a turn, which has left the requests of `load` unanswered.
    ///
    /// The socket fails if its responses do not fit, or if its client is too slow with memory that others need.
    pub(crate) fn settle(&self, load: &ConnectionLoad) -> MemoryActions {
        if self.restricted.get() {
            return MemoryActions::default();
        }
        let is_clients_turn = self.starved.get() || self.is_congested();
        let reader = &mut *self.reader.borrow_mut();
        let own = &mut *self.reserved.borrow_mut();
        own.end_wait(reader);
        let may_read = own.follow(load) && std::mem::take(&mut own.awaits_response);
        // The client would repeat its fetch at once, so it is not read until the next check.
        let ends_fetch = own.ends_fetch(load) && !self.is_paused.replace(true);
        let is_between_frames = reader.progress().0 == 0;
        if is_between_frames
            && own.current.is_some()
            && is_clients_turn
            && own.all.main.pool.used() > own.all.main.pool.size() / 8
        {
            own.shrink(reader);
        }
        let stalls = match own.current.as_ref().filter(|_| is_clients_turn && !is_between_frames && own.wait.is_none())
        {
            Some(held) => own.received.is_behind(own.all.pace(held), self.clock.instant()) && held.is_awaited(),
            None => {
                own.received.rest();
                false
            }
        };
        let refusal = self.reserve_responses(own).or_else(|| stalls.then_some("it sends a request too slowly"));
        if let Some(reason) = refusal.filter(|_| !self.broken.replace(true)) {
            let client = self.stream.peer_addr().ok().map(tracing::field::display);
            let owner = own.accounts.main.owner();
            tracing::warn!(client, %owner, reason, "closed a client for lack of memory; see memory.budget.bytes");
            own.all.count_closed();
        }
        let is_measured = own.received.is_measured() || own.sent.is_measured();
        let is_measured =
            is_measured || self.is_paused.get() || (load.fetches > 0 && own.retired.iter().any(|old| old.1.is_some()));
        if !self.is_measured.replace(is_measured) && is_measured {
            self.interest_changed.notify_one();
        }
        MemoryActions { may_read, ends_fetch }
    }

    /// The memory of the unsent responses, if they need a reservation.
    fn unsent_memory(&self, own: &mut SocketMemory) -> Option<usize> {
        let queued = || self.out.borrow().iter().map(owned_bytes).sum();
        Some(*own.queued.get_or_insert_with(queued) + self.unsent_records()).filter(|bytes| *bytes > FREE_BYTES)
    }

    /// Reserves spare memory for responses that wait for another turn. Returns false if there is none. They must then
    /// go to the kernel at once, since their client has given no reason to close it.
    pub(super) fn keep_responses(&self) -> bool {
        let own = &mut *self.reserved.borrow_mut();
        let Some(needed) = self.unsent_memory(own).filter(|_| !self.restricted.get()) else { return true };
        if own.responses.as_ref().map(Reservation::bytes) != Some(needed) {
            own.responses = None;
            own.responses = own.accounts.responses.try_spare(needed);
        }
        if own.responses.is_none() {
            own.queued = None;
        }
        own.responses.is_some()
    }

    /// Returns the reason to close the connection, if there is one.
    fn reserve_responses(&self, own: &mut SocketMemory) -> Option<&'static str> {
        let needed = if self.is_drained() || self.broken.get() { None } else { self.unsent_memory(own) };
        if needed != own.responses.as_ref().map(Reservation::bytes) {
            own.responses = None;
            own.responses = needed.and_then(|bytes| own.accounts.responses.try_reserve(bytes));
        }
        match &own.responses {
            None if needed.is_some() => {
                own.accounts.responses.count_refusal();
                Some("its responses do not fit")
            }
            Some(held) => {
                let is_behind = self.blocked.get() && own.sent.is_behind(own.all.pace(held), self.clock.instant());
                (is_behind && own.accounts.responses.crowds()).then_some("it reads its responses too slowly")
            }
            None => {
                own.sent.rest();
                None
            }
        }
    }
}

/// The memory that a chunk of a response keeps in use. A large one that has other owners is a part of a mapped segment,
/// or of a cache with a bound of its own.
fn owned_bytes(chunk: &Bytes) -> usize {
    size_of::<Bytes>() + if chunk.is_unique() || chunk.len() < 4 << 10 { chunk.len() } else { 0 }
}
