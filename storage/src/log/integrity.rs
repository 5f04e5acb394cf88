//! The log's part in the scrub (the background search for corruption) and in repairs: which segment is checked next,
//! and which records are known to be corrupt.

use std::ops::Range;
use std::sync::Arc;

use millrace_types::{Now, Offset};

use super::Log;
use crate::integrity::{CorruptRange, Cursor, IntegrityJob, Rebuild, ScrubPosition, Scrubber, SegmentRepair};
use crate::segment::Segment;
use crate::view::{ReadError, Slice, Unverified};

/// The result of `Log::check_from`: whether the segment with the given offset can be checked for corruption now.
#[derive(Debug)]
pub enum SegmentCheck {
    /// The segment can be checked now, by running this job.
    Ready(IntegrityJob),
    /// The segment can be checked once all records before the active segment are flushed.
    NotFlushed,
    /// The log does not hold the offset any more.
    Gone,
}

impl Log {
    /// The rate limit and statistics of the background corruption check (the scrub). All logs of the broker share them.
    #[must_use]
    pub const fn integrity(&self) -> &Scrubber {
        &self.config.integrity
    }

    /// Returns the job for the next step of the background corruption check (the scrub), or `None` if no record is
    /// flushed.
    ///
    /// After the last flushed record, the scrub starts over from the first segment.
    pub fn scrub(&mut self) -> Option<IntegrityJob> {
        let segments = self.published.segments.load();
        let cursor = self.scrub_at;
        let at = cursor.map_or(0, |cursor| segments.partition_point(|segment| segment.base() < cursor.segment));
        let same_segment = cursor.and_then(|cursor| {
            let (segment, upto) = self.flushed_segment(segments.get(at..=at)?)?;
            let is_left = is_inside(&cursor, segment) && cursor.due < upto;
            is_left.then_some((segment, upto, (cursor.position, cursor.due)))
        });
        let behind = match cursor {
            Some(cursor) => segments.partition_point(|segment| segment.base() <= cursor.segment),
            None => self.first_scrubbed(&segments),
        };
        let next_segment = || {
            let later = self.flushed_segment(segments.get(behind..).unwrap_or_default());
            let next = later.or_else(|| self.flushed_segment(&segments));
            next.map(|(segment, upto)| (segment, upto, (0, segment.base())))
        };
        let (segment, upto, at) = same_segment.or_else(next_segment)?;
        Some(self.check(segment, Some(at), segment.base()..upto))
    }

    /// The number of the segment with which this process begins its scrub. In a log that takes several turns, the time
    /// of the start chooses it. A broker that restarts more often than a round takes would otherwise never reach the end.
    fn first_scrubbed(&self, segments: &[Arc<Segment>]) -> usize {
        if self.size_bytes() <= MAX_STEPS * crate::integrity::STEP {
            return 0;
        }
        usize::try_from(self.active.opened_at().unsigned_abs() % segments.len() as u64).unwrap_or(0)
    }

    /// Prepares a check of the segment in which a corrupt record was found at `offset`. The check starts at `offset`,
    /// or resumes at `next`, where an earlier check ended. If the segment is active, it is sealed first, because only
    /// sealed and flushed segments can be repaired.
    pub fn check_from(&mut self, offset: Offset, next: Option<&ScrubPosition>, now: Now) -> SegmentCheck {
        let segments = self.segments();
        let holds = |segment: &&Arc<Segment>| (segment.base()..segment.next()).contains(&offset);
        let Some(segment) = segments.iter().find(holds).filter(|segment| segment.next() > self.local_start()) else {
            return SegmentCheck::Gone;
        };
        if Arc::ptr_eq(segment, &self.active) {
            self.seal(now);
        }
        if segment.next() > self.flushed_offset() {
            return SegmentCheck::NotFlushed;
        }
        let continued = next.filter(|ScrubPosition(at)| is_inside(at, segment));
        let at = continued.map(|ScrubPosition(at)| (at.position, at.due));
        SegmentCheck::Ready(self.check(segment, at, offset..segment.next()))
    }

    /// Records that the background corruption check (the scrub) has read this log up to `next`.
    pub fn scrubbed(&mut self, next: &ScrubPosition) {
        let ScrubPosition(cursor) = next;
        self.scrub_at = Some(*cursor);
    }

    /// Number of steps that the scrub takes in this log before it turns to the next one; 0 when there is nothing to
    /// check.
    ///
    /// A step reads a fixed number of bytes. Even a smaller log counts as one whole step against the rate limit.
    /// Otherwise the scrub would move through small logs in quick succession, and keep waking an idle broker.
    #[must_use]
    pub fn scrub_steps(&self) -> u32 {
        let has_flushed = self.flushed_offset() > self.local_start();
        let steps = self.size_bytes().div_ceil(crate::integrity::STEP).clamp(1, MAX_STEPS);
        if has_flushed { u32::try_from(steps).unwrap_or(1) } else { 0 }
    }

