//! Replaces consecutive sealed segments by new ones that cover the same offsets (compaction K11). Compaction does
//! this, and so does the repair of a compacted log.
//!
//! The new files are written under temporary names and flushed. A small file, the swap note, then commits them:
//! after a crash, recovery completes the swap if the note exists, and removes the temporary files otherwise. So a
//! log always has either all old segments or all new ones.

mod commit;
mod derived;
mod interrupted;
mod note;
mod writer;

use std::ops::Range;
use std::sync::Arc;

use millrace_protocol::{BatchHeader, HEADER_LEN};
use millrace_types::{LeaderEpoch, Offset};

use crate::aborted::AbortedTransaction;
use crate::disk::DiskError;
use crate::segment::{Content, Segment};
use crate::segment_lock::Permit;

pub(crate) use interrupted::finish_interrupted;
pub(crate) use note::{NOTE, is_staged};
pub(crate) use writer::WRITE_BUFFER;
use writer::Writer;

/// The replacement of consecutive sealed segments, while their new files are being written. Its methods may block on
/// disk I/O. End it with [`Swap::commit`] or [`Swap::discard`].
#[derive(Debug)]
pub struct Swap {
    permit: Permit,
    /// Distinguishes the temporary files of this swap from those of others.
    id: u64,
    replaced: Vec<Arc<Segment>>,
    /// The base offset of the first new segment.
    base: Offset,
    /// The new segments whose files are complete and flushed.
    staged: Vec<Content>,
    writer: Option<Writer>,
    /// The offsets and leader epoch of a filler that is not written yet, because the next batch may extend it.
    gap: Option<(Range<Offset>, LeaderEpoch)>,
    /// The size in bytes at which the next new segment begins.
    segment_bytes: u64,
}

impl Swap {
    /// Begins to replace `replaced`. A new segment may be as large as `segment_bytes` or the largest replaced one.
    pub(crate) fn new(permit: Permit, replaced: Vec<Arc<Segment>>, segment_bytes: u64) -> Self {
        let segment_bytes = replaced.iter().map(|segment| segment.used()).fold(segment_bytes, u64::max);
        let id = permit.next_id();
        let base = replaced.first().map_or(0, |segment| segment.base());
        Self { id, permit, replaced, base, staged: Vec::new(), writer: None, gap: None, segment_bytes }
    }

    /// Lets the new segments begin at `base`. The first replaced segment must be the first of the log, and its records
    /// below `base` must be deleted durably. Nothing may be pushed yet.
    pub(crate) const fn begin_at(&mut self, base: Offset) {
        self.base = base;
    }

    /// The offsets of the replaced segments. The new batches must cover them without a gap.
    #[must_use]
    pub fn offsets(&self) -> Range<Offset> {
        let base = self.replaced.first().map_or(0, |segment| segment.base());
        base..self.replaced.last().map_or(base, |segment| segment.next())
    }

    /// Appends one complete batch, which the caller has verified.
    ///
    /// # Errors
    /// The batch does not continue the previous one, the disk fails, or too little space would be left for appends.
    pub fn push(&mut self, batch: &[u8]) -> Result<(), DiskError> {
        let header = BatchHeader::parse(batch).map_err(|error| self.invalid(error))?;
        if header.is_filler() {
            return self.push_gap(header.base_offset..header.last_offset() + 1, header.leader_epoch);
        }
        self.write_gap()?;
        self.write(&header, batch)
    }

    /// Appends a filler for `offsets`, whose records are gone. Adjacent fillers of one leader epoch become one.
    ///
    /// # Errors
    /// As [`Swap::push`].
    pub fn push_gap(&mut self, offsets: Range<Offset>, epoch: LeaderEpoch) -> Result<(), DiskError> {
        if let Some((gap, gap_epoch)) = &mut self.gap
            && gap.end == offsets.start
            && writer::is_one_filler((gap.start, *gap_epoch), (offsets.end, epoch))
        {
            gap.end = offsets.end;
            return Ok(());
        }
        self.write_gap()?;
        self.gap = Some((offsets, epoch));
        Ok(())
    }

    /// Lists an aborted transaction. Call this right after pushing its abort marker.
    pub fn add_aborted(&mut self, transaction: AbortedTransaction) {
        if let Some(writer) = &mut self.writer {
            writer.add_aborted(transaction);
        }
    }

    /// Completes and flushes the new files. [`Swap::commit`] does so too, if it is still necessary.
    ///
    /// # Errors
    /// As [`Swap::push`].
    pub fn stage(&mut self) -> Result<(), DiskError> {
        self.write_gap()?;
        self.finish_segment()
    }

    fn write_gap(&mut self) -> Result<(), DiskError> {
        let Some((offsets, epoch)) = self.gap.take() else { return Ok(()) };
        let filler: [u8; HEADER_LEN] = BatchHeader::filler(&offsets, epoch);
        self.write(&BatchHeader::parse(&filler).map_err(|error| self.invalid(error))?, &filler)
    }

    fn write(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), DiskError> {
        if header.base_offset != self.written_end() || header.size() != batch.len() {
            return Err(self.invalid(format!("the batch at offset {} does not continue the log", header.base_offset)));
        }
        if self.writer.as_ref().is_some_and(|writer| !writer.takes(header, self.segment_bytes)) {
            self.finish_segment()?;
        }
        let interval = || self.replaced.first().map_or(0, |segment| segment.content().read().interval());
        let new = || Writer::new(self.permit.home().clone(), self.id, Content::new(header.base_offset, interval()));
        self.writer.get_or_insert_with(new).push(header, batch)
    }

    fn finish_segment(&mut self) -> Result<(), DiskError> {
        let Some(writer) = &mut self.writer else { return Ok(()) };
        writer.finish()?;
        self.staged.extend(self.writer.take().map(Writer::into_content));
        Ok(())
    }

    /// The offset after the last batch that was written.
    fn written_end(&self) -> Offset {
        let last = self.writer.as_ref().map(Writer::content).or_else(|| self.staged.last());
        last.map_or(self.base, Content::next)
    }

    fn invalid(&self, why: impl ToString) -> DiskError {
        DiskError::io(&self.permit.home().dir, "replace segments", std::io::Error::other(why.to_string()))
    }
}
