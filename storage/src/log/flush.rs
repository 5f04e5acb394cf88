//! Which files of a log are dirty, which are being flushed, and up to which offset the log is durable.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch, Offset};
use smallvec::SmallVec;

use super::Log;
use crate::disk::DiskError;
use crate::failure::{Activity, Failure};
use crate::flush_work::{FlushWork, Tail};
use crate::poison::Poison;
use crate::segment::{DurableName, Segment, SegmentDirectory};
use crate::write_behind::Buffered;

/// A log's flush progress. Records below `flushed` are durable, and records in `flushed..taken` are being flushed.
/// Invariant: `flushed <= taken <= log end`.
#[derive(Debug)]
pub(super) struct FlushState {
    flushed: Offset,
    taken: Offset,
    /// Time of the oldest append that is not durable yet.
    oldest: Option<Instant>,
    /// Time of the first append that no started flush covers.
    since_take: Option<Instant>,
    /// Segments with bytes above `flushed`.
    dirty: Vec<Arc<Segment>>,
    /// Segments whose directory entry may not be durable, by base offset.
    ///
    /// The next flush of such a segment also syncs its directory. The `Option` holds the offset up to which that flush
    /// makes the log durable, or `None` until it has started.
    unnamed: BTreeMap<Offset, (Arc<Segment>, Option<Offset>)>,
    /// The transactions whose markers may not be durable, each from its first offset to its marker. Those whose markers
    /// will be flushed together share one entry.
    ended: Vec<Range<Offset>>,
    /// A copy of all records from `taken` on, for the shared journal; `None` if they must be flushed in their files.
    tail: Option<Tail>,
    /// The bytes that were appended since the last flush began.
    bytes: usize,
}

impl FlushState {
    pub(super) const fn new(flushed: Offset) -> Self {
        let oldest = None;
        let since_take = None;
        Self {
            flushed,
            taken: flushed,
            oldest,
            since_take,
            dirty: Vec::new(),
            unnamed: BTreeMap::new(),
            ended: Vec::new(),
            tail: None,
            bytes: 0,
        }
    }

    /// After recovery, marks every segment with records above the flushed offset as dirty: those records may be in the
    /// page cache only.
    pub(super) fn recovered(&mut self, segments: &[Arc<Segment>], now: Instant) {
        let flushed = self.flushed;
        for segment in segments.iter().filter(|segment| segment.is_created()) {
            // If the file is empty, an append created it but never wrote to it. No flush has covered such a file, so
            // its directory entry may not be durable.
            if segment.used() == 0 || segment.next() > flushed {
                self.created(segment);
            }
            if segment.next() > flushed && segment.used() > 0 {
                self.appended(segment, now);
            }
        }
    }

    /// Notes that the file of `segment` was created, so that its next flush also syncs the directory.
    #[mutation(NoDirectorySync)]
    pub(super) fn created(&mut self, segment: &Arc<Segment>) {
        self.unnamed.insert(segment.base(), (segment.clone(), None));
    }

    /// Keeps a copy of `parts`, which were just written to the end of `segment`, while the copy stays below
    /// `most` bytes. `end` is the log end offset before them.
    pub(super) fn wrote(
        &mut self,
        segment: &Segment,
        end: Offset,
        parts: &[&[u8]],
        buffered: Option<Buffered>,
        most: usize,
    ) {
        let base = segment.base();
        self.bytes += parts.iter().map(|part| part.len()).sum::<usize>();
        let tail = self.tail.take().or_else(|| self.is_all_taken(end).then(|| Tail::new(base, segment.used(), most)));
        self.tail = tail.and_then(|tail| tail.extend(base, parts, buffered));
    }

    #[mutation(JournalPartOfFlush => true)]
    fn is_all_taken(&self, end: Offset) -> bool {
        self.taken == end
    }

    /// Whether a start finds the file of the segment `base`, so that it can replay entries into it (rule F1).
    #[mutation(JournalUnnamedSegment => true)]
    fn is_named(&self, base: Offset) -> bool {
        !self.unnamed.contains_key(&base)
    }

