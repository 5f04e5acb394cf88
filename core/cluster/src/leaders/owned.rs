//! The leadership entries that this broker announces: one for each partition that it leads, and one for each partition
//! that it has stopped leading, until the peers have acknowledged the change.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::TopicPartition;

use super::codec::Entry;

/// This broker's leadership entry for each partition, with the version of the entry's last change.
///
/// Invariants:
/// - `by_version` and `entries` hold the same pairs.
/// - `left` holds the versions of all [`Entry::Left`] entries.
/// - No version is above `version`.
#[derive(Debug, Default)]
pub(super) struct OwnLeaderships {
    entries: BTreeMap<TopicPartition, (u64, Entry)>,
    by_version: BTreeMap<u64, TopicPartition>,
    left: BTreeSet<u64>,
    version: u64,
}

impl OwnLeaderships {
    pub(super) fn get(&self, partition: TopicPartition) -> Option<&Entry> {
        self.entries.get(&partition).map(|(_, entry)| entry)
    }

    /// Sets an entry, and returns whether it changed.
    pub(super) fn put(&mut self, partition: TopicPartition, entry: Entry) -> bool {
        if self.get(partition) == Some(&entry) {
            return false;
        }
        self.version += 1;
        if matches!(entry, Entry::Left { .. }) {
            self.left.insert(self.version);
        }
        if let Some((before, _)) = self.entries.insert(partition, (self.version, entry)) {
            self.by_version.remove(&before);
            self.left.remove(&before);
        }
        self.by_version.insert(self.version, partition);
        true
    }

    /// Returns up to `max` entries that changed after `version`, and the version of the last one returned.
    pub(super) fn since(&self, version: u64, max: usize) -> (Vec<(TopicPartition, Entry)>, u64) {
        let mut upto = version;
        let mut entries = Vec::new();
        for (at, partition) in self.by_version.range(version.saturating_add(1)..).take(max) {
            upto = *at;
            entries.extend(self.get(*partition).map(|entry| (*partition, entry.clone())));
        }
        (entries, upto)
    }

    /// Whether nothing was changed after `version`.
    pub(super) fn is_unchanged_since(&self, version: u64) -> bool {
        self.by_version.last_key_value().is_none_or(|(last, _)| *last <= version)
    }

    /// Drops the `Left` entries (lost leaderships) up to `version`, which all reachable brokers have acknowledged. A
    /// broker that connects later does not need them: it gets the full list of this broker's leaderships, and forgets
    /// those that are not listed.
    pub(super) fn forget_left(&mut self, version: u64) {
        while let Some(at) = self.left.first().copied().filter(|at| *at <= version) {
            self.left.remove(&at);
            if let Some(partition) = self.by_version.remove(&at) {
                self.entries.remove(&partition);
            }
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        debug_assert_eq!(self.entries.len(), self.by_version.len());
        self.entries.len()
    }
}
