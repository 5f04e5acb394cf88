//! The loop of every actor.
//!
//! In one turn, the actor passes events from its [`Mailbox`] to its core until none are left or the event or time
//! budget runs out. It then sends its responses to the socket at once. The arbiter sends the output for other threads.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actix::{Actor, Running};
use millrace_types::Now;

use super::arbiter::ArbiterState;
use super::mailbox::{ActorWaker, Mailbox};
use super::timers::TimerOwner;
use super::wake::{AnyActor, after_others};

/// The maximum number of events in a turn. Then the actor sends its output.
const EVENTS_PER_TURN: usize = 128;

/// The next step of an actor after a turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TurnOutcome {
    /// Wait for an event.
    Wait,
    /// Take another turn after the other actors.
    Again,
    /// End the actor.
    Stop,
}

/// The part of an actor that differs by the kind of state machine (core) that it runs, such as a replica or a
/// connection.
pub(super) trait Behaviour: 'static {
    type Event: 'static;

    /// Whether the actor serves a client. It then pulls events, and waits for a slice while the arbiter is crowded.
    const IS_CONNECTION: bool = false;

    /// Whether a turn takes all events that wait at its beginning, however long that lasts. An actor that all others
    /// feed would otherwise fall behind for good when thousands of them run between two of its turns.
    /// It never waits for a slice.
    const TAKES_BACKLOG: bool = false;

    /// Whether the actor takes its turns in the rounds of its arbiter's [`RunQueue`](super::run_queue::RunQueue).
    const IS_IN_RUN_QUEUE: bool = false;

    /// Whether `event` is known to be bulk work, which runs only in a slice.
    fn is_bulk(_event: &Self::Event) -> bool {
        false
    }

    /// Whether `event` may run before `bulk` work that came earlier.
    fn overtakes(_event: &Self::Event, _bulk: &Self::Event) -> bool {
        false
    }

    /// Returns the next event from an additional source, such as a socket. Called when the actor's event queue is
    /// empty.
    fn pull(&mut self, _local: &ArbiterState) -> Option<Self::Event> {
        None
    }

    /// Passes an event to the core and carries out its effects.
    fn step(&mut self, now: Now, event: Self::Event, local: &Rc<ArbiterState>);

    /// Sends the output that the steps of this turn have collected.
    fn end_turn(&mut self, now: Now, local: &Rc<ArbiterState>) -> TurnOutcome;

    /// Disposes of an event that is still queued when the actor stops. If the event is a call, the implementation must
    /// answer it with an error.
    fn discard(&mut self, _event: Self::Event, _local: &Rc<ArbiterState>) {}
}

/// Starts an actor on the arbiter of the calling thread.
pub(super) fn start<B: Behaviour>(behaviour: B, mailbox: Rc<Mailbox<B::Event>>, local: &Rc<ArbiterState>) {
    let mut actor =
        CoreActor { behaviour, mailbox: Rc::clone(&mailbox), local: Rc::clone(local), slice: Rc::default() };
    let turn = move || actor.wake();
    mailbox.bind(if B::IS_IN_RUN_QUEUE {
        ActorWaker::Shared(local.run_queue.join(turn))
    } else {
        ActorWaker::Own(AnyActor(Box::new(turn)).start().recipient())
    });
}

/// The state of an actor in the queue of [`Pace`](super::pace::Pace).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Slice {
    #[default]
    Unneeded,
    /// Only events that overtake bulk work cause a turn.
    Awaited,
    Granted,
}

struct CoreActor<B: Behaviour> {
    behaviour: B,
    mailbox: Rc<Mailbox<B::Event>>,
    local: Rc<ArbiterState>,
    slice: Rc<Cell<Slice>>,
}

impl<B: Behaviour> CoreActor<B> {
    /// Handles events. Returns whether the budget has run out.
    fn steps(&mut self, now: Now, in_slice: bool) -> bool {
        if B::TAKES_BACKLOG {
            let backlog = std::iter::from_fn(|| self.mailbox.pop()).take(self.mailbox.len());
            backlog.for_each(|event| self.behaviour.step(now, event, &self.local));
        }
        for _ in 0..EVENTS_PER_TURN {
            if !self.mailbox.promote(B::is_bulk, B::overtakes) && !in_slice && self.mailbox.is_next(B::is_bulk) {
                break;
            }
            let Some(event) = self.mailbox.pop().or_else(|| self.behaviour.pull(&self.local)) else { return false };
            self.behaviour.step(now, event, &self.local);
            if !B::IS_CONNECTION && self.mailbox.len() == 0 {
                return false;
            }
            if self.local.shared.clock.instant() >= self.local.pace.turn_end() {
                break;
            }
        }
        true
    }

    fn turn(&mut self, now: Now, in_slice: bool) -> TurnOutcome {
        let may_pull_more = self.steps(now, in_slice) && B::IS_CONNECTION;
        let mut after = self.behaviour.end_turn(now, &self.local);
        if after == TurnOutcome::Stop {
            while let Some(event) = self.mailbox.pop() {
                self.behaviour.discard(event, &self.local);
            }
        } else if may_pull_more || self.mailbox.len() > 0 {
            after = TurnOutcome::Again;
        }
        self.local.send_later();
        after
    }

    fn postpone(&self, used: Duration) {
        let mailbox = Rc::clone(&self.mailbox);
        let slice = Rc::clone(&self.slice);
        if B::TAKES_BACKLOG {
            return after_others(Box::new(move || mailbox.schedule()));
        }
        slice.set(Slice::Awaited);
        let wake = move || {
            slice.set(Slice::Granted);
            mailbox.schedule();
        };
        self.local.pace.postpone(used, Box::new(wake));
    }

    fn wake(&mut self) -> Running {
        self.mailbox.woken();
        let must_wait = (B::IS_CONNECTION && self.local.pace.is_crowded()) || self.mailbox.is_next(B::is_bulk);
        if must_wait && self.slice.get() == Slice::Unneeded {
            self.postpone(Duration::ZERO);
        }
        let awaits = self.slice.get() == Slice::Awaited;
        if awaits && !self.mailbox.promote(B::is_bulk, B::overtakes) {
            return Running::Continue;
        }
        let now = self.local.shared.clock.now();
        let in_slice = !awaits && self.slice.take() == Slice::Granted;
        self.local.pace.begin_turn(now.instant, in_slice);
        let after = self.turn(now, in_slice);
        let end = self.local.shared.clock.instant();
        let took = end.since(now.instant);
        match after {
            TurnOutcome::Wait => self.mailbox.shrink(),
            TurnOutcome::Again if awaits => {}
            // A turn outside a slice is not charged, since small work may merely have lost the processor.
            TurnOutcome::Again => self.postpone(if in_slice { took } else { Duration::ZERO }),
            TurnOutcome::Stop => self.mailbox.slot().forget(),
        }
        self.local.pace.end_turn(end, took, in_slice);
        if after == TurnOutcome::Stop { Running::Stop } else { Running::Continue }
    }
}