    /// Marks `segment` as dirty after an append.
    pub(super) fn appended(&mut self, segment: &Arc<Segment>, now: Instant) {
        if !self.dirty.last().is_some_and(|last| Arc::ptr_eq(last, segment)) {
            segment.set_pinned(true);
            self.dirty.push(segment.clone());
        }
        self.since_take.get_or_insert(now);
        self.oldest.get_or_insert(now);
    }

    /// Notes that `transaction` has got its marker, in the segment that begins at `base`.
    pub(super) fn ended(&mut self, transaction: Range<Offset>, base: Offset) {
        let together = self.taken.max(base);
        match self.ended.last_mut().filter(|last| last.end >= together) {
            Some(last) => *last = last.start.min(transaction.start)..transaction.end,
            None => self.ended.push(transaction),
        }
    }

    /// The offset below which the records are durable, and so are the markers of their transactions. A power loss can
    /// take an unflushed marker, and its transaction is then aborted (compaction K1).
    #[mutation(CompactByUnflushedMarker => self.flushed)]
    pub(super) fn decided(&self) -> Offset {
        let unflushed = self.ended.iter().filter(|transaction| transaction.end >= self.flushed);
        unflushed.map(|transaction| transaction.start).fold(self.flushed, Offset::min)
    }

    /// Returns the work that flushes all records below `end`, or `None` if they are already durable or being flushed.
    /// `end` is the log end offset or the base offset of the active segment.
    pub(super) fn take(
        &mut self,
        end: Offset,
        epoch: LeaderEpoch,
        home: &SegmentDirectory,
        poison: &Poison,
    ) -> Result<Option<FlushWork>, DiskError> {
        if self.taken >= end {
            return Ok(None);
        }
        let mut files = SmallVec::new();
        for segment in self.dirty.iter().filter(|segment| segment.base() < end && segment.next() > self.taken) {
            let file = segment.file()?;
            files.push(match self.unnamed.get_mut(&segment.base()) {
                Some((_, covered @ None)) => {
                    *covered = Some(end);
                    DurableName::wrap(file, home.disk.clone(), home.dir.clone())
                }
                // Flushes end in their order, so an earlier one makes the name durable in time.
                Some(_) | None => file,
            });
        }
        let follows = std::mem::replace(&mut self.taken, end) > self.flushed;
        let entry = self.tail.take().filter(|tail| self.is_named(tail.base())).map(|tail| tail.into_entry(poison));
        // `since_take` is the time of the first append that no flush covers. Clear it only if this flush covers
        // everything. Otherwise the append times of the remaining records are unknown, and the old value is a safe
        // lower bound.
        if self.dirty.last().is_none_or(|last| last.next() <= end) {
            self.since_take = None;
        }
        let bytes = std::mem::take(&mut self.bytes);
        Ok(Some(FlushWork { files, entry, bytes, upto: end, epoch, rewritten: false, follows }))
    }

    fn done(&mut self, upto: Offset) {
        self.flushed = self.flushed.max(upto);
        self.taken = self.taken.max(self.flushed);
        self.dirty.retain(|segment| {
            let dirty = segment.next() > upto;
            segment.set_pinned(dirty);
            dirty
        });
        self.unnamed.retain(|_, (_, covered)| covered.is_none_or(|covered| covered > upto));
        self.ended.retain(|transaction| transaction.end >= upto);
        if upto >= self.taken {
            self.oldest = self.since_take;
        }
    }

    /// Updates the flush state for a truncation of the log to `to`. `segments` are the segments that remain.
    pub(super) fn truncate(&mut self, to: Offset, segments: &[Arc<Segment>]) {
        self.flushed = self.flushed.min(to);
        self.taken = self.taken.min(to);
        self.tail = None;
        for transaction in &mut self.ended {
            transaction.end = transaction.end.min(to - 1);
        }
        if self.flushed == to {
            // No record waits for a flush any more.
            self.oldest = None;
            self.since_take = None;
        }
        let kept = |segment: &Arc<Segment>| {
            let found = segments.binary_search_by_key(&segment.base(), |kept| kept.base());
            found.is_ok_and(|at| segments.get(at).is_some_and(|kept| Arc::ptr_eq(kept, segment)))
        };
        self.dirty.retain(kept);
        self.unnamed.retain(|_, (segment, _)| kept(segment));
    }

