//! Errors of record batches.

use millrace_protocol::{CodecError, FieldError, HeaderError, RecordError as BatchError};

use super::Codec;

/// The reason why a record batch cannot be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The batch ends inside its header or a record.
    #[error("truncated: {0}")]
    Truncated(&'static str),
    /// The batch has a format that this client does not support.
    #[error("message format {0} is not supported, only format 2")]
    Magic(i8),
    /// The checksum is wrong.
    #[error("checksum {computed:08x} instead of {stored:08x}")]
    Checksum {
        /// The checksum in the header.
        stored: u32,
        /// The checksum of the bytes.
        computed: u32,
    },
    /// A field has an impossible value.
    #[error("invalid {0}")]
    Invalid(&'static str),
    /// The codec is unknown.
    #[error("unknown codec {0}")]
    Codec(i16),
    /// The codec has failed.
    #[error("{codec:?}: {reason}")]
    Compression {
        /// The codec.
        codec: Codec,
        /// The codec's error message.
        reason: String,
    },
    /// The decompressed records are larger than allowed.
    #[error("more than {limit} bytes after decompression (max_response_bytes)")]
    TooLarge {
        /// The maximum decompressed size, in bytes.
        limit: usize,
    },
}

impl RecordError {
    /// Converts a batch header error of `millrace-protocol`.
    pub(super) fn of_header(error: HeaderError) -> Self {
        match error {
            HeaderError::Magic { magic } => Self::Magic(magic),
            HeaderError::Length { .. } => Self::Invalid("batch length"),
            _ => Self::Truncated("batch header"),
        }
    }

    /// Converts a batch error of `millrace-protocol`.
    pub(super) fn of_batch(error: BatchError) -> Self {
        match error {
            BatchError::Header(error) => Self::of_header(error),
            BatchError::UnknownCodec { number } => Self::Codec(i16::from(number)),
            BatchError::Codec(CodecError::TooLarge { limit, .. }) => Self::TooLarge { limit },
            BatchError::Codec(CodecError::Truncated { part, .. }) => Self::Truncated(part),
            BatchError::Codec(CodecError::Malformed { codec, reason }) => {
                Self::Compression { codec: Codec::from_shared(codec), reason }
            }
            BatchError::TooLong { .. } => Self::Invalid("batch length"),
            _ => Self::Truncated("record batch"),
        }
    }

    /// Converts a record field error of `millrace-protocol`.
    pub(super) fn of_field(error: FieldError) -> Self {
        match error {
            FieldError::Truncated(field) => Self::Truncated(field),
            FieldError::Invalid(field) => Self::Invalid(field),
        }
    }
}
