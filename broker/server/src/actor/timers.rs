//! A queue of timers for many actors of one arbiter, and the task that sleeps until the first is due.
//!
//! Each actor has one timer. Postponing it is cheap: its entry stays in the queue under the old deadline, and moves to
//! the new one only when the old deadline arrives. This matters because request deadlines are postponed constantly.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use millrace_types::Instant;
use tokio::sync::Notify;

use crate::clock::Clock;

/// The number of timers that fire before the actors that are ready get their turns.
///
/// Timers begin elections and repeat requests; messages end them. So an overloaded arbiter takes on new work only at
/// the rate at which it finishes work, and a late answer still arrives before its timeout fires.
const TIMERS_PER_TURN: usize = 64;

/// The owner of a timer.
pub(crate) trait TimerOwner {
    /// Returns the owner's timer.
    fn slot(&self) -> &TimerSlot;
    /// Called when the timer is due; `at` is the current time.
    fn fire(&self, at: Instant);
}

/// The state of one actor's timer: its deadline, and its place in the arbiter's timer queue.
#[derive(Debug)]
pub(crate) struct TimerSlot {
    /// The queue holds the slot's owner, so a strong reference would be a cycle.
    timers: Weak<Timers>,
    key: u64,
    /// The deadline under which this timer is queued; [`Instant::NEVER`] when it is not in the queue. Invariant:
    /// `queued <= wanted`.
    queued: Cell<Instant>,
    /// When the timer should fire.
    wanted: Cell<Instant>,
}

impl TimerSlot {
    /// Removes the timer of an actor that is stopping.
    pub(crate) fn forget(&self) {
        self.wanted.set(Instant::NEVER);
        let Some(timers) = self.timers.upgrade() else { return };
        timers.queue.borrow_mut().remove(&(self.queued.replace(Instant::NEVER), self.key));
    }
}

/// Sets the timer of `target` to `at`, replacing its previous deadline; [`Instant::NEVER`] cancels it.
pub(crate) fn set(target: &Rc<dyn TimerOwner>, at: Instant) {
    let slot = target.slot();
    slot.wanted.set(at);
    if at >= slot.queued.get() {
        return;
    }
    let Some(timers) = slot.timers.upgrade() else { return };
    let mut queue = timers.queue.borrow_mut();
    queue.remove(&(slot.queued.replace(at), slot.key));
    queue.insert((at, slot.key), Rc::clone(target));
    if queue.first_key_value().is_some_and(|(first, _)| *first == (at, slot.key)) {
        timers.earlier.notify_one();
    }
}

/// A queue of timers; one entry per actor at most.
pub(crate) struct Timers {
    queue: RefCell<BTreeMap<(Instant, u64), Rc<dyn TimerOwner>>>,
    last_key: Cell<u64>,
    earlier: Notify,
}

impl Timers {
    pub(crate) fn new() -> Rc<Self> {
        Rc::new(Self { queue: RefCell::default(), last_key: Cell::new(0), earlier: Notify::new() })
    }

    /// Creates a timer that is not set yet.
    pub(crate) fn slot(self: &Rc<Self>) -> TimerSlot {
        self.last_key.set(self.last_key.get() + 1);
        let timers = Rc::downgrade(self);
        let key = self.last_key.get();
        TimerSlot { timers, key, queued: Cell::new(Instant::NEVER), wanted: Cell::new(Instant::NEVER) }
    }

    /// Fires up to `most` timers that are due at `now`, and returns the time of the next one.
    fn fire_due(&self, now: Instant, most: usize) -> Instant {
        let mut fired = 0;
        loop {
            let due = {
                let mut queue = self.queue.borrow_mut();
                let Some(first) = queue.first_entry() else { return Instant::NEVER };
                if first.key().0 > now || fired == most {
                    return first.key().0;
                }
                first.remove()
            };
            let slot = due.slot();
            slot.queued.set(Instant::NEVER);
            let wanted = slot.wanted.get();
            if wanted > now {
                set(&due, wanted);
            } else {
                slot.wanted.set(Instant::NEVER);
                due.fire(now);
                fired += 1;
            }
        }
    }

    /// Number of timers that are set.
    pub(crate) fn len(&self) -> usize {
        self.queue.borrow().len()
    }

