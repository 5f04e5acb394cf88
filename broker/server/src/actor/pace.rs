//! Bounds the turns of an arbiter's actors, and lets small work go before bulk work.
//!
//! An actor that cannot finish in one turn waits here for a *slice*. Between two slices the runtime polls the sockets
//! and timers, and the actors that are ready run. By itself, it would poll only after about sixty turns of any length.
//!
//! Bulk work is cut into these pieces:
//!
//! - Reading the partitions of a Fetch, checking those of a Produce: a step ends with the partition that reaches 512
//!   KiB, or after 512 partitions of a full fetch.
//! - Verifying the old records of one partition: at most 4 MiB of them for a response.
//! - Reading for a ShareFetch: at most 2 MiB for a response.
//! - Decoding the frames of other brokers: those that wait, about 4 MiB for each connection.
//! - Writing responses: 512 KiB, or 256 KiB with TLS or `sendfile`.
//! - Reading and decrypting requests: 256 KiB.
//! - Appending a producer's or a leader's records: one event, or eight small batches; from 128 KiB on, only in a slice.
//! - A full mailbox, the loading of a coordinator: one event.
//! - Searches: their fetches, like a client's.
//! - Compaction, packing and uploading need no pieces. They run neither on arbiters nor on the threads that flush.
//! - Sockets to other brokers, on their own threads: a connection yields after 256 KiB.
//!
//! Slices follow these rules:
//!
//! - The length of a slice is half the time that the arbiter has spent on other turns since the previous slice, but at
//!   least 0.05 ms and at most 10 ms. So bulk work gets about a third of a saturated arbiter, and small requests cannot
//!   starve it.
//! - The actors that wait for slices get equal shares of that time. The events of one actor keep their order, but flush
//!   results and followers' answers overtake large appends.
//! - Before a slice, an arbiter with little other work offers its processor to other threads, since a flush thread may
//!   be waiting for it. If the arbiter gets the processor back only after a millisecond or more, those threads do bulk
//!   work too. It then makes the offer less often, so that it gives away at most an eighth of its time.
//! - Once the turns outside slices have taken 10 ms since the last slice, the arbiter is crowded. A connection then
//!   waits for a slice even to begin a new request, whose cost is unknown. The actor for the sessions with other
//!   brokers never waits for a slice.
//! - A large response is written in pieces, over several slices, only while there is spare memory to hold the unsent
//!   rest. Otherwise the connection at once writes as much as the socket accepts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use millrace_types::Instant;
use tokio::task::yield_now;

use crate::clock::Clock;

/// The time after which a turn begins no further step, read or write.
const TURN_BUDGET: Duration = Duration::from_micros(200);

/// The shortest slice. A small request waits for one on arrival, and for another after its flush.
const MIN_SLICE: Duration = Duration::from_micros(50);

/// The longest slice, and the time of other turns between two slices from which the arbiter counts as crowded.
const MAX_SLICE: Duration = Duration::from_millis(10);

/// A thread that keeps an offered processor for so long does bulk work too.
const LONG_ABSENCE: Duration = Duration::from_millis(1);

/// Offers pause for eight times as long as such threads have run, less this allowance.
const ABSENCE_ALLOWANCE: Duration = Duration::from_millis(30);

/// Wakes an actor for its turn in a slice.
type Wake = Box<dyn FnOnce()>;

/// Shares the time of one arbiter between small work and bulk work.
pub(super) struct Pace {
    clock: Clock,
    /// The postponed actors, by their places and then by arrival. Each actor waits at most once.
    waiting: RefCell<BTreeMap<(Duration, u64), Wake>>,
    arrivals: Cell<u64>,
    /// The place of the last woken actor. Another one waits as far behind it as its last turn was long, so that the
    /// actors get equal time.
    place: Cell<Duration>,
    /// Whether [`Pace::run`] runs. Invariant: it does while an actor waits or `spent` is above 0.
    is_running: Cell<bool>,
    /// The time of the turns outside slices, since the last slice began.
    spent: Cell<Duration>,
    slice_end: Cell<Instant>,
    turn_end: Cell<Instant>,
    write_end: Cell<Instant>,
    /// The time at which the long absences are made up for.
    repaid_at: Cell<Instant>,
    /// A minute of the clock, and the longest turns of the minute before it and of that one.
    longest: Cell<(u64, [Duration; 2])>,
}