    /// Whether the records at `offset` may have been read back from disk since their checksums were last verified. This
    /// is the case if they are in a sealed segment, predate the last open or truncation of the log, or may have left
    /// the page cache.
    #[must_use]
    pub fn may_come_from_disk(&self, offset: Offset) -> bool {
        offset < self.active.base().max(self.grown_from) || self.active.may_be_cold(self.active.position_of(offset))
    }

    /// Reads at least one batch for a follower. Recent batches are not verified again: their append has done that, and
    /// the follower's will.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_for_follower(&self, from: Offset, upto: Offset, max_bytes: usize) -> Result<Slice, ReadError> {
        if self.may_come_from_disk(from) {
            return self.view().read(from, upto, max_bytes, true);
        }
        self.view().read_unverified(from, upto, max_bytes).map(Unverified::trust)
    }

    /// Whether `corrupt` lies in the active segment. Such a segment has to be sealed and checked again before it can be
    /// repaired.
    #[must_use]
    pub fn is_active(&self, corrupt: &CorruptRange) -> bool {
        corrupt.segment == self.active.base()
    }

    /// Returns the offsets of `corrupt` that the log still holds, or `None` if truncation or deletion has removed them
    /// all.
    #[must_use]
    pub fn remaining(&self, corrupt: &CorruptRange) -> Option<Range<Offset>> {
        let rest = corrupt.from.max(self.local_start())..corrupt.to.min(self.log_end());
        (!rest.is_empty()).then_some(rest)
    }

    /// Refuses reads of the range `corrupt` from now on, and begins its repair. Returns `None` if the range is no
    /// longer in a sealed, flushed segment of this log.
    pub fn begin_repair(&self, corrupt: &CorruptRange) -> Option<SegmentRepair> {
        let segments = self.segments();
        let segment = segments.into_iter().find(|segment| segment.base() == corrupt.segment && segment.is_sealed())?;
        let is_there = segment.next() <= self.flushed_offset() && corrupt.position + corrupt.len <= segment.used();
        if corrupt.to <= self.local_start() || !is_there {
            return None;
        }
        self.published.quarantine(corrupt.from..corrupt.to);
        Some(SegmentRepair::new(self.home.clone(), self.published.clone(), segment, corrupt.clone()))
    }

    /// Begins to write the segments that hold `offsets` anew, to repair a compacted log. The log's own batches are used
    /// only from `own_from` on.
    ///
    /// Seals the active segment if it holds some of the offsets. Returns `None` until all the segments are flushed.
    pub fn begin_rebuild(&mut self, offsets: Range<Offset>, own_from: Offset, now: Now) -> Option<Rebuild> {
        if offsets.end > self.active.base() && self.active.used() > 0 {
            self.seal(now);
        }
        Some(Rebuild::new(self.begin_swap(offsets)?, self.published.clone(), own_from, self.loss_report()))
    }

    /// Counts a reset or a repair as a finished removal ([`Log::removals`]). Both replace records by those of another
    /// replica, which may have removed other tombstones.
    pub const fn count_replacement(&mut self) {
        self.compaction.removals.add_finished();
    }

    /// Refuses reads of `range`, whose records have not been checked yet.
    pub fn quarantine(&self, range: Range<Offset>) {
        self.published.quarantine(range);
    }

    /// Allows reads of `range` again: its records were checked, or the log does not hold them any more.
    pub fn release(&self, range: Range<Offset>) {
        self.published.release(range);
    }

    fn check(&self, segment: &Arc<Segment>, at: Option<(u64, Offset)>, range: Range<Offset>) -> IntegrityJob {
        let epochs = self.published.epochs.read().clone();
        IntegrityJob::check(segment.clone(), at, range, epochs, self.config.integrity.clone())
    }

    /// Returns the first of `segments` that has flushed records, and the offset at which its flushed records end. Those
    /// records no longer change, so the scrub can check them.
    fn flushed_segment<'a>(&self, segments: &'a [Arc<Segment>]) -> Option<(&'a Arc<Segment>, Offset)> {
        let flushed = self.flushed_offset();
        let mut below = segments.iter().take_while(|segment| segment.base() < flushed);
        let segment = below.find(|segment| segment.is_created() && segment.used() > 0)?;
        Some((segment, segment.next().min(flushed)))
    }
}

/// Whether `cursor` points at a batch of `segment`.
fn is_inside(cursor: &Cursor, segment: &Segment) -> bool {
    (cursor.segment, cursor.revision) == (segment.base(), segment.revision()) && cursor.position < segment.used()
}

/// The scrub visits the logs in turn, and takes at most this many steps in one log before it moves on. Otherwise a
/// large log could delay the check of a new log for hours.
const MAX_STEPS: u64 = 1024;

/// The position of the scrub in a log.
pub(super) type ScrubAt = Option<Cursor>;
