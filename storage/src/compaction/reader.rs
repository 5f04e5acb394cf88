//! Reads the batches of a sealed segment for a pass, and verifies each one.
//!
//! A rewritten batch gets a new checksum, which would hide corruption for good. So a pass stops at the first bad batch.
//! The bytes are copied instead of mapped, so a pass keeps only about one read in the broker's memory.
//!
//! Batches below the log start offset are never repaired, so the pass replaces them by *fillers* (empty batches)
//! without verifying them.

use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, HEADER_LEN, RawRecord};
use millrace_types::Offset;

use crate::disk::DiskError;
use crate::epoch_cache::EpochCache;
use crate::integrity::verify;
use crate::segment::Segment;

/// Bytes that are read at once.
const READ: u64 = 256 << 10;
/// Maximum number of parsed records that are held at once. A parsed record can be ten times as large as its bytes.
const CHUNK: usize = 1024;

/// Why a pass ends early.
#[derive(Debug)]
pub(super) enum Stop {
    /// The log was truncated, or a segment of the pass was deleted.
    Late,
    /// The batch at this offset cannot be read, or is not as it was written.
    Corrupt(Offset, String),
    /// The new segments cannot be written.
    Disk(DiskError),
}

impl From<DiskError> for Stop {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

/// A verified batch.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
}

impl Batch {
    /// Validates `plain`, the batch's uncompressed records. Returns `None` if they do not fit the header.
    pub(super) fn parse<'a>(&self, plain: &'a [u8]) -> Option<Records<'a>> {
        let mut rest = plain;
        let mut last_delta = -1;
        for _ in 0..u32::try_from(self.header.records).ok()? {
            let record = RawRecord::take(&mut rest).ok()?;
            if record.offset_delta <= last_delta || record.offset_delta > self.header.last_offset_delta {
                return None;
            }
            last_delta = record.offset_delta;
        }
        rest.is_empty().then_some(Records { rest: plain, last_delta })
    }
}

/// The validated records of a batch. Each is parsed again when it is needed, because a batch can hold millions.
#[derive(Debug, Clone)]
pub(super) struct Records<'a> {
    rest: &'a [u8],
    /// The offset delta of the batch's last record.
    pub(super) last_delta: i32,
}

impl<'a> Records<'a> {
    /// Returns the records in lists of a bounded length.
    pub(super) fn chunks(mut self) -> impl Iterator<Item = Vec<RawRecord<'a>>> {
        std::iter::from_fn(move || {
            // A record has at least 7 bytes.
            let mut chunk = Vec::with_capacity(CHUNK.min(self.rest.len() / 7));
            chunk.extend(self.by_ref().take(CHUNK));
            (!chunk.is_empty()).then_some(chunk)
        })
    }
}

impl<'a> Iterator for Records<'a> {
    type Item = RawRecord<'a>;

    fn next(&mut self) -> Option<RawRecord<'a>> {
        RawRecord::take(&mut self.rest).ok()
    }
}

/// A position in a segment.
#[derive(Debug)]
pub(super) struct Reader {
    segment: Arc<Segment>,
    /// The file position and base offset of the next batch.
    at: (u64, Offset),
    /// Batches that end below this offset are skipped.
    from: Offset,
    /// The bytes of the file from that position on that have been read already.
    buffer: Bytes,
}

impl Reader {
    /// Reads `segment` from the batch that holds offset `from`, or from its first batch if that is a later one.
    ///
    /// The checksums of earlier batches are not verified. Those batches may be deleted, and nobody repairs them then.
    pub(super) fn new(segment: Arc<Segment>, from: Offset) -> Self {
        // Without the index, the reader follows the batch headers from the start of the file.
        let is_indexed = from > segment.base() && segment.load_index().is_ok();
        let at = if is_indexed { segment.floor_of(from) } else { (0, segment.base()) };
        Self { at, from, segment, buffer: Bytes::new() }
    }

    /// The file position of the next batch.
    pub(super) const fn position(&self) -> u64 {
        self.at.0
    }

