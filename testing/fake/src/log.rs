//! The batches of one partition.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::EpochEndOffset;
use millrace_protocol::BatchHeader;
use millrace_types::{ErrorCode, LeaderEpoch, Offset};

/// A partition. It may have gaps.
#[derive(Debug, Default)]
pub struct Log {
    /// The log start offset.
    pub start: Offset,
    /// The first offset that is not only in a remote store.
    pub local_start: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The last stable offset, if a transaction is open.
    pub open_at: Option<Offset>,
    /// The batches, by their last offset.
    pub batches: BTreeMap<Offset, Bytes>,
    /// The producer and first offset of each aborted transaction. Each has one batch.
    pub aborted: Vec<(i64, Offset)>,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The first offset of each epoch but the first.
    pub epochs: BTreeMap<LeaderEpoch, Offset>,
}

impl Log {
    /// Appends a batch without any check, and returns its base offset.
    pub fn append(&mut self, batch: &[u8]) -> Offset {
        let bytes = Bytes::from([&self.end.to_be_bytes(), &batch[8..]].concat());
        let last = header(&bytes).last_offset();
        self.batches.insert(last, bytes);
        std::mem::replace(&mut self.end, last + 1)
    }

    /// Appends a batch after Kafka's check of its sequence. A repetition of the producer's last batch gets its offset.
    pub(crate) fn produce(
        &mut self,
        batch: &[u8],
        forgets_batches: bool,
        takes_any: bool,
    ) -> Result<Offset, ErrorCode> {
        let new = header(batch);
        if new.producer_id < 0 {
            return Ok(self.append(batch));
        }
        let last = self
            .batches
            .values()
            .filter_map(|old| BatchHeader::parse(old).ok())
            .rfind(|old| old.producer_id == new.producer_id);
        let expected = last.map_or(if takes_any { new.base_sequence } else { 0 }, |old| old.last_sequence() + 1);
        match last.filter(|old| (old.base_sequence, old.records) == (new.base_sequence, new.records)) {
            Some(old) if !forgets_batches => Ok(old.base_offset),
            _ if new.base_sequence < expected => Err(ErrorCode::DuplicateSequenceNumber),
            _ if new.base_sequence > expected => Err(ErrorCode::OutOfOrderSequenceNumber),
            _ => Ok(self.append(batch)),
        }
    }

    /// Returns the last common epoch with its end, if the reader has records that this log lacks.
    pub(crate) fn divergence(&self, asked: &FetchPartition) -> Option<EpochEndOffset> {
        let offset = asked.fetch_offset;
        let last_epoch = asked.last_fetched_epoch;
        let epoch = self.epochs.range(..=last_epoch).next_back().map_or(0, |(epoch, _)| *epoch);
        let end = self.epochs.range(last_epoch + 1..).next().map_or(self.end, |(_, first)| self.start.max(*first));
        let diverges = last_epoch >= 0 && offset >= self.start && (epoch < last_epoch || end < offset);
        diverges.then(|| EpochEndOffset::default().with_epoch(epoch).with_end_offset(end))
    }
}

fn header(batch: &[u8]) -> BatchHeader {
    BatchHeader::parse(batch).expect("a batch")
}
