//! Lets any thread read a log directly, without sending a message to the replica that owns the log.

mod by_offset;
mod by_time;
mod published;
mod records;
mod slice;
mod transactions;
mod unstable;
mod verified;

use std::ops::Range;
use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset, Tiered, Timestamp};

use crate::epoch_cache::EpochCache;

pub use by_time::ByTime;
pub(crate) use published::{PublishedLog, ReplayedSnapshot, Segments};
pub use records::leading_empty;
pub use slice::{ReadError, Slice, WarmJob};
pub use verified::Unverified;

/// A log as its readers see it. Clones share it; every method may be called from any thread.
#[derive(Debug, Clone)]
pub struct LogView {
    pub(crate) published: Arc<PublishedLog>,
}

impl LogView {
    /// Whether records are known to be corrupt.
    #[must_use]
    pub fn is_corrupt(&self) -> bool {
        self.has_corrupt_range() || !self.quarantined().is_empty()
    }

    /// Whether the log ends at corrupt records for now.
    #[must_use]
    pub fn has_corrupt_range(&self) -> bool {
        self.published.corruption.load().is_some()
    }

    pub(crate) const fn new(published: Arc<PublishedLog>) -> Self {
        Self { published }
    }

    pub(crate) fn segments(&self) -> Segments {
        self.published.segments.load().as_ref().clone()
    }

    /// The first offset that can be read.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.published.start()
    }

    /// The first offset on this disk. The records from the log start offset up to it are only in the store.
    #[must_use]
    pub fn local_start(&self) -> Offset {
        self.published.local_start()
    }

    /// The records that this replica knows to be in the store.
    #[must_use]
    pub fn tiered(&self) -> Tiered {
        self.published.tier().tiered
    }

    /// The size of the sealed segments whose records are all in the store.
    #[must_use]
    pub fn uploaded_bytes(&self) -> u64 {
        let segments = self.published.segments.load();
        let tiered = self.tiered().offset;
        segments.array_windows().take_while(|[_, next]| next.base() <= tiered).map(|[segment, _]| segment.used()).sum()
    }

    /// The offset the next record gets.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.published.end()
    }

    /// The offset after the last committed record.
    #[must_use]
    pub fn high_watermark(&self) -> Offset {
        self.published.high_watermark()
    }

    /// Publishes the high watermark. Only the replica's state machine calls this.
    pub fn set_high_watermark(&self, to: Offset) {
        debug_assert!(to <= self.log_end(), "the high watermark {to} is above the log's end");
        self.published.set_high_watermark(to);
    }

    /// The greatest record timestamp in the last two segments, in milliseconds since 1970. Negative if they have none.
    #[must_use]
    pub fn newest_timestamp(&self) -> Timestamp {
        // Look at two segments, because the last one may still be empty.
        let segments = self.published.segments.load();
        let last = segments.iter().rev().take(2).map(|segment| segment.content().read().max_timestamp());
        last.max().unwrap_or(-1)
    }

    /// Maximum size of a batch: `max.message.bytes`, or `segment.bytes` if that is less.
    #[must_use]
    pub fn max_message_bytes(&self) -> usize {
        self.published.max_message_bytes()
    }

    /// Total size of the local record batches in bytes, excluding unused preallocated space.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.published.size()
    }

    /// The latest epoch that is not above `epoch`, and the offset at which it ends (KIP-101, KIP-320). `(-1, -1)` when
    /// `epoch` is above all known ones.
    #[must_use]
    pub fn epoch_end_offset(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        self.published.epochs.read().end_offset(epoch, self.log_end())
    }

    /// The leader epoch of the record at `offset`.
    #[must_use]
    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.published.epochs.read().epoch_at(offset)
    }

    /// Offset ranges whose reads are refused. Their records are corrupt and wait for repair, or may be corrupt and have
    /// not been checked yet.
    #[must_use]
    pub fn quarantined(&self) -> Vec<Range<Offset>> {
        self.published.quarantined()
    }

    /// A copy of the leader epochs.
    #[must_use]
    pub fn epochs(&self) -> EpochCache {
        self.published.epochs.read().clone()
    }
}

#[cfg(test)]
mod tests;
