//! The place of a log's segments.

use std::path::PathBuf;
use std::sync::Arc;

use millrace_types::{Offset, TopicPartition};

use super::OpenSegments;
use crate::disk::{Disk, DiskError};
use crate::shared_journal::SharedJournal;

/// Where the segments of a log are stored: the disk, the log's directory, and what all logs of the disk share.
#[derive(Debug, Clone)]
pub(crate) struct SegmentDirectory {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) pool: OpenSegments,
    pub(crate) partition: TopicPartition,
    pub(crate) journal: SharedJournal,
}

impl SegmentDirectory {
    /// Drops the shared journal's entries for the segments that begin below `below`. It may take a checkpoint, so the
    /// caller must hold no lock that the log's owner needs.
    pub(crate) fn release(&self, below: Offset) -> Result<(), DiskError> {
        self.journal.release(self.partition, below)
    }
}
