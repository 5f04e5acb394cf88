//! Reads the batches of a sealed segment for a pass, and verifies each one.
//!
//! A rewritten batch gets a new checksum, which would hide corruption for good. So a pass stops at the first bad batch.
//! The bytes are copied instead of mapped, so a pass keeps only about one read in the broker's memory.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use millrace_mutation::mutation;
use millrace_protocol::{BatchHeader, RawRecord};
use millrace_types::Offset;

use crate::disk::DiskError;
use crate::epoch_cache::EpochCache;
use crate::segment::Segment;
use crate::upkeep::verify;

/// Bytes that are read at once.
const READ: u64 = 256 << 10;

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
    /// Parses `plain`, the batch's uncompressed records. Returns `None` if they do not fit the header.
    pub(super) fn parse<'a>(&self, mut plain: &'a [u8]) -> Option<Vec<RawRecord<'a>>> {
        let count = usize::try_from(self.header.records).ok()?;
        // A record has at least 7 bytes, which bounds the allocation.
        let mut records = Vec::with_capacity(count.min(plain.len() / 7));
        let mut previous = -1;
        for _ in 0..count {
            let record = RawRecord::take(&mut plain).ok()?;
            if record.offset_delta <= previous || record.offset_delta > self.header.last_offset_delta {
                return None;
            }
            previous = record.offset_delta;
            records.push(record);
        }
        plain.is_empty().then_some(records)
    }
}

/// A position in a segment.
#[derive(Debug)]
pub(super) struct Reader {
    segment: Arc<Segment>,
    /// The file position and base offset of the next batch.
    at: (u64, Offset),
    /// The bytes of the file from that position on that have been read already.
    buffer: Bytes,
}

impl Reader {
    /// Reads `segment` from its first batch.
    pub(super) fn new(segment: Arc<Segment>) -> Self {
        Self { at: (0, segment.base()), segment, buffer: Bytes::new() }
    }

    /// Reads `segment` from a batch at or shortly before `offset`.
    pub(super) fn near(segment: Arc<Segment>, offset: Offset) -> Self {
        // Without the index, the reader begins at the first batch, which is only slower.
        if offset <= segment.base() || segment.load_index().is_err() {
            return Self::new(segment);
        }
        Self { at: segment.floor_of(offset), segment, buffer: Bytes::new() }
    }

    /// Returns the next batch, or `None` at the end of the segment.
    pub(super) fn next(&mut self, epochs: &EpochCache) -> Result<Option<Batch>, Stop> {
        let (position, due) = self.at;
        let (used, end) = (self.segment.used(), self.segment.next());
        if due >= end {
            return Ok(None);
        }
        let corrupt = |reason: String| Stop::Corrupt(due, reason);
        // The first read shows the size of the batch. A second one is needed if the batch is larger.
        for _ in 0..2 {
            let size = BatchHeader::parse(&self.buffer).map(|header| header.size());
            if size.is_ok_and(|size| size <= self.buffer.len()) {
                break;
            }
            let range = position..used.min(position + READ.max(size.unwrap_or(0) as u64));
            let read = self.segment.file().and_then(|file| file.copy(range));
            self.buffer = read.map_err(|error| corrupt(error.to_string()))?;
        }
        let header = verified(&self.buffer, (due, end), epochs).map_err(corrupt)?;
        let bytes = self.buffer.slice(..header.size());
        self.buffer.advance(header.size());
        self.at = (position + header.size() as u64, header.last_offset() + 1);
        Ok(Some(Batch { header, bytes }))
    }
}

#[mutation(CompactUnverified => BatchHeader::parse(bytes).map_err(|error| error.to_string()))]
fn verified(bytes: &[u8], offsets: (Offset, Offset), epochs: &EpochCache) -> Result<BatchHeader, String> {
    verify(bytes, offsets.0, offsets.1, epochs)
}
