//! Reads the records of a batch one by one.

use std::borrow::Cow;
use std::sync::OnceLock;

use bytes::{Buf, Bytes};
use millrace_types::{Offset, Timestamp};
use thiserror::Error;

use crate::compress::{Codec, CodecError};
use crate::header::{BatchHeader, HEADER_LEN, HeaderError};
use crate::raw_record::RawRecord;
use crate::varint::FieldError;

/// See [`RecordIter::limit_process`].
static PROCESS_LIMIT: OnceLock<usize> = OnceLock::new();

/// A record of a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp, or the leader's append time if the batch has LogAppendTime.
    pub timestamp: Timestamp,
    /// The record's key.
    pub key: Option<Bytes>,
    /// The record's value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

/// The reason why the records of a batch cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The batch has no valid header.
    #[error(transparent)]
    Header(#[from] HeaderError),
    /// The batch is longer than the given bytes.
    #[error("the batch has {size} bytes, only {available} are there")]
    Short {
        /// Length of the batch by its header.
        size: usize,
        /// Number of given bytes.
        available: usize,
    },
    /// The batch is too long to write.
    #[error("a batch of {size} bytes is longer than 2 GiB")]
    TooLong {
        /// Bytes of the batch.
        size: usize,
    },
    /// The attributes name a codec that does not exist.
    #[error("codec {number} does not exist")]
    UnknownCodec {
        /// The number in the attributes.
        number: u8,
    },
    /// The records cannot be decompressed.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// A record cannot be read.
    #[error("record {at} of the batch is malformed")]
    Malformed {
        /// The record's index in the batch, from 0.
        at: i32,
    },
    /// Bytes follow the last record.
    #[error("{bytes} bytes follow the last record of the batch")]
    Trailing {
        /// Number of trailing bytes.
        bytes: usize,
    },
}

/// The records of one batch in the order of their offsets. A compressed batch is fully decompressed when the iterator
/// is created. The records of an uncompressed batch share its memory.
#[derive(Debug, Clone)]
pub struct RecordIter {
    header: BatchHeader,
    /// The records that were not read yet.
    records: Bytes,
    /// Number of records read so far.
    at: i32,
}

impl RecordIter {
    /// Maximum bytes of a batch's records after decompression. Kafka's clients write batches of one or a few megabytes.
    pub const MAX_DECOMPRESSED: usize = 64 << 20;

    /// Lowers the default limits of decompression in this process to `bytes`. Only the first call has an effect.
    pub fn limit_process(bytes: usize) {
        PROCESS_LIMIT.get_or_init(|| bytes);
    }

    /// Lowers `limit` to that of [`Self::limit_process`].
    #[must_use]
    pub fn affordable(limit: usize) -> usize {
        PROCESS_LIMIT.get().map_or(limit, |most| limit.min(*most))
    }

    /// [`Self::MAX_DECOMPRESSED`], unless the process has a lower limit.
    #[must_use]
    pub fn max_decompressed() -> usize {
        Self::affordable(Self::MAX_DECOMPRESSED)
    }

    /// The records of the batch at the start of `bytes`.
    ///
    /// # Errors
    /// The batch is incomplete, or its records cannot be decompressed within [`Self::max_decompressed`].
    pub fn new(bytes: &Bytes) -> Result<Self, RecordError> {
        Self::with_limit(bytes, Self::max_decompressed())
    }

    /// The records of the batch at the start of `bytes`. Compressed records may have up to `limit` bytes after
    /// decompression.
    ///
    /// # Errors
    /// The batch is incomplete, or its records cannot be decompressed within the limit.
    pub fn with_limit(bytes: &Bytes, limit: usize) -> Result<Self, RecordError> {
        let header = BatchHeader::parse(bytes)?;
        let size = header.size();
        let available = bytes.len();
        if available < size {
            return Err(RecordError::Short { size, available });
        }
        let records = match decompressed(&header, bytes, limit)? {
            Cow::Borrowed(_) => bytes.slice(HEADER_LEN..size),
            Cow::Owned(records) => Bytes::from(records),
        };
        Ok(Self { header, records, at: 0 })
    }

    /// The header of the batch.
    #[must_use]
    pub const fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Parses the next record and returns the result of calling `read` on it. `read` gets the batch header, the record,
    /// and the buffer that the record borrows from. Returns `None` after the last record or after an error.
    ///
    /// # Errors
    /// The record cannot be read, has an offset outside of its batch, or `read` refuses it.
    pub fn read_next<T>(
        &mut self,
        read: impl FnOnce(&BatchHeader, &RawRecord<'_>, &Bytes) -> Result<T, FieldError>,
    ) -> Option<Result<T, FieldError>> {
        if self.at >= self.header.records {
            return None;
        }
        let mut rest: &[u8] = &self.records;
        let record = RawRecord::take(&mut rest).and_then(|record| {
            if (0..=self.header.last_offset_delta).contains(&record.offset_delta) {
                read(&self.header, &record, &self.records)
            } else {
                Err(FieldError::Invalid("offset delta"))
            }
        });
        let used = self.records.len() - rest.len();
        self.records.advance(used);
        self.at = if record.is_ok() { self.at + 1 } else { i32::MAX };
        Some(record)
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        let at = self.at;
        let record = self.read_next(|header, record, memory| {
            if !record.has_valid_headers() {
                return Err(FieldError::Invalid("headers"));
            }
            Ok(Record {
                offset: header.offset_of(record),
                timestamp: header.timestamp_of(record),
                key: record.key.map(|key| memory.slice_ref(key)),
                value: record.value.map(|value| memory.slice_ref(value)),
            })
        })?;
        Some(record.map_err(|_| RecordError::Malformed { at }))
    }
}

/// Returns the decompressed records of `batch`, which must be complete. `limit` does not apply to uncompressed records,
/// since they are borrowed and take no additional memory.
pub(crate) fn decompressed<'a>(
    header: &BatchHeader,
    batch: &'a [u8],
    limit: usize,
) -> Result<Cow<'a, [u8]>, RecordError> {
    let records = batch.get(HEADER_LEN..header.size()).unwrap_or_default();
    match codec_of(header)? {
        Codec::None => Ok(Cow::Borrowed(records)),
        codec => Ok(codec.decompress(records, limit)?),
    }
}

pub(crate) fn codec_of(header: &BatchHeader) -> Result<Codec, RecordError> {
    header.codec().ok_or_else(|| RecordError::UnknownCodec { number: header.codec_number() })
}
