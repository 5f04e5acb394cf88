//! A reader's view of transactions: the last stable offset, open transactions, and aborted ones.

use std::ops::Range;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{Offset, ProducerId};

use super::verified::Trust;
use super::{LogView, ReadError, Slice, WarmJob};
use crate::aborted::AbortedTransaction;
use crate::disk::DiskError;
use crate::producer_state::OpenTransaction;
use crate::segment::{ReadRange, Segment};

/// How often a read is tried while the list of segments keeps changing. After that it returns no records.
const MAX_READS: usize = 4;

impl LogView {
    /// The end of the records that a `read_committed` consumer may read. It is the high watermark, or the first batch
    /// of a transaction without a committed marker. It is the log start offset while it is unknown.
    #[must_use]
    pub fn last_stable_offset(&self) -> Offset {
        // The high watermark is read first. In the other order, it could pass a transaction that began in between.
        let high_watermark = self.high_watermark();
        self.published.unstable.first_offset().max(self.log_start()).min(high_watermark)
    }

    /// Returns the last stable offset if clients may be told it. After a restart it is unknown until the high watermark
    /// has passed the last marker. It is also unknown from the deletion of an open transaction's first batch until
    /// [`Log::pass_deleted_batches`](crate::Log::pass_deleted_batches).
    #[must_use]
    pub fn known_last_stable_offset(&self) -> Option<Offset> {
        let high_watermark = self.high_watermark();
        let unstable = &self.published.unstable;
        let first = (!unstable.is_held()).then(|| unstable.first_offset())?;
        (first >= self.log_start()).then_some(first.min(high_watermark))
    }

    /// The transaction of `producer` that has records in this log, but no marker yet.
    #[must_use]
    pub fn open_transaction(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.published.unstable.open_of(producer)
    }

    /// Whether any transaction has records in this log, but no marker yet.
    #[must_use]
    pub fn has_open_transactions(&self) -> bool {
        self.published.unstable.has_open()
    }

    /// All transactions that have records in this log but no marker yet, in the order of their producer ids.
    #[must_use]
    pub fn open_transactions(&self) -> Vec<OpenTransaction> {
        self.published.unstable.all_open()
    }

    /// The aborted transactions that have records or their marker in `offsets`, in the order of their markers. The list
    /// is complete for offsets below the last stable offset.
    #[must_use]
    pub fn aborted_transactions(&self, offsets: Range<Offset>) -> Vec<AbortedTransaction> {
        aborted_in(self.with_markers(&self.published.segments.load(), &offsets), &offsets)
    }

    /// The aborted transactions that were open at `offset`, as far as their lists are in memory.
    #[must_use]
    pub fn aborted_across(&self, offset: Offset) -> Vec<AbortedTransaction> {
        let offsets = offset..offset + 1;
        let mut segments = self.with_markers(&self.published.segments.load(), &offsets).to_vec();
        segments.retain(|segment| segment.has_aborted_ready(offsets.clone()).unwrap_or(false));
        aborted_in(&segments, &offsets).into_iter().filter(|aborted| aborted.first_offset < offset).collect()
    }

    /// As [`LogView::aborted_transactions`], but verifies the lists that it reads from files. This may block on disk
    /// I/O.
    pub(crate) fn load_aborted(&self, offsets: Range<Offset>) -> Result<Vec<AbortedTransaction>, DiskError> {
        let segments = self.published.segments.load_full();
        let searched = self.with_markers(&segments, &offsets);
        searched.iter().try_for_each(|segment| segment.load_aborted(offsets.clone()))?;
        Ok(aborted_in(searched, &offsets))
    }

    /// Those of `segments` that can hold the abort marker of a transaction that overlaps `offsets`.
    pub(crate) fn with_markers<'a>(&self, segments: &'a [Arc<Segment>], offsets: &Range<Offset>) -> &'a [Arc<Segment>] {
        let longest = self.published.longest_aborted();
        if longest == 0 {
            return &[];
        }
        let first = segments.partition_point(|segment| segment.base() <= offsets.start).saturating_sub(1);
        let end = segments.partition_point(|segment| segment.base() < markers_end(offsets, longest));
        segments.get(first..end).unwrap_or_default()
    }

    /// As [`LogView::read_records`], and also returns the aborted transactions among the batches that were read.
    /// `upto` must not be above the last stable offset.
    ///
    /// # Errors
    /// See [`ReadError`].
    pub fn read_committed(
        &self,
        from: Offset,
        upto: Offset,
        max_bytes: usize,
        at_least_one: bool,
    ) -> Result<(Slice, Vec<AbortedTransaction>), ReadError> {
        self.read_with_aborted(ReadRange { from, upto, max_bytes, at_least_one }, Trust::Nothing)
    }

    pub(super) fn read_with_aborted(
        &self,
        range: ReadRange,
        trust: Trust,
    ) -> Result<(Slice, Vec<AbortedTransaction>), ReadError> {
        let from = range.from;
        for _ in 0..MAX_READS {
            let segments = self.published.segments.load();
            let slice = self.read_past_empty(range, trust)?;
            if slice.bytes.is_empty() {
                return Ok((slice, Vec::new()));
            }
            let offsets = slice.first..slice.next;
            let searched = self.with_markers(&segments, &offsets);
            for segment in searched {
                // A failure has poisoned the log, which its owner then opens again.
                if !segment.has_aborted_ready(offsets.clone()).inspect_err(|_| self.wake_owner())? {
                    let cold = Some(WarmJob::aborted(segment.clone(), offsets));
                    return Ok((Slice { first: from, next: from, cold, ..Slice::default() }, Vec::new()));
                }
            }
            let aborted = aborted_in(searched, &offsets);
            // Compaction replaces segments and their lists. Batches from before that change must not be sent with a
            // list from after it (transactions T11).
            if Arc::ptr_eq(&segments, &self.published.segments.load()) {
                return Ok((slice, aborted));
            }
        }
        Ok((Slice { first: from, next: from, ..Slice::default() }, Vec::new()))
    }
}

fn aborted_in(segments: &[Arc<Segment>], offsets: &Range<Offset>) -> Vec<AbortedTransaction> {
    let mut aborted = Vec::new();
    for segment in segments {
        aborted.extend(segment.content().read().aborted().overlapping(offsets.clone()));
    }
    aborted
}

/// Returns an offset above the abort markers of all transactions that overlap `offsets`, if none of them spans more
/// than `longest` offsets. A marker can lie in a later segment than its records.
#[mutation(AbortedOfOneSegment => offsets.start + 1)]
fn markers_end(offsets: &Range<Offset>, longest: Offset) -> Offset {
    offsets.end.saturating_add(longest - 1)
}
