//! The place of a log's segments.

use std::path::PathBuf;
use std::sync::Arc;

use millrace_types::{Offset, TopicPartition};

use super::OpenSegments;
use crate::disk::{Disk, DiskError, Reserve};
use crate::poison::Poison;
use crate::shared_journal::SharedJournal;

/// Where the segments of a log are stored: the disk, the log's directory, and what all logs of the disk share.
#[derive(Debug, Clone)]
pub(crate) struct SegmentDirectory {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) pool: OpenSegments,
    pub(crate) partition: TopicPartition,
    pub(crate) journal: SharedJournal,
    /// The poison of the log.
    pub(crate) poison: Poison,
}

impl SegmentDirectory {
    /// See [`Reserve::is_disk_full`].
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk.reserve().is_some_and(Reserve::is_disk_full)
    }

    /// Whether a swap can get the space for a segment of `bytes`.
    pub(crate) fn fits_swap(&self, bytes: u64) -> bool {
        self.disk.reserve().is_some_and(|reserve| reserve.fits_swap(bytes))
    }

    /// Lowers `limit`, the size of a segment, to the most that suits the disk.
    pub(crate) fn cap(&self, limit: u64) -> u64 {
        self.disk.reserve().map_or(limit, |reserve| reserve.segment_limit().min(limit))
    }

    /// Drops the shared journal's entries for the segments that begin below `below`. It may take a checkpoint, so the
    /// caller must hold no lock that the log's owner needs.
    pub(crate) fn release(&self, below: Offset) -> Result<(), DiskError> {
        self.journal.release(self.partition, below)
    }
}
