//! The rules for a produced batch.

use bytes::Bytes;
use millrace_types::Timestamp;

use super::{BatchError, BatchLimits};
use crate::crc::crc32c;
use crate::header::{BatchHeader, CRC_START, TimestampType};
use crate::raw_record::RawRecord;
use crate::record::RecordError;

/// Checks the batch's length and checksum, and that no bytes follow the batch in `records`.
pub(super) fn check_extent(header: &BatchHeader, records: &Bytes, limits: &BatchLimits) -> Result<(), BatchError> {
    let size = header.size();
    let available = records.len();
    if size > available {
        return Err(BatchError::Truncated { size, available });
    }
    if size > limits.max_message_bytes {
        return Err(BatchError::TooLarge { size, limit: limits.max_message_bytes });
    }
    if size < available {
        return Err(BatchError::SeveralBatches { bytes: available - size });
    }
    let actual = crc32c(records.get(CRC_START..).unwrap_or_default());
    if actual != header.crc {
        return Err(BatchError::Crc { expected: header.crc, actual });
    }
    Ok(())
}

/// Checks the fields of the header.
pub(super) fn check_fields(header: &BatchHeader, limits: &BatchLimits) -> Result<(), BatchError> {
    let field = |field, value: i64, rule| Err(BatchError::Field { field, value, rule });
    if header.records <= 0 {
        return field("record count", i64::from(header.records), "it must be 1 or more");
    }
    if i64::from(header.last_offset_delta) + 1 != i64::from(header.records) {
        return field("last offset delta", i64::from(header.last_offset_delta), "it must be the record count less 1");
    }
    if header.base_offset != 0 {
        return field("base offset", header.base_offset, "a producer must leave it 0");
    }
    if header.timestamp_type() == TimestampType::LogAppendTime {
        return Err(BatchError::TimestampType);
    }
    // Compaction would trust the producer's horizon, and remove the batch's tombstones before consumers have read them.
    if limits.require_key
        && let Some(horizon) = header.delete_horizon()
    {
        return field("delete horizon", horizon, "in a compacted topic only the broker may set it");
    }
    if limits.allow_control {
        return Ok(());
    }
    if header.is_control() {
        return Err(BatchError::Control);
    }
    if header.has_producer() && header.base_sequence < 0 {
        return field("base sequence", i64::from(header.base_sequence), "a producer id needs a sequence of 0 or more");
    }
    if header.has_producer() && header.producer_epoch < 0 {
        return field("producer epoch", i64::from(header.producer_epoch), "a producer id needs an epoch of 0 or more");
    }
    if limits.is_conditional && header.is_transactional() {
        return Err(BatchError::Transactional);
    }
    if header.is_transactional() && !header.has_producer() {
        return field("producer id", header.producer_id, "a transaction needs a producer id");
    }
    Ok(())
}

/// Checks the decompressed records of a batch. Each must be well-formed, and no bytes may follow the last one.
///
/// Returns their greatest timestamp, or -1 if no record has one, and whether their offsets count up from 0.
pub(super) fn check_records(
    header: &BatchHeader,
    records: &[u8],
    limits: &BatchLimits,
    now: Timestamp,
) -> Result<(Timestamp, bool), BatchError> {
    let is_stamped = limits.timestamp_type == TimestampType::LogAppendTime;
    // Saturate: an overflowing sum could otherwise wrap around into the allowed range of timestamps.
    let timestamp_of = |record: &RawRecord<'_>| header.base_timestamp.saturating_add(record.timestamp_delta);
    let mut rest = records;
    let mut max_timestamp = -1;
    let mut is_numbered = true;
    for at in 0..header.records {
        let record = RawRecord::take(&mut rest).ok();
        let record = record.filter(RawRecord::has_valid_headers);
        let record = record.ok_or(RecordError::Malformed { at })?;
        if limits.require_key && record.key.is_none() {
            return Err(BatchError::MissingKey { records: offenders(at, rest, |record| record.key.is_none()) });
        }
        let timestamp = timestamp_of(&record);
        if !is_stamped && let Err(mut error) = limits.check_timestamp(timestamp, now) {
            if let BatchError::Timestamp { records, .. } = &mut error {
                *records = offenders(at, rest, |record| limits.check_timestamp(timestamp_of(record), now).is_err());
            }
            return Err(error);
        }
        if !is_stamped && header.base_timestamp.checked_add(record.timestamp_delta).is_none() {
            return Err(RecordError::Malformed { at }.into());
        }
        is_numbered &= record.offset_delta == at;
        max_timestamp = max_timestamp.max(timestamp);
    }
    if rest.is_empty() {
        Ok((max_timestamp, is_numbered))
    } else {
        Err(RecordError::Trailing { bytes: rest.len() }.into())
    }
}

/// Writes well-formed `records` anew, with offsets from 0, and makes the first one's timestamp the base in `header`.
#[cold]
pub(super) fn renumber(header: &mut BatchHeader, mut records: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(records.len());
    let mut first = None;
    for (at, mut record) in (0..).zip(std::iter::from_fn(|| RawRecord::take(&mut records).ok())) {
        record.offset_delta = at;
        record.put(&mut out, record.timestamp_delta.wrapping_sub(*first.get_or_insert(record.timestamp_delta)));
    }
    header.base_timestamp = header.base_timestamp.wrapping_add(first.unwrap_or(0));
    out
}

/// Returns the index `first` of a record that breaks a rule, and the indexes of the records in `rest` that break it too.
#[cold]
fn offenders(first: i32, mut rest: &[u8], breaks_rule: impl Fn(&RawRecord<'_>) -> bool) -> Vec<i32> {
    let later = (first + 1..i32::MAX).zip(std::iter::from_fn(|| RawRecord::take(&mut rest).ok()));
    let later = later.filter(|(_, record)| breaks_rule(record)).map(|(at, _)| at);
    std::iter::once(first).chain(later).take(BatchError::RECORDS_MAX).collect()
}
