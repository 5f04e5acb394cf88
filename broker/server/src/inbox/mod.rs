//! The queues from other threads to one arbiter.
//!
//! An arbiter sends its messages to other threads in batches, so one turn of a sending
//! actor costs one lock and at most one wake-up. A message that is a call (a request that expects an answer) is refused
//! when too many calls are queued. Other messages are always accepted, since they result from work already admitted.
//!
//! *Completions* come from the storage threads over a bounded channel. A storage thread blocks while the channel is
//! full, but an arbiter never blocks, so the two cannot deadlock.

pub(crate) mod budget;
pub mod countdown;
pub mod message;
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

use self::message::{ArbiterMessage, Completion};

/// The inbox refuses further calls (requests that expect an answer) once this many are queued. Other messages are not
/// limited.
pub const MESSAGE_BOUND: usize = 65_536;

/// The capacity of the completion queue. Storage threads block while it is full.
pub const COMPLETION_BOUND: usize = 16_384;

/// The capacity to which an emptied message buffer shrinks, to free the memory that a burst has used. For example, the
/// loss of a broker creates a message for each of thousands of partitions.
const KEPT_CAPACITY: usize = 2_048;

#[derive(Debug, Default)]
struct MessageQueue {
    queue: Vec<ArbiterMessage>,
    /// The number of calls sent to this inbox, accepted or not, since the arbiter last drained it.
    calls: usize,
}

/// The inbox of one arbiter.
#[derive(Debug)]
pub struct Inbox {
    messages: Mutex<MessageQueue>,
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
            messages: Mutex::default(),
            completed,
            completions,
            waker: AtomicWaker::new(),
            woken: AtomicBool::new(false),
        })
    }

    /// Queues a message even if the inbox is full. Calls must go through `send_batch` instead, which enforces the
    /// limit.
    pub fn send(&self, arbiter_message: ArbiterMessage) {
        self.messages.lock().queue.push(arbiter_message);
        self.wake();
    }

    /// Moves the messages of `batch` into the inbox, in order. Returns the calls that were refused because the inbox is
    /// full.
    pub(crate) fn send_batch(&self, batch: &mut Vec<ArbiterMessage>) -> Vec<Message> {
        let mut messages = self.messages.lock();
        let mut refused = Vec::new();
        for arbiter_message in batch.drain(..) {
            let is_call = matches!(&arbiter_message, ArbiterMessage::Message(message) if message.caller().is_some());
            messages.calls += usize::from(is_call);
            match arbiter_message {
                ArbiterMessage::Message(call) if is_call && messages.calls > MESSAGE_BOUND => refused.push(call),
                arbiter_message => messages.queue.push(arbiter_message),
            }
        }
        drop(messages);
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

    /// Moves all queued messages, in order, to `into`, which must be empty.
    pub(crate) fn take_messages(&self, into: &mut Vec<ArbiterMessage>) {
        debug_assert!(into.is_empty());
        into.shrink_to(KEPT_CAPACITY);
        let mut messages = self.messages.lock();
        messages.calls = 0;
        std::mem::swap(&mut messages.queue, into);
    }

    /// Returns the next queued storage completion.
    pub(crate) fn take_completion(&self) -> Option<Completion> {
        self.completions.try_recv().ok()
    }

    /// Returns the numbers of queued calls and of queued storage completions. Other messages have no limit, and are not
    /// counted.
    pub fn depth(&self) -> (usize, usize) {
        (self.messages.lock().calls.min(MESSAGE_BOUND), self.completions.len())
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
