//! Gives the partitions of one arbiter their turns, in rounds.
//!
//! One request or frame has events for hundreds of partitions. A wake-up through actix costs each of them an allocation
//! and a task switch, so they share one for a round. The loss of a broker gives every partition an event, and their turns
//! take a second. So a round is short, and the sessions and connections run between two rounds.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{HashMap, VecDeque};
use std::rc::{Rc, Weak};
use std::time::Duration;

use actix::{Actor, Recipient, Running};
use tokio::task::yield_now;

use super::wake::{AnyActor, Wake, after_others};
use crate::clock::Clock;

/// The number of turns in a round.
const TURNS_PER_ROUND: usize = 256;

/// The time after which a round begins no further turn.
const ROUND_BUDGET: Duration = Duration::from_millis(2);

/// Takes one turn of a partition's actor.
type Turn = RefCell<dyn FnMut() -> Running>;

/// The place of an actor in a run queue.
pub(super) struct RunQueueEntry(Rc<RunQueue>, Weak<Turn>);

impl RunQueueEntry {
    /// Queues a turn. Returns false if the actor has stopped.
    pub(super) fn wake(&self) -> bool {
        let Self(run_queue, turn) = self;
        if turn.strong_count() == 0 {
            return false;
        }
        run_queue.waiting.borrow_mut().push_back(Weak::clone(turn));
        if !run_queue.is_woken.replace(true) {
            run_queue.wake();
        }
        true
    }
}

/// The partitions of one arbiter.
#[derive(Default)]
pub(crate) struct RunQueue {
    /// The actors by their address.
    members: RefCell<HashMap<usize, Rc<Turn>>>,
    /// Each actor waits at most once.
    waiting: RefCell<VecDeque<Weak<Turn>>>,
    /// The number of actors that have left `waiting` so far.
    left: Cell<usize>,
    /// Whether a round is running or will begin.
    is_woken: Cell<bool>,
    rounds: OnceCell<Recipient<Wake>>,
    /// Without a clock, only the number of turns ends a round.
    clock: Option<Clock>,
}

/// Drops the members when the arbiter ends. They refer to the run queue, so nothing else would.
struct Rounds(Rc<RunQueue>);

impl Drop for Rounds {
    fn drop(&mut self) {
        drop(self.0.members.take());
    }
}

impl RunQueue {
    pub(super) fn timed(clock: Clock) -> Rc<Self> {
        Rc::new(Self { clock: Some(clock), ..Self::default() })
    }

    /// Starts an actor on the calling thread's arbiter.
    pub(super) fn join(self: &Rc<Self>, turn: impl FnMut() -> Running + 'static) -> RunQueueEntry {
        self.rounds.get_or_init(|| {
            let rounds = Rounds(Rc::clone(self));
            AnyActor(Box::new(move || Self::round(&rounds))).start().recipient()
        });
        let turn: Rc<Turn> = Rc::new(RefCell::new(turn));
        let member = RunQueueEntry(Rc::clone(self), Rc::downgrade(&turn));
        self.members.borrow_mut().insert(Rc::as_ptr(&turn).addr(), turn);
        member
    }

    fn wake(&self) {
        // The mailbox holds at most this wake-up, so a send fails only if the arbiter has ended.
        self.rounds.get().inspect(|rounds| drop(rounds.try_send(Wake)));
    }

    fn round(Rounds(run_queue): &Rounds) -> Running {
        let limit = run_queue.clock.map(|clock| (clock, clock.instant().after(ROUND_BUDGET)));
        for _ in 0..TURNS_PER_ROUND {
            let Some(turn) = run_queue.waiting.borrow_mut().pop_front() else { break };
            run_queue.left.update(|left| left + 1);
            if let Some(turn) = turn.upgrade().filter(|turn| turn.borrow_mut()() == Running::Stop) {
                run_queue.members.borrow_mut().remove(&Rc::as_ptr(&turn).addr());
            }
            if limit.is_some_and(|(clock, end)| clock.instant() >= end) {
                break;
            }
        }
        if run_queue.waiting.borrow().is_empty() {
            run_queue.waiting.borrow_mut().shrink_to(TURNS_PER_ROUND);
            run_queue.is_woken.set(false);
        } else {
            let run_queue = Rc::clone(run_queue);
            after_others(Box::new(move || run_queue.wake()));
        }
        Running::Continue
    }

    /// Waits until the actors that are waiting now have had their turns. Returns how many needed more than one round.
    pub(super) async fn passed(&self) -> usize {
        let count = self.waiting.borrow().len();
        let last = self.left.get() + count;
        yield_now().await;
        while self.left.get() < last {
            yield_now().await;
        }
        count.saturating_sub(TURNS_PER_ROUND)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A turn that notes `number`.
    fn probe(number: usize, turns: &Rc<RefCell<Vec<usize>>>, then: Running) -> impl FnMut() -> Running + use<> {
        let turns = Rc::clone(turns);
        move || {
            turns.borrow_mut().push(number);
            then
        }
    }

    #[test]
    fn another_actor_overtakes_a_crowd_which_keeps_its_order() {
        const SIZE: usize = 20 * TURNS_PER_ROUND;
        let run_queue = Rc::<RunQueue>::default();
        let turns = Rc::default();
        actix_rt::System::new().block_on(async {
            let members: Vec<_> = (0..SIZE).map(|n| run_queue.join(probe(n, &turns, Running::Continue))).collect();
            let other = AnyActor(Box::new(probe(SIZE, &turns, Running::Continue))).start();
            // A new task runs after all that were started before it.
            actix_rt::spawn(async {}).await.unwrap();
            assert!(members.iter().all(RunQueueEntry::wake));
            other.try_send(Wake).unwrap();
            assert_eq!(run_queue.passed().await, SIZE - TURNS_PER_ROUND);
        });
        let mut turns = turns.take();
        assert_eq!(turns.remove(TURNS_PER_ROUND), SIZE);
        assert!(turns.into_iter().eq(0..SIZE));
    }

    #[test]
    fn a_round_ends_when_its_time_is_over() {
        let run_queue = RunQueue::timed(Clock::start());
        actix_rt::System::new().block_on(async {
            let slow = || {
                let clock = Clock::start();
                while clock.instant().since(millrace_types::Instant::ZERO) < ROUND_BUDGET {
                    std::hint::spin_loop();
                }
                Running::Continue
            };
            assert!([slow; 2].map(|turn| run_queue.join(turn)).iter().all(RunQueueEntry::wake));
            RunQueue::round(&Rounds(Rc::clone(&run_queue)));
            assert_eq!(run_queue.left.get(), 1);
        });
    }

    #[test]
    fn an_actor_is_dropped_when_it_stops_or_its_arbiter_ends() {
        let run_queue = Rc::<RunQueue>::default();
        let turns = Rc::default();
        actix_rt::System::new().block_on(async {
            let members = [Running::Stop, Running::Continue].map(|then| run_queue.join(probe(0, &turns, then)));
            assert!(members.iter().all(RunQueueEntry::wake));
            run_queue.passed().await;
            assert_eq!((members.each_ref().map(RunQueueEntry::wake), Rc::strong_count(&turns)), ([false, true], 2));
        });
        assert_eq!(Rc::strong_count(&turns), 1);
    }
}