impl Pace {
    pub(super) fn new(clock: Clock) -> Rc<Self> {
        Rc::new(Self {
            clock,
            waiting: RefCell::default(),
            arrivals: Cell::default(),
            place: Cell::default(),
            is_running: Cell::default(),
            spent: Cell::default(),
            slice_end: Cell::default(),
            turn_end: Cell::default(),
            write_end: Cell::default(),
            repaid_at: Cell::default(),
            longest: Cell::default(),
        })
    }

    /// Begins a turn. It is `in_slice` if the actor was postponed and has been woken.
    pub(super) fn begin_turn(&self, now: Instant, in_slice: bool) {
        self.write_end.set(if in_slice {
            now.after(MIN_SLICE).max(self.slice_end.get())
        } else {
            now.after(TURN_BUDGET)
        });
        self.turn_end.set(self.write_end.get().max(now.after(TURN_BUDGET)));
    }

    /// The time at which the running turn should stop writing. Steps get longer, since they are cheaper together.
    pub(super) fn write_end(&self) -> Instant {
        self.write_end.get()
    }

    /// The time at which the running turn should end.
    pub(super) fn turn_end(&self) -> Instant {
        self.turn_end.get()
    }

    /// Counts a turn that ends `now`, and passes the rest of its slice on.
    pub(super) fn end_turn(&self, now: Instant, took: Duration, in_slice: bool) {
        let (minute, [before, current]) = self.longest_at(now);
        self.longest.set((minute, [before, current.max(took)]));
        if in_slice && now < self.slice_end.get() {
            self.wake_next();
        } else if !in_slice && self.is_running.get() {
            self.spent.update(|spent| spent + took);
        }
    }

    /// Whether even new requests must wait for a slice. Their cost is unknown, and sixty of them can take seconds.
    pub(super) fn is_crowded(&self) -> bool {
        self.spent.get() >= MAX_SLICE
    }

    /// Calls `wake` in a slice. `used` is the time that the actor has just had in one.
    pub(super) fn postpone(self: &Rc<Self>, used: Duration, wake: Wake) {
        self.arrivals.update(|arrivals| arrivals + 1);
        let place = self.place.get() + used.clamp(MIN_SLICE / 4, MAX_SLICE);
        self.waiting.borrow_mut().insert((place, self.arrivals.get()), wake);
        if !self.is_running.replace(true) {
            actix_rt::spawn(Rc::clone(self).run());
        }
    }

    /// The longest turn of this minute and the one before it.
    pub(super) fn longest_turn(&self, now: Instant) -> Duration {
        let (_, [before, current]) = self.longest_at(now);
        before.max(current)
    }

    fn longest_at(&self, now: Instant) -> (u64, [Duration; 2]) {
        let minute = now.as_micros() / 60_000_000;
        let (last, turns) = self.longest.get();
        match minute.saturating_sub(last) {
            0 => (last, turns),
            1 => (minute, [turns[1], Duration::ZERO]),
            _ => (minute, [Duration::ZERO; 2]),
        }
    }

    /// Returns false if no actor waits.
    fn wake_next(&self) -> bool {
        let Some(((place, _), wake)) = self.waiting.borrow_mut().pop_first() else { return false };
        self.place.set(place);
        wake();
        true
    }

    /// Lets the threads run that wait for this processor. Bulk work never sleeps, so the kernel would keep a flush
    /// thread or another arbiter waiting for milliseconds. `offer` returns the time at which this thread runs again.
    fn offer_processor(&self, now: Instant, offer: impl FnOnce() -> Instant) {
        if self.repaid_at.get() < now.after(ABSENCE_ALLOWANCE) {
            let absence = offer().since(now);
            if absence >= LONG_ABSENCE {
                self.repaid_at.update(|at| at.max(now).after(8 * absence.min(ABSENCE_ALLOWANCE * 4)));
            }
        }
    }

