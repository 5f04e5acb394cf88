//! Buffers polled records for an application that takes them one at a time. Buffered records do not count as delivered:
//! their offsets are not committed, and later calls return them first.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{CollectSmall, LeaderEpoch, Offset};

use super::{ConsumerCore, Polled};
use crate::error::Result;
use crate::model::{ConsumerRecord, TopicPartition};

impl ConsumerCore {
    /// Takes the next record that [`ConsumerCore::poll_one`] has buffered. Records of paused partitions are skipped and
    /// stay buffered.
    pub fn next_ahead(&mut self) -> Option<ConsumerRecord> {
        let paused = |record| self.readers.get(&partition(record)).is_some_and(|reader| reader.paused);
        let at = self.ahead.iter().position(|record| !paused(record))?;
        self.ahead.remove(at)
    }

    /// Polls like [`ConsumerCore::poll`], but returns one record at most. The other records are buffered for
    /// [`ConsumerCore::next_ahead`] or the next poll.
    ///
    /// # Errors
    /// Returns the next pending error. The application can keep polling unless the error is fatal.
    pub fn poll_one(&mut self, max: usize) -> Result<Polled> {
        let mut polled = self.poll(max)?;
        if let Polled::Records(records) = &mut polled {
            let rest = records.split_off(records.len().min(1));
            rest.into_iter().rev().for_each(|record| self.ahead.push_front(record));
        }
        Ok(polled)
    }

    /// Returns, for each partition, the offset and leader epoch of the first buffered record that the application has
    /// not taken yet.
    pub(super) fn not_returned(&self) -> BTreeMap<TopicPartition, (Offset, LeaderEpoch)> {
        // `collect` keeps the last value per key, so iterating in reverse keeps the first record of each partition.
        self.ahead.iter().rev().map(|record| (partition(record), (record.offset, record.leader_epoch))).collect_small()
    }

    /// Drops the records of partitions that this consumer no longer reads.
    pub(super) fn drop_unassigned(&mut self) {
        self.ahead.retain(|record| self.readers.contains_key(&partition(record)));
    }
}

/// The partition of a record.
pub(super) fn partition(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(Arc::clone(&record.topic), record.partition)
}