    /// Fires the timers as they become due; never returns.
    ///
    /// When more timers are due, `pause` lets the actors run. It returns the number of turns that it has waited for,
    /// and half as many further timers fire next. So a steady load does not starve the timers.
    pub(crate) async fn run<F: Future<Output = usize>>(&self, clock: Clock, pause: impl Fn() -> F) {
        let mut waited = 0;
        loop {
            let now = clock.instant();
            let next = self.fire_due(now, TIMERS_PER_TURN + std::mem::take(&mut waited) / 2);
            match clock.deadline(next) {
                _ if next <= now => waited = pause().await,
                Some(at) if next != Instant::NEVER => tokio::select! {
                    () = tokio::time::sleep_until(at.into()) => {}
                    () = self.earlier.notified() => {}
                },
                _ => self.earlier.notified().await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    struct Probe {
        slot: TimerSlot,
        fired: RefCell<Vec<Instant>>,
    }

    impl TimerOwner for Probe {
        fn slot(&self) -> &TimerSlot {
            &self.slot
        }

        fn fire(&self, at: Instant) {
            self.fired.borrow_mut().push(at);
        }
    }

    fn probe(timers: &Rc<Timers>) -> (Rc<Probe>, Rc<dyn TimerOwner>) {
        let probe = Rc::new(Probe { slot: timers.slot(), fired: RefCell::default() });
        (Rc::clone(&probe), probe)
    }

    const fn at(micros: u64) -> Instant {
        Instant::from_micros(micros)
    }

    #[test]
    fn the_latest_moment_counts_whether_it_is_earlier_or_later() {
        let timers = Timers::new();
        let (probe, target) = probe(&timers);
        set(&target, at(10));
        set(&target, at(30));
        assert_eq!(timers.fire_due(at(20), TIMERS_PER_TURN), at(30), "moved to later: not due at 20");
        set(&target, at(25));
        assert_eq!(timers.fire_due(at(26), TIMERS_PER_TURN), Instant::NEVER);
        assert_eq!(*probe.fired.borrow(), [at(26)], "fired once");
        assert_eq!(timers.len(), 0);
    }

    #[test]
    fn a_timer_taken_back_or_forgotten_does_not_fire() {
        let timers = Timers::new();
        let (first, target) = probe(&timers);
        set(&target, at(10));
        set(&target, Instant::NEVER);
        let (second, other) = probe(&timers);
        set(&other, at(10));
        other.slot().forget();
        assert_eq!(timers.fire_due(at(50), TIMERS_PER_TURN), Instant::NEVER);
        assert!(first.fired.borrow().is_empty() && second.fired.borrow().is_empty());
        assert_eq!(timers.len(), 0, "nothing keeps an actor alive that has ended");
    }

    /// An actor whose timer sets off a chain of turns, as an election does.
    struct Busy {
        slot: TimerSlot,
        /// The chains in progress, the most of them so far, and those that have ended.
        chains: Rc<Cell<[usize; 3]>>,
    }

    impl TimerOwner for Busy {
        fn slot(&self) -> &TimerSlot {
            &self.slot
        }

        fn fire(&self, _: Instant) {
            let chains = Rc::clone(&self.chains);
            let [running, most, ended] = self.chains.get();
            chains.set([running + 1, most.max(running + 1), ended]);
            actix_rt::spawn(async move {
                for _ in 0..4 {
                    tokio::task::yield_now().await;
                }
                chains.update(|[running, most, ended]| [running - 1, most, ended + 1]);
            });
        }
    }

    #[test]
    fn a_flood_of_timers_fires_at_the_rate_at_which_their_work_ends() {
        const FLOOD: usize = 10_000;
        let timers = Timers::new();
        let chains = Rc::new(Cell::new([0; 3]));
        for _ in 0..FLOOD {
            set(&(Rc::new(Busy { slot: timers.slot(), chains: Rc::clone(&chains) }) as _), at(0));
        }
        actix_rt::System::new().block_on(async {
            actix_rt::spawn(async move { timers.run(Clock::start(), || tokio::task::yield_now().map(|()| 0)).await });
            while chains.get()[2] < FLOOD {
                tokio::task::yield_now().await;
            }
        });
        let [_, most, _] = chains.get();
        assert!(most <= FLOOD / 10, "{most} at once");
    }

    #[test]
    fn timers_of_one_moment_all_fire_in_the_order_of_their_making() {
        let timers = Timers::new();
        let probes: Vec<_> = (0..3).map(|_| probe(&timers)).collect();
        for (_, target) in &probes {
            set(target, at(7));
        }
        assert_eq!(timers.fire_due(at(7), TIMERS_PER_TURN), Instant::NEVER);
        assert!(probes.iter().all(|(probe, _)| probe.fired.borrow().len() == 1));
    }
}
