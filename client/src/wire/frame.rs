//! Splits a byte stream into frames, each with a four-byte length prefix.

use bytes::{Buf, Bytes, BytesMut};

use crate::error::{ClientError, Result};

/// Minimum free space in the buffer before a read.
const READ_BYTES: usize = 64 << 10;

/// Splits a byte stream into frames.
///
/// The caller appends received bytes to [`FrameReader::buffer`], and takes frames with [`FrameReader::next_frame`]
/// until there are none. A frame shares the buffer's memory.
#[derive(Debug)]
pub struct FrameReader {
    buffer: BytesMut,
    max_bytes: usize,
}

impl FrameReader {
    /// Creates a reader that refuses frames longer than `max_bytes`.
    #[must_use]
    pub fn new(max_bytes: usize) -> Self {
        Self { buffer: BytesMut::new(), max_bytes }
    }

    /// Returns the buffer for received bytes, with space for at least one read.
    pub fn buffer(&mut self) -> &mut BytesMut {
        // Reserve space for the rest of an incomplete frame, up to 4 MiB at a time, to avoid copies while it arrives.
        let wanted = self.announced().map_or(READ_BYTES, |total| total.saturating_sub(self.buffer.len()));
        self.buffer.reserve(wanted.clamp(READ_BYTES, self.max_bytes.max(READ_BYTES)).min(4 << 20));
        &mut self.buffer
    }

    /// Returns the next complete frame without its length prefix, or `None` if it is still incomplete.
    ///
    /// # Errors
    /// [`ClientError::Protocol`] if a length is negative or above the limit. The stream can then no longer be read.
    pub fn next_frame(&mut self) -> Result<Option<Bytes>> {
        let Some(mut head) = self.buffer.get(..4) else { return Ok(None) };
        let length = head.get_i32();
        let length = usize::try_from(length)
            .ok()
            .filter(|length| *length <= self.max_bytes)
            .ok_or_else(|| ClientError::protocol("frame", format!("length {length}, limit {}", self.max_bytes)))?;
        if self.buffer.len() - 4 < length {
            return Ok(None);
        }
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    fn announced(&self) -> Option<usize> {
        let length = self.buffer.get(..4)?.get_i32();
        usize::try_from(length).ok().map(|length| length.min(self.max_bytes) + 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_independent_of_the_sizes_of_reads() {
        let stream = [&[0u8, 0, 0, 3][..], b"abc", &[0, 0, 0, 0], &[0, 0, 0, 2], b"de"].concat();
        for step in 1..stream.len() {
            let mut reader = FrameReader::new(10);
            let mut frames = Vec::new();
            for part in stream.chunks(step) {
                reader.buffer().extend_from_slice(part);
                while let Some(frame) = reader.next_frame().expect("valid") {
                    frames.push(frame);
                }
            }
            assert_eq!(frames, [&b"abc"[..], b"", b"de"]);
        }
    }

    #[test]
    fn an_impossible_length_is_an_error() {
        for length in [-1, 11, i32::MAX] {
            let mut reader = FrameReader::new(10);
            reader.buffer().extend_from_slice(&length.to_be_bytes());
            assert!(reader.next_frame().is_err(), "{length}");
        }
    }
}
