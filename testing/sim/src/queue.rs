//! The event queue, ordered by virtual time.
//!
//! Simultaneous events are ordered randomly, so that no code can rely on an order that the real hosts do not guarantee.
//! Events that must stay in order need distinct times.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use millrace_support::SeededRng;

/// A moment in microseconds of virtual time.
pub type Micros = u64;

/// A queue of events, ordered by time and then by a random tie-breaker.
#[derive(Debug)]
pub struct Queue<E> {
    /// Time, tie-breaker and index into `events`. The events are stored separately because they are expensive to move.
    heap: BinaryHeap<Reverse<(Micros, u32, u32)>>,
    events: Vec<Option<E>>,
    /// The unused indexes of `events`.
    free: Vec<u32>,
    rng: SeededRng,
}

impl<E> Queue<E> {
    /// Creates an empty queue that breaks ties with `rng`.
    #[must_use]
    pub fn new(rng: SeededRng) -> Self {
        Self { heap: BinaryHeap::new(), events: Vec::new(), free: Vec::new(), rng }
    }

    /// Schedules `event` for the time `at`.
    pub fn push(&mut self, at: Micros, event: E) {
        let tie = u32::try_from(self.rng.number() >> 32).unwrap_or(0);
        let place = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            // The index fits in a `u32`, because a run is limited to two million events.
            u32::try_from(self.events.len() - 1).unwrap_or(u32::MAX)
        });
        self.events[place as usize] = Some(event);
        self.heap.push(Reverse((at, tie, place)));
    }

    /// The time of the next event, or the greatest time.
    #[must_use]
    pub fn next_at(&self) -> Micros {
        self.heap.peek().map_or(Micros::MAX, |Reverse((at, ..))| *at)
    }

    /// Removes the next event and returns it with its time.
    pub fn pop(&mut self) -> Option<(Micros, E)> {
        let Reverse((at, _, place)) = self.heap.pop()?;
        self.free.push(place);
        Some((at, self.events.get_mut(place as usize)?.take()?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(seed: u64) -> Vec<(Micros, u32)> {
        let mut queue = Queue::new(SeededRng::new(seed));
        for number in 0..20 {
            queue.push(u64::from(number % 2), number);
        }
        std::iter::from_fn(|| queue.pop()).collect()
    }

    #[test]
    fn time_comes_first_and_the_seed_breaks_ties() {
        assert!(order(1).is_sorted_by_key(|(at, _)| *at));
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }
}
