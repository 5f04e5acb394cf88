//! The events of a simulated cluster, ordered by virtual time.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::SeededRng;

/// A queue of events, ordered by time. Its owner keeps the clock and chooses the unit of time.
///
/// By default, simultaneous events keep the order in which they were pushed. Stored seeds depend on the order of
/// events, so it must never change.
#[derive(Debug)]
pub struct Scheduler<E> {
    /// Time, tie-breaker and index into `events`. The events are stored separately because they are expensive to move.
    heap: BinaryHeap<Reverse<(u64, u32, u32)>>,
    events: Vec<Option<E>>,
    /// The unused indexes of `events`.
    free: Vec<u32>,
    ties: Ties,
}

#[derive(Debug)]
enum Ties {
    /// Holds the number of events pushed so far.
    InOrder(u32),
    Random(SeededRng),
}

impl<E> Default for Scheduler<E> {
    fn default() -> Self {
        Self { heap: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), ties: Ties::InOrder(0) }
    }
}

impl<E> Scheduler<E> {
    /// Creates a scheduler that orders simultaneous events randomly. Each push draws one number from `rng`.
    pub fn with_random_ties(rng: SeededRng) -> Self {
        Self { ties: Ties::Random(rng), ..Self::default() }
    }

    /// Schedules `event` for the time `at`.
    pub fn push(&mut self, at: u64, event: E) {
        let tie = match &mut self.ties {
            Ties::InOrder(pushed) => {
                *pushed += 1;
                *pushed
            }
            Ties::Random(rng) => (rng.number() >> 32) as u32,
        };
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            // The index fits in a `u32`, because a run has at most a few million events.
            (self.events.len() - 1) as u32
        });
        self.events[place as usize] = Some(event);
        self.heap.push(Reverse((at, tie, place)));
    }

    /// The time of the next event, or `u64::MAX` if there is none.
    pub fn next_at(&self) -> u64 {
        self.heap.peek().map_or(u64::MAX, |Reverse((at, ..))| *at)
    }

    /// Removes the next event and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, E)> {
        let Reverse((at, _, place)) = self.heap.pop()?;
        self.free.push(place);
        Some((at, self.events[place as usize].take()?))
    }

    /// Like [`Scheduler::pop`], but leaves an event that is later than `end`.
    pub fn pop_until(&mut self, end: u64) -> Option<(u64, E)> {
        if self.next_at() <= end { self.pop() } else { None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(seed: u64) -> Vec<(u64, u32)> {
        let mut scheduler = Scheduler::with_random_ties(SeededRng::new(seed));
        for number in 0..20_u32 {
            scheduler.push(u64::from(number % 2), number);
        }
        std::iter::from_fn(|| scheduler.pop()).collect()
    }

    #[test]
    fn time_comes_first_and_the_seed_breaks_ties() {
        assert!(order(1).is_sorted_by_key(|(at, _)| *at));
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }

    #[test]
    fn simultaneous_events_keep_their_order_when_a_place_is_reused() {
        let mut scheduler = Scheduler::default();
        scheduler.push(1, 'a');
        scheduler.push(5, 'c');
        assert_eq!(scheduler.pop(), Some((1, 'a')));
        scheduler.push(5, 'd');
        scheduler.push(2, 'b');
        let rest: Vec<_> = std::iter::from_fn(|| scheduler.pop()).collect();
        assert_eq!(rest, [(2, 'b'), (5, 'c'), (5, 'd')]);
    }

    #[test]
    fn an_event_stays_until_it_is_due() {
        let mut scheduler = Scheduler::default();
        scheduler.push(5, 'a');
        assert_eq!(scheduler.pop_until(4), None);
        assert_eq!(scheduler.next_at(), 5);
        assert_eq!(scheduler.pop_until(5), Some((5, 'a')));
        assert_eq!(scheduler.next_at(), u64::MAX);
        assert_eq!(scheduler.pop_until(u64::MAX), None);
    }
}
