//! Writes one new segment and its index file under temporary names.

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{LeaderEpoch, Offset};

use super::note::staged_path;
use crate::aborted::AbortedTransaction;
use crate::disk::{DiskError, FileRef};
use crate::index::encode_index_file;
use crate::segment::{Content, FileKind, SegmentDirectory};

/// Batches are collected in memory until they have this many bytes. A producer's flush can queue behind one such write
/// at the disk, so it is small.
pub(crate) const WRITE_BUFFER: usize = 256 << 10;
/// Maximum number of bytes by which the file grows in one step.
const GROWTH_MAX: u64 = 32 << 20;
/// A new file leaves as much space free as it takes itself, up to this many bytes.
const RESERVE_MAX: u64 = 256 << 20;

/// A segment that is being written.
#[derive(Debug)]
pub(super) struct Writer {
    home: SegmentDirectory,
    id: u64,
    content: Content,
    file: Option<FileRef>,
    /// The last batches of `content`, which are not in the file yet.
    buffer: Vec<u8>,
}

impl Writer {
    pub(super) const fn new(home: SegmentDirectory, id: u64, content: Content) -> Self {
        Self { home, id, content, file: None, buffer: Vec::new() }
    }

    pub(super) const fn content(&self) -> &Content {
        &self.content
    }

    pub(super) fn into_content(self) -> Content {
        self.content
    }

    pub(super) fn add_aborted(&mut self, transaction: AbortedTransaction) {
        self.content.add_aborted(transaction);
    }

    /// Whether the batch fits into a segment of at most `limit` bytes and 2^31 offsets.
    pub(super) fn takes(&self, header: &BatchHeader, limit: u64) -> bool {
        self.content.used() + header.size() as u64 <= limit
            && header.last_offset() - self.content.base() <= i64::from(i32::MAX)
    }

    pub(super) fn push(&mut self, header: &BatchHeader, batch: &[u8]) -> Result<(), DiskError> {
        self.content.add(header);
        self.buffer.extend_from_slice(batch);
        if self.buffer.len() >= WRITE_BUFFER {
            let end = self.content.used();
            let start = end - self.buffer.len() as u64;
            // Start the write-back now. A flush of a whole segment would delay the flushes that producers wait for.
            let ahead = if self.home.is_disk_full() { 0 } else { end.min(GROWTH_MAX) };
            self.write_buffer(ahead)?.write_back(start..end);
        }
        Ok(())
    }

    /// Completes the segment's file and its index file, and flushes both.
    pub(super) fn finish(&mut self) -> Result<(), DiskError> {
        let file = self.write_buffer(0)?;
        file.truncate(self.content.used())?;
        flush_staged(&file)?;
        let Some(index) = self.content.index() else { return Ok(()) };
        let bytes = encode_index_file(&self.content.summary(), index);
        let index_file = self.create(FileKind::Index, bytes.len() as u64)?;
        index_file.write_at(0, &[&bytes])?;
        flush_staged(&index_file)
    }

    /// Writes the buffer to the file. If the file has to grow, it gets `ahead` more bytes than it needs now.
    fn write_buffer(&mut self, ahead: u64) -> Result<FileRef, DiskError> {
        let end = self.content.used();
        let len = self.file.as_ref().map_or(0, |file| file.len());
        if end > len && !self.leaves_room(end + ahead - len, end + ahead) {
            return Err(DiskError::Full { path: self.home.dir.clone() });
        }
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(self.create(FileKind::Log, end + ahead)?).clone(),
        };
        if end > file.len() {
            file.allocate(end + ahead)?;
        }
        file.write_at(end - self.buffer.len() as u64, &[&self.buffer])?;
        self.buffer.clear();
        Ok(file)
    }

    /// Whether appends still find space after the file has grown by `growth` to `len` bytes (compaction K12). On a full
    /// disk they find none anyway, and the file comes from the reserve.
    #[mutation(SwapTakesAllSpace => true)]
    fn leaves_room(&self, growth: u64, len: u64) -> bool {
        self.home.is_disk_full()
            || self.home.disk.space().map_or(true, |space| space.free >= growth + len.min(RESERVE_MAX))
    }

    fn create(&self, kind: FileKind, len: u64) -> Result<FileRef, DiskError> {
        let path = staged_path(&self.home, self.id, self.content.base(), kind);
        self.home.disk.remove_if_there(&path)?;
        self.home.disk.create(&path, len, len)
    }
}

/// Flushes a new file, which must be durable before the files that it replaces are removed.
#[mutation(SwapNotFlushed => Ok(()))]
fn flush_staged(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}

/// Whether one filler may span from offset `start` to offset `end`, each given with its leader epoch. A filler has one
/// epoch, and recovery and the scrub compare it with the epochs of the log (compaction K2).
#[mutation(FillerOverEpochs => end.0 - start.0 <= i64::from(i32::MAX))]
pub(super) fn is_one_filler(start: (Offset, LeaderEpoch), end: (Offset, LeaderEpoch)) -> bool {
    start.1 == end.1 && end.0 - start.0 <= i64::from(i32::MAX)
}
