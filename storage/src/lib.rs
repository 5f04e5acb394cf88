//! Storage of a broker: logs in mapped segments with indexes, recovery and retention, the write-ahead log, and the
//! group flush with its shared journal.
//!
//! All access to files goes through the [`Disk`] trait, so that the simulator can lose power at any point. The only
//! threads are those of [`StorageThreads`], and the only unsafe code is in `disk/mmap.rs`.

#![deny(unsafe_code)]

mod aborted;
mod check;
mod checksum;
mod cleaner;
mod compaction;
mod config;
mod corruption;
mod disk;
mod epoch_cache;
mod error;
mod failure;
mod flush_helpers;
mod flush_work;
mod flusher;
mod index;
mod intact_runs;
mod integrity;
mod journal;
mod layout;
mod log;
pub mod mutation;
pub mod platform;
mod poison;
mod producer_state;
mod recovery;
mod repair;
mod segment;
mod segment_lock;
mod shared_journal;
mod swap;
mod view;
pub mod wal;
mod write_behind;

pub use aborted::AbortedTransaction;
pub use check::{Finding, LogCheck, Severity, check_log};
pub use cleaner::{Cleaner, CleanerStats, Ticket};
pub use compaction::{Pass, PassEnd, PassResult};
pub use config::{CompactionConfig, ConditionalConfig, LogConfig, QueueConfig, TierSizes};
pub use corruption::{CORRUPTION_ADVICE, Corruption, name_corruption};
pub use disk::{BLOCK, CacheStamp, mapped_bytes, release_idle_mappings};
pub use disk::{
    CrashKind, Fault, FaultPlan, Operation, OverlayDisk, RealDisk, SimDisk, WriteGuarantee, mapped_count, send_mapped,
};
pub use disk::{DirEntry, Disk, DiskError, File, FileRef, RESERVE_DIR, Reserve, STAGED_RECORDS, Space, UsageCount};
pub use epoch_cache::EpochCache;
pub use error::{AppendError, LogError};
pub use failure::{Activity, Failure};
pub use flush_work::{FlushWork, JournalEntry};
pub use flusher::{
    FlushJob, FlushListener, FlushedLog, JobCallback, QueueFull, StorageHandle, StorageJob, StorageOptions,
    StorageStats,
};
pub use flusher::{StatsSnapshot, StorageThreads, WaitingFlushes};
pub use integrity::{
    CorruptRange, DetectedBy, IntegrityJob, IntegrityResult, IntegritySnapshot, ScrubPermit, ScrubPosition, ScrubTurn,
    Scrubber, SegmentRepair,
};
pub use integrity::{Rebuild, RebuildStep};
pub use journal::{JOURNAL_ENDS, Journal, JournalError, JournalFlush, JournalOptions, JournalRemains, JournalReport};
pub use layout::{DataDir, DataDirError, Identity, METADATA_DIR, NewIdentity, TOPICS_DIR, WAL_DIR, restored};
pub use layout::{LockedDir, PartitionRemoval, joining, parse_partition_dir, partition_dir, remove_partition_dir};
pub use layout::{PartitionFacts, SET_ASIDE_DIR, SetAside, list_logs, metadata_remains, sync_removals};
pub use layout::{keep_original, move_aside, small_files};
pub use log::{Appended, Log, Maintenance, PrepareJob, Prepared, ReopenJob, ReopenedLog};
pub use log::{BatchSearch, FirstBatches, SegmentCheck, SetAsideJob, Truncation, TruncationDone, TruncationJob};
pub use log::{
    CorruptRangeDone, CorruptRangeJob, CorruptRangeStep, CorruptRangeWork, Export, ExportError, SnapshotJob, TailJob,
};
pub use poison::Poison;
pub use producer_state::{OpenTransaction, ProducerSummary, is_snapshot, restored_snapshot};
pub use recovery::{Recovery, RecoveryInput, TruncatedTail};
pub use repair::{LogRepair, first_key, recover_log, repair_set_aside};
pub use segment::{OpenSegments, Walk, WalkedBatch, intact_prefix, names::STARTS, search_batches};
pub use shared_journal::{JOURNAL_DIR, Replayed, SharedJournal, SharedJournalOptions};
pub use swap::Swap;
pub use view::{ByTime, LogView, ReadError, Slice, Unverified, WarmJob, leading_empty};
pub use write_behind::BufferOptions;