    /// Begins slices until no actor waits.
    async fn run(self: Rc<Self>) {
        loop {
            // A yield returns after the next poll, right behind the tasks that the poll has woken. The second yield
            // waits for the actors that those tasks wake in turn, and for wake-ups from other threads.
            yield_now().await;
            yield_now().await;
            if self.spent.get() < LONG_ABSENCE && !self.waiting.borrow().is_empty() {
                self.offer_processor(self.clock.instant(), || {
                    std::thread::yield_now();
                    self.clock.instant()
                });
            }
            // The slice grows with the other work, so bulk work keeps a third of a saturated arbiter.
            let slice = (self.spent.take() / 2).clamp(MIN_SLICE, MAX_SLICE);
            self.slice_end.set(self.clock.instant().after(slice));
            if !self.wake_next() {
                return self.is_running.set(false);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::UnixStream;

    use super::*;

    type Order = Rc<RefCell<String>>;

    fn note(order: &Order, name: char) -> Wake {
        let order = Rc::clone(order);
        Box::new(move || order.borrow_mut().push(name))
    }

    /// Runs `test` and then all slices. Returns the noted names.
    fn order_of(test: impl FnOnce(&Rc<Pace>, &Order)) -> String {
        let pace = Pace::new(Clock::start());
        let order = Order::default();
        actix_rt::System::new().block_on(async {
            test(&pace, &order);
            while pace.is_running.get() {
                yield_now().await;
            }
        });
        assert!(!pace.is_crowded());
        order.take()
    }

    async fn after_hops(done: Wake) {
        for _ in 0..5 {
            actix_rt::spawn(async {}).await.unwrap();
        }
        done();
    }

    #[test]
    fn work_from_a_socket_or_a_thread_makes_all_its_hops_before_the_next_slice() {
        let order = order_of(|pace, order| {
            let (mut client, server) = UnixStream::pair().unwrap();
            server.set_nonblocking(true).unwrap();
            let server = tokio::net::UnixStream::from_std(server).unwrap();
            let request = note(order, 'r');
            actix_rt::spawn(async move {
                server.readable().await.unwrap();
                after_hops(request).await;
            });
            let (complete, completed) = tokio::sync::oneshot::channel::<()>();
            let flush = note(order, 'f');
            actix_rt::spawn(async move {
                completed.await.unwrap();
                after_hops(flush).await;
            });
            let slices: [Wake; 4] = [
                Box::new(move || client.write_all(b"x").unwrap()),
                note(order, '1'),
                Box::new(move || std::thread::spawn(move || complete.send(()).unwrap()).join().unwrap()),
                note(order, '2'),
            ];
            slices.into_iter().for_each(|wake| pace.postpone(Duration::ZERO, wake));
        });
        assert_eq!(order, "r1f2");
    }

    #[test]
    fn short_turns_overtake_long_ones_and_get_the_rest_of_a_slice() {
        let order = order_of(|pace, order| {
            for (used, name) in [(MAX_SLICE, 'c'), (TURN_BUDGET, 'b'), (Duration::ZERO, 'a')] {
                pace.postpone(used, note(order, name));
            }
            pace.slice_end.set(Instant::from_micros(10));
            for (now, in_slice, woken) in [(9, false, ""), (9, true, "a"), (10, true, "a")] {
                pace.end_turn(Instant::from_micros(now), Duration::ZERO, in_slice);
                assert_eq!(*order.borrow(), woken);
            }
        });
        assert_eq!(order, "abc");
    }

    #[test]
    fn a_slice_grows_with_the_other_work() {
        let order = order_of(|pace, order| {
            let own = Rc::clone(pace);
            let grown = note(order, 'g');
            let begun = pace.clock.instant();
            let turn = move || {
                own.begin_turn(begun, true);
                if own.turn_end().since(begun) >= MAX_SLICE / 2 {
                    grown();
                }
            };
            pace.postpone(Duration::ZERO, Box::new(turn));
            pace.end_turn(begun, MAX_SLICE, false);
            assert!(pace.is_crowded());
        });
        assert_eq!(order, "g");
    }

    #[test]
    fn brief_threads_always_get_the_processor_and_busy_ones_an_eighth_of_it() {
        let offers_in_a_second = |absence: Duration| {
            let pace = Pace::new(Clock::start());
            let mut now = Instant::ZERO;
            let mut offers = 0;
            while now.as_micros() < 1_000_000 {
                pace.offer_processor(now, || {
                    now = now.after(absence);
                    offers += 1;
                    now
                });
                now = now.after(MIN_SLICE);
            }
            offers
        };
        assert_eq!([MIN_SLICE, 5 * LONG_ABSENCE].map(offers_in_a_second), [10_000, 26]);
    }

    #[test]
    fn the_longest_turn_is_shown_for_one_to_two_minutes() {
        let pace = Pace::new(Clock::start());
        let at = |seconds| Instant::ZERO.after(Duration::from_secs(seconds));
        for (second, millis) in [(58, 7), (59, 1), (61, 3)] {
            pace.end_turn(at(second), Duration::from_millis(millis), false);
        }
        assert_eq!([119, 120, 180].map(|second| pace.longest_turn(at(second)).as_millis()), [7, 3, 0]);
    }
}
