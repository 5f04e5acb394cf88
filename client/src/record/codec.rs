//! The compression codecs. `millrace-protocol` implements them.

use millrace_protocol as protocol;

use super::RecordError;

/// Compression of record batches (`compression.type`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Codec {
    /// No compression.
    #[default]
    None,
    /// gzip (RFC 1952).
    Gzip,
    /// Snappy, in the stream format of the Java library snappy-java.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Codec {
    /// The codec's id in a batch's attributes.
    #[must_use]
    pub const fn number(self) -> i16 {
        self.shared() as i16
    }

    /// The codec with this number in a batch's attributes.
    ///
    /// # Errors
    /// The number is unknown.
    pub const fn from_number(number: i16) -> Result<Self, RecordError> {
        match number {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            other => Err(RecordError::Codec(other)),
        }
    }

    /// The name used in `compression.type`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// Whether this build has the Cargo feature of the codec.
    pub(crate) const fn is_built_in(self) -> bool {
        self.shared().is_built_in()
    }

    /// The corresponding codec of `millrace-protocol`.
    pub(super) const fn shared(self) -> protocol::Codec {
        match self {
            Self::None => protocol::Codec::None,
            Self::Gzip => protocol::Codec::Gzip,
            Self::Snappy => protocol::Codec::Snappy,
            Self::Lz4 => protocol::Codec::Lz4,
            Self::Zstd => protocol::Codec::Zstd,
        }
    }

    pub(super) const fn from_shared(codec: protocol::Codec) -> Self {
        match codec {
            protocol::Codec::None => Self::None,
            protocol::Codec::Gzip => Self::Gzip,
            protocol::Codec::Snappy => Self::Snappy,
            protocol::Codec::Lz4 => Self::Lz4,
            protocol::Codec::Zstd => Self::Zstd,
        }
    }
}

impl std::str::FromStr for Codec {
    type Err = crate::error::ClientError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd]
            .into_iter()
            .find(|codec| codec.name() == text)
            .ok_or_else(|| {
                crate::error::ClientError::config(format!(
                    "unknown codec {text:?}, expected none, gzip, snappy, lz4 or zstd"
                ))
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codecs_have_the_numbers_of_the_batch_attributes() {
        for (number, codec) in
            [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd].into_iter().enumerate()
        {
            assert_eq!(codec.number(), number as i16);
            assert_eq!(Codec::from_number(codec.number()), Ok(codec));
            assert_eq!(Codec::from_shared(codec.shared()), codec);
        }
        assert_eq!(Codec::from_number(5), Err(RecordError::Codec(5)));
    }
}
