//! The latest value of each of a group's records. With it, a group writes only what has changed, knows its size in the
//! log, and can delete all its records.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use crate::record::RecordKey;
use crate::work::GroupContext;

/// An estimate of the bytes that a record needs besides its key and value.
const RECORD_OVERHEAD_BYTES: usize = 16;

/// The live records of one group. Invariant: `bytes = Σ stored_bytes(key)`.
#[derive(Debug)]
pub(crate) struct Ledger<K> {
    group: Arc<str>,
    values: BTreeMap<K, Bytes>,
    bytes: usize,
}

impl<K: RecordKey> Ledger<K> {
    pub(crate) fn new(group: Arc<str>) -> Self {
        Self { group, values: BTreeMap::new(), bytes: 0 }
    }

    /// Appends a record and returns true, unless the log already has that value. `None` is a tombstone.
    pub(crate) fn write(&mut self, key: K, value: Option<Bytes>, work: &mut GroupContext<'_>) -> bool {
        let is_new = self.values.get(&key) != value.as_ref();
        if is_new {
            work.append(key.encode(&self.group), value.clone());
            self.note(key, value);
        }
        is_new
    }

    /// Notes a record that is in the log.
    pub(crate) fn note(&mut self, key: K, value: Option<Bytes>) {
        self.bytes -= self.stored_bytes(&key);
        self.bytes += value.as_ref().map_or(0, |value| self.size(&key, value));
        set(&mut self.values, key, value);
    }

    /// Appends a tombstone for each record.
    pub(crate) fn delete(self, work: &mut GroupContext<'_>) {
        for key in self.values.keys() {
            work.append(key.encode(&self.group), None);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.values.is_empty()
    }

    /// The size of all records in the log.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The size of the record `key` in the log; 0 if there is none.
    pub(crate) fn stored_bytes(&self, key: &K) -> usize {
        self.values.get(key).map_or(0, |value| self.size(key, value))
    }

    fn size(&self, key: &K, value: &[u8]) -> usize {
        RECORD_OVERHEAD_BYTES + key.encoded_len(&self.group) + value.len()
    }

    #[cfg(test)]
    pub(crate) fn assert_invariants(&self) {
        assert_eq!(self.bytes, self.values.keys().map(|key| self.stored_bytes(key)).sum::<usize>());
    }
}

/// Applies a record's value to a map. `None` removes the key.
pub(crate) fn set<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}
