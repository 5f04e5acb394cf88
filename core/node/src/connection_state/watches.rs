//! A connection's high watermark watches: at most one per partition, kept across requests.
//!
//! A watch asks a replica to report when its high watermark moves. It fires once, and the replica then drops it. Until
//! then it stays registered ("armed"), even after the fetch that created it has been answered. So a fetch session
//! registers each idle partition once, not on every fetch.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use millrace_types::TopicPartition;

/// The high watermark watches that one connection has registered with replicas.
///
/// Invariant: `armed` and `tokens` hold the same pairs, and no partition is both armed and fired.
#[derive(Debug, Default)]
pub(crate) struct Watches {
    /// The fetch session that owns the watches; 0 for fetches outside a session.
    session: i32,
    armed: BTreeMap<TopicPartition, u64>,
    tokens: HashMap<u64, TopicPartition>,
    /// Partitions whose watch has fired since the session's last fetch.
    fired: BTreeSet<TopicPartition>,
    /// The partitions in `fired` whose replica refused the watch. An immediate retry would only be refused again.
    refused: BTreeSet<TopicPartition>,
}

impl Watches {
    /// Returns the fetch session that owns the watches.
    pub(crate) const fn session(&self) -> i32 {
        self.session
    }

    /// Switches to fetch session `session` and forgets all existing watches. Returns them for the caller to cancel.
    #[must_use]
    pub(crate) fn assign(&mut self, session: i32) -> Vec<(u64, TopicPartition)> {
        self.session = session;
        self.fired.clear();
        self.refused.clear();
        self.tokens.clear();
        std::mem::take(&mut self.armed).into_iter().map(|(partition, token)| (token, partition)).collect()
    }

    /// Whether the partition has a watch that has not fired yet.
    pub(crate) fn is_armed(&self, partition: &TopicPartition) -> bool {
        self.armed.contains_key(partition)
    }

    /// Records that a watch on `partition` was registered under `token`.
    pub(crate) fn arm(&mut self, partition: TopicPartition, token: u64) {
        debug_assert!(!self.armed.contains_key(&partition), "one registration per partition");
        self.fired.remove(&partition);
        self.armed.insert(partition, token);
        self.tokens.insert(token, partition);
    }

    /// Whether the partition's replica refused the last watch.
    pub(crate) fn is_refused(&self, partition: &TopicPartition) -> bool {
        self.refused.contains(partition)
    }

    /// Handles the answer to the watch `token`. `advanced` is true if the high watermark has moved, and false if the
    /// replica refused the watch.
    ///
    /// Returns the watched partition, or `None` if this connection has no such watch.
    pub(crate) fn fire(&mut self, token: u64, advanced: bool) -> Option<TopicPartition> {
        let partition = self.tokens.remove(&token)?;
        self.armed.remove(&partition);
        self.fired.insert(partition);
        if !advanced {
            self.refused.insert(partition);
        }
        Some(partition)
    }

    /// Stops tracking the partition; returns the token of the watch to cancel.
    #[must_use]
    pub(crate) fn disarm(&mut self, partition: &TopicPartition) -> Option<u64> {
        self.fired.remove(partition);
        let token = self.armed.remove(partition)?;
        self.tokens.remove(&token);
        Some(token)
    }

    /// Removes and returns the partitions whose watches have fired since the last call. Also forgets which watches were
    /// refused, so that those can be tried again.
    pub(crate) fn take_fired(&mut self) -> BTreeSet<TopicPartition> {
        self.refused.clear();
        std::mem::take(&mut self.fired)
    }

    /// Returns the partitions with an active watch, in order.
    pub(crate) fn armed(&self) -> impl Iterator<Item = &TopicPartition> {
        self.armed.keys()
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;
    use uuid::Uuid;

    use super::*;

    fn tp(partition: i32) -> TopicPartition {
        TopicPartition::new(TopicId(Uuid::from_u128(7)), partition)
    }

    #[test]
    fn a_registration_fires_once() {
        let mut watches = Watches::default();
        watches.arm(tp(0), 10);
        assert!(watches.is_armed(&tp(0)));
        assert_eq!(watches.fire(10, true), Some(tp(0)));
        assert!(!watches.is_armed(&tp(0)));
        assert_eq!(watches.fire(10, true), None);
        assert_eq!(watches.take_fired().into_iter().collect::<Vec<_>>(), [tp(0)]);
        assert!(watches.take_fired().is_empty());
    }

    #[test]
    fn a_disarmed_registration_does_not_fire() {
        let mut watches = Watches::default();
        watches.arm(tp(0), 10);
        assert_eq!(watches.disarm(&tp(0)), Some(10));
        assert_eq!(watches.fire(10, true), None);
        assert_eq!(watches.disarm(&tp(0)), None);
    }

    #[test]
    fn a_refusal_holds_until_the_next_fetch() {
        let mut watches = Watches::default();
        watches.arm(tp(0), 10);
        assert_eq!(watches.fire(10, false), Some(tp(0)));
        assert!(watches.is_refused(&tp(0)) && !watches.is_armed(&tp(0)));
        assert_eq!(watches.take_fired().len(), 1);
        assert!(!watches.is_refused(&tp(0)));
    }

    #[test]
    fn another_session_cancels_everything() {
        let mut watches = Watches::default();
        watches.arm(tp(1), 11);
        watches.arm(tp(0), 10);
        assert_eq!(watches.assign(5), [(10, tp(0)), (11, tp(1))]);
        assert_eq!(watches.session(), 5);
        assert_eq!(watches.fire(10, true), None);
    }
}