    /// Returns the next batch, or `None` at the end of the segment.
    pub(super) fn next(&mut self, epochs: &EpochCache) -> Result<Option<Batch>, Stop> {
        let end = self.segment.next();
        while self.at.1 < end {
            let due = self.at.1;
            let from = self.from;
            let corrupt = |reason: String| Stop::Corrupt(due.max(from), reason);
            self.fill().map_err(|error| corrupt(error.to_string()))?;
            let is_earlier = |header: &BatchHeader| {
                let is_whole = header.base_offset == due && header.size() <= self.buffer.len();
                is_whole && (due..from).contains(&header.last_offset())
            };
            if let Some(earlier) = BatchHeader::parse(&self.buffer).ok().filter(is_earlier) {
                self.take(earlier);
                continue;
            }
            let header = match verified(&self.buffer, due, end, epochs) {
                // A corrupt header of an earlier batch may have led to this position.
                Err(reason) if due <= from => self.search_first(epochs).ok().flatten().ok_or(reason),
                verified => verified,
            };
            return Ok(Some(self.take(header.map_err(corrupt)?)));
        }
        Ok(None)
    }

    /// Searches byte by byte for the batch that holds offset `from`, between the two index entries around it. Moves
    /// there and returns its header if it is intact.
    fn search_first(&mut self, epochs: &EpochCache) -> Result<Option<BatchHeader>, DiskError> {
        let used = self.segment.used();
        let end = self.segment.next();
        let from = self.from;
        let (start, start_offset) = self.segment.floor_of(from);
        if start_offset >= from {
            return Ok(None);
        }
        let file = self.segment.file()?;
        let limit = self.segment.resume_behind(start, (used, end)).0;
        let read = |position: u64, len: u64| file.copy(position..used.min(position + len + HEADER_LEN as u64));
        let mut window = Bytes::new();
        for position in start + 1..limit {
            window = if window.len() > HEADER_LEN { window.split_off(1) } else { read(position, READ)? };
            let holds = |header: &BatchHeader| {
                (start_offset + 1..=from).contains(&header.base_offset) && header.last_offset() >= from
            };
            let Some(header) = BatchHeader::parse(&window).ok().filter(holds) else { continue };
            let bytes = read(position, header.size() as u64)?;
            // No checksum covers a base offset, so the following batch has to confirm it.
            let following = bytes.get(header.size()..).and_then(|rest| BatchHeader::parse(rest).ok());
            let is_continued = following.map_or(end, |next| next.base_offset) == header.last_offset() + 1;
            if is_continued && verify(&bytes, header.base_offset, end, epochs).is_ok() {
                self.at = (position, header.base_offset);
                self.buffer = bytes;
                return Ok(Some(header));
            }
        }
        Ok(None)
    }

    /// Reads from the file unless the buffer holds the whole next batch.
    fn fill(&mut self) -> Result<(), DiskError> {
        // The first read shows the size of the batch. A second one is needed if the batch is larger.
        for _ in 0..2 {
            let size = BatchHeader::parse(&self.buffer).map(|header| header.size());
            if size.is_ok_and(|size| size <= self.buffer.len()) {
                break;
            }
            let end = self.segment.used().min(self.position() + READ.max(size.unwrap_or(0) as u64));
            self.buffer = self.segment.file()?.copy(self.position()..end)?;
        }
        Ok(())
    }

    /// Removes the first batch, which has `header`, from the buffer.
    fn take(&mut self, header: BatchHeader) -> Batch {
        self.at = (self.position() + header.size() as u64, header.last_offset() + 1);
        Batch { header, bytes: self.buffer.split_to(header.size()) }
    }
}

#[mutation(CompactUnverified => BatchHeader::parse(bytes).map_err(|error| error.to_string()))]
fn verified(bytes: &[u8], from: Offset, upto: Offset, epochs: &EpochCache) -> Result<BatchHeader, String> {
    verify(bytes, from, upto, epochs)
}
