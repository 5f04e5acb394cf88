//! The second phase of a pass for one group of segments: writes the batches that stay into a new segment.

use std::ops::Range;
use std::sync::Arc;

use millrace_protocol::HEADER_LEN;
use millrace_types::{LeaderEpoch, Offset};

use super::filter::{BatchRetention, Filter};
use super::mapping::Work;
use super::plan::Plan;
use super::reader::{Batch, Reader, Stop};
use super::transactions::Aborted;
use crate::segment::{Segment, Walk};
use crate::swap::Swap;

/// The first change in a segment, while the batches before it are copied.
#[derive(Debug)]
struct FirstChange {
    earlier: Reader,
    batch: Batch,
    verdict: BatchRetention,
}

/// Consecutive segments that are being rewritten.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) swap: Swap,
    /// Whether batches are written. A single segment is only read until its first change, since it may have none.
    pub(super) is_writing: bool,
    first_change: Option<FirstChange>,
    /// Whether the group's first batch has been read.
    has_begun: bool,
    /// The offsets and leader epochs of the fillers that must be written before the first batch.
    deleted: Vec<(Range<Offset>, LeaderEpoch)>,
    segment: Arc<Segment>,
    reader: Reader,
    aborted: Aborted,
    later: std::vec::IntoIter<Arc<Segment>>,
}

impl Group {
    /// Begins to rewrite `segments`. Returns `None` if there are none.
    pub(super) fn new(segments: Vec<Arc<Segment>>, plan: &Plan) -> Result<Option<Self>, Stop> {
        let swap = Swap::new(plan.permit.clone(), segments.clone(), plan.segment_bytes);
        let mut later = segments.into_iter();
        let Some(segment) = later.next() else { return Ok(None) };
        let reader = Reader::new(segment.clone(), plan.start);
        let aborted = Aborted::of(&segment, &plan.view)?;
        let is_writing = later.len() > 0;
        Ok(Some(Self {
            swap,
            is_writing,
            first_change: None,
            has_begun: false,
            deleted: Vec::new(),
            segment,
            reader,
            aborted,
            later,
        }))
    }

    /// The offset after the group's last segment.
    pub(super) fn end(&self) -> Offset {
        self.swap.offsets().end
    }

    /// Does one step's work. Returns whether all batches are done and the new files, if any, are flushed.
    pub(super) fn step(&mut self, filter: &mut Filter, plan: &Plan, work: &mut Work) -> Result<bool, Stop> {
        while !work.is_enough() {
            if let Some(change) = self.first_change.take() {
                self.copy_earlier(change, plan, work)?;
            } else if let Some(batch) = self.reader.next(&plan.epochs)? {
                work.read += batch.bytes.len() as u64;
                if !std::mem::replace(&mut self.has_begun, true) {
                    self.begin(&batch);
                }
                let verdict = filter.judge(&batch, &self.aborted, plan, work);
                if self.is_writing {
                    self.write(&batch, &verdict, work)?;
                } else if !matches!(verdict, BatchRetention::Keep) {
                    self.is_writing = true;
                    let earlier = Reader::new(self.segment.clone(), plan.start);
                    self.first_change = Some(FirstChange { earlier, batch, verdict });
                }
            } else if let Some(segment) = self.later.next() {
                self.reader = Reader::new(segment.clone(), plan.start);
                self.aborted = Aborted::of(&segment, &plan.view)?;
                self.segment = segment;
            } else {
                self.swap.stage()?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Plans fillers for the batches before `first`. Those batches lie below the log start offset, and may be corrupt.
    ///
    /// This is a change even if the rest of the segment stays. The filter does not see these batches, so it may remove
    /// the marker of a transaction that has records among them.
    fn begin(&mut self, first: &Batch) {
        let gaps = self.segment.content().read().epoch_ranges(self.segment.base()..first.header.base_offset);
        let len = self.reader.position() - first.bytes.len() as u64;
        let are_fillers = || {
            let bytes = self.segment.file().and_then(|file| file.copy(0..len)).unwrap_or_default();
            Walk::new(&bytes).filter(|walked| walked.header.is_filler()).count() == gaps.len()
        };
        self.is_writing |= len != (gaps.len() * HEADER_LEN) as u64 || (len > 0 && !are_fillers());
        self.deleted = gaps;
    }

    /// Copies the next batch before the first change. After the last of them, writes that change.
    fn copy_earlier(&mut self, mut change: FirstChange, plan: &Plan, work: &mut Work) -> Result<(), Stop> {
        let next = change.earlier.next(&plan.epochs)?;
        let Some(batch) = next.filter(|batch| batch.header.base_offset < change.batch.header.base_offset) else {
            return self.write(&change.batch, &change.verdict, work);
        };
        work.read += batch.bytes.len() as u64;
        self.first_change = Some(change);
        self.write(&batch, &BatchRetention::Keep, work)
    }

    fn write(&mut self, batch: &Batch, verdict: &BatchRetention, work: &mut Work) -> Result<(), Stop> {
        for (offsets, epoch) in std::mem::take(&mut self.deleted) {
            self.swap.push_gap(offsets, epoch)?;
        }
        let header = &batch.header;
        let bytes: &[u8] = match verdict {
            BatchRetention::Keep if !header.is_filler() => &batch.bytes,
            BatchRetention::Replace(bytes) => bytes,
            BatchRetention::Keep | BatchRetention::Drop => {
                return Ok(self.swap.push_gap(header.base_offset..header.last_offset() + 1, header.leader_epoch)?);
            }
        };
        work.written += bytes.len() as u64;
        self.swap.push(bytes)?;
        if let Some(aborted) = self.aborted.ended_by(header) {
            self.swap.add_aborted(aborted);
        }
        Ok(())
    }
}
