//! Reasons to refuse a produced batch, and their error codes.

use millrace_types::{ErrorCode, Timestamp};
use thiserror::Error;

use crate::compress::CodecError;
use crate::conditional::Malformed;
use crate::header::HeaderError;
use crate::record::RecordError;

/// The reason why a produced batch is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BatchError {
    /// The request holds no batch.
    #[error("the request holds no record batch")]
    Empty,
    /// The bytes do not start with a batch of format v2.
    #[error("no record batch of format v2: {0}")]
    Header(#[from] HeaderError),
    /// The batch is longer than the bytes of the request.
    #[error("the batch has {size} bytes, the request {available}")]
    Truncated {
        /// Length of the batch by its header.
        size: usize,
        /// Bytes in the request.
        available: usize,
    },
    /// More than one batch for one partition.
    #[error("{bytes} bytes follow the batch: a request holds one batch for a partition")]
    SeveralBatches {
        /// Bytes after the first batch.
        bytes: usize,
    },
    /// The batch is larger than the topic allows.
    #[error("the batch has {size} bytes, the topic allows {limit}")]
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// The topic's limit.
        limit: usize,
    },
    /// The checksum in the header does not match the batch's bytes.
    #[error("the checksum of the batch is {expected:#010x}, its bytes have {actual:#010x}")]
    Crc {
        /// The checksum in the header.
        expected: u32,
        /// The checksum of the bytes.
        actual: u32,
    },
    /// A field of the header breaks a rule.
    #[error("{field} of the batch is {value}: {rule}")]
    Field {
        /// The field's name.
        field: &'static str,
        /// The field's value.
        value: i64,
        /// The rule that the value breaks.
        rule: &'static str,
    },
    /// A client sent a control batch.
    #[error("clients may not write control batches")]
    Control,
    /// The records do not fit the header, or cannot be read.
    #[error("{0}")]
    Records(#[from] RecordError),
    /// Records have no key, although the topic requires one.
    #[error("a record has no key; the topic is compacted")]
    MissingKey {
        /// The indexes of such records in the batch, from 0.
        records: Vec<i32>,
    },
    /// A timestamp is outside the allowed range.
    #[error("timestamp {timestamp} is outside [{earliest}, {latest}]")]
    Timestamp {
        /// The timestamp.
        timestamp: Timestamp,
        /// The earliest allowed timestamp.
        earliest: Timestamp,
        /// The latest allowed timestamp.
        latest: Timestamp,
        /// The indexes of all records with such a timestamp, from 0.
        records: Vec<i32>,
    },
    /// A client has set the timestamp type LogAppendTime, which only a leader may set.
    #[error("a producer may not set the timestamp type LogAppendTime")]
    TimestampType,
    /// The batch uses Zstandard, which this version of the Produce request does not support.
    #[error("Zstandard needs Produce version 7 or later")]
    CodecNotAllowed,
    /// A record has a malformed condition.
    #[error("record {record} of the batch: {cause}")]
    Condition {
        /// The index of the record in the batch, from 0.
        record: i32,
        /// The header and its fault.
        cause: Malformed,
    },
    /// The batch belongs to a transaction, and the topic has conditional appends.
    #[error("a topic with conditional.append.enable takes no records of transactions")]
    Transactional,
    /// The records name more schemas than a topic validates at once.
    #[error("the records of a batch name more than {} schemas", super::NamedSchemas::MAX)]
    TooManySchemas,
    /// A record has a condition, and the leader cannot tell whether the topic checks conditions by now.
    #[error("the leader's metadata may be outdated, so it cannot tell whether the topic has conditional.append.enable")]
    UndecidedCondition,
}

impl BatchError {
    /// The most records that one error names. It equals the most records in a batch of librdkafka, by default.
    pub const RECORDS_MAX: usize = 10_000;

    /// The indexes of the records that caused the error (KIP-467). A client can send the others again.
    #[must_use]
    pub fn records(&self) -> &[i32] {
        match self {
            Self::MissingKey { records } | Self::Timestamp { records, .. } => records,
            Self::Condition { record, .. } => std::slice::from_ref(record),
            _ => &[],
        }
    }

    /// The error code for the client.
    #[must_use]
    pub const fn error_code(&self) -> ErrorCode {
        match self {
            Self::Crc { .. } | Self::Header(HeaderError::Length { .. }) => ErrorCode::CorruptMessage,
            // As in Kafka, an unknown format version is `CorruptMessage`, while an old version or an incomplete batch
            // is `InvalidRecord`.
            Self::Header(HeaderError::Magic { magic }) if *magic < 0 || *magic > 2 => ErrorCode::CorruptMessage,
            Self::TooLarge { .. } | Self::Records(RecordError::Codec(CodecError::TooLarge { .. })) => {
                ErrorCode::MessageTooLarge
            }
            Self::Timestamp { .. } | Self::TimestampType => ErrorCode::InvalidTimestamp,
            Self::CodecNotAllowed => ErrorCode::UnsupportedCompressionType,
            // All clients retry after this error, and know that nothing was written.
            Self::UndecidedCondition => ErrorCode::NotEnoughReplicas,
            Self::Empty
            | Self::Truncated { .. }
            | Self::Header(_)
            | Self::SeveralBatches { .. }
            | Self::Field { .. }
            | Self::Control
            | Self::Condition { .. }
            | Self::Transactional
            | Self::TooManySchemas
            | Self::Records(_)
            | Self::MissingKey { .. } => ErrorCode::InvalidRecord,
        }
    }
}
