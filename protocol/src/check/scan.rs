//! Confirms that compressed records can be stored as they are, without keeping them in memory.
//!
//! A scan only accepts. Any other batch is decompressed whole, to repair it or to name its fault.

use std::io::{BufRead, Read};

use millrace_types::Timestamp;

use super::BatchLimits;
use crate::header::{BatchHeader, TimestampType};
use crate::raw_record::RawRecord;
use crate::varint::take_varint;

/// The most bytes that a scan reads. No uncompressed batch can have more.
pub(super) const MAX_BYTES: usize = i32::MAX as usize;

/// The findings about records that agree with their header.
#[derive(Debug, Clone, Copy)]
pub(super) struct Scanned {
    pub(super) max_timestamp: Timestamp,
    /// The bytes after decompression.
    pub(super) bytes: usize,
}

/// Scans the records in `payload`, and gives up at `most` decompressed bytes.
pub(super) fn scan(
    header: &BatchHeader,
    payload: &[u8],
    limits: &BatchLimits,
    now: Timestamp,
    most: usize,
) -> Option<Scanned> {
    let is_stamped = limits.timestamp_type == TimestampType::LogAppendTime;
    let mut count = 0_i64;
    let mut max_timestamp = -1_i64;
    let mut note = |timestamp_delta: i64, offset_delta: i64| {
        let timestamp = header.base_timestamp.checked_add(timestamp_delta)?;
        let is_valid = offset_delta == count && (is_stamped || limits.check_timestamp(timestamp, now).is_ok());
        count += 1;
        max_timestamp = max_timestamp.max(timestamp);
        is_valid.then_some(())
    };
    let left = header.codec()?.stream(payload, limits.max_decompressed().min(most), |stream| {
        let mut stream = Read::take(stream, most as u64);
        walk(&mut stream, &mut note)?;
        usize::try_from(stream.limit()).ok()
    })?;
    (left > 0 && count == i64::from(header.records) && !limits.needs_new_base(header, max_timestamp))
        .then_some(Scanned { max_timestamp, bytes: most - left })
}

/// Passes the timestamp delta and the offset delta of each record to `note`.
fn walk(stream: &mut impl BufRead, note: &mut impl FnMut(i64, i64) -> Option<()>) -> Option<()> {
    loop {
        let mut piece = stream.fill_buf().ok()?;
        let size = piece.len();
        let mut used = 0;
        if size == 0 {
            return Some(());
        }
        while let Ok(record) = RawRecord::take(&mut piece) {
            note(record.timestamp_delta, i64::from(record.offset_delta)).filter(|()| record.has_valid_headers())?;
            used = size - piece.len();
        }
        stream.consume(used);
        if used < size {
            let (timestamp_delta, offset_delta) = split_record(stream)?;
            note(timestamp_delta, offset_delta)?;
        }
    }
}

/// Reads the deltas of a record that spans several pieces, and skips its other fields.
fn split_record(stream: &mut impl BufRead) -> Option<(i64, i64)> {
    let length = u64::try_from(varint(stream)?).ok()?;
    let record = &mut Read::take(stream, length);
    record.read_exact(&mut [0]).ok()?;
    let deltas = (varint(record)?, varint(record)?);
    skip_field(record, true)?;
    skip_field(record, true)?;
    for _ in 0..u64::try_from(varint(record)?).ok()? {
        skip_field(record, false)?;
        skip_field(record, true)?;
    }
    (record.limit() == 0).then_some(deltas)
}

fn skip_field(stream: &mut impl BufRead, may_be_null: bool) -> Option<()> {
    let length = varint(stream)?;
    let mut left = if may_be_null && length == -1 { 0 } else { usize::try_from(length).ok()? };
    while left > 0 {
        let skipped = stream.fill_buf().ok().filter(|piece| !piece.is_empty())?.len().min(left);
        stream.consume(skipped);
        left -= skipped;
    }
    Some(())
}

fn varint(stream: &mut impl BufRead) -> Option<i64> {
    let mut bytes = [0_u8; 10];
    for byte in &mut bytes {
        *byte = *stream.fill_buf().ok()?.first()?;
        stream.consume(1);
        if *byte < 0x80 {
            break;
        }
    }
    take_varint(&mut &bytes[..]).ok()
}

#[cfg(test)]
mod tests;
