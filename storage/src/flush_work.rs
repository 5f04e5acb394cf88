//! The work of one flush of a log: its files, and a copy of few bytes for the shared journal.

use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset};
use smallvec::SmallVec;

use crate::disk::{DiskError, FileRef};
use crate::poison::Poison;

/// The files to flush in order to make one partition's log durable up to the offset `upto`.
#[derive(Debug, Clone)]
pub struct FlushWork {
    /// Files written since the previous `FlushWork` was created.
    pub files: SmallVec<[FileRef; 2]>,
    /// A copy of all those bytes, if they are few. The shared journal can then make them durable in place of `files`.
    pub entry: Option<JournalEntry>,
    /// The log end offset when the flush was requested.
    pub upto: Offset,
    /// The leader epoch when the flush was requested.
    pub epoch: LeaderEpoch,
    /// Whether this is the flush at startup. It covers the possibly unflushed records that recovery has rewritten in
    /// place to make their pages dirty again.
    ///
    /// If this flush fails, the log is not marked as [`Suspect`](crate::wal::Record::Suspect). The next recovery would
    /// truncate a suspect log at the flushed offset in the WAL. That offset can lag, so the truncation could remove
    /// records that an earlier process acknowledged. The mark is also unnecessary: the next recovery rewrites and
    /// flushes the same records again.
    pub rewritten: bool,
}

impl FlushWork {
    /// Flushes each file.
    ///
    /// # Errors The first failure. The remaining files are not flushed, since one failure already stops all writes to
    /// the log.
    pub fn run(&self) -> Result<(), DiskError> {
        self.files.iter().try_for_each(|file| file.flush())
    }
}

/// A copy of the bytes that a log has appended to one segment since its last flush began.
///
/// The journal does not read them from the page cache: after a failed write-back, the kernel may have dropped them.
#[derive(Debug)]
pub(crate) struct Tail {
    base: Offset,
    position: u64,
    bytes: Vec<u8>,
}

impl Tail {
    /// An empty copy that begins at `position` of the segment `base`.
    pub(crate) const fn new(base: Offset, position: u64) -> Self {
        Self { base, position, bytes: Vec::new() }
    }

    /// Adds `parts`, which were written to the segment `base`. Returns `None` if that is another segment, or if the copy
    /// would exceed `most` bytes.
    pub(crate) fn extend(mut self, base: Offset, parts: &[&[u8]], most: usize) -> Option<Self> {
        let added: usize = parts.iter().map(|part| part.len()).sum();
        if base != self.base || self.bytes.len() + added > most {
            return None;
        }
        self.bytes.reserve(added);
        parts.iter().for_each(|part| self.bytes.extend_from_slice(part));
        Some(self)
    }

    pub(crate) const fn base(&self) -> Offset {
        self.base
    }

    pub(crate) fn into_entry(self, poison: &Poison) -> JournalEntry {
        JournalEntry { base: self.base, position: self.position, bytes: self.bytes.into(), poison: poison.clone() }
    }
}

/// All bytes that one flush of a log has to make durable.
#[derive(Debug, Clone)]
pub struct JournalEntry {
    pub(crate) base: Offset,
    pub(crate) position: u64,
    pub(crate) bytes: Bytes,
    /// Stops the log if its file cannot be written back.
    pub(crate) poison: Poison,
}
