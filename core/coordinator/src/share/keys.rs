//! The keys of the parked jobs and the records in flight, for a group with order by key. The latter are not stored: a
//! new coordinator has them read from the partition again.

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::delivery::Offsets;
use crate::request::share::Job;

/// The memory of a record with a key.
pub(super) const KEY_BYTES: usize = 64;

/// Invariant: both indexes have the same pairs, those of the parked jobs and the records in flight below `known_to`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Keys {
    by_offset: BTreeMap<Offset, u64>,
    by_key: BTreeSet<(u64, Offset)>,
    /// The keys from this offset on are still to be learned.
    pub(super) known_to: Offset,
    /// A running record that the log no longer has. Its key is unknown for good, so all later ones wait for its end.
    pub(super) lost: Option<Offset>,
}

impl Keys {
    /// The approximate memory.
    pub(super) fn bytes(&self) -> usize {
        self.by_offset.len() * KEY_BYTES
    }

    pub(super) fn of(&self, offset: Offset) -> u64 {
        self.by_offset.get(&offset).copied().unwrap_or(Job::NO_KEY)
    }

    /// Adds a record in flight, and returns whether it is the first of its key.
    pub(super) fn add(&mut self, offset: Offset, key: u64) -> bool {
        if key == Job::NO_KEY {
            return true;
        }
        self.by_offset.insert(offset, key);
        self.by_key.insert((key, offset));
        self.is_first(key, offset)
    }

    /// Only the first record of a key is free (queues Q5).
    #[mutation(OvertakeKey => true)]
    fn is_first(&self, key: u64, offset: Offset) -> bool {
        let first = if key == Job::ANY_KEY { self.by_offset.keys().next().copied() } else { self.first(key) };
        first == Some(offset) && self.first(Job::ANY_KEY).is_none_or(|unknown| unknown >= offset)
    }

    fn first(&self, key: u64) -> Option<Offset> {
        self.by_key.range((key, 0)..=(key, Offset::MAX)).next().map(|(_, offset)| *offset)
    }

    /// For each record at `offsets`, the next one with its key.
    pub(super) fn successors(&self, offsets: Offsets) -> impl Iterator<Item = Offset> {
        let next = |(at, key): (&Offset, &u64)| self.by_key.range((*key, at + 1)..=(*key, Offset::MAX)).next();
        self.by_offset.range(offsets).filter_map(next).map(|(_, offset)| *offset)
    }

    /// Removes the `finished` records, and returns the records that are now the first of those keys.
    pub(super) fn finish(&mut self, finished: &[Offsets]) -> Vec<Offsets> {
        let gone = finished.iter().flat_map(|offsets| self.by_offset.range(offsets.clone()));
        let gone: Vec<(u64, Offset)> = gone.map(|(offset, key)| (*key, *offset)).collect();
        if gone.is_empty() {
            return Vec::new();
        }
        for pair in &gone {
            self.by_key.remove(pair);
            self.by_offset.remove(&pair.1);
        }
        let frees_all = gone.iter().any(|(key, _)| *key == Job::ANY_KEY);
        let keys =
            gone.iter().map(|(key, _)| key).chain(self.by_offset.values().take(if frees_all { usize::MAX } else { 1 }));
        let mut heads: Vec<Offset> =
            keys.filter_map(|key| self.first(*key).filter(|first| self.is_first(*key, *first))).collect();
        heads.sort_unstable();
        heads.dedup();
        heads.into_iter().map(|head| head..=head).collect()
    }
}
