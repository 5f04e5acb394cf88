//! The work of one flush of a log: its files, and a copy of few bytes for the shared journal.

use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset};
use smallvec::{SmallVec, smallvec};

use crate::disk::{DiskError, FileRef};
use crate::poison::Poison;
use crate::write_behind::Buffered;

/// The files to flush in order to make one partition's log durable up to the offset `upto`.
#[derive(Debug, Clone)]
pub struct FlushWork {
    /// Files written since the previous `FlushWork` was created.
    pub files: SmallVec<[FileRef; 2]>,
    /// A copy of all those bytes, if they are few. The shared journal can then make them durable in place of `files`.
    pub entry: Option<JournalEntry>,
    /// The number of those bytes, by which the cost of flushes is measured.
    pub bytes: usize,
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
    /// Whether the log's previous flush was not answered when this one was requested. The two may become one.
    pub follows: bool,
}

impl FlushWork {
    /// The work that flushes `file` up to the offset `upto` of epoch 1. It is for tools and tests that have no log.
    #[must_use]
    pub fn of_file(file: FileRef, upto: Offset) -> Self {
        Self { files: smallvec![file], entry: None, bytes: 0, upto, epoch: 1, rewritten: false, follows: false }
    }

    /// Takes over `later`, the next flush of the same log.
    pub(crate) fn absorb(&mut self, later: Self) {
        self.entry = self.entry.take().zip(later.entry).and_then(|(first, second)| first.join(second));
        for file in later.files {
            if !self.files.iter().any(|own| Arc::ptr_eq(own, &file)) {
                self.files.push(file);
            }
        }
        self.bytes += later.bytes;
        self.upto = later.upto;
        self.epoch = later.epoch;
    }

    /// Flushes each file.
    ///
    /// # Errors The first failure. The remaining files are not flushed, since one failure already stops all writes to
    /// the log.
    pub fn run(&self) -> Result<(), DiskError> {
        self.files.iter().try_for_each(|file| file.flush())
    }
}

/// The bytes of consecutive appends. Joining them would copy them once more.
#[derive(Debug, Clone, Default)]
pub(crate) struct Pieces {
    each: SmallVec<[Piece; 1]>,
    pub(crate) len: usize,
}

#[derive(Debug, Clone)]
enum Piece {
    Copied(Box<[u8]>),
    Buffered(Buffered),
}

impl Pieces {
    fn push(&mut self, piece: Piece) {
        if let (Some(Piece::Buffered(last)), Piece::Buffered(next)) = (self.each.last_mut(), &piece)
            && last.join(next)
        {
            return;
        }
        self.each.push(piece);
    }

    pub(crate) fn copy_to(&self, out: &mut Vec<u8>) {
        for piece in &self.each {
            match piece {
                Piece::Copied(bytes) => out.extend_from_slice(bytes),
                Piece::Buffered(bytes) => bytes.copy_to(out),
            }
        }
    }
}

/// A copy of the bytes that a log has appended to one segment since its last flush began.
///
/// The journal does not read them from the page cache: after a failed write-back, the kernel may have dropped them.
#[derive(Debug)]
pub(crate) struct Tail {
    base: Offset,
    position: u64,
    bytes: Pieces,
    most: usize,
}

impl Tail {
    /// An empty copy that begins at `position` of the segment `base`, and takes at most `most` bytes.
    pub(crate) fn new(base: Offset, position: u64, most: usize) -> Self {
        Self { base, position, bytes: Pieces::default(), most }
    }

    /// Adds `parts`, which were written to the segment `base`. Returns `None` if that is another segment, or if the copy
    /// would be too large. If they are `buffered`, that copy serves.
    pub(crate) fn extend(mut self, base: Offset, parts: &[&[u8]], buffered: Option<Buffered>) -> Option<Self> {
        let added: usize = parts.iter().map(|part| part.len()).sum();
        if base != self.base || self.bytes.len + added > self.most {
            return None;
        }
        self.bytes.len += added;
        self.bytes.push(buffered.map_or_else(|| Piece::Copied(parts.concat().into()), Piece::Buffered));
        Some(self)
    }

    pub(crate) const fn base(&self) -> Offset {
        self.base
    }

    pub(crate) fn into_entry(self, poison: &Poison) -> JournalEntry {
        let Self { base, position, bytes, most } = self;
        JournalEntry { base, position, bytes, most, poison: poison.clone() }
    }
}

/// All bytes that one flush of a log has to make durable.
#[derive(Debug, Clone)]
pub struct JournalEntry {
    pub(crate) base: Offset,
    pub(crate) position: u64,
    pub(crate) bytes: Pieces,
    /// More bytes are cheaper to write once, to their own file.
    most: usize,
    /// Stops the log if its file cannot be written back.
    pub(crate) poison: Poison,
}

impl JournalEntry {
    /// One entry with the bytes of both, if `next` continues this one and they are few.
    fn join(mut self, next: Self) -> Option<Self> {
        let is_next = (next.base, next.position) == (self.base, self.position + self.bytes.len as u64);
        self.bytes.len += next.bytes.len;
        for piece in next.bytes.each {
            self.bytes.push(piece);
        }
        (is_next && self.bytes.len <= self.most).then_some(self)
    }
}
