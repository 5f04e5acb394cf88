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
use super::note_files::{CommittedNote, StartNote, write_to_starts};
use crate::segment::offset_notes::{IDLE_NOTE, NotedStart, encode};

/// A disk is nearly full if less than one part in so many is free.
const NEARLY_FULL: u64 = 10;

impl Log {
    /// The records below this offset were committed, as this process or an earlier one has noted.
    #[must_use]
    pub const fn known_committed(&self) -> Offset {
        self.committed.upto()
    }

    /// The high watermark with which a replica starts on this log.
    #[must_use]
    pub fn first_high_watermark(&self) -> Offset {
        self.committed.first_high_watermark().max(self.local_start())
    }

    /// Begins at the noted offset if the disk is nearly full. Followers without room may never reach the epoch of a new
    /// leader, which then commits nothing. Only committed records can be deleted to make that room (rule H8).
    pub(super) fn restore_high_watermark(&mut self) {
        let upto = self.committed.upto().min(self.flushed_offset());
        let is_nearly_full = || self.home.disk.space().is_ok_and(|space| space.free < space.total / NEARLY_FULL);
        if upto > self.local_start() && self.is_readable() && is_nearly_full() {
            self.committed.set_first_high_watermark(upto);
            self.published.set_high_watermark(upto);
        }
    }

    /// Notes that the records below `upto` are committed.
    pub fn note_committed(&mut self, upto: Offset) {
        if upto <= self.committed.upto().max(self.log_start()) {
            return;
        }
        let epoch = self.published.epochs.read().epoch_at(upto - 1).unwrap_or(0);
        self.committed.raise(&self.home, upto, epoch);
    }

    /// Notes where the log begins, if that has changed. Without the write-ahead log, only this tells a deleted segment
    /// from a lost one.
    pub fn note_start(&mut self) {
        let local_start = self.local_start();
        let epoch = if local_start == self.log_end() { self.latest_epoch } else { 0 };
        let start = NotedStart { local_start, epoch, log_start: self.log_start() };
        if self.start_note.differs_from(start) && self.is_readable() {
            self.start_note.set(&self.home, start);
        }
    }

    /// Notes how far the producers are forgotten, so that a start does not load them again. No producer may still retry
    /// a batch below `idle_below`.
    pub fn note_forgotten_producers(&mut self, idle_below: Offset) {
        let Some(offset) = self.producers.pass_forgotten(idle_below) else { return };
        let epoch = self.published.epochs.read().epoch_at(offset - 1).unwrap_or(0);
        write_to_starts(&self.home, IDLE_NOTE, &encode(offset, epoch));
    }

    /// Reads the offset that an earlier process has noted. It is void if the log has other records there by now.
    #[mutation(ForgetCommitted)]
    pub(super) fn restore_committed(&mut self) {
        let noted = CommittedNote::read(&self.home);
        self.start_note = StartNote::read(&self.home);
        let Some((upto, epoch)) = noted else { return };
        let kept = upto.min(self.log_end());
        let Some(found) = self.published.epochs.read().epoch_at(kept.saturating_sub(1)) else { return };
        // A log that differs in several epochs is truncated in steps, and each step must know the committed offset.
        if found == epoch || (kept < upto && found < epoch) {
            self.committed.restore(kept);
        }
    }
}
