//! Which files of a log are dirty, which are being flushed, and up to which offset the log is durable.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Instant, LeaderEpoch, Offset};
use smallvec::SmallVec;

use super::Log;
use crate::disk::DiskError;
use crate::flusher::FlushWork;
use crate::segment::{DurableName, Home, Segment};

/// Invariant: `flushed <= taken <= log end`. Records below `flushed` are durable, a flush of those below `taken` is
/// under way.
#[derive(Debug)]
pub(super) struct FlushState {
    flushed: Offset,
    taken: Offset,
    /// When the oldest append above `flushed` was made.
    oldest: Option<Instant>,
    /// When the first append above `taken` was made.
    since_take: Option<Instant>,
    /// Segments with bytes above `flushed`.
    dirty: Vec<Arc<Segment>>,
    /// Segments whose name may not be durable, by their base offsets, with the end of the first flush that covers the
    /// name.
    unnamed: BTreeMap<Offset, (Arc<Segment>, Option<Offset>)>,
}

impl FlushState {
    pub(super) const fn new(flushed: Offset) -> Self {
        let (oldest, since_take) = (None, None);
        Self { flushed, taken: flushed, oldest, since_take, dirty: Vec::new(), unnamed: BTreeMap::new() }
    }

    /// Marks the segments as dirty that a start has found in the page cache.
    pub(super) fn recovered(&mut self, segments: &[Arc<Segment>], now: Instant) {
        let flushed = self.flushed;
        for segment in segments.iter().filter(|segment| segment.is_created()) {
            // An empty file was created by an append that did not write any more; its name may not be durable.
            if segment.used() == 0 || segment.next() > flushed {
                self.created(segment);
            }
            if segment.next() > flushed && segment.used() > 0 {
                self.appended(segment, now);
            }
        }
    }

    /// The file of `segment` was created: the next flush of the segment makes its name durable too.
    #[mutation(NoDirectorySync)]
    pub(super) fn created(&mut self, segment: &Arc<Segment>) {
        self.unnamed.insert(segment.base(), (segment.clone(), None));
    }

    /// Records were appended to `segment`.
    pub(super) fn appended(&mut self, segment: &Arc<Segment>, now: Instant) {
        if !self.dirty.last().is_some_and(|last| Arc::ptr_eq(last, segment)) {
            segment.set_pinned(true);
            self.dirty.push(segment.clone());
        }
        self.since_take.get_or_insert(now);
        self.oldest.get_or_insert(now);
    }

    /// The work that makes all records below `end` durable, which is the end of the log or the start of its active
    /// segment. `None` when they are durable, or their flush is under way.
    pub(super) fn take(
        &mut self,
        end: Offset,
        epoch: LeaderEpoch,
        home: &Home,
    ) -> Result<Option<FlushWork>, DiskError> {
        if self.taken >= end {
            return Ok(None);
        }
        let mut files = SmallVec::new();
        for segment in self.dirty.iter().filter(|segment| segment.base() < end && segment.next() > self.taken) {
            let file = segment.file()?;
            files.push(match self.unnamed.get_mut(&segment.base()) {
                None => file,
                Some((_, covered)) => {
                    covered.get_or_insert(end);
                    DurableName::wrap(file, home.disk.clone(), home.dir.clone())
                }
            });
        }
        self.taken = end;
        // Records above `end` may have been appended at any time since the previous flush was taken.
        if self.dirty.last().is_none_or(|last| last.next() <= end) {
            self.since_take = None;
        }
        Ok(Some(FlushWork { files, upto: end, epoch, rewritten: false }))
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
        if upto >= self.taken {
            self.oldest = self.since_take;
        }
    }

    /// The log was truncated to `to`, and its last segment flushed.
    pub(super) fn truncate(&mut self, to: Offset, segments: &[Arc<Segment>]) {
        self.flushed = self.flushed.min(to);
        self.taken = self.taken.min(to);
        if self.flushed == to {
            // No record waits for a flush any more.
            (self.oldest, self.since_take) = (None, None);
        }
        let kept = |segment: &Arc<Segment>| {
            let found = segments.binary_search_by_key(&segment.base(), |kept| kept.base());
            found.is_ok_and(|at| segments.get(at).is_some_and(|kept| Arc::ptr_eq(kept, segment)))
        };
        self.dirty.retain(kept);
        self.unnamed.retain(|_, (segment, _)| kept(segment));
    }

    /// The log was reset: it has no records and begins at `start`.
    pub(super) const fn reset(&mut self, start: Offset) {
        (self.flushed, self.taken) = (start, start);
        (self.oldest, self.since_take) = (None, None);
    }

    /// Drops the segments below the one that begins at `first`: they left the log.
    pub(super) fn forget_below(&mut self, first: Offset) {
        self.dirty.retain(|segment| {
            let is_kept = segment.base() >= first;
            segment.set_pinned(is_kept);
            is_kept
        });
        self.unnamed.retain(|base, _| *base >= first);
    }

    /// Lets unflushed records be taken again. This breaks the rule that a failed flush is never retried.
    #[cfg(any(test, feature = "mutations"))]
    pub(super) const fn retry(&mut self) {
        self.taken = self.flushed;
    }
}

impl Log {
    /// The work that makes the log durable up to its end: the files written to since the previous call. `None` when
    /// there are none. The caller reports the result by [`Log::flushed`] or [`Log::poison`].
    pub fn take_flush(&mut self) -> Option<FlushWork> {
        self.take_flush_below(self.log_end())
    }

    /// The work that makes all segments except for the active one durable. `None` when they are durable, or their flush
    /// is under way. A segment with unflushed bytes stays open and mapped. So, as in Kafka, a rolled segment is flushed
    /// even when nothing waits for it.
    pub fn take_rolled_flush(&mut self) -> Option<FlushWork> {
        self.take_flush_below(self.active.base())
    }

    fn take_flush_below(&mut self, end: Offset) -> Option<FlushWork> {
        if self.is_poisoned() || self.published.corruption.load().is_some() {
            return None;
        }
        match self.flush.take(end, self.latest_epoch, &self.home) {
            Ok(work) => work,
            Err(error) => {
                // A dirty file that cannot be opened cannot be flushed.
                self.poison.set(&error);
                None
            }
        }
    }

    /// All records below `upto` are durable.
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
