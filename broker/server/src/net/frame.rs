//! Splits a socket's byte stream into frames. Each frame is a 4-byte length followed by a payload of that length.
//!
//! Each connection has one buffer, initially of [`FIRST_READ_BYTES`] bytes. Frames are slices of this buffer, and their
//! memory is reused once they are dropped. The buffer grows as bytes arrive, so a hostile client cannot force a large
//! allocation just by announcing a large length.
//!
//! There is one exception. Once a client has sent [`READ_BYTES`] bytes of a single frame, memory for its frames is
//! allocated in advance, up to [`TRUSTED_LENGTH`] bytes.
//!
//! With TLS, records are read into the same buffer and decrypted there. An incomplete record stays at its end.

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

use super::records::RecordError;

/// The read size until the first frame is complete. It fits a handshake, and wastes little memory on a client that
/// never sends a frame.
const FIRST_READ_BYTES: usize = 4 * 1024;

/// Bytes to read at a time when the length of the next frame is unknown.
const READ_BYTES: usize = 64 * 1024;

/// The most bytes allocated in advance for a client's frame. This fits the largest requests of common clients (1 MiB of
/// records plus headers), so they are read without a copy.
const TRUSTED_LENGTH: usize = 1024 * 1024 + 64 * 1024;

/// The reason why the received bytes are no frame.
#[derive(Debug, Error, PartialEq, Eq)]
pub(crate) enum FrameError {
    /// The length prefix is negative or zero.
    #[error("a frame of {0} bytes")]
    Impossible(i32),
    /// The length prefix is above `socket.request.max.bytes`.
    #[error("a frame of {length} bytes, where {max} are allowed")]
    TooLarge {
        /// The announced length.
        length: usize,
        /// The maximum allowed length.
        max: usize,
    },
    /// A TLS record is invalid.
    #[error(transparent)]
    Tls(RecordError),
}

/// Splits the received bytes of a socket into frames.
#[derive(Debug)]
pub(crate) struct FrameReader {
    buffer: BytesMut,
    max: usize,
    /// Bytes of the longest frame so far, with its length prefix.
    longest: usize,
    /// Whether the whole buffer is allocated up front for any announced frame length.
    trusts: bool,
    /// Whether nothing is allocated in advance, however much the client has sent.
    is_frugal: bool,
    /// The number of bytes at the end of `buffer` that are not decrypted yet.
    sealed: usize,
    /// The room after the end of a frame for the rest of its last TLS record; 0 without TLS.
    slack: usize,
}

impl FrameReader {
    /// A reader that rejects frames above `max` bytes.
    pub(crate) fn new(max: usize) -> Self {
        Self { buffer: BytesMut::new(), max, longest: 0, trusts: false, is_frugal: false, sealed: 0, slack: 0 }
    }

