//! The check of a batch as a job that can run on another thread.

use bytes::Bytes;
use millrace_types::Timestamp;

use super::{BatchError, BatchLimits, ValidBatches};
use crate::compress::Codec;
use crate::header::BatchHeader;

/// The pending check of one partition's records.
#[derive(Debug)]
pub struct CheckJob {
    records: Bytes,
    limits: BatchLimits,
    now: Timestamp,
}

impl CheckJob {
    /// Creates a job that checks `records`, with `now` as the current time.
    #[must_use]
    pub const fn new(records: Bytes, limits: BatchLimits, now: Timestamp) -> Self {
        Self { records, limits, now }
    }

    /// Whether the check has to decompress or compress records. That can take from milliseconds to seconds per
    /// megabyte, so a slow check must not run on a thread that serves connections.
    #[must_use]
    pub fn is_slow(&self) -> bool {
        let Ok(header) = BatchHeader::parse(&self.records) else { return false };
        header.codec().is_some_and(|codec| {
            let target = self.limits.compression.unwrap_or(codec);
            let needs_records =
                || self.limits.concern_records() || self.limits.distrust_max_timestamp(&header, self.now);
            codec != target || (codec != Codec::None && needs_records())
        })
    }

    /// Runs the check.
    ///
    /// # Errors
    /// As [`ValidBatches::check`].
    pub fn run(self) -> Result<ValidBatches, BatchError> {
        ValidBatches::check(self.records, &self.limits, self.now)
    }
}
