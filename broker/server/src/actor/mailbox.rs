//! The queue of events for one actor.
//!
//! Events do not go through the actix mailbox, which carries only [`Wake`]. The mailbox's capacity limit is unsuitable
//! for events: it grows with every clone of the actor's address. A full mailbox could also refuse the message that a
//! storage job has finished, and that message must never be lost.
//!
//! Instead, the arbiter refuses calls (requests from other cores) when this queue is long. Other events are always
//! accepted. They cannot pile up, since a core gets at most one completion per job and one answer per call.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::VecDeque;

use actix::Recipient;
use millrace_types::Instant;

use super::run_queue::RunQueueEntry;
use super::timers::{TimerOwner, TimerSlot};
use super::wake::Wake;

/// The way to wake an actor.
pub(super) enum ActorWaker {
    Own(Recipient<Wake>),
    /// A partition shares its wake-ups.
    Shared(RunQueueEntry),
}

/// The event queue of one actor. Only the thread of that actor's arbiter uses it.
pub(crate) struct Mailbox<E> {
    queue: RefCell<VecDeque<E>>,
    scheduled: Cell<bool>,
    actor: OnceCell<ActorWaker>,
    timer: TimerSlot,
    timer_event: fn() -> E,
}

impl<E> Mailbox<E> {
    /// Creates an empty queue. `timer_event` builds the event that is queued when the actor's timer fires.
    pub(crate) fn new(timer: TimerSlot, timer_event: fn() -> E) -> Self {
        let queue = RefCell::new(VecDeque::new());
        Self { queue, scheduled: Cell::new(false), actor: OnceCell::new(), timer, timer_event }
    }

    /// Attaches the queue to its actor, and wakes the actor if events are already queued.
    pub(super) fn bind(&self, actor: ActorWaker) {
        let bound_before = self.actor.set(actor).is_err();
        debug_assert!(!bound_before, "a queue has one actor");
        if !self.queue.borrow().is_empty() {
            self.schedule();
        }
    }

    /// Adds an event and wakes the actor.
    pub(crate) fn push(&self, event: E) {
        self.queue.borrow_mut().push_back(event);
        self.schedule();
    }

    /// Removes and returns the oldest queued event.
    pub(crate) fn pop(&self) -> Option<E> {
        self.queue.borrow_mut().pop_front()
    }

    /// Whether the oldest queued event passes `test`.
    pub(crate) fn is_next(&self, test: impl FnOnce(&E) -> bool) -> bool {
        self.queue.borrow().front().is_some_and(test)
    }

    /// Moves the first event that is not `bulk` to the front, if it `overtakes` each of those before it.
    pub(super) fn promote(&self, bulk: fn(&E) -> bool, overtakes: fn(&E, &E) -> bool) -> bool {
        let mut queue = self.queue.borrow_mut();
        let at = queue.iter().position(|event| !bulk(event));
        let at = at.filter(|at| *at > 0 && queue.range(..*at).all(|earlier| overtakes(&queue[*at], earlier)));
        at.and_then(|at| queue.remove(at)).map(|event| queue.push_front(event)).is_some()
    }

    /// Returns the number of queued events.
    pub(crate) fn len(&self) -> usize {
        self.queue.borrow().len()
    }

    /// Records that the actor has received its `Wake` message, so that the next queued event sends a new `Wake`.
    pub(crate) fn woken(&self) {
        self.scheduled.set(false);
    }

    /// Frees the memory of an empty queue. Most of thousands of partitions are idle.
    pub(crate) fn shrink(&self) {
        let mut queue = self.queue.borrow_mut();
        if queue.is_empty() {
            *queue = VecDeque::new();
        }
    }

    /// Wakes the actor unless a wake-up is on its way.
    pub(crate) fn schedule(&self) {
        let Some(actor) = self.actor.get() else { return };
        let wake = || match actor {
            ActorWaker::Own(actor) => actor.try_send(Wake).is_ok(),
            ActorWaker::Shared(member) => member.wake(),
        };
        if !self.scheduled.replace(true) && !wake() {
            // The mailbox holds at most one wake-up, so it cannot be full. A failed send therefore means that the actor
            // has stopped.
            self.scheduled.set(false);
            self.queue.borrow_mut().clear();
        }
    }
}

impl<E> TimerOwner for Mailbox<E> {
    fn slot(&self) -> &TimerSlot {
        &self.timer
    }

    fn fire(&self, _at: Instant) {
        self.push((self.timer_event)());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actor::timers::Timers;

    #[test]
    fn an_event_overtakes_only_the_bulk_work_that_it_may() {
        for (queued, expected) in [("AAfAf", "ffAAA"), ("ABf", "ABf"), ("Axf", "Axf"), ("xAf", "xfA")] {
            let mailbox = Mailbox::new(Timers::new().slot(), || 't');
            queued.chars().for_each(|event| mailbox.push(event));
            let next = || {
                mailbox.promote(char::is_ascii_uppercase, |event, bulk| (*event, *bulk) == ('f', 'A'));
                mailbox.pop()
            };
            assert_eq!(std::iter::from_fn(next).collect::<String>(), expected);
        }
    }
}
