//! Picks the acquired records from the batches of a response. The batches may also have records of other members.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_response::{AcquiredRecords, PartitionData};
use millrace_types::Offset;

use crate::config::ShareConfig;
use crate::core::consumer::corrupt;
use crate::error::ClientError;
use crate::model::{ConsumerRecord, TopicPartition};
use crate::record::{Batch, Batches, Record, RecordError};

/// The part of a response that concerns one partition.
#[derive(Debug, Default)]
pub(super) struct Acquired {
    /// The records in the order of their offsets, each with its delivery count.
    pub(super) records: Vec<(ConsumerRecord, i16)>,
    /// The acquired offsets without a record: markers, records that compaction has removed, and corrupt batches.
    pub(super) missing: Vec<RangeInclusive<Offset>>,
    /// The first fault that was found.
    pub(super) defect: Option<ClientError>,
}

impl Acquired {
    pub(super) fn read(partition: &TopicPartition, row: PartitionData, config: &ShareConfig) -> Self {
        let mut found = Self::default();
        let mut ranges = row.acquired_records;
        ranges.sort_by_key(|range| range.first_offset);
        let is_valid = |range: &AcquiredRecords| (0..=range.last_offset).contains(&range.first_offset);
        let Some(end) = ranges.last().map(|range| range.last_offset) else { return found };
        if !ranges.iter().all(is_valid) || !ranges.is_sorted_by(|one, next| one.last_offset < next.first_offset) {
            found.defect = Some(ClientError::protocol("ShareFetch", "invalid ranges of acquired records"));
            return found;
        }
        let mut batches = Batches::new(row.records.unwrap_or_default());
        // The highest offset of the batches so far.
        let mut reached: Offset = -1;
        for batch in batches.by_ref() {
            let at = batch.as_ref().map_or_else(|_| reached.saturating_add(1), |batch| batch.header.base_offset);
            let read = batch.and_then(|batch| Ok((records_of(&batch, reached, config)?, batch.header)));
            match read {
                Ok((records, header)) => {
                    reached = header.last_offset();
                    records.into_iter().for_each(|record| found.keep(partition, &ranges, record, header.leader_epoch));
                }
                Err(error) => _ = found.defect.get_or_insert_with(|| corrupt(partition, at, &error)),
            }
        }
        if batches.remaining() > 0 && reached < end {
            let error = RecordError::Truncated("record batch");
            found.defect.get_or_insert_with(|| corrupt(partition, reached + 1, &error));
        }
        found.list_missing(&ranges);
        found
    }

    /// Adds `record` if it is acquired.
    fn keep(&mut self, partition: &TopicPartition, ranges: &[AcquiredRecords], record: Record, leader_epoch: i32) {
        let Record { offset, timestamp, mut key, mut value, mut headers } = record;
        let range = ranges.get(ranges.partition_point(|range| range.last_offset < offset));
        if let Some(range) = range.filter(|range| range.first_offset <= offset) {
            // A slice would keep the whole response or decompressed batch in memory for as long as one job runs.
            let fields = headers.iter_mut().map(|header| &mut header.value).chain([&mut key, &mut value]);
            fields.flatten().for_each(|field| *field = Bytes::copy_from_slice(field));
            let topic = Arc::clone(&partition.topic);
            let partition = partition.partition;
            let record = ConsumerRecord { topic, partition, offset, leader_epoch, timestamp, key, value, headers };
            self.records.push((record, range.delivery_count));
        }
    }

    fn list_missing(&mut self, ranges: &[AcquiredRecords]) {
        let mut offsets = self.records.iter().map(|(record, _)| record.offset).peekable();
        for range in ranges {
            let mut previous = range.first_offset - 1;
            while let Some(offset) = offsets.next_if(|offset| *offset <= range.last_offset) {
                self.missing.extend((previous < offset - 1).then(|| previous + 1..=offset - 1));
                previous = offset;
            }
            self.missing.extend((previous < range.last_offset).then(|| previous + 1..=range.last_offset));
        }
    }
}

/// Returns all records of `batch` that are meant for applications, or an error if any part of it is corrupt. Their
/// offsets ascend, and lie above `reached`.
fn records_of(batch: &Batch, reached: Offset, config: &ShareConfig) -> Result<Vec<Record>, RecordError> {
    if config.check_crcs {
        batch.verify()?;
    }
    let header = &batch.header;
    let is_hidden = header.is_control() || header.count == 0;
    let records: Vec<Record> = if is_hidden {
        Vec::new()
    } else {
        batch.records(config.client.max_response_bytes)?.collect::<Result<_, _>>()?
    };
    let offsets = header.base_offset..=header.last_offset();
    let is_in_order = reached < header.base_offset
        && !offsets.is_empty()
        && records.is_sorted_by(|one, next| one.offset < next.offset)
        && records.iter().all(|record| offsets.contains(&record.offset));
    if is_in_order { Ok(records) } else { Err(RecordError::Invalid("offset")) }
}