    /// Resets the flush state for an empty log that begins at `start`.
    pub(super) const fn reset(&mut self, start: Offset) {
        self.flushed = start;
        self.taken = start;
        self.oldest = None;
        self.since_take = None;
    }

    /// Stops tracking segments with a base offset below `first`, which were deleted from the log.
    pub(super) fn forget_below(&mut self, first: Offset) {
        self.dirty.retain(|segment| {
            let is_kept = segment.base() >= first;
            segment.set_pinned(is_kept);
            is_kept
        });
        self.unnamed.retain(|base, _| *base >= first);
    }

    /// Makes the next flush cover the unflushed records again. Only the test mutation `RetryFailedFlush` calls this;
    /// production code never retries a failed flush.
    #[cfg(any(test, feature = "mutations"))]
    pub(super) const fn retry(&mut self) {
        self.taken = self.flushed;
    }
}

impl Log {
    /// Closes the log for writes after a failed flush, until the process restarts (rule W7).
    #[mutation(RetryFailedFlush => self.flush.retry())]
    pub fn poison(&mut self, why: &DiskError) {
        self.poison.set(why);
    }

    /// Closes the log for writes after `activity` has failed.
    pub fn fail(&mut self, activity: Activity, why: &DiskError) {
        match activity {
            Activity::Flush => self.poison(why),
            _ => self.poison.fail(activity, why),
        }
    }

    /// Records that are acknowledged without a flush must be in the page cache (rule F9).
    #[mutation(KeepBufferWithoutFlushes)]
    pub(super) fn end_buffering(&self) {
        if self.config.journal_limit() == 0
            && let Err(error) = self.active.write_out()
        {
            self.poison.fail(Activity::Append, &error);
        }
    }

    /// The cause for which the log is poisoned.
    #[must_use]
    pub fn failure(&self) -> Option<Failure> {
        self.poison.failure()
    }

    /// Whether the log is closed for writes.
    #[must_use]
    pub fn is_poisoned(&self) -> bool {
        self.poison.is_set()
    }

    /// Returns the work that flushes the files written since the previous call. Returns `None` if there are no such
    /// files, or if the log is poisoned or corrupt. The caller reports the result with [`Log::flushed`] or
    /// [`Log::poison`].
    pub fn take_flush(&mut self) -> Option<FlushWork> {
        self.take_flush_below(self.log_end())
    }

    /// Returns the work that flushes all sealed segments, or `None` if they are already durable or being flushed.
    ///
    /// As in Kafka, a rolled segment is flushed even if no request waits for it. The reason is that a segment has to
    /// stay open and mapped until it is flushed.
    pub fn take_rolled_flush(&mut self) -> Option<FlushWork> {
        self.take_flush_below(self.active.base())
    }

    fn take_flush_below(&mut self, end: Offset) -> Option<FlushWork> {
        if self.is_poisoned() || self.published.corruption.load().is_some() {
            return None;
        }
        match self.flush.take(end, self.latest_epoch, &self.home, &self.poison) {
            Ok(work) => work,
            Err(error) => {
                // A dirty file could not be opened, so its records cannot be made durable.
                self.poison.fail(Activity::OpenForFlush, &error);
                None
            }
        }
    }

    /// Records that a flush has made everything below `upto` durable.
    pub fn flushed(&mut self, upto: Offset) {
        self.flush.done(upto.min(self.log_end()));
    }

    /// All records below this offset are durable.
    #[must_use]
    pub const fn flushed_offset(&self) -> Offset {
        self.flush.flushed
    }

    /// Number of records that are not durable yet.
    #[must_use]
    pub fn unflushed_records(&self) -> u64 {
        u64::try_from(self.log_end() - self.flush.flushed).unwrap_or(0)
    }

    /// Time of the oldest append that is not durable.
    #[must_use]
    pub const fn unflushed_since(&self) -> Option<Instant> {
        self.flush.oldest
    }
}
