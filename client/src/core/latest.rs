//! Reduces the records of a topic to the latest value of each key.
//!
//! Compaction alone does not give a reader that result. It leaves the newest part of a log as it is, and keeps
//! tombstones for a while.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::error::{ClientError, Result};
use crate::model::ConsumerRecord;

/// The memory that is counted for each key in addition to the bytes of its record.
const ENTRY_BYTES: usize = 256;

/// The latest record of each key that has a value. As in compaction, each partition has its own keys.
#[derive(Debug)]
pub(crate) struct Snapshot {
    records: BTreeMap<(i32, Bytes), ConsumerRecord>,
    bytes: usize,
    max_bytes: usize,
}

impl Snapshot {
    pub(crate) fn new(max_bytes: usize) -> Self {
        Self { records: BTreeMap::new(), bytes: 0, max_bytes }
    }

    /// Replaces the value of the record's key, or removes the key if the record is a tombstone. Ignores a record
    /// without a key.
    pub(crate) fn apply(&mut self, mut record: ConsumerRecord) -> Result<()> {
        let Some(key) = record.key.clone() else { return Ok(()) };
        if let Some(old) = self.records.remove(&(record.partition, key)) {
            self.bytes -= size(&old);
        }
        if record.value.is_none() {
            return Ok(());
        }
        self.bytes += size(&record);
        // The fields share the buffer of a whole fetch response. Without a copy, one record would keep it in memory.
        let headers = record.headers.iter_mut().map(|header| &mut header.value);
        for field in [&mut record.key, &mut record.value].into_iter().chain(headers).flatten() {
            *field = Bytes::copy_from_slice(field);
        }
        self.records.insert((record.partition, record.key.clone().unwrap_or_default()), record);
        if self.bytes > self.max_bytes {
            let limit = self.max_bytes;
            return Err(ClientError::config(format!(
                "the topic's latest values need more than {limit} bytes (max_bytes)"
            )));
        }
        Ok(())
    }

    /// Returns the records in the order of their partitions and offsets.
    pub(crate) fn into_records(self) -> Vec<ConsumerRecord> {
        let mut records: Vec<ConsumerRecord> = self.records.into_values().collect();
        records.sort_unstable_by_key(|record| (record.partition, record.offset));
        records
    }
}

fn size(record: &ConsumerRecord) -> usize {
    let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|header| size_of_val(header) + header.key.len() + length(&header.value));
    ENTRY_BYTES + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64, key: Option<&'static str>, value: Option<&'static str>) -> ConsumerRecord {
        let key = key.map(Bytes::from);
        let value = value.map(Bytes::from);
        ConsumerRecord {
            topic: "t".into(),
            partition: 0,
            offset,
            leader_epoch: 0,
            timestamp: 0,
            key,
            value,
            headers: vec![],
        }
    }

    #[test]
    fn only_the_last_value_of_each_live_key_remains_and_counts_as_memory() {
        let mut snapshot = Snapshot::new(3 * (ENTRY_BYTES + 2));
        let a = Some("a");
        let b = Some("b");
        let c = Some("c");
        let writes = [(a, Some("1")), (b, Some("2")), (c, Some("3")), (None, Some("4")), (a, Some("5")), (c, None)];
        for (offset, (key, value)) in (0..).zip(writes) {
            snapshot.apply(record(offset, key, value)).expect("three keys fit");
        }
        assert_eq!(snapshot.into_records(), [record(1, b, Some("2")), record(4, a, Some("5"))]);
    }

    #[test]
    fn values_beyond_the_limit_are_an_error() {
        let mut snapshot = Snapshot::new(ENTRY_BYTES + 2);
        snapshot.apply(record(0, Some("a"), Some("1"))).expect("one key fits");
        assert!(snapshot.apply(record(1, Some("b"), Some("2"))).is_err());
    }
}
