//! Reads records by offset. For repairs, it can also read records below the log start offset that a segment still
//! holds.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use millrace_types::Offset;

use super::slice::{ReadError, Slice, WarmJob};
use super::verified::{Trust, Unverified};
use super::{LogView, Segments};
use crate::corruption::Corruption;
use crate::segment::{ReadRange, ReadResult, Segment};

/// How often a read loads the same pages before it gives up. They may be evicted again before they are read.
const MAX_LOADS: usize = 8;

/// The most bytes that a consumer's read verifies, unless one batch is larger. Other clients wait meanwhile.
const MAX_VERIFIED: usize = 4 << 20;

impl LogView {
    /// Reads complete batches from one segment, starting with the batch that contains `from` and ending at or below
    /// `upto`. Returns at most `max_bytes`, except that `at_least_one` allows an oversized first batch. The result is
    /// empty if `from == upto`.
    ///
    /// Every batch is verified, and the result ends before a corrupt one.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read(&self, from: Offset, upto: Offset, max_bytes: usize, at_least_one: bool) -> Result<Slice, ReadError> {
        self.read_range(ReadRange { from, upto, max_bytes, at_least_one }, Trust::Nothing)
    }

    /// The number of segments before the active one.
    #[must_use]
    pub fn sealed_segments(&self) -> usize {
        self.published.segments.load().len().saturating_sub(1)
    }

    /// While this is set, the log ignores the settings that would make its segments very small.
    pub fn set_short_of_segments(&self, is_short: bool) {
        self.published.is_short_of_segments.store(is_short, Relaxed);
    }

    pub(super) fn read_range(&self, range: ReadRange, trust: Trust) -> Result<Slice, ReadError> {
        let mut read = self.read_since(self.local_start(), range);
        let is_long = |read: &Unverified| !read.is_cached && read.slice.bytes.len() > MAX_VERIFIED;
        if trust == Trust::CachedPages && read.as_ref().is_ok_and(is_long) {
            read =
                self.read_since(self.local_start(), ReadRange { max_bytes: MAX_VERIFIED, at_least_one: true, ..range });
        }
        self.verified(range.from, read, trust)
    }

    /// As [`LogView::read`] with at least one batch, but loads cold pages itself. This blocks on disk I/O. The result is
    /// cold only if the pages do not stay in memory.
    pub(crate) fn read_blocking(&self, from: Offset, upto: Offset, max_bytes: usize) -> Result<Slice, ReadError> {
        for _ in 0..MAX_LOADS {
            match self.read(from, upto, max_bytes, true)? {
                Slice { cold: Some(job), .. } => job.run(),
                slice => return Ok(slice),
            }
        }
        self.read(from, upto, max_bytes, true)
    }

    /// As [`LogView::read`] with at least one batch, but neither verifies nor reports anything.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_unverified(&self, from: Offset, upto: Offset, max_bytes: usize) -> Result<Unverified, ReadError> {
        self.read_since(self.local_start(), ReadRange { from, upto, max_bytes, at_least_one: true })
    }

    /// As [`LogView::read`], but also returns records below the log start offset that a segment still holds.
    ///
    /// Another replica may need those records to repair the segment that holds its log start offset.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_kept(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Slice, ReadError> {
        let read = self.read_since(self.first_kept(), ReadRange { from, upto, max_bytes, at_least_one });
        self.verified(from, read, Trust::Nothing)
    }

    /// The lowest offset still stored in the log's segments. It may be below the log start offset.
    #[must_use]
    pub fn first_kept(&self) -> Offset {
        let start = self.local_start();
        self.published.segments.load().first().map_or(start, |segment| segment.base().min(start))
    }

    fn read_since(&self, start: Offset, range: ReadRange) -> Result<Unverified, ReadError> {
        let from = range.from;
        let end = self.log_end();
        if let Some(corruption) = &*self.published.corruption.load()
            && from >= corruption.offset
        {
            return Err(ReadError::Corrupt(Box::new(Corruption::clone(corruption))));
        }
        if from < start || from > end {
            let is_remote = (self.log_start()..start).contains(&from);
            return Err(if is_remote { ReadError::Remote } else { ReadError::OutOfRange { start, end } });
        }
        let upto = range.upto.min(end);
        let empty = |cold| Unverified {
            slice: Slice { first: from, next: from, cold, ..Slice::default() },
            is_cached: true,
            source: None,
        };
        if from >= upto {
            return Ok(empty(None));
        }
        let upto = self
            .published
            .readable(from, upto)
            .map_err(|range| ReadError::Quarantined { from: range.start, to: range.end })?;
        let segments = self.published.segments.load();
        let Some(segment) = containing(&segments, from) else { return Ok(empty(None)) };
        let range = ReadRange { upto, ..range };
        match segment.read(range)? {
            ReadResult::Corrupt => Err(ReadError::Quarantined { from, to: from + 1 }),
            ReadResult::Batches { bytes, first, next, is_cached, generation } => {
                let is_older = segments.last().is_some_and(|last| last.base() > segment.base());
                let source = match generation {
                    Some(generation) if !is_cached => Some((Arc::clone(segment), generation)),
                    _ => None,
                };
                Ok(Unverified { slice: Slice { bytes, first, next, is_older, cold: None }, is_cached, source })
            }
            ReadResult::Cold => Ok(empty(Some(WarmJob::new(segment.clone(), range)))),
        }
    }
}

/// The segment that holds `offset`.
fn containing(segments: &Segments, offset: Offset) -> Option<&Arc<Segment>> {
    let after = segments.partition_point(|segment| segment.base() <= offset);
    segments.get(after.checked_sub(1)?)
}
