//! Validates a produced batch before a log may store it. It runs before the batch is handed to the replica.
//!
//! The rules are those of Apache Kafka's `ProduceRequest.validateRecords`, `UnifiedLog.analyzeAndValidateRecords` and
//! `LogValidator`. The records are read as follows:
//!
//! - Uncompressed records are always read. The checksum has just brought their bytes into the cache, so that costs
//!   nearly nothing.
//! - Compressed records are decompressed whole if the topic has a different `compression.type`, requires keys, has
//!   conditional appends, validates schemas, or limits the age of timestamps.
//! - Other compressed records are scanned as a stream, unless their header is trusted.
//!
//! A wrong max timestamp and wrong offset deltas are corrected, because Kafka accepts them from some producers.

mod error;
mod job;
mod limits;
mod rules;
mod scan;
mod schemas;

pub use error::BatchError;
pub use job::CheckJob;
pub use limits::BatchLimits;
pub use schemas::NamedSchemas;

use std::borrow::Cow;

use bytes::Bytes;
use millrace_types::Timestamp;

use self::scan::{Scanned, scan};
use crate::compress::Codec;
use crate::conditional::KeyedBatch;
use crate::crc::{crc32c, crc32c_combine};
use crate::header::{BatchHeader, CRC_START, HEADER_LEN, LENGTH_END, RawHeader, TimestampType};
use crate::record::{RecordError, codec_of};

/// The batch of one partition of a Produce request, checked and ready to append to a log.
#[derive(Debug, Clone)]
pub struct ValidBatches {
    header: BatchHeader,
    /// The bytes after the header, as the log will store them.
    payload: Bytes,
    /// Checksum of `payload`, set only with LogAppendTime. The leader then writes the append time into the header, and
    /// uses this value to update the batch's checksum without reading the payload again.
    payload_crc: Option<u32>,
    contents: Option<Box<Contents>>,
    /// Whether `payload` has its own memory, and not that of the request.
    is_rewritten: bool,
    is_pipelined: bool,
}

/// The things that only some topics need from the records.
#[derive(Debug, Clone)]
struct Contents {
    keyed: Option<KeyedBatch>,
    schemas: Option<NamedSchemas>,
}

impl ValidBatches {
    /// Validates the records produced to one partition. Timestamp limits are relative to `now`.
    ///
    /// # Errors
    /// The first broken rule, see [`BatchError`].
    pub fn check(records: Bytes, limits: &BatchLimits, now: Timestamp) -> Result<Self, BatchError> {
        Self::check_scanned(&records, limits, now, None)
    }

    /// Like [`Self::check`], for records that may have passed their scan already.
    fn check_scanned(
        records: &Bytes,
        limits: &BatchLimits,
        now: Timestamp,
        scanned: Option<Scanned>,
    ) -> Result<Self, BatchError> {
        if records.is_empty() {
            return Err(BatchError::Empty);
        }
        let mut header = BatchHeader::parse(records)?;
        rules::check_extent(&header, records, limits)?;
        rules::check_fields(&header, limits)?;
        let codec = codec_of(&header)?;
        if codec == Codec::Zstd && !limits.allow_zstd {
            return Err(BatchError::CodecNotAllowed);
        }
        let target = if header.is_control() { codec } else { limits.compression.unwrap_or(codec) };
        let stamped = limits.timestamp_type == TimestampType::LogAppendTime;
        let mut payload = records.slice(HEADER_LEN..);
        let mut keyed = None;
        let mut schemas = None;
        let mut is_rewritten = false;
        let is_needed = codec == Codec::None || codec != target || limits.concern_records();
        let is_scanned = !is_needed && limits.distrust(&header, now);
        if is_scanned && let Some(found) = scanned.or_else(|| scan(&header, &payload, limits, now, scan::MAX_BYTES)) {
            if !stamped && found.max_timestamp != header.max_timestamp {
                header = reseal(header, codec, found.max_timestamp, &payload, limits)?;
            }
        } else if is_needed || is_scanned {
            let sent = records.get(HEADER_LEN..).unwrap_or_default();
            let (mut body, is_portable) =
                codec.decompress_produced(sent, limits.max_decompressed()).map_err(RecordError::from)?;
            let (max_timestamp, is_numbered) = rules::check_records(&header, &body, limits, now)?;
            let is_repaired = !is_numbered || limits.needs_new_base(&header, max_timestamp);
            if is_repaired {
                body = Cow::Owned(rules::renumber(&mut header, &body));
                // A delta from the new base may overflow.
                rules::check_records(&header, &body, limits, now)?;
            }
            is_rewritten = is_repaired || target != codec || !is_portable;
            if is_rewritten {
                let mut packed = Vec::new();
                target.compress(&body, limits.levels, &mut packed).map_err(RecordError::from)?;
                payload = Bytes::from(packed);
            }
            if is_rewritten || (!stamped && max_timestamp != header.max_timestamp) {
                header = reseal(header, target, max_timestamp, &payload, limits)?;
            }
            if limits.has_schemas != [false; 2] {
                schemas = Some(NamedSchemas::of(&body, limits.has_schemas)?);
            }
            if limits.is_conditional {
                let plain = match body {
                    Cow::Borrowed(_) => records.slice(HEADER_LEN..),
                    Cow::Owned(plain) => plain.into(),
                };
                let malformed = |(record, cause)| BatchError::Condition { record, cause };
                keyed = Some(KeyedBatch::produced(plain).map_err(malformed)?);
            }
        }
        let payload_crc = stamped.then(|| crc32c(&payload));
        let contents = (keyed.is_some() || schemas.is_some()).then(|| Box::new(Contents { keyed, schemas }));
        Ok(Self { header, payload, payload_crc, contents, is_rewritten, is_pipelined: false })
    }

