//! Kafka's compression codecs for the records of a batch, with a limit on the decompressed size.

#![allow(unreachable_patterns, reason = "a build with all codecs lacks none")]
#![cfg_attr(not(feature = "default"), allow(unused, reason = "the helpers serve some of the codecs"))]

#[cfg(feature = "lz4")]
mod lz4;
#[cfg(feature = "snappy")]
mod snappy;
mod stream;

use std::borrow::Cow;
use std::io::{Read, Write};

use thiserror::Error;

/// The compression codec of a batch's records. The discriminant is the value in bits 0 to 2 of the batch attributes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
#[repr(u8)]
pub enum Codec {
    /// Not compressed.
    #[default]
    None = 0,
    /// Gzip (RFC 1952).
    Gzip = 1,
    /// Snappy in the stream format of the Java library snappy-java; raw blocks can be read too.
    Snappy = 2,
    /// LZ4 frames with independent blocks.
    Lz4 = 3,
    /// Zstandard (KIP-110).
    Zstd = 4,
}

/// The reason why bytes could not be compressed or decompressed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The bytes are not in the codec's format.
    #[error("{codec:?}: {reason}")]
    Malformed {
        /// The codec.
        codec: Codec,
        /// The message of the codec's library.
        reason: String,
    },
    /// The bytes end too early.
    #[error("{codec:?}: truncated {part}")]
    Truncated {
        /// The codec.
        codec: Codec,
        /// The incomplete part of the format.
        part: &'static str,
    },
    /// The bytes decompress to more than the caller allows.
    #[error("{codec:?}: more than {limit} bytes after decompression")]
    TooLarge {
        /// The codec.
        codec: Codec,
        /// The limit in bytes.
        limit: usize,
    },
}

/// Compression levels for gzip and Zstandard. The LZ4 encoder used here has no level setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Levels {
    /// 1 to 9 (`compression.gzip.level`); any other value selects the codec's default.
    pub gzip: i32,
    /// -131072 to 22 (`compression.zstd.level`).
    pub zstd: i32,
}

impl Default for Levels {
    /// Kafka's defaults.
    fn default() -> Self {
        Self { gzip: -1, zstd: 3 }
    }
}

impl Codec {
    /// The codec with this number in the batch attributes.
    #[must_use]
    pub const fn from_number(number: u8) -> Option<Self> {
        match number {
            0 => Some(Self::None),
            1 => Some(Self::Gzip),
            2 => Some(Self::Snappy),
            3 => Some(Self::Lz4),
            4 => Some(Self::Zstd),
            _ => None,
        }
    }

    /// Whether this build has the Cargo feature of the codec.
    #[must_use]
    pub const fn is_built_in(self) -> bool {
        [true, cfg!(feature = "gzip"), cfg!(feature = "snappy"), cfg!(feature = "lz4"), cfg!(feature = "zstd")]
            [self as usize]
    }

    /// Decompresses `bytes`. Bytes without compression are borrowed, not copied.
    ///
    /// # Errors
    /// The bytes are malformed, or longer than `limit` after decompression.
    pub fn decompress(self, bytes: &[u8], limit: usize) -> Result<Cow<'_, [u8]>, CodecError> {
        let decompressed = match self {
            Self::None if bytes.len() > limit => return Err(CodecError::TooLarge { codec: self, limit }),
            Self::None => return Ok(Cow::Borrowed(bytes)),
            #[cfg(feature = "gzip")]
            Self::Gzip => read_bounded(self, flate2::read::MultiGzDecoder::new(bytes), limit)?,
            #[cfg(feature = "snappy")]
            Self::Snappy => snappy::decompress(bytes, limit)?,
            #[cfg(feature = "lz4")]
            Self::Lz4 => read_bounded(self, lz4_flex::frame::FrameDecoder::new(bytes), limit)?,
            #[cfg(feature = "zstd")]
            Self::Zstd => {
                let decoder =
                    zstd::stream::read::Decoder::with_buffer(bytes).map_err(|error| malformed(self, &error))?;
                read_bounded(self, decoder, limit)?
            }
            _ => return Err(self.missing()),
        };
        Ok(Cow::Owned(decompressed))
    }

    /// Compresses `bytes` at the codec's level in `levels` and appends them to `out`.
    ///
    /// # Errors
    /// The encoder fails. Since no I/O is involved, this means that it ran out of memory.
    pub fn compress(self, bytes: &[u8], levels: Levels, out: &mut Vec<u8>) -> Result<(), CodecError> {
        let failed = |error: &dyn std::fmt::Display| malformed(self, error);
        match self {
            Self::None => out.extend_from_slice(bytes),
            #[cfg(feature = "gzip")]
            Self::Gzip => {
                let level = u32::try_from(levels.gzip).ok().filter(|level| (1..=9).contains(level));
                let level = level.map_or_else(flate2::Compression::default, flate2::Compression::new);
                let mut encoder = flate2::write::GzEncoder::new(out, level);
                encoder.write_all(bytes).and_then(|()| encoder.try_finish()).map_err(|error| failed(&error))?;
            }
            #[cfg(feature = "snappy")]
            Self::Snappy => snappy::compress(bytes, out)?,
            #[cfg(feature = "lz4")]
            Self::Lz4 => {
                // Kafka's Java client can read only blocks that do not depend on each other.
                let frame = lz4_flex::frame::FrameInfo::new()
                    .block_size(lz4_flex::frame::BlockSize::Max64KB)
                    .block_mode(lz4_flex::frame::BlockMode::Independent);
                let mut encoder = lz4_flex::frame::FrameEncoder::with_frame_info(frame, out);
                encoder.write_all(bytes).map_err(|error| failed(&error))?;
                encoder.finish().map_err(|error| failed(&error))?;
            }
            #[cfg(feature = "zstd")]
            Self::Zstd => {
                // Compress in one call, so that the encoder knows the input length. Otherwise the highest levels
                // allocate hundreds of megabytes even for a tiny batch.
                let packed = zstd::bulk::compress(bytes, levels.zstd).map_err(|error| failed(&error))?;
                if out.is_empty() {
                    *out = packed;
                } else {
                    out.extend_from_slice(&packed);
                }
            }
            _ => return Err(self.missing()),
        }
        Ok(())
    }

    fn missing(self) -> CodecError {
        malformed(self, &format!("this build lacks the Cargo feature `{}`", format!("{self:?}").to_lowercase()))
    }
}

