//! The shared journal: one write and one flush make the small appends of any number of logs durable.
//!
//! The segments stay the log. An entry is a copy of bytes that a log has written to a segment's file and not flushed.
//! A checkpoint flushes those files and drops their entries. A start writes all entries to their files again, before
//! any log is opened. So the rest of storage cannot tell a journaled append from a flushed one.
//!
//! | file | job |
//! |---|---|
//! | `entry.rs` | the bytes of an entry |
//! | `rescue.rs` | a file without its header |
//! | `commit.rs` | makes a group of flushes durable |
//! | `checkpoint.rs` | switches between the two files, and empties the full one |
//! | `replay.rs` | the start |
//! | `status.rs` | limit, counts and failures |
//! | `unfinished.rs` | a replay that waits for space |
//!
//! Entries name positions in files, so they are right only while those files merely grow. A log calls
//! [`SharedJournal::release`] before it changes a file in any other way (rule F3).

mod checkpoint;
mod commit;
mod entry;
pub(crate) mod examine;
mod replay;
mod rescue;
mod segments;
mod status;
#[cfg(test)]
mod tests;
mod unfinished;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use millrace_types::{Incarnation, Offset, TopicPartition};
use parking_lot::Mutex;

use crate::disk::{Disk, DiskError, FileRef};
use crate::poison::Poison;
use crate::write_behind::{BufferOptions, WriteBuffers};

pub use replay::Replayed;
pub(crate) use rescue::rescue;

/// Directory of the shared journal.
pub const JOURNAL_DIR: &str = "journal";

/// The sizes of the shared journal, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct SharedJournalOptions {
    /// The most that both files take together. With 0, every log flushes its own files.
    pub max_bytes: u64,
    /// The size of a file for few logs.
    pub least: u64,
    /// A file grows by this much for each log that uses it, so that segments are written back in pieces of about that
    /// size.
    pub per_log: u64,
    /// The most that a log may have appended since its last flush. More is cheaper to write once, to its own file.
    /// The storage threads replace it by a measured value.
    pub max_entry: usize,
    /// The write buffers of the segments.
    pub buffers: BufferOptions,
}

impl Default for SharedJournalOptions {
    fn default() -> Self {
        Self {
            max_bytes: 256 << 20,
            least: 4 << 20,
            per_log: 256 << 10,
            max_entry: 32 << 10,
            buffers: BufferOptions::default(),
        }
    }
}

/// The journal's knowledge of the data directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct JournalContext {
    /// The file of a segment, by its base offset.
    pub(crate) segment_path: fn(TopicPartition, Offset) -> PathBuf,
    /// Runs before each file of the journal is created.
    pub(crate) before_file: fn(&dyn Disk) -> Result<(), DiskError>,
    /// The start that opens the journal.
    pub(crate) incarnation: Incarnation,
}

/// The shared journal of a data directory. Clones share it. The default is none: every log flushes its own files.
#[derive(Debug, Clone, Default)]
pub struct SharedJournal(Option<Arc<Inner>>);

/// Lock order: `unfinished`, `spare`, `current`, `held`. Only `held` is never locked during disk work.
#[derive(Debug)]
struct Inner {
    disk: Arc<dyn Disk>,
    options: SharedJournalOptions,
    around: JournalContext,
    unfinished: Mutex<Vec<unfinished::Unfinished>>,
    spare: Mutex<checkpoint::SpareFile>,
    current: Mutex<commit::ActiveFile>,
    held: Mutex<JournaledSegments>,
    bytes: AtomicU64,
    checkpoints: AtomicU64,
    max_entry: AtomicUsize,
    buffers: WriteBuffers,
}

/// Segments by partition and base offset, each with its file and the poison of its log.
///
/// The file stays open until its checkpoint, because a new handle could miss a failed write-back.
type Segments = BTreeMap<(TopicPartition, Offset), (FileRef, Poison)>;

/// The segments that have entries.
#[derive(Debug, Default)]
struct JournaledSegments {
    current: Segments,
    /// Those of the file whose checkpoint has begun.
    closed: Segments,
    /// The logs whose files could not be written. Their entries stay until the next start.
    failed: BTreeMap<TopicPartition, DiskError>,
    /// The logs whose own flush has failed. Their next flush may be waiting already, and an entry of it would tell a start
    /// that the records before it were durable.
    unflushed: BTreeSet<TopicPartition>,
}

impl JournaledSegments {
    /// Whether a segment of `partition` that begins below `below` has entries.
    fn has(&self, partition: TopicPartition, below: Offset) -> bool {
        let range = (partition, Offset::MIN)..(partition, below);
        [&self.current, &self.closed].iter().any(|segments| segments.range(range.clone()).next().is_some())
    }
}