    /// The header. Its base offset and leader epoch are still those that the producer has written.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Whether the producer's previous batch was unacknowledged when this one came. That one may have been refused.
    #[must_use]
    pub const fn is_pipelined(&self) -> bool {
        self.is_pipelined
    }

    /// Sets [`Self::is_pipelined`].
    pub const fn set_pipelined(&mut self, is_pipelined: bool) {
        self.is_pipelined = is_pipelined;
    }

    /// Bytes the batch takes in the log.
    #[must_use]
    pub fn size(&self) -> usize {
        HEADER_LEN + self.payload.len()
    }

    /// An upper bound for the bytes that the batch holds in memory.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.size() + self.keyed().map_or(0, KeyedBatch::size)
    }

    /// The part of [`Self::memory`] that the check has added to the bytes of the request.
    #[must_use]
    pub fn added_memory(&self) -> usize {
        let is_unpacked = self.is_rewritten || self.header.codec() != Some(Codec::None);
        let plain = if is_unpacked { self.keyed().map_or(0, KeyedBatch::size) } else { 0 };
        plain + if self.is_rewritten { self.size() } else { 0 }
    }

    /// The decompressed records, if the topic has conditional appends.
    #[must_use]
    pub fn keyed(&self) -> Option<&KeyedBatch> {
        self.contents.as_ref()?.keyed.as_ref()
    }

    /// Takes out the schemas that the records name, if the topic validates them.
    pub fn take_schemas(&mut self) -> Option<NamedSchemas> {
        self.contents.as_mut()?.schemas.take()
    }

    /// Ends the wait that a header of the batch allows, so that its next check is final.
    pub fn end_wait(&mut self) {
        if let Some(contents) = &mut self.contents
            && let Some(keyed) = &mut contents.keyed
        {
            keyed.end_wait();
        }
    }

    /// Number of records.
    #[must_use]
    pub const fn records(&self) -> i32 {
        self.header.records
    }

    /// The bytes after the header.
    #[must_use]
    pub fn payload(&self) -> &[u8] {
        &self.payload
    }

    /// Whether the topic uses LogAppendTime, so that the leader must write the append time into the batch.
    #[must_use]
    pub const fn is_stamped(&self) -> bool {
        self.payload_crc.is_some()
    }

    /// Writes the append time `now` into the header if the topic uses LogAppendTime. The payload's checksum is reused,
    /// so only the 40 header bytes that the CRC covers are hashed again.
    pub fn stamp(&mut self, now: Timestamp) {
        if let Some(payload_crc) = self.payload_crc {
            self.header.set_log_append_time(now);
            self.header.crc = checksum(&self.header.to_bytes(), payload_crc, self.payload.len());
        }
    }
}

/// Returns the checksum of a batch, computed from its header and the checksum of its payload.
fn checksum(header: &RawHeader, payload_crc: u32, payload_len: usize) -> u32 {
    crc32c_combine(crc32c(&header[CRC_START..]), payload_crc, payload_len)
}

/// Returns `header` with the given codec and max timestamp, and with its length and checksum recomputed for `payload`.
/// Fails if the batch now exceeds `max.message.bytes`.
fn reseal(
    mut header: BatchHeader,
    codec: Codec,
    max_timestamp: Timestamp,
    payload: &[u8],
    limits: &BatchLimits,
) -> Result<BatchHeader, BatchError> {
    let size = HEADER_LEN + payload.len();
    let too_large = BatchError::TooLarge { size, limit: limits.max_message_bytes };
    if size > limits.max_message_bytes {
        return Err(too_large);
    }
    header.length = i32::try_from(size - LENGTH_END).map_err(|_| too_large)?;
    header.set_codec(codec);
    header.max_timestamp = max_timestamp;
    header.crc = checksum(&header.to_bytes(), crc32c(payload), payload.len());
    Ok(header)
}

#[cfg(test)]
mod tests;
