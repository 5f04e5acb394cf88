//! The check of a batch as a job that can run on another thread.

use bytes::Bytes;
use millrace_types::Timestamp;

use super::{BatchError, BatchLimits, ValidBatches};
use crate::compress::Codec;
use crate::conditional::known_header;
use crate::header::BatchHeader;
use crate::record::RecordIter;

/// The pending check of one partition's records.
#[derive(Debug)]
pub struct CheckJob {
    records: Bytes,
    limits: BatchLimits,
    now: Timestamp,
    refuses_conditions: bool,
}

impl CheckJob {
    /// Creates a job that checks `records`, with `now` as the current time.
    #[must_use]
    pub const fn new(records: Bytes, limits: BatchLimits, now: Timestamp) -> Self {
        Self { records, limits, now, refuses_conditions: false }
    }

    /// Makes the job refuse a batch in which a record has a condition or a lease.
    #[must_use]
    pub fn refusing_conditions(self) -> Self {
        Self { refuses_conditions: true, ..self }
    }

    /// Whether the check has to decompress or compress records. That can take from milliseconds to seconds per
    /// megabyte, so a slow check must not run on a thread that serves connections.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        let Ok(header) = BatchHeader::parse(&self.records) else { return false };
        header.codec().is_some_and(|codec| {
            let target = self.limits.compression.unwrap_or(codec);
            let needs_records = || {
                self.refuses_conditions
                    || self.limits.concern_records()
                    || self.limits.distrust_max_timestamp(&header, self.now)
            };
            codec != target || (codec != Codec::None && needs_records())
        })
    }

    /// Runs the check.
    ///
    /// # Errors
    /// As [`ValidBatches::check`].
    pub fn run(self) -> Result<ValidBatches, BatchError> {
        if self.refuses_conditions && has_conditions(&self.records) {
            return Err(BatchError::UndecidedCondition);
        }
        ValidBatches::check(self.records, &self.limits, self.now)
    }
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
