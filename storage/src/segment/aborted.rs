//! Moves a sealed segment's aborted transactions out of the broker's memory, into a mapping of its index file.

use std::ops::Range;

use millrace_types::Offset;
use parking_lot::RwLockUpgradableReadGuard;

use super::{FileKind, Segment, file_name};
use crate::aborted::MappedAborts;
use crate::disk::{DiskError, mapped_count};
use crate::failure::Activity;
use crate::index::ABORTED_START;

/// No list is mapped while the process has this many mapped files. Linux allows 65,530 mappings by default, and reads
/// of records need the rest.
const MAX_MAPPED: usize = 32_768;

impl Segment {
    /// Reads a long list of aborted transactions from the segment's index file from now on. After a failure the list
    /// stays in memory. This may block on disk I/O.
    ///
    /// An index file is never changed in place, so the mapping stays valid when the file is replaced or removed.
    pub(crate) fn map_aborted(&self) {
        let len = {
            let content = self.content.read();
            if !content.aborted().needs_mapping() || mapped_count() >= MAX_MAPPED {
                return;
            }
            content.aborted().bytes().len()
        };
        let file = self.disk.open(&self.dir.join(file_name(self.base, FileKind::Index)), 0);
        match file.and_then(|file| MappedAborts::new(file, ABORTED_START..ABORTED_START + len)) {
            Ok(mapped) => {
                // A truncation may have changed the list since the file was written.
                let content = self.content.upgradable_read();
                if content.aborted().bytes() == mapped.bytes() {
                    RwLockUpgradableReadGuard::upgrade(content).map_aborted(mapped);
                }
            }
            Err(error) => tracing::warn!(%error, "cannot map a segment's aborted transactions; they stay in memory"),
        }
    }

    /// Whether the aborted transactions that overlap `offsets` can be read without waiting for the disk.
    ///
    /// # Errors
    /// The latest attempt to load them has failed, or they are corrupt.
    pub(crate) fn has_aborted_ready(&self, offsets: Range<Offset>) -> Result<bool, DiskError> {
        let content = self.content.read();
        if !content.aborted().is_resident(offsets.clone()) {
            return self.warm_failed().map(|()| false);
        }
        content.aborted().verify(offsets).map(|()| true).inspect_err(|error| self.lose_aborted(error))
    }

    /// Loads the aborted transactions that overlap `offsets` into memory, and verifies them. Call this on a storage
    /// thread.
    ///
    /// # Errors
    /// The disk cannot read them, or they are corrupt.
    pub(crate) fn load_aborted(&self, offsets: Range<Offset>) -> Result<(), DiskError> {
        let warm = self.content.read().aborted().warming(offsets.clone());
        let loaded = warm().and_then(|()| self.content.read().aborted().verify(offsets));
        loaded.inspect_err(|error| self.lose_aborted(error))
    }

    /// Poisons the log, because only a recovery can find the aborted transactions again.
    fn lose_aborted(&self, error: &DiskError) {
        // A reader may still hold a segment that was deleted or swapped.
        if self.is_created() {
            self.poison.fail(Activity::AbortIndex, error);
        }
    }

    /// As [`Segment::load_aborted`], for the whole list. Call this before the list is copied, because a copy gets a new
    /// checksum that would hide corruption.
    pub(crate) fn load_all_aborted(&self) -> Result<(), DiskError> {
        self.load_aborted(0..Offset::MAX)
    }

    /// As [`Segment::load_aborted`], but leaves an error for the next read.
    pub(crate) fn warm_aborted(&self, offsets: Range<Offset>) {
        self.warmed(self.load_aborted(offsets).err());
    }
}
