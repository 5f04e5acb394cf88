//! Reads a replica's log into the form in which the checkers compare batches.

use std::fmt;
use std::ops::Range;

use bytes::Bytes;
use millrace_client::Header;
use millrace_client::record::{self, Batches, RecordError};
use millrace_storage::{LogView, ReadError};
use millrace_types::{LeaderEpoch, Offset, Producer, Timestamp, TransactionOutcome};

use crate::observed::Value;

/// The largest uncompressed batch that the checkers read, in bytes.
const BATCH_MAX: usize = 16 << 20;
/// The maximum number of page cache misses while reading one log. It only guards against an endless retry loop.
const WARMED_MAX: usize = 100_000;
/// The text that precedes the number in a tag.
const TAG: &str = "record#";

/// The role of a batch in transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The batch belongs to no transaction.
    Plain,
    /// The batch has data of a transaction.
    Transactional,
    /// The batch ends a transaction.
    Marker(TransactionOutcome),
}

/// One record of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's offset.
    pub offset: Offset,
    /// The key.
    pub key: Option<Bytes>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Bytes>,
    /// The number in the record's [`tag`], if a simulated client has written the record.
    pub id: Option<Value>,
}

/// One batch of a log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Batch {
    /// The offsets that the batch had when it was appended. Compaction does not change them.
    pub offsets: Range<Offset>,
    /// The producer. Its id is negative if the batch has none.
    pub producer: Producer,
    /// The sequence number of the first offset, or -1.
    pub sequence: i32,
    /// Whether the batch has data of a transaction or ends one.
    pub kind: Kind,
    /// The epoch of the coordinator that has decided a marker. Other batches have none.
    pub coordinator_epoch: Option<i32>,
    /// The highest timestamp of the records, or -1.
    pub newest: Timestamp,
    /// The data records. A marker has none.
    pub records: Vec<Record>,
    /// Their timestamps.
    pub timestamps: Vec<Timestamp>,
    /// Their headers.
    pub headers: Vec<Vec<Header>>,
    /// The leader epoch in which the batch was appended.
    pub epoch: LeaderEpoch,
    /// The size in bytes.
    pub size: u64,
}

/// The reason why a log cannot be read to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unreadable {
    /// The broker refuses the read until it has checked or repaired a segment.
    Quarantined,
    /// The log is corrupt, as the text describes.
    Corrupt(String),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Quarantined => f.write_str("a part of the log is quarantined"),
            Self::Corrupt(text) => f.write_str(text),
        }
    }
}

/// Returns the text that identifies a record in a log. Clients put it into a record header, because a tombstone has no
/// value. For a committed offset they put it into the offset's metadata.
#[must_use]
pub fn tag(id: Value) -> String {
    format!("{TAG}{id};")
}

/// Returns the number of the first [`tag`] in `bytes`.
#[must_use]
pub fn find_tag(bytes: &[u8]) -> Option<Value> {
    let start = bytes.windows(TAG.len()).position(|window| window == TAG.as_bytes())? + TAG.len();
    let digits = bytes[start..].split(|byte| *byte == b';').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Reads the batches at `offsets`. The first batch may begin below them.
///
/// # Errors
/// The broker refuses the read, a batch is malformed, or the batches have a gap (compaction K2).
pub fn read(log: &LogView, offsets: Range<Offset>) -> Result<Vec<Batch>, Unreadable> {
    let mut batches = Vec::new();
    let mut next = offsets.start;
    let mut warmed = 0;
    while next < offsets.end {
        let slice = match log.read_unverified(next, offsets.end, 1 << 20) {
            Err(ReadError::Quarantined { .. }) => return Err(Unreadable::Quarantined),
            read => read.map_err(|error| Unreadable::Corrupt(error.to_string()))?.trust(),
        };
        if let Some(job) = slice.cold.filter(|_| warmed < WARMED_MAX) {
            job.run();
            warmed += 1;
            continue;
        }
        if slice.bytes.is_empty() {
            return Err(Unreadable::Corrupt(format!("nothing can be read at {next}, the end is {}", offsets.end)));
        }
        next = parse(&slice.bytes, next, &mut batches)?;
    }
    Ok(batches)
}

/// Appends the batches in `bytes`, which continue at offset `next`, to `batches`. Returns the offset after them.
///
/// # Errors
/// A batch is malformed, or the batches have a gap.
pub fn parse(bytes: &[u8], mut next: Offset, batches: &mut Vec<Batch>) -> Result<Offset, Unreadable> {
    // The bytes are copied, so that the checkers do not keep a segment's memory alive.
    for batch in Batches::new(Bytes::copy_from_slice(bytes)) {
        let batch = batch.and_then(|batch| decode(&batch));
        let batch = batch.map_err(|error| Unreadable::Corrupt(format!("the batch at {next}: {error}")))?;
        if batch.offsets.start != next && !(batches.is_empty() && batch.offsets.contains(&next)) {
            return Err(Unreadable::Corrupt(format!("the batch after {next} has {:?}", batch.offsets)));
        }
        next = batch.offsets.end;
        batches.push(batch);
    }
    Ok(next)
}

fn decode(batch: &record::Batch) -> Result<Batch, RecordError> {
    batch.verify()?;
    let header = &batch.header;
    let kind = match if header.count > 0 { batch.marker()? } else { None } {
        Some(true) => Kind::Marker(TransactionOutcome::Commit),
        Some(false) => Kind::Marker(TransactionOutcome::Abort),
        None if header.is_transactional() && !header.is_control() => Kind::Transactional,
        None => Kind::Plain,
    };
    let mut records = Vec::new();
    let mut timestamps = Vec::new();
    let mut all_headers = Vec::new();
    if header.count > 0 && !header.is_control() {
        for record in batch.records(BATCH_MAX)? {
            let record::Record { offset, key, value, headers, timestamp } = record?;
            timestamps.push(timestamp);
            let tagged = headers.first().map_or(value.as_deref(), |header| header.value.as_deref());
            records.push(Record { offset, id: tagged.and_then(find_tag), key, value });
            all_headers.push(headers);
        }
    }
    let marker = if matches!(kind, Kind::Marker(_)) { batch.records(BATCH_MAX)?.next().transpose()? } else { None };
    // The value of a marker has a version of two bytes, and then the epoch.
    let coordinator_epoch = marker.and_then(|marker| Some(i32::from_be_bytes(*marker.value?.get(2..)?.first_chunk()?)));
    let producer = Producer { id: header.producer_id, epoch: header.producer_epoch };
    let offsets = header.base_offset..header.last_offset().saturating_add(1);
    Ok(Batch {
        offsets,
        producer,
        sequence: header.base_sequence,
        kind,
        coordinator_epoch,
        newest: header.max_timestamp,
        records,
        timestamps,
        headers: all_headers,
        epoch: header.leader_epoch,
        size: header.total_bytes() as u64,
    })
}
