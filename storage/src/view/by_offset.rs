//! Reads records by offset. For repairs, it can also read records below the log start offset that a segment still
//! holds.

use std::sync::Arc;

use millrace_types::Offset;

use super::slice::{ReadError, Slice, WarmJob};
use super::{LogView, Segments};
use crate::corruption::Corruption;
use crate::segment::{ReadRange, ReadResult, Segment};

impl LogView {
    /// Reads complete batches from one segment, starting with the batch that contains `from` and ending at or below
    /// `upto`. Returns at most `max_bytes`, except that `at_least_one` allows an oversized first batch. The result is
    /// empty if `from == upto`.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read(&self, from: Offset, upto: Offset, max_bytes: usize, at_least_one: bool) -> Result<Slice, ReadError> {
        self.read_since(self.local_start(), from, upto, max_bytes, at_least_one)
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
        self.read_since(self.first_kept(), from, upto, max_bytes, at_least_one)
    }

    /// The lowest offset still stored in the log's segments. It may be below the log start offset.
    #[must_use]
    pub fn first_kept(&self) -> Offset {
        let start = self.local_start();
        self.published.segments.load().first().map_or(start, |segment| segment.base().min(start))
    }

    fn read_since(
        &self,
        start: Offset,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<Slice, ReadError> {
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
        let upto = upto.min(end);
        let empty = Slice { first: from, next: from, ..Slice::default() };
        if from >= upto {
            return Ok(empty);
        }
        let upto = self
            .published
            .readable(from, upto)
            .map_err(|range| ReadError::Quarantined { from: range.start, to: range.end })?;
        let segments = self.published.segments.load();
        let Some(segment) = containing(&segments, from) else { return Ok(empty) };
        let range = ReadRange { from, upto, max_bytes, at_least_one };
        match segment.read(range)? {
            // The first batch claims to begin after `from`. A log has no gaps, so the batch's base offset must be
            // corrupt; the checksum does not cover that field. Refuse the read rather than skip records.
            ReadResult::Batches { bytes, first, .. } if first > from && !bytes.is_empty() => {
                Err(ReadError::Quarantined { from, to: first })
            }
            ReadResult::Corrupt => Err(ReadError::Quarantined { from, to: from + 1 }),
            ReadResult::Batches { bytes, first, next, is_cached } => {
                let is_older = segments.last().is_some_and(|last| last.base() > segment.base());
                Ok(Slice { bytes, first, next, is_older, is_cached, cold: None })
            }
            ReadResult::Cold => Ok(Slice { cold: Some(WarmJob::new(segment.clone(), range)), ..empty }),
        }
    }
}

/// The segment that holds `offset`.
fn containing(segments: &Segments, offset: Offset) -> Option<&Arc<Segment>> {
    let after = segments.partition_point(|segment| segment.base() <= offset);
    segments.get(after.checked_sub(1)?)
}
