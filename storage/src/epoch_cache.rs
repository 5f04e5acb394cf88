//! The leader epochs of a log and the offsets they begin at (KIP-101), including epochs without a record.
//!
//! Invariant: epochs strictly increase and start offsets never decrease: `e1 < e2 => start(e1) <= start(e2)`.

use millrace_types::{LeaderEpoch, Offset};

/// The leader epochs of a log with their start offsets, oldest first. An epoch has an entry even if its leader appended
/// no records (rule W1).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EpochCache {
    entries: Vec<(LeaderEpoch, Offset)>,
}

impl EpochCache {
    /// The epochs and their starts, oldest first.
    #[must_use]
    pub fn entries(&self) -> &[(LeaderEpoch, Offset)] {
        &self.entries
    }

    /// The latest epoch, 0 if there is none.
    #[must_use]
    pub fn latest(&self) -> LeaderEpoch {
        self.entries.last().map_or(0, |entry| entry.0)
    }

    /// Adds `epoch`, which begins at `start`. Returns `false` and changes nothing if the cache already has this epoch
    /// or a later one.
    pub(crate) fn push(&mut self, epoch: LeaderEpoch, start: Offset) -> bool {
        if epoch <= self.latest() && !self.entries.is_empty() {
            return false;
        }
        debug_assert!(self.entries.last().is_none_or(|last| last.1 <= start), "starts never fall");
        self.entries.push((epoch, start));
        true
    }

    /// Returns the end of `epoch` as in Kafka's `OffsetForLeaderEpoch` (KIP-101, KIP-320).
    ///
    /// The result is the latest known epoch at or below `epoch`, and the offset at which that epoch ends. It ends where
    /// the next epoch starts, or at `log_end` if none follows. An epoch older than all known epochs ends where the
    /// first of them begins. For an epoch above the latest, returns `(-1, -1)`.
    #[must_use]
    pub fn end_offset(&self, epoch: LeaderEpoch, log_end: Offset) -> (LeaderEpoch, Offset) {
        let after = self.entries.partition_point(|entry| entry.0 <= epoch);
        let floor = after.checked_sub(1).and_then(|at| self.entries.get(at)).map(|entry| entry.0);
        match self.entries.get(after) {
            _ if epoch < 0 => (-1, -1),
            Some((_, start)) => (floor.unwrap_or(epoch), *start),
            None if floor == Some(epoch) => (epoch, log_end),
            None => (-1, -1),
        }
    }

    /// Returns the leader epoch of the record at `offset`, or `None` if no known epoch starts at or below `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.1 <= offset);
        Some(self.entries.get(after.checked_sub(1)?)?.0)
    }

    /// As [`EpochCache::epoch_at`], with the first offset for which the result is another.
    pub(crate) fn epoch_and_end_at(&self, offset: Offset) -> (Option<LeaderEpoch>, Offset) {
        let next = self.entries.get(self.entries.partition_point(|entry| entry.1 <= offset));
        (self.epoch_at(offset), next.map_or(Offset::MAX, |entry| entry.1))
    }

    /// Drops the epochs that are newer than `epoch` or start above the truncation offset `to` (rule W5). Returns
    /// whether any were dropped.
    pub(crate) fn truncate(&mut self, to: Offset, epoch: LeaderEpoch) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.0 <= epoch && entry.1 <= to);
        self.entries.len() < before
    }

    /// Replaces all entries when the log is reset. `below` becomes the only entry: the last epoch that began before the
    /// log's new first record, with its start offset.
    pub(crate) fn reset(&mut self, below: Option<(LeaderEpoch, Offset)>) {
        self.entries = below.into_iter().collect();
    }

    /// Drops the epochs that ended below the log start offset. The last epoch that began below that offset stays, since
    /// the first record may belong to it (rule W1).
    pub(crate) fn raise_start(&mut self, start: Offset) {
        let below = self.entries.partition_point(|entry| entry.1 < start);
        self.entries.drain(..below.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache() -> EpochCache {
        let mut cache = EpochCache::default();
        for (epoch, start) in [(1, 0), (2, 10), (4, 10), (5, 20)] {
            assert!(cache.push(epoch, start));
        }
        cache
    }

    #[test]
    fn an_old_epoch_changes_nothing() {
        let mut cache = cache();
        assert!(!cache.push(5, 30) && !cache.push(3, 30));
        assert_eq!(cache.entries().len(), 4);
        assert_eq!(cache.latest(), 5);
        assert_eq!(EpochCache::default().latest(), 0);
    }

    #[test]
    fn epochs_end_where_the_next_begins() {
        let cache = cache();
        for (asked, answer) in [
            (-1, (-1, -1)),
            (0, (0, 0)),
            (1, (1, 10)),
            (2, (2, 10)),
            (3, (2, 10)),
            (4, (4, 20)),
            (5, (5, 25)),
            (9, (-1, -1)),
        ] {
            assert_eq!(cache.end_offset(asked, 25), answer);
        }
    }

    #[test]
    fn an_epoch_without_records_holds_no_offset() {
        let cache = cache();
        assert_eq!(cache.epoch_at(9), Some(1));
        assert_eq!(cache.epoch_at(10), Some(4));
        assert_eq!(cache.epoch_at(-1), None);
    }

    #[test]
    fn a_truncation_drops_later_epochs_and_later_starts() {
        let mut cache = cache();
        assert!(cache.truncate(15, 4));
        assert_eq!(cache.entries(), [(1, 0), (2, 10), (4, 10)]);
        assert!(cache.truncate(10, 2), "a later epoch without records is dropped too");
        assert!(!cache.truncate(10, 2));
        assert_eq!(cache.entries(), [(1, 0), (2, 10)]);
    }

    #[test]
    fn the_newest_epoch_below_the_start_is_kept() {
        let mut cache = cache();
        cache.raise_start(10);
        assert_eq!(cache.entries().len(), 4, "epochs without a record at the start are not below it");
        cache.raise_start(15);
        assert_eq!(cache.entries(), [(4, 10), (5, 20)]);
        cache.raise_start(100);
        assert_eq!(cache.entries(), [(5, 20)]);
    }
}
