//! Writes journal files: appends frames to the current file, and writes the new file that each snapshot starts.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_mutation::mutation;

use super::error::{JournalError, JournalOptions};
use super::frame::{FRAME_LEN, Frame, HEADER_LEN, Header, Kind, padded_len, total_len};
use super::names::Names;
use crate::disk::{Disk, DiskError, FileRef};

/// Maximum number of snapshot records per write, so that a large snapshot does not need a large buffer.
const CHUNK_RECORDS: usize = 256;
const PADDING: [u8; 8] = [0; 8];

/// Appends frames to one journal file. Each snapshot starts a new file, and `generation` is the file's number.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) file: FileRef,
    pub(super) generation: u64,
    pub(super) snapshot_end: u64,
    /// Position of the next frame.
    pub(super) end: u64,
    /// Everything below this file position is durable. Shared with flushes on other threads.
    pub(super) durable: Arc<AtomicU64>,
    /// The value of `durable` that was stored in the most recently written frame.
    marked: u64,
}

impl Writer {
    /// Creates a writer that appends after the last good frame. Nothing after the snapshot is known to be durable.
    pub(super) fn new(file: FileRef, generation: u64, snapshot_end: u64, end: u64) -> Self {
        let durable = Arc::new(AtomicU64::new(snapshot_end));
        Self { file, generation, snapshot_end, end, durable, marked: 0 }
    }

    /// Bytes of the snapshot.
    pub(super) fn snapshot_len(&self) -> u64 {
        self.snapshot_end.saturating_sub(HEADER_LEN)
    }

    /// Bytes appended since the snapshot.
    pub(super) fn tail_len(&self) -> u64 {
        self.end.saturating_sub(self.snapshot_end)
    }

    /// Whether the last written frame already records the current durable position.
    pub(super) fn is_marked(&self) -> bool {
        self.marked >= self.durable.load(Ordering::Acquire)
    }

    /// Ensures that `len` more bytes fit, growing the file if less than `options.reserve` would remain. A full disk is
    /// an error only if the `len` bytes themselves do not fit.
    pub(super) fn make_room(&self, len: u64, options: &JournalOptions) -> Result<(), DiskError> {
        let needed = self.end.saturating_add(len);
        if needed.saturating_add(options.reserve) <= self.file.len() {
            return Ok(());
        }
        match self.file.allocate(needed.saturating_add(options.reserve).saturating_add(options.room)) {
            Err(error) if error.is_full() && needed <= self.file.len() => Ok(()),
            Err(error) if error.is_full() => self.file.allocate(needed),
            result => result,
        }
    }

    /// Writes one frame for each record. The caller has ensured that they fit.
    ///
    /// A filesystem that copies on write can still lack space. The error is [`DiskError::Full`] only if no frame has
    /// begun, since recovery would accept a whole frame of a refused write.
    pub(super) fn write(&mut self, kind: Kind, sequence: u64, records: &[&[u8]]) -> Result<(), DiskError> {
        let durable = self.durable.load(Ordering::Acquire);
        let mut heads: Vec<[u8; FRAME_LEN]> = Vec::with_capacity(records.len());
        let mut end = self.end;
        for (number, payload) in (sequence..).zip(records) {
            heads.push(Frame { kind, sequence: number, durable, payload }.encode(self.generation, end));
            end += padded_len(payload.len());
        }
        let mut parts: Vec<&[u8]> = Vec::with_capacity(records.len() * 3);
        for (head, payload) in heads.iter().zip(records) {
            let padding = padded_len(payload.len()) as usize - FRAME_LEN - payload.len();
            parts.extend([&head[..], payload, &PADDING[..padding]]);
        }
        if let Err(error) = self.file.write_at(self.end, &parts) {
            let is_partial = error.is_full() && heads.first().is_some_and(|head| self.may_have_begun(head));
            let partial = || DiskError::io(self.file.path(), "pwritev", std::io::Error::other("no space left"));
            return Err(if is_partial { partial() } else { error });
        }
        self.end = end;
        self.marked = durable;
        Ok(())
    }

    /// Whether the file may have `head` at its end. A write proceeds from the front.
    fn may_have_begun(&self, head: &[u8]) -> bool {
        !self.file.copy(self.end..self.end + FRAME_LEN as u64).is_ok_and(|found| found != head)
    }
}

/// Writes the snapshot of `generation` into the spare file (a preallocated file kept for this purpose) and makes it
/// durable. The caller renames the file afterwards.
pub(super) fn write_snapshot(
    disk: &dyn Disk,
    names: &Names,
    generation: u64,
    first_sequence: u64,
    records: &[&[u8]],
    options: &JournalOptions,
) -> Result<Writer, JournalError> {
    let snapshot = total_len(records);
    let least = HEADER_LEN.saturating_add(snapshot).saturating_add(options.reserve);
    let wanted = HEADER_LEN + snapshot + options.room.max(snapshot.saturating_mul(3));
    let file = names.spare(disk, least, wanted)?;
    let written = (|| {
        let mut writer = Writer::new(Arc::clone(&file), generation, 0, HEADER_LEN);
        for (number, chunk) in records.chunks(CHUNK_RECORDS).enumerate() {
            writer.write(Kind::Snapshot, (number * CHUNK_RECORDS) as u64, chunk)?;
        }
        let snapshot_end = writer.end;
        let header = Header { generation, first_sequence, snapshot_end, snapshot_records: records.len() as u64 };
        file.write_at(0, &[&header.encode()])?;
        flush_snapshot(&file)?;
        Ok(Writer::new(Arc::clone(&file), generation, snapshot_end, snapshot_end))
    })();
    // On failure, remove the spare file so that it is never reused. After a failed flush the kernel treats its pages as
    // clean, although they may not be on the disk.
    written.inspect_err(|_: &DiskError| names.discard_spare(disk)).map_err(JournalError::Disk)
}

/// Flushes a snapshot, which must be durable before it replaces the previous journal file.
#[mutation(SnapshotNotFlushed => Ok(()))]
fn flush_snapshot(file: &FileRef) -> Result<(), DiskError> {
    file.flush()
}
