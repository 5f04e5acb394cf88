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
use super::pace::{ConnectionScheduler, TURN_BUDGET};
use super::timers::TimerOwner;
use super::wake::{AnyActor, after_others};

/// The maximum number of events in a turn. Then the actor yields to the timers and sockets of its arbiter.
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

    /// Whether [`ConnectionScheduler`] may postpone the actor's turns.
    const IS_PACED: bool = false;

    /// Whether a turn takes all events that wait at its beginning, however long that lasts. An actor that all others
    /// feed would otherwise fall behind for good when thousands of them run between two of its turns.
    const TAKES_BACKLOG: bool = false;

    /// Whether the actor takes its turns in the rounds of its arbiter's [`RunQueue`](super::run_queue::RunQueue).
    const IS_IN_RUN_QUEUE: bool = false;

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
    let mut actor = CoreActor {
        behaviour,
        mailbox: Rc::clone(&mailbox),
        local: Rc::clone(local),
        long: false,
        granted: Rc::default(),
    };
    let turn = move || actor.wake();
    mailbox.bind(if B::IS_IN_RUN_QUEUE {
        ActorWaker::Shared(local.run_queue.join(turn))
    } else {
        ActorWaker::Own(AnyActor(Box::new(turn)).start().recipient())
    });
}

struct CoreActor<B: Behaviour> {
    behaviour: B,
    mailbox: Rc<Mailbox<B::Event>>,
    local: Rc<ArbiterState>,
    /// Whether the actor's last turn ran long enough for its next one to be throttled.
    long: bool,
    /// Set when `ConnectionScheduler` wakes this actor after postponing it because its last turn was long. The next
    /// turn then runs without asking `ConnectionScheduler` again.
    granted: Rc<Cell<bool>>,
}

impl<B: Behaviour> CoreActor<B> {
    fn turn(&mut self) -> TurnOutcome {
        let now = self.local.shared.clock.now();
        if B::TAKES_BACKLOG {
            let backlog = std::iter::from_fn(|| self.mailbox.pop()).take(self.mailbox.len());
            backlog.for_each(|event| self.behaviour.step(now, event, &self.local));
        }
        let mut budget = EVENTS_PER_TURN;
        let mut took = Duration::ZERO;
        while budget > 0 && took < TURN_BUDGET {
            let Some(event) = self.mailbox.pop().or_else(|| self.behaviour.pull(&self.local)) else { break };
            self.behaviour.step(now, event, &self.local);
            budget -= 1;
            took = self.local.shared.clock.instant().since(now.instant);
        }
        let mut after = self.behaviour.end_turn(now, &self.local);
        if after == TurnOutcome::Stop {
            while let Some(event) = self.mailbox.pop() {
                self.behaviour.discard(event, &self.local);
            }
        } else if budget == 0 || took >= TURN_BUDGET || self.mailbox.len() > 0 {
            after = TurnOutcome::Again;
        }
        self.local.send_later();
        if B::IS_PACED {
            self.long = ConnectionScheduler::is_long(took);
            self.local.pace.took(took);
        }
        after
    }

    /// Postpones the turn if connections have used up their time budget on this arbiter; returns whether it did.
    fn postpone(&self) -> bool {
        let pace = &self.local.pace;
        if !B::IS_PACED || self.granted.replace(false) || pace.admits(self.long) {
            return false;
        }
        let (mailbox, granted, long) = (Rc::clone(&self.mailbox), Rc::clone(&self.granted), self.long);
        let wake = move || {
            granted.set(long);
            mailbox.wake_again();
        };
        pace.postpone(long, Box::new(wake));
        true
    }

    fn wake(&mut self) -> Running {
        if self.postpone() {
            return Running::Continue;
        }
        self.mailbox.woken();
        match self.turn() {
            TurnOutcome::Wait => self.mailbox.shrink(),
            TurnOutcome::Again => {
                let mailbox = Rc::clone(&self.mailbox);
                after_others(Box::new(move || mailbox.schedule()));
            }
            TurnOutcome::Stop => {
                self.mailbox.slot().forget();
                return Running::Stop;
            }
        }
        Running::Continue
    }
}
