//! Keeps connections with expensive requests from starving the timers, sockets and replicas of their arbiter.
//!
//! The async runtime polls timers and sockets only after a fixed number of actor turns, about sixty, however long they
//! take. With requests for thousands of partitions, that many turns take seconds. Meanwhile no heartbeat is sent and no
//! producer is answered.
//!
//! So once connections have run for a total of [`TURN_BUDGET`], they all wait until the runtime has polled. Connections
//! whose last turn was long are queued, and only one of them runs between two polls.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

/// The time budget of one actor's turn. It is also the combined budget of all connections before they must yield to
/// other tasks.
pub(crate) const TURN_BUDGET: Duration = Duration::from_millis(10);

/// A connection's turn of at least this duration counts as long, and the connection's next turn is throttled.
const LONG_TURN: Duration = Duration::from_millis(5);

/// Wakes the connection whose turn was postponed.
type Wake = Box<dyn FnOnce()>;

/// Schedules the connections of one arbiter so that they do not starve its other tasks.
#[derive(Default)]
pub(crate) struct ConnectionScheduler {
    /// Time that long turns have taken since the runtime last polled timers and sockets.
    spent: Cell<Duration>,
    /// Whether the [`rest`] task, which resets `spent` and wakes postponed connections, is running. Invariant: it runs
    /// while `spent` is above 0 or a turn is postponed.
    resting: Cell<bool>,
    short: RefCell<Vec<Wake>>,
    long: RefCell<VecDeque<Wake>>,
}

impl ConnectionScheduler {
    /// Whether a turn of duration `took` is long enough for the connection's next turn to be throttled.
    pub(crate) fn is_long(took: Duration) -> bool {
        took >= LONG_TURN
    }

    /// Returns whether a connection may take its turn now. `long` says that its last turn was long. On `false`, the
    /// caller must call [`Self::postpone`].
    pub(crate) fn admits(&self, long: bool) -> bool {
        if long { !self.resting.get() } else { self.spent.get() < TURN_BUDGET }
    }

    /// Postpones a connection's turn, and calls `wake` later. `long` says that its last turn was long: such a
    /// connection may run as soon as it is woken. Any other connection must check `admits` again.
    pub(crate) fn postpone(&self, long: bool, wake: Wake) {
        debug_assert!(self.resting.get(), "a turn is postponed only while others have taken the time");
        if long {
            self.long.borrow_mut().push_back(wake);
        } else {
            self.short.borrow_mut().push(wake);
        }
    }

    /// Charges a connection's turn to the shared time budget. Short turns are not charged.
    pub(crate) fn took(self: &Rc<Self>, took: Duration) {
        if !Self::is_long(took) {
            return;
        }
        self.spent.set(self.spent.get() + took);
        if !self.resting.replace(true) {
            actix_rt::spawn(Rc::clone(self).rest());
        }
    }

    /// Lets the runtime poll timers and sockets between long turns, and returns when no long or postponed turns remain.
    async fn rest(self: Rc<Self>) {
        loop {
            tokio::task::yield_now().await;
            let is_over = self.short.borrow().is_empty() && self.long.borrow().is_empty();
            if self.spent.replace(Duration::ZERO) == Duration::ZERO && is_over {
                return self.resting.set(false);
            }
            self.short.take().into_iter().for_each(|wake| wake());
            let next = self.long.borrow_mut().pop_front();
            next.into_iter().for_each(|wake| wake());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// A connection that keeps the arbiter busy for 10 ms in each of its turns.
    async fn long_turns(pace: Rc<ConnectionScheduler>, turns: u32) {
        let mut long = false;
        for _ in 0..turns {
            while !pace.admits(long) {
                let woken = Rc::new(tokio::sync::Notify::new());
                let wake = Rc::clone(&woken);
                pace.postpone(long, Box::new(move || wake.notify_one()));
                woken.notified().await;
                if long {
                    break;
                }
            }
            let begun = Instant::now();
            while begun.elapsed() < TURN_BUDGET {
                std::hint::spin_loop();
            }
            pace.took(begun.elapsed());
            long = true;
        }
    }

    #[test]
    fn timers_fire_between_long_turns() {
        let system = actix_rt::System::new();
        system.block_on(async {
            let pace = Rc::<ConnectionScheduler>::default();
            let run_queue: Vec<_> = (0..40).map(|_| actix_rt::spawn(long_turns(Rc::clone(&pace), 2))).collect();
            let ticks = Rc::new(Cell::new(0));
            let counted = Rc::clone(&ticks);
            let clock = actix_rt::spawn(async move {
                loop {
                    tokio::time::sleep(Duration::from_millis(1)).await;
                    counted.set(counted.get() + 1);
                }
            });
            for connection in run_queue {
                connection.await.expect("it ends");
            }
            clock.abort();
            // The 40 connections take 2 long turns each. Without pacing, the 1 ms timer would fire only twice in that
            // time.
            assert!(ticks.get() >= 30, "{} times", ticks.get());
            while pace.resting.get() {
                tokio::task::yield_now().await;
            }
            assert!(pace.admits(true) && pace.admits(false));
        });
    }
}