fn malformed(codec: Codec, error: &dyn std::fmt::Display) -> CodecError {
    CodecError::Malformed { codec, reason: error.to_string() }
}

/// Reads all of `reader`, but fails as soon as the output exceeds `limit` bytes. This bounds the cost of a
/// decompression bomb.
fn read_bounded(codec: Codec, mut reader: impl Read, limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut read = |most: usize, into: &mut Vec<u8>| {
        reader.by_ref().take(most as u64).read_to_end(into).map_err(|error| malformed(codec, &error))
    };
    let mut decompressed = Vec::new();
    // A buffer that doubles up to the limit leaves four times as much with the allocator.
    let doubled = limit / 4;
    if read(doubled, &mut decompressed)? == doubled {
        let rest = limit - doubled + 1;
        decompressed.reserve_exact(rest);
        read(rest, &mut decompressed)?;
    }
    if decompressed.len() > limit {
        return Err(CodecError::TooLarge { codec, limit });
    }
    Ok(decompressed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [Codec; 5] = [Codec::None, Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd];

    fn packed(codec: Codec, bytes: &[u8], levels: Levels) -> Vec<u8> {
        let mut out = Vec::new();
        codec.compress(bytes, levels, &mut out).expect("compresses");
        out
    }

    #[test]
    fn every_codec_decompresses_its_own_output() {
        let long: Vec<u8> = (0..200_000_u32).flat_map(|n| (n / 7).to_be_bytes()).collect();
        for codec in ALL {
            for bytes in [&b""[..], b"a", &long[..100], &long] {
                let alone = packed(codec, bytes, Levels::default());
                assert_eq!(codec.decompress(&alone, bytes.len()).expect("decompresses").as_ref(), bytes, "{codec:?}");
                let mut behind = b"header".to_vec();
                codec.compress(bytes, Levels::default(), &mut behind).expect("compresses");
                assert_eq!(behind, [b"header", &alone[..]].concat(), "{codec:?}");
            }
        }
    }

    #[test]
    fn a_higher_level_gives_fewer_bytes() {
        // Build a text of words in pseudo-random order. A repetitive text would compress about equally well at every
        // level.
        let mut state = 1_u32;
        let mut word = || {
            state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            format!("word{} ", state >> 20)
        };
        let text: String = (0..50_000).map(|_| word()).collect();
        let size = |codec: Codec, levels: Levels| {
            let packed = packed(codec, text.as_bytes(), levels);
            assert_eq!(codec.decompress(&packed, text.len()).expect("decompresses").as_ref(), text.as_bytes());
            packed.len()
        };
        let gzip = |gzip| size(Codec::Gzip, Levels { gzip, ..Levels::default() });
        assert!(gzip(9) < gzip(1));
        assert_eq!(gzip(-1), gzip(6));
        let zstd = |zstd| size(Codec::Zstd, Levels { zstd, ..Levels::default() });
        assert!(zstd(19) < zstd(3) && zstd(3) < zstd(-131_072));
        assert_eq!(size(Codec::Zstd, Levels::default()), zstd(3));
    }

    #[test]
    fn a_decompression_bomb_is_refused_at_the_limit() {
        let zeros = vec![0; 10 << 20];
        for codec in ALL {
            let packed = packed(codec, &zeros, Levels::default());
            let error = codec.decompress(&packed, zeros.len() - 1).expect_err("one byte too many");
            assert_eq!(error, CodecError::TooLarge { codec, limit: zeros.len() - 1 });
        }
    }

    #[test]
    fn garbage_is_malformed() {
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            for garbage in [&[0x55; 40][..], b"\x01\xffthis is no compressed data at all, of no kind"] {
                let error = codec.decompress(garbage, 1 << 20).expect_err("not in the codec's format");
                assert!(matches!(error, CodecError::Malformed { .. }), "{error}");
            }
        }
    }

    #[test]
    fn every_codec_is_found_by_its_number() {
        for codec in ALL {
            assert_eq!(Codec::from_number(codec as u8), Some(codec));
        }
        assert_eq!(Codec::from_number(5), None);
    }
}
