//! The queues from other threads to one arbiter.
//!
//! *Parcels* are messages and orders from other threads. An arbiter sends them in batches, so one turn of a sending
//! actor costs one lock and at most one wake-up. A parcel that is a call (a request that expects an answer) is refused
//! when too many calls are queued. Other parcels are always accepted, since they result from work already admitted.
//!
//! *Completions* come from the storage threads over a bounded channel. A storage thread blocks while the channel is
//! full, but an arbiter never blocks, so the two cannot deadlock.

pub mod countdown;
pub mod parcel;
pub(crate) mod placement;

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use crossbeam_channel::{Receiver, Sender, bounded};
use futures_util::Stream;
use futures_util::task::AtomicWaker;
use millrace_node::host::Message;
use parking_lot::Mutex;

use self::parcel::{Completion, Parcel};

/// The inbox refuses further calls (requests that expect an answer) once this many are queued. Other messages are not
/// limited.
pub const PARCEL_BOUND: usize = 65_536;

/// The capacity of the completion queue. Storage threads block while it is full.
pub const COMPLETION_BOUND: usize = 16_384;

/// The capacity to which an emptied message buffer shrinks, to free the memory that a burst has used. For example, the
/// loss of a broker creates a message for each of thousands of partitions.
const KEPT_CAPACITY: usize = 2_048;

#[derive(Debug, Default)]
struct Parcels {
    queue: Vec<Parcel>,
    /// The number of calls sent to this inbox, accepted or not, since the arbiter last drained it.
    calls: usize,
}

/// The inbox of one arbiter.
#[derive(Debug)]
pub struct Inbox {
    parcels: Mutex<Parcels>,
    completed: Sender<Completion>,
    completions: Receiver<Completion>,
    waker: AtomicWaker,
    woken: AtomicBool,
}

impl Inbox {
    /// An empty inbox.
    pub(crate) fn new() -> Arc<Self> {
        let (completed, completions) = bounded(COMPLETION_BOUND);
        Arc::new(Self {
            parcels: Mutex::default(),
            completed,
            completions,
            waker: AtomicWaker::new(),
            woken: AtomicBool::new(false),
        })
    }

    /// Queues a parcel even if the inbox is full. Calls must go through `send_batch` instead, which enforces the limit.
    pub fn send(&self, parcel: Parcel) {
        self.parcels.lock().queue.push(parcel);
        self.wake();
    }

    /// Moves the parcels of `batch` into the inbox, in order. Returns the calls that were refused because the inbox is
    /// full.
    pub(crate) fn send_batch(&self, batch: &mut Vec<Parcel>) -> Vec<Message> {
        let (mut parcels, mut refused) = (self.parcels.lock(), Vec::new());
        for parcel in batch.drain(..) {
            let is_call = matches!(&parcel, Parcel::Message(message) if message.caller().is_some());
            parcels.calls += usize::from(is_call);
            match parcel {
                Parcel::Message(call) if is_call && parcels.calls > PARCEL_BOUND => refused.push(call),
                parcel => parcels.queue.push(parcel),
            }
        }
        drop(parcels);
        self.wake();
        batch.shrink_to(KEPT_CAPACITY);
        refused
    }

    /// Queues the completion of a storage job, and blocks while the queue is full. Call it only on storage threads.
    pub(crate) fn complete(&self, completion: Completion) {
        // The send cannot fail, since the inbox itself owns the receiver.
        let _sent = self.completed.send(completion);
        self.wake();
    }

    /// Moves all queued parcels, in order, to `into`, which must be empty.
    pub(crate) fn take_parcels(&self, into: &mut Vec<Parcel>) {
        debug_assert!(into.is_empty());
        into.shrink_to(KEPT_CAPACITY);
        let mut parcels = self.parcels.lock();
        parcels.calls = 0;
        std::mem::swap(&mut parcels.queue, into);
    }

    /// Returns the next queued storage completion.
    pub(crate) fn take_completion(&self) -> Option<Completion> {
        self.completions.try_recv().ok()
    }

    /// Returns the numbers of queued calls and of queued storage completions. Other parcels have no limit, and are not
    /// counted.
    pub fn depth(&self) -> (usize, usize) {
        (self.parcels.lock().calls.min(PARCEL_BOUND), self.completions.len())
    }

    /// Wakes the arbiter's router, the actor that empties this inbox.
    pub(crate) fn wake(&self) {
        if !self.woken.swap(true, Ordering::AcqRel) {
            self.waker.wake();
        }
    }
}

/// Yields once for each wake-up of an inbox.
pub(crate) struct WakeUps(pub(crate) Arc<Inbox>);

impl Stream for WakeUps {
    type Item = ();

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<()>> {
        if self.0.woken.swap(false, Ordering::AcqRel) {
            return Poll::Ready(Some(()));
        }
        self.0.waker.register(cx.waker());
        // Checks again, since a wake-up that came before the waker was registered would be missed.
        if self.0.woken.swap(false, Ordering::AcqRel) { Poll::Ready(Some(())) } else { Poll::Pending }
    }
}
