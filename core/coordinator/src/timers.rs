//! Deadlines, at most one for each key, ordered by time.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::Instant;

/// The deadlines of a shard. Invariant: `queue = {(at, key) : by_key[key] = at}`.
#[derive(Debug)]
pub(crate) struct Timers<K> {
    by_key: BTreeMap<K, Instant>,
    queue: BTreeSet<(Instant, K)>,
}

impl<K: Ord + Clone> Timers<K> {
    pub(crate) fn new() -> Self {
        Self { by_key: BTreeMap::new(), queue: BTreeSet::new() }
    }

    /// Sets the deadline of `key`, replacing any existing deadline.
    pub(crate) fn set(&mut self, key: K, at: Instant) {
        if let Some(old) = self.by_key.insert(key.clone(), at) {
            self.queue.remove(&(old, key.clone()));
        }
        self.queue.insert((at, key));
        debug_assert_eq!(self.by_key.len(), self.queue.len(), "one deadline per key");
    }

    /// Cancels the deadline of `key`.
    pub(crate) fn cancel(&mut self, key: &K) {
        if let Some((key, at)) = self.by_key.remove_entry(key) {
            self.queue.remove(&(at, key));
        }
    }

    /// Frees the memory if no deadline is set.
    pub(crate) fn shrink(&mut self) {
        if self.queue.is_empty() {
            *self = Self::new();
        }
    }

    /// Whether `key` has a deadline.
    pub(crate) fn contains(&self, key: &K) -> bool {
        self.by_key.contains_key(key)
    }

    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.by_key.len()
    }

    /// The earliest deadline; [`Instant::NEVER`] if there is none.
    pub(crate) fn next(&self) -> Instant {
        self.queue.first().map_or(Instant::NEVER, |(at, _)| *at)
    }

    /// Removes and returns the key with the earliest deadline; `None` if no deadline is due at `now`.
    pub(crate) fn pop(&mut self, now: Instant) -> Option<K> {
        if self.next() > now {
            return None;
        }
        let (_, key) = self.queue.pop_first()?;
        self.by_key.remove(&key);
        Some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_set_replaces_an_earlier_one() {
        let mut timers = Timers::new();
        timers.set("a", Instant::from_micros(5));
        timers.set("b", Instant::from_micros(7));
        timers.set("a", Instant::from_micros(9));
        assert_eq!(timers.next(), Instant::from_micros(7));
        assert_eq!(timers.pop(Instant::from_micros(6)), None);
        assert_eq!(timers.pop(Instant::from_micros(9)), Some("b"));
        assert_eq!(timers.pop(Instant::from_micros(9)), Some("a"));
        assert_eq!(timers.next(), Instant::NEVER);
    }

    #[test]
    fn a_cancelled_deadline_never_expires() {
        let mut timers = Timers::new();
        timers.set(1, Instant::from_micros(1));
        timers.cancel(&1);
        timers.cancel(&2);
        assert_eq!(timers.pop(Instant::NEVER), None);
    }
}
