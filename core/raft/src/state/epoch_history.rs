//! The epochs of a log and their start offsets, including epochs that have no records (rule R2).
//!
//! Unlike the epoch cache of the storage, which answers clients, it knows each epoch's nonce and whether its marker is
//! durable.
//!
//! Invariant: epochs grow strictly and starts never fall: `e1 < e2 => start(e1) <= start(e2)`.

use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset};

use crate::position::EpochStart;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    epoch_marker: EpochStart,
    /// Whether the epoch's start offset survives a crash: it is in the write-ahead log, or can be read from the epoch's
    /// records in the log.
    durable: bool,
}

impl Entry {
    /// Whether the replica may acknowledge this epoch: only once its epoch marker is durable (rule R4).
    #[mutation(CountEpochMarkerBeforeWrite => true)]
    fn counts(&self) -> bool {
        self.durable
    }
}

/// The epochs of a log, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct EpochHistory {
    entries: Vec<Entry>,
}

impl EpochHistory {
    /// Creates the history from the epochs restored at startup, all of which are durable.
    pub(crate) fn restored(epochs: &[EpochStart]) -> Self {
        Self { entries: epochs.iter().map(|&epoch_marker| Entry { epoch_marker, durable: true }).collect() }
    }

    /// Returns the latest epoch, or 0 if the history is empty.
    pub(crate) fn latest(&self) -> LeaderEpoch {
        self.entries.last().map_or(0, |entry| entry.epoch_marker.epoch)
    }

