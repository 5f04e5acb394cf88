//! Remembers across a restart how far the log was known to be committed (rule R23), and where it began (W10).
//!
//! Each note is overwritten in the page cache and hardly ever flushed. So it is exact after a crash of the process,
//! and at most as old as the kernel's write-back after a power loss. No vote or acknowledgement relies on it.
//!
//! A follower of a busy partition writes the file `committed` only every 200 ms, and whenever the high watermark
//! reaches its log end.

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::Log;
use crate::disk::{DiskError, FileRef};
use crate::segment::offset_notes::{IDLE_NOTE, NOTE_LEN, NotedStart, decode, encode};
use crate::segment::{COMMITTED, STARTS, read_whole};

/// A disk is nearly full if less than one part in so many is free.
const NEARLY_FULL: u64 = 10;

/// The offset below which the records are known to be committed, and its file once that is open.
#[derive(Debug, Default)]
pub(super) struct Committed {
    pub(super) upto: Offset,
    /// The high watermark with which the log was opened, if it was taken from the file.
    restored: Offset,
    start: Option<NotedStart>,
    /// Whether the file `starts` lacks `start`, because its write has failed.
    pub(super) lacks_start: bool,
    /// Whether the disk may have a deletion that a forced recovery has taken back. Only that is worth a flush.
    is_too_high: bool,
    file: Option<FileRef>,
}

impl Log {
    /// The records below this offset were committed, as this process or an earlier one has noted.
    #[must_use]
    pub const fn known_committed(&self) -> Offset {
        self.committed.upto
    }

    /// The high watermark with which a replica starts on this log.
    #[must_use]
    pub fn first_high_watermark(&self) -> Offset {
        self.committed.restored.min(self.committed.upto).max(self.local_start())
    }

    /// Begins at the noted offset if the disk is nearly full. Followers without room may never reach the epoch of a new
    /// leader, which then commits nothing. Only committed records can be deleted to make that room (rule H8).
    pub(super) fn restore_high_watermark(&mut self) {
        let upto = self.committed.upto.min(self.flushed_offset());
        let is_nearly_full = || self.home.disk.space().is_ok_and(|space| space.free < space.total / NEARLY_FULL);
        if upto > self.local_start() && self.is_readable() && is_nearly_full() {
            self.committed.restored = upto;
            self.published.set_high_watermark(upto);
        }
    }

    /// Notes that the records below `upto` are committed. After a failed write, the next start only knows less.
    pub fn note_committed(&mut self, upto: Offset) {
        if upto <= self.committed.upto.max(self.log_start()) {
            return;
        }
        self.committed.upto = upto;
        let epoch = self.published.epochs.read().epoch_at(upto - 1).unwrap_or(0);
        let file = self.committed.file.take().map_or_else(|| self.open_notes(COMMITTED, NOTE_LEN as u64), Ok);
        if let Err(error) = file.and_then(|file| self.committed.file.insert(file).write_at(0, &[&encode(upto, epoch)]))
        {
            tracing::debug!(partition = %self.partition, %error, "cannot note the committed offset");
        }
    }

    /// Notes where the log begins, if that has changed. Without the write-ahead log, only this tells a deleted segment
    /// from a lost one.
    pub fn note_start(&mut self) {
        let local_start = self.local_start();
        let epoch = if local_start == self.log_end() { self.latest_epoch } else { 0 };
        let start = NotedStart { local_start, epoch, log_start: self.log_start() };
        let is_needed = local_start > 0 || self.committed.start.is_some();
        if is_needed && self.committed.start != Some(start) && self.is_readable() {
            let before = self.committed.start.replace(start);
            self.committed.is_too_high |= before.is_some_and(|before| before.log_start > start.log_start);
            self.committed.lacks_start = true;
            self.write_start();
        }
    }

    /// Notes how far the producers are forgotten, so that a start does not load them again. No producer may still retry
    /// a batch below `idle_below`.
    pub fn note_forgotten_producers(&mut self, idle_below: Offset) {
        let Some(offset) = self.producers.pass_forgotten(idle_below) else { return };
        let epoch = self.published.epochs.read().epoch_at(offset - 1).unwrap_or(0);
        self.write_to_starts(IDLE_NOTE, &encode(offset, epoch));
    }

    /// Writes the notes of the start, unless the file has them.
    pub(super) fn write_start(&mut self) {
        if self.committed.lacks_start
            && let Some(start) = self.committed.start
        {
            let written = self.write_to_starts(0, &start.encode());
            let Committed { lacks_start, is_too_high, .. } = &mut self.committed;
            *is_too_high = *is_too_high && written.as_ref().is_none_or(|file| file.flush().is_err());
            *lacks_start = written.is_none() || *is_too_high;
        }
    }

    /// Returns the file if the write has succeeded. These notes change too rarely to keep a descriptor for them.
    pub(super) fn write_to_starts(&self, position: usize, notes: &[u8]) -> Option<FileRef> {
        self.open_notes(STARTS, (position + notes.len()) as u64)
            .and_then(|file| file.write_at(position as u64, &[notes]).map(|()| file))
            .inspect_err(|error| tracing::debug!(partition = %self.partition, %error, "cannot note an offset"))
            .ok()
    }

    fn open_notes(&self, name: &str, len: u64) -> Result<FileRef, DiskError> {
        let path = self.home.dir.join(name);
        let file = match self.home.disk.open(&path, 0) {
            Err(error) if error.is_not_found() => {
                // The copy of an emptied log has no folder yet.
                self.home.disk.create_dir(&self.home.dir)?;
                self.home.disk.create(&path, len, len)?
            }
            file => file?,
        };
        file.allocate(len)?;
        file.allow_closing();
        Ok(file)
    }

    /// Reads the offset that an earlier process has noted. It is void if the log has other records there by now.
    #[mutation(ForgetCommitted)]
    pub(super) fn restore_committed(&mut self) {
        let bytes = read_whole(&self.home.disk, &self.home.dir.join(COMMITTED)).unwrap_or_default();
        self.committed.start = NotedStart::read(&self.home.disk, &self.home.dir);
        let Some((upto, epoch)) = decode(&bytes) else { return };
        let kept = upto.min(self.log_end());
        let Some(found) = self.published.epochs.read().epoch_at(kept.saturating_sub(1)) else { return };
        // A log that differs in several epochs is truncated in steps, and each step must know the committed offset.
        if found == epoch || (kept < upto && found < epoch) {
            self.committed.upto = kept;
        }
    }
}
