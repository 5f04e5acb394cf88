//! Settings, findings and failures of a journal.

use std::path::PathBuf;

use thiserror::Error;

use crate::disk::DiskError;

/// Settings of a journal.
#[derive(Debug, Clone)]
pub struct JournalOptions {
    /// Bytes allocated for records after the snapshot.
    pub room: u64,
    /// The file is grown ahead of need when fewer than this many of its allocated bytes are still unused.
    pub reserve: u64,
    /// Maximum size of a record, in bytes.
    pub max_record: usize,
    /// Whether opening creates a missing journal. If `false`, a missing journal is an error.
    pub create: bool,
}

impl Default for JournalOptions {
    fn default() -> Self {
        Self { room: 4 << 20, reserve: 1 << 20, max_record: 8 << 20, create: true }
    }
}

/// Result of opening a journal.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JournalReport {
    /// Whether the journal was created.
    pub created: bool,
    /// Number of the journal's current file. It starts at 1 and grows with each snapshot.
    pub generation: u64,
    /// Records in the snapshot.
    pub snapshot_records: u64,
    /// Records appended since the snapshot.
    pub tail_records: u64,
    /// The file position at which a torn tail was truncated, if any. The removed bytes were never durable.
    pub truncated_at: Option<u64>,
}

/// Why an operation on a journal failed.
#[derive(Debug, Clone, Error)]
#[non_exhaustive]
pub enum JournalError {
    /// The disk failed or is full.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// There is no journal, and none may be created.
    #[error("{}: the journal is missing", path.display())]
    Missing {
        /// Path that the journal's first file would have.
        path: PathBuf,
    },
    /// Bytes that were durable do not read back as written.
    #[error("{}: corrupt at byte {position}: {what}", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Position of the first corrupt byte.
        position: u64,
        /// Description of the error.
        what: &'static str,
    },
    /// The file was written by a later version of this program.
    #[error("{}: format version {found} is unknown; this program knows version {known}", path.display())]
    UnknownVersion {
        /// The file.
        path: PathBuf,
        /// The file's format version.
        found: u32,
        /// The format version that this program reads and writes.
        known: u32,
    },
    /// A file of the shared journal is left over from other contents of the data directory.
    #[error(
        "{}: no start of this data directory has written the file. If a backup was copied over old files, restore it \
         again into an empty directory",
        path.display()
    )]
    Foreign {
        /// The file.
        path: PathBuf,
    },
    /// A record is longer than the settings allow.
    #[error("a record of {len} bytes is longer than {max}")]
    TooLarge {
        /// Length of the record in bytes.
        len: usize,
        /// The limit in bytes.
        max: usize,
    },
}
