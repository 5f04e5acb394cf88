//! The log of one partition. One owner appends, rolls, flushes, deletes and truncates; any number of views read.
//!
//! Writes go into the page cache, or a write buffer. Flushes and work on files are jobs for the storage threads. Only
//! the first write to a file, an append that finds no space allocated, and [`Log::apply_truncation`] block here.

mod allocation;
mod append;
mod committed;
mod compaction;
mod compaction_progress;
mod corrupt_range;
mod deleted_batches;
mod epochs;
mod export;
mod flush;
mod full_disk;
mod growth_rate;
mod integrity;
mod lost_producers;
mod note_files;
mod open;
mod prepare;
mod recovery_point;
mod removal;
mod reopen;
mod retention;
mod retry;
mod roll;
mod set_aside;
mod settings;
mod swap;
mod tail;
mod tiers;
mod transactions;
mod truncate;
mod upkeep;

use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset, TopicPartition};

use crate::config::LogConfig;
use crate::poison::Poison;
use crate::producer_state::ProducerState;
use crate::segment::{Segment, SegmentDirectory};
use crate::segment_lock::SegmentLock;
use crate::view::{LogView, PublishedLog};

pub use append::Appended;
pub use corrupt_range::{CorruptRangeDone, CorruptRangeJob, CorruptRangeStep, CorruptRangeWork};
pub use deleted_batches::{BatchSearch, FirstBatches};
pub use export::{Export, ExportError};
use flush::FlushState;
pub use integrity::SegmentCheck;
use prepare::BackgroundWork;
pub use prepare::{PrepareJob, Prepared};
use removal::Removal;
pub use reopen::{ReopenJob, ReopenedLog};
pub use retention::Maintenance;
pub use set_aside::SetAsideJob;
pub use tail::{SnapshotJob, TailJob};
pub use truncate::{Truncation, TruncationDone, TruncationJob};

/// The log of one partition.
///
/// Invariants:
/// - `log start <= local start <= flushed <= log end`;
/// - only the last segment takes appends;
/// - every byte below the published log end offset is written;
/// - the epoch cache, the producer state and the indexes are functions of the batches below the log end offset and of
///   the epochs begun by [`Log::begin_epoch`].
#[derive(Debug)]
pub struct Log {
    home: SegmentDirectory,
    partition: TopicPartition,
    config: LogConfig,
    published: Arc<PublishedLog>,
    /// The active segment: the last one in the list that is shared with readers.
    active: Arc<Segment>,
    latest_epoch: LeaderEpoch,
    producers: ProducerState,
    flush: FlushState,
    poison: Poison,
    ahead: BackgroundWork,
    points: recovery_point::RecoveryPoints,
    upkeep: upkeep::Upkeep,
    /// The log end offset when the log was opened or last truncated. Records below it were not written recently, so a
    /// read may get them from the disk instead of the page cache.
    grown_from: Offset,
    /// How far the scrub, the background check for corruption, has read this log.
    scrub_at: integrity::ScrubAt,
    removal: Removal,
    shrinking: full_disk::Shrinking,
    segment_lock: SegmentLock,
    compaction: compaction_progress::CompactionProgress,
    committed: note_files::CommittedNote,
    start_note: note_files::StartNote,
    /// See [`Log::set_clock_doubt`].
    clock_doubt: i64,
    corrupt_range: Option<Box<corrupt_range::CorruptRange>>,
}

impl Log {
    /// The partition.
    #[must_use]
    pub const fn partition(&self) -> TopicPartition {
        self.partition
    }

    /// The first offset of the log.
    #[must_use]
    pub fn log_start(&self) -> Offset {
        self.published.start()
    }

    /// The offset the next record gets.
    #[must_use]
    pub fn log_end(&self) -> Offset {
        self.published.end()
    }

    /// Total size of the record batches in bytes, excluding unused preallocated space.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.published.size()
    }

    /// A view for readers.
    #[must_use]
    pub fn view(&self) -> LogView {
        LogView::new(self.published.clone())
    }

    /// The settings.
    #[must_use]
    pub const fn config(&self) -> &LogConfig {
        &self.config
    }

    fn segments(&self) -> Vec<Arc<Segment>> {
        self.published.segments.load().as_ref().clone()
    }
}

#[cfg(test)]
pub(crate) mod tests;