    /// Returns the next complete frame without its length prefix; `None` until it has arrived.
    pub(crate) fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(length) = self.announced()? else { return Ok(None) };
        if self.clear().len() < 4 + length {
            return Ok(None);
        }
        self.longest = self.longest.max(4 + length);
        self.buffer.advance(4);
        Ok(Some(self.buffer.split_to(length).freeze()))
    }

    /// Returns how many bytes of the current frame have been received, and how many are still missing at least.
    pub(crate) fn progress(&self) -> (usize, usize) {
        let length = self.announced().ok().flatten().map_or(0, |length| 4 + length);
        (self.buffer.len(), length.saturating_sub(self.buffer.len()))
    }

    /// Whether the buffer can take another byte.
    pub(crate) fn has_capacity(&self) -> bool {
        self.buffer.len() < self.buffer.capacity()
    }

    /// The size of a buffer that is enough to learn the length of a frame.
    pub(crate) const fn smallest(&self) -> usize {
        FIRST_READ_BYTES + self.slack
    }

    /// The size of a buffer in which the current frame can be completed, or else its length be read.
    pub(crate) fn least(&self) -> Result<usize, FrameError> {
        Ok(self.announced()?.map_or(FIRST_READ_BYTES, |length| 4 + length) + self.slack)
    }

    /// Sets the largest allowed frame.
    pub(crate) fn limit(&mut self, max: usize) {
        self.max = max;
    }

    /// From now on, allocates each frame's whole buffer as soon as its length is known, up to the maximum frame size.
    ///
    /// This is cheap, since the pages use no physical memory until bytes arrive. Growing the buffer step by step would
    /// copy long frames, and block the reading thread meanwhile.
    pub(crate) fn trust(&mut self) {
        self.trusts = true;
    }

    /// Sets whether the buffer grows only with the bytes that arrive, even for a client that has sent much.
    pub(crate) fn set_frugal(&mut self, is_frugal: bool) {
        self.is_frugal = is_frugal;
    }

    /// Returns the approximate size of the buffer. A frame that was split off still shares its allocation.
    pub(crate) fn memory(&self) -> usize {
        self.buffer.capacity().max(self.longest)
    }

    /// Prepares for TLS records of up to `max_record` bytes, and appends `received` as if it had just been read.
    pub(crate) fn expect_records(&mut self, received: &[u8], max_record: usize) {
        self.slack = max_record;
        self.buffer.extend_from_slice(received);
    }

    /// Decrypts the last `count` bytes, which were just read, together with the incomplete record before them. Returns
    /// the number of bytes by which the buffer has shrunk.
    ///
    /// `open` leaves clear text at the front of its argument. It returns the length of that text, and of the records
    /// that contained it.
    pub(crate) fn decrypt(&mut self, count: usize, open: impl FnOnce(&mut [u8]) -> (usize, usize)) -> usize {
        let start = self.buffer.len() - self.sealed - count;
        let (plain, consumed) = open(&mut self.buffer[start..]);
        self.sealed = self.sealed + count - consumed;
        self.buffer.copy_within(start + consumed.., start + plain);
        self.buffer.truncate(start + plain + self.sealed);
        consumed - plain
    }

    /// Returns the received bytes that are not encrypted.
    fn clear(&self) -> &[u8] {
        &self.buffer[..self.buffer.len() - self.sealed]
    }

    /// Returns the length prefix of an incomplete frame, once it has arrived.
    pub(crate) fn prefix(&self) -> Option<[u8; 4]> {
        self.clear().first_chunk::<4>().copied()
    }

    /// Whether there is an incomplete frame.
    #[cfg(test)]
    fn is_mid_frame(&self) -> bool {
        !self.buffer.is_empty()
    }

    /// Returns the buffer with room for the next read.
    pub(crate) fn room(&mut self) -> Result<&mut BytesMut, FrameError> {
        self.wanted()?.into_iter().for_each(|capacity| self.reallocate(capacity));
        Ok(&mut self.buffer)
    }

    /// Returns the buffer as it is.
    pub(crate) const fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    /// Returns the size of the new buffer that the next read should get, if the present one does not do.
    pub(crate) fn wanted(&mut self) -> Result<Option<usize>, FrameError> {
        let arrived = self.buffer.len();
        let usual = match self.longest {
            _ if self.is_frugal => FIRST_READ_BYTES,
            1.. if self.trusts => READ_BYTES,
            longest => (16 * longest).clamp(FIRST_READ_BYTES, READ_BYTES),
        };
        let missing = match self.announced()? {
            Some(length) => (4 + length + self.slack).saturating_sub(arrived),
            // Unanswered frames keep their whole buffer in use, so a client's next ones should share it.
            None if !self.trusts && self.buffer.capacity() - arrived >= usual / 4 => return Ok(None),
            None => usual,
        };
        let trust = match self.longest.max(arrived) {
            _ if self.trusts => self.max.saturating_add(4),
            _ if self.is_frugal => usual,
            ..READ_BYTES => usual,
            _ => TRUSTED_LENGTH,
        };
        // A client may announce a length that it never sends. So allocate at most `trust` bytes in advance. Beyond
        // that, grow the buffer only when it is full, and at most double it.
        let trusted = missing.min(trust.saturating_sub(arrived).max(arrived));
        let free = self.buffer.capacity() - arrived;
        let enough = if arrived < trust { free >= trusted } else { free > 0 };
        let additional = trusted.max(usual);
        Ok((!enough && !self.buffer.try_reclaim(additional)).then_some(arrived + additional))
    }

    /// Copies the received bytes into a new buffer of `capacity` bytes.
    pub(crate) fn reallocate(&mut self, capacity: usize) {
        let mut new = BytesMut::with_capacity(capacity);
        new.extend_from_slice(&self.buffer);
        self.buffer = new;
    }

    fn announced(&self) -> Result<Option<usize>, FrameError> {
        let Some(prefix) = self.clear().first_chunk::<4>() else { return Ok(None) };
        let length = i32::from_be_bytes(*prefix);
        match usize::try_from(length) {
            Ok(0) | Err(_) => Err(FrameError::Impossible(length)),
            Ok(length) if length > self.max => Err(FrameError::TooLarge { length, max: self.max }),
            Ok(length) => Ok(Some(length)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn feed(reader: &mut FrameReader, bytes: &[u8]) {
        reader.room().expect("a sane prefix").extend_from_slice(bytes);
    }

    #[test]
    fn frames_are_complete_for_any_size_of_reads() {
        let stream: Vec<u8> =
            (1..=40u8).flat_map(|n| [&u32::from(n).to_be_bytes()[..], &vec![n; n.into()]].concat()).collect();
        for cut in 1..stream.len() {
            let mut reader = FrameReader::new(64);
            let mut frames = Vec::new();
            for part in stream.chunks(cut) {
                feed(&mut reader, part);
                while let Some(frame) = reader.next().expect("valid") {
                    frames.push(frame);
                }
            }
            let lengths: Vec<_> = frames.iter().map(Bytes::len).collect();
            assert_eq!(lengths, (1..=40).collect::<Vec<_>>(), "cut at {cut}");
            assert!(frames.iter().all(|frame| frame.iter().all(|byte| usize::from(*byte) == frame.len())));
            assert!(!reader.is_mid_frame());
        }
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        for (prefix, error) in [
            (0, FrameError::Impossible(0)),
            (-1, FrameError::Impossible(-1)),
            (i32::MIN, FrameError::Impossible(i32::MIN)),
            (101, FrameError::TooLarge { length: 101, max: 100 }),
        ] {
            let mut reader = FrameReader::new(100);
            feed(&mut reader, &prefix.to_be_bytes());
            assert_eq!(reader.next(), Err(error));
            assert!(reader.room().is_err(), "nothing more is read");
        }
    }

    #[test]
    fn a_large_length_uses_no_memory_until_its_bytes_arrive() {
        let mut reader = FrameReader::new(100 << 20);
        feed(&mut reader, &(100i32 << 20).to_be_bytes());
        let mut arrived = 4;
        while arrived < 16 << 20 {
            let room = reader.room().expect("allowed");
            let least = if arrived < READ_BYTES { READ_BYTES } else { TRUSTED_LENGTH };
            assert!(room.capacity() <= 2 * arrived.max(least), "{} for {arrived} bytes", room.capacity());
            let step = (room.capacity() - room.len()).min(256 * 1024);
            assert!(step > 0, "no room to read");
            room.resize(room.len() + step, 7);
            arrived += step;
        }
        assert_eq!(reader.next(), Ok(None));
    }

    #[test]
    fn a_client_without_a_large_frame_gets_a_small_buffer() {
        let mut reader = FrameReader::new(100 << 20);
        assert!(reader.room().expect("nothing announced").capacity() <= FIRST_READ_BYTES, "before the first byte");
        feed(&mut reader, &1_000_000i32.to_be_bytes());
        assert!(reader.room().expect("allowed").capacity() <= 2 * FIRST_READ_BYTES, "for an announced length");
        let mut reader = FrameReader::new(100 << 20);
        feed(&mut reader, &[&100_000i32.to_be_bytes()[..], &[1; 100_000]].concat());
        assert!(reader.next().expect("valid").is_some());
        feed(&mut reader, &1_000_000i32.to_be_bytes());
        let room = reader.room().expect("allowed");
        assert!(room.capacity() - room.len() >= 1_000_000, "the next frame is read without a copy");
    }

    #[test]
    fn a_trusted_length_is_read_without_a_copy() {
        let mut reader = FrameReader::new(100 << 20);
        reader.trust();
        feed(&mut reader, &[&(90i32 << 20).to_be_bytes()[..], &[1; 10]].concat());
        let place = reader.room().expect("allowed").as_ptr() as usize;
        while reader.next().expect("valid").is_none() {
            let room = reader.room().expect("allowed");
            assert_eq!(room.as_ptr() as usize, place, "the frame is not copied");
            room.resize((room.len() + (1 << 20)).min(room.capacity()).min(4 + (90 << 20)), 7);
        }
    }

    #[test]
    fn the_buffer_is_reused_when_its_frames_are_done() {
        let mut reader = FrameReader::new(1 << 20);
        let frame = [&1000i32.to_be_bytes()[..], &[5; 1000]].concat();
        let mut places = Vec::new();
        for _ in 0..10_000 {
            feed(&mut reader, &frame);
            places.push(reader.next().expect("valid").expect("whole").as_ptr() as usize);
        }
        // Skip the first frames, which still use the small initial buffer.
        let (low, high) = places[100..].iter().fold((usize::MAX, 0), |(low, high), at| (low.min(*at), high.max(*at)));
        assert!(high - low < READ_BYTES, "the frames are up to {} bytes apart", high - low);
    }
}
