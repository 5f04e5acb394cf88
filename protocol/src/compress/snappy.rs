//! Snappy as Kafka uses it: the stream header of the Java library snappy-java, then raw blocks.
//!
//! The layout is the 16 bytes of [`HEADER`], then blocks of (length of 4 bytes, raw snappy). Some clients write a
//! single raw block without the header, so both are accepted.

use std::io::{self, BufRead, Read};

use super::{Codec, CodecError, malformed};

/// Magic, version 1, lowest compatible version 1.
const HEADER: [u8; 16] = [0x82, b'S', b'N', b'A', b'P', b'P', b'Y', 0, 0, 0, 0, 1, 0, 0, 0, 1];
/// Number of header bytes that distinguish a stream from a raw block.
const MAGIC_LEN: usize = 8;
/// Uncompressed bytes of one block.
const BLOCK: usize = 32 * 1024;

/// Compresses `bytes` and appends them to `out`.
pub(super) fn compress(bytes: &[u8], out: &mut Vec<u8>) -> Result<(), CodecError> {
    out.extend_from_slice(&HEADER);
    let mut encoder = snap::raw::Encoder::new();
    for block in bytes.chunks(BLOCK) {
        let block = encoder.compress_vec(block).map_err(|error| failed(&error))?;
        let length = u32::try_from(block.len()).map_err(|error| failed(&error))?;
        out.extend_from_slice(&length.to_be_bytes());
        out.extend_from_slice(&block);
    }
    Ok(())
}

/// Decompresses `bytes` to at most `limit` bytes.
pub(super) fn decompress(bytes: &[u8], limit: usize) -> Result<Vec<u8>, CodecError> {
    let mut stream = Stream::new(bytes, limit)?;
    while stream.has_blocks() {
        stream.append_next()?;
    }
    Ok(stream.plain)
}

/// Decompresses one block at a time.
pub(super) struct Stream<'a> {
    raw: Option<&'a [u8]>,
    blocks: &'a [u8],
    plain: Vec<u8>,
    consumed: usize,
    limit: usize,
}

impl<'a> Stream<'a> {
    /// Opens a stream that holds at most `limit` decompressed bytes.
    pub(super) fn new(bytes: &'a [u8], limit: usize) -> Result<Self, CodecError> {
        let mut stream = Self { raw: None, blocks: &[], plain: Vec::new(), consumed: 0, limit };
        if bytes.starts_with(&HEADER[..MAGIC_LEN]) {
            stream.blocks = bytes.get(HEADER.len()..).ok_or_else(|| truncated("snappy header"))?;
        } else {
            stream.raw = Some(bytes);
        }
        Ok(stream)
    }

    const fn has_blocks(&self) -> bool {
        self.raw.is_some() || !self.blocks.is_empty()
    }

    fn append_next(&mut self) -> Result<(), CodecError> {
        if let Some(block) = self.raw.take() {
            return append_block(block, self.limit, &mut self.plain);
        }
        let (length, rest) = self.blocks.split_first_chunk::<4>().ok_or_else(|| truncated("snappy block length"))?;
        let length = u32::from_be_bytes(*length) as usize;
        let (block, rest) = rest.split_at_checked(length).ok_or_else(|| truncated("snappy block"))?;
        self.blocks = rest;
        append_block(block, self.limit, &mut self.plain)
    }
}

impl BufRead for Stream<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.consumed >= self.plain.len() && self.has_blocks() {
            self.plain.clear();
            self.consumed = 0;
            self.append_next().map_err(io::Error::other)?;
        }
        Ok(self.plain.get(self.consumed..).unwrap_or_default())
    }

    fn consume(&mut self, bytes: usize) {
        self.consumed += bytes;
    }
}

impl Read for Stream<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let bytes = self.fill_buf()?.read(out)?;
        self.consume(bytes);
        Ok(bytes)
    }
}

/// Decompresses one raw block and appends it. The block's length field is checked before memory is allocated.
fn append_block(block: &[u8], limit: usize, out: &mut Vec<u8>) -> Result<(), CodecError> {
    let length = snap::raw::decompress_len(block).map_err(|error| failed(&error))?;
    let start = out.len();
    if length > limit.saturating_sub(start) {
        return Err(CodecError::TooLarge { codec: Codec::Snappy, limit });
    }
    out.resize(start + length, 0);
    let space = out.get_mut(start..).unwrap_or_default();
    snap::raw::Decoder::new().decompress(block, space).map_err(|error| failed(&error))?;
    Ok(())
}

fn truncated(part: &'static str) -> CodecError {
    CodecError::Truncated { codec: Codec::Snappy, part }
}

fn failed(error: &dyn std::fmt::Display) -> CodecError {
    malformed(Codec::Snappy, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_raw_block_is_read_too() {
        let raw = snap::raw::Encoder::new().compress_vec(b"hello hello hello").expect("compresses");
        assert_eq!(decompress(&raw, 100).expect("a raw block"), b"hello hello hello");
    }

    #[test]
    fn a_stream_of_the_java_library_is_read_and_written() {
        // The output of SnappyOutputStream for "hello": the header, then a block of 7 bytes.
        let mut stream = HEADER.to_vec();
        stream.extend([0, 0, 0, 7, 5, 0x10]);
        stream.extend(b"hello");
        assert_eq!(decompress(&stream, 100).expect("a stream"), b"hello");
        let mut ours = Vec::new();
        compress(b"hello", &mut ours).expect("compresses");
        assert_eq!(ours, stream);
    }

    #[test]
    fn a_stream_that_ends_early_is_an_error() {
        let truncated_in = |tail: &[u8]| decompress(&[&HEADER, tail].concat(), 100).expect_err("refused");
        assert_eq!(truncated_in(&[0x7f, 0xff, 0xff, 0xff, 5]), truncated("snappy block"));
        assert_eq!(truncated_in(&[0, 0, 0, 9, 1]), truncated("snappy block"));
        assert_eq!(truncated_in(&[0, 0]), truncated("snappy block length"));
        assert_eq!(decompress(&HEADER[..12], 100), Err(truncated("snappy header")));
    }
}
