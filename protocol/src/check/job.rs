//! The check of a batch as a job that can run on another thread.

use bytes::Bytes;
use millrace_types::Timestamp;

use super::scan::{Scanned, scan};
use super::{BatchError, BatchLimits, ValidBatches};
use crate::compress::Codec;
use crate::conditional::known_header;
use crate::header::{BatchHeader, HEADER_LEN};
use crate::record::RecordIter;

/// The greatest [`input_cost`] of a batch that [`CheckJob::begin`] scans, and its most bytes after decompression.
const QUICK_COST: usize = 512 << 10;
const QUICK_PLAIN_BYTES: usize = 256 << 10;

/// The cost of starting a decoder, and that of a decompressed byte, in bytes of an uncompressed batch.
const DECODER_COST: usize = 8 << 10;
const BYTE_COST: usize = 4;

/// The pending check of one partition's records.
#[derive(Debug)]
pub struct CheckJob {
    records: Bytes,
    limits: BatchLimits,
    now: Timestamp,
    refuses_conditions: bool,
    scanned: Option<Scanned>,
}

impl CheckJob {
    /// Creates a job that checks `records`, with `now` as the current time.
    #[must_use]
    pub const fn new(records: Bytes, limits: BatchLimits, now: Timestamp) -> Self {
        Self { records, limits, now, refuses_conditions: false, scanned: None }
    }

    /// Makes the job refuse a batch in which a record has a condition or a lease.
    #[must_use]
    pub fn refusing_conditions(self) -> Self {
        Self { refuses_conditions: true, ..self }
    }

    /// Scans a small compressed batch, so that its check is not slow any more. Returns the cost of the attempt, which is
    /// bounded, in bytes of an uncompressed batch.
    pub fn begin(&mut self) -> usize {
        let Ok(header) = BatchHeader::parse(&self.records) else { return 0 };
        let Some(codec) = header.codec().filter(|codec| self.is_slow() && !self.needs_all(*codec)) else { return 0 };
        let payload = self.records.get(HEADER_LEN..).unwrap_or_default();
        let cost = input_cost(codec, payload.len());
        if cost > QUICK_COST {
            return 0;
        }
        self.scanned = scan(&header, payload, &self.limits, self.now, QUICK_PLAIN_BYTES);
        DECODER_COST + cost.max(BYTE_COST * self.scanned.map_or(QUICK_PLAIN_BYTES, |found| found.bytes))
    }

    /// Whether the check has yet to decompress or compress records. That can take from milliseconds to seconds per
    /// megabyte, so a slow check must not run on a thread that serves connections.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        let Ok(header) = BatchHeader::parse(&self.records) else { return false };
        header.codec().is_some_and(|codec| {
            self.needs_all(codec)
                || (codec != Codec::None && self.scanned.is_none() && self.limits.distrust(&header, self.now))
        })
    }

    /// Whether records with `codec` are compressed or decompressed as a whole.
    fn needs_all(&self, codec: Codec) -> bool {
        self.limits.compression.is_some_and(|target| target != codec)
            || (codec != Codec::None && (self.refuses_conditions || self.limits.concern_records()))
    }

    /// Runs the check.
    ///
    /// # Errors
    /// As [`ValidBatches::check`].
    pub fn run(self) -> Result<ValidBatches, BatchError> {
        if self.refuses_conditions && has_conditions(&self.records) {
            return Err(BatchError::UndecidedCondition);
        }
        ValidBatches::check_scanned(&self.records, &self.limits, self.now, self.scanned)
    }
}

/// The cost of compressed bytes, whatever their output is. A decoder builds tables for each block, and an empty block of
/// gzip takes only ten bits.
const fn input_cost(codec: Codec, bytes: usize) -> usize {
    bytes.saturating_mul(match codec {
        Codec::Gzip => 256,
        Codec::Zstd => 32,
        Codec::None | Codec::Snappy | Codec::Lz4 => 8,
    })
}

/// Records that cannot be read have no condition that any topic would check.
fn has_conditions(batch: &Bytes) -> bool {
    let Ok(mut records) = RecordIter::new(batch) else { return false };
    std::iter::from_fn(|| {
        records.read_next(|_, record, _| {
            Ok(record.headers()?.flatten().any(|(name, _)| name.and_then(known_header).is_some()))
        })
    })
    .any(|found| found == Ok(true))
}
