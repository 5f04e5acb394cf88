//! The data directory: its lock, its identity, the marker of a clean stop, and the paths in it.
//!
//! ```text
//! LOCK             held by the running process (flock)
//! directory.json   identity and format version
//! joining.json     in place of directory.json, while the broker looks for its cluster
//! removed.json     exists after the cluster has removed the broker
//! origin.json      identifies the files, so that a copy of them is noticed
//! restored.json    the directory is a copy; removed by the next start
//! clean            exists after a clean stop only; removed by the next start
//! journal-ends     how far the write-ahead log and the metadata journal were flushed
//! qstate/          the write-ahead log
//! journal/         the shared journal: small appends that their segments may lack; empty after a clean stop
//! metadata/        the metadata journal
//! set-aside/       committed records that a leader has told a replica to remove, and damaged files
//! topics/<topic id>-<partition>/   the log of a partition
//! ```

mod data_dir;
mod identity;
pub mod joining;
mod journaled;
mod journals;
mod names;
mod rebuilt;
pub mod restored;
mod set_aside;
pub mod small_files;
#[cfg(test)]
mod tests;

pub use data_dir::{DataDir, DataDirError, LockedDir};
pub use identity::{Identity, NewIdentity};
pub use journals::metadata_remains;
pub use names::{METADATA_DIR, PartitionRemoval, TOPICS_DIR, WAL_DIR, list_logs};
pub use names::{parse_partition_dir, partition_dir, remove_partition_dir, sync_removals};
pub use rebuilt::PartitionFacts;
pub use set_aside::{SET_ASIDE_DIR, SetAside, keep_original, move_aside};