    pub(crate) fn starts(&self) -> impl DoubleEndedIterator<Item = EpochStart> + '_ {
        self.entries.iter().map(|entry| entry.epoch_marker)
    }

    /// Adds an epoch whose marker is not durable yet. Returns `false` and does nothing if the history already has
    /// this epoch or a later one.
    pub(crate) fn push(&mut self, epoch_marker: EpochStart) -> bool {
        if epoch_marker.epoch <= self.latest() {
            return false;
        }
        self.entries.push(Entry { epoch_marker, durable: false });
        true
    }

    /// Marks the epochs up to `epoch` as durable.
    pub(crate) fn mark_durable(&mut self, epoch: LeaderEpoch) {
        for entry in self.entries.iter_mut().filter(|entry| entry.epoch_marker.epoch <= epoch) {
            entry.durable = true;
        }
    }

    /// Returns the last epoch that the replica may acknowledge, or 0 if there is none. That epoch begins at or below
    /// `durable_end`, and its epoch marker and all earlier epoch markers are durable.
    pub(crate) fn durable_epoch(&self, durable_end: Offset) -> LeaderEpoch {
        let counts = |entry: &&Entry| entry.epoch_marker.start <= durable_end && entry.counts();
        self.entries.iter().take_while(counts).last().map_or(0, |entry| entry.epoch_marker.epoch)
    }

    /// The greatest epoch not above `epoch`.
    pub(crate) fn floor(&self, epoch: LeaderEpoch) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.epoch_marker.epoch <= epoch);
        Some(self.entries.get(after.checked_sub(1)?)?.epoch_marker.epoch)
    }

    /// The offset at which `epoch` ends: the start of the next epoch, or the log's end.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> Offset {
        let after = self.entries.partition_point(|entry| entry.epoch_marker.epoch <= epoch);
        self.entries.get(after).map_or(log_end, |next| next.epoch_marker.start)
    }

    fn entry(&self, epoch: LeaderEpoch) -> Option<&Entry> {
        self.entries.get(self.entries.binary_search_by_key(&epoch, |entry| entry.epoch_marker.epoch).ok()?)
    }

    pub(crate) fn start_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.entry(epoch).map(|entry| entry.epoch_marker.start)
    }

    /// The nonce of the latest epoch, or 0 if it is unknown.
    pub(crate) fn latest_nonce(&self) -> u32 {
        self.entries.last().map_or(0, |entry| entry.epoch_marker.nonce)
    }

    /// Whether another log's `epoch` with `nonce` is known to differ from this log's epoch of that number (rule R24).
    #[mutation(IgnoreEpochNonce => false)]
    pub(crate) fn is_twin(&self, epoch: LeaderEpoch, nonce: u32) -> bool {
        nonce != 0
            && self.entry(epoch).is_some_and(|own| own.epoch_marker.nonce != 0 && own.epoch_marker.nonce != nonce)
    }

    /// The newest epoch that begins below `offset`.
    pub(crate) fn newest_below(&self, offset: Offset) -> Option<EpochStart> {
        self.starts().rev().find(|known| known.start < offset)
    }

    /// Drops epochs above `epoch` and those that begin above `to` (rules R7, R8).
    #[mutation(TruncationKeepsEpochs)]
    pub(crate) fn truncate(&mut self, to: Offset, epoch: LeaderEpoch) {
        self.entries.retain(|entry| entry.epoch_marker.epoch <= epoch && entry.epoch_marker.start <= to);
    }

    /// Replaces all epochs with `below`, the epoch of the last deleted record. Called when the log is reset.
    pub(crate) fn reset(&mut self, below: Option<EpochStart>) {
        self.entries = below.map(|epoch_marker| Entry { epoch_marker, durable: false }).into_iter().collect();
    }

    /// Drops the epochs that begin below the new log start offset `start`, except the newest of them. Keeping it
    /// preserves the epoch of the last deleted record.
    pub(crate) fn raise_start(&mut self, start: Offset) {
        let below = self.entries.partition_point(|entry| entry.epoch_marker.start < start);
        self.entries.drain(..below.saturating_sub(1));
    }

    /// Whether the epochs strictly increase and their start offsets never decrease.
    pub(crate) fn is_ordered(&self) -> bool {
        self.starts().is_sorted_by(|a, b| a.epoch < b.epoch && a.start <= b.start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cache() -> EpochHistory {
        let epochs = [(1, 0), (2, 10), (4, 10), (5, 20)];
        EpochHistory::restored(&epochs.map(|(epoch, start)| EpochStart { epoch, start, nonce: 0 }))
    }

    #[test]
    fn epochs_end_where_the_next_begins() {
        let cache = cache();
        for (asked, floor, end) in [(1, 1, 10), (2, 2, 10), (3, 2, 10), (4, 4, 20), (5, 5, 25), (9, 5, 25)] {
            assert_eq!((cache.floor(asked), cache.end_of(floor, 25)), (Some(floor), end));
        }
        assert_eq!(cache.floor(0), None);
    }

    #[test]
    fn an_epoch_counts_when_all_before_it_are_durable() {
        let mut cache = cache();
        assert!(
            cache.push(EpochStart { epoch: 6, start: 20, nonce: 0 })
                && cache.push(EpochStart { epoch: 7, start: 20, nonce: 0 })
        );
        assert!(!cache.push(EpochStart { epoch: 7, start: 30, nonce: 0 }));
        assert_eq!(cache.durable_epoch(19), 4);
        assert_eq!(cache.durable_epoch(20), 5);
        cache.mark_durable(6);
        assert_eq!(cache.durable_epoch(20), 6);
        cache.mark_durable(7);
        assert_eq!(cache.durable_epoch(20), 7);
        assert!(cache.is_ordered());
    }

    #[test]
    fn a_truncation_drops_later_epochs_and_later_starts() {
        let mut cache = cache();
        cache.truncate(15, 4);
        assert_eq!((cache.latest(), cache.start_of(4)), (4, Some(10)));
        cache.truncate(10, 2);
        assert_eq!(cache.latest(), 2);
    }

    #[test]
    fn the_newest_epoch_below_the_start_is_kept() {
        let mut cache = cache();
        cache.raise_start(15);
        assert_eq!(cache.starts().next(), Some(EpochStart { epoch: 4, start: 10, nonce: 0 }));
        assert_eq!(cache.newest_below(20), Some(EpochStart { epoch: 4, start: 10, nonce: 0 }));
        cache.reset(cache.newest_below(21));
        assert_eq!(cache.latest(), 5);
    }
}
