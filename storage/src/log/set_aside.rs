//! Copies records that a truncation is about to remove into a file of their own (rule R23).

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use millrace_types::Offset;

use super::Log;
use crate::disk::{Disk, DiskError, read_around_errors};
use crate::flusher::StorageJob;
use crate::layout::{SET_ASIDE_DIR, SetAside};
use crate::segment::Segment;

/// The blocking work that sets the end of a log aside. It can be repeated, also after a crash, and then replaces its
/// file.
#[derive(Debug, Clone)]
pub struct SetAsideJob {
    /// The records that the job sets aside.
    pub records: SetAside,
    disk: Arc<dyn Disk>,
    segments: Vec<Arc<Segment>>,
}

impl Log {
    /// Returns the job that sets the records from `from` to the end aside. The log must not change until it has run.
    #[must_use]
    pub fn set_aside(&self, from: Offset) -> SetAsideJob {
        let records = SetAside { partition: self.partition, from, to: self.log_end(), epoch: self.latest_epoch };
        let mut segments = self.segments();
        segments.retain(|segment| segment.is_created() && segment.next() > from);
        SetAsideJob { records, disk: Arc::clone(&self.home.disk), segments }
    }

    /// Returns the job that reports the `lost` offsets by empty files, which keep the alarm on across restarts.
    #[must_use]
    pub fn report_loss(&self, lost: &[Range<Offset>]) -> StorageJob {
        let (disk, epochs) = (Arc::clone(&self.home.disk), self.published.epochs.read());
        let file = |Range { start: from, end: to }| SetAside {
            partition: self.partition,
            from,
            to,
            epoch: epochs.epoch_at(to - 1).unwrap_or(0),
        };
        let files: Vec<SetAside> = lost.iter().cloned().map(file).collect();
        StorageJob::new("report lost records", move || {
            if let Err(error) = files.iter().try_for_each(|file| file.write(&*disk, &[])) {
                tracing::warn!(%error, "cannot note lost records in set-aside/");
            }
        })
    }

    /// Returns the job that removes the file of `records`, once the log holds all of them again.
    #[must_use]
    pub fn discard_set_aside(&self, records: SetAside) -> StorageJob {
        let (disk, path) = (Arc::clone(&self.home.disk), Path::new(SET_ASIDE_DIR).join(records.file_name()));
        StorageJob::background("discard set-aside records", move || {
            if let Err(error) = disk.remove_if_there(&path) {
                tracing::warn!(%error, "cannot remove set-aside records that the log holds again");
            }
        })
    }
}

impl SetAsideJob {
    /// Writes the file durably. It appears whole or not at all.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn run(&self) -> Result<(), DiskError> {
        let read = |segment: &Arc<Segment>| read_around_errors(&segment.file()?, self.range_in(segment)?);
        self.records.write(&*self.disk, &self.segments.iter().map(read).collect::<Result<Vec<_>, DiskError>>()?)
    }

    /// The bytes of `segment` to copy. They are not parsed, so a corrupt batch does not hide those after it.
    fn range_in(&self, segment: &Arc<Segment>) -> Result<Range<u64>, DiskError> {
        let (mut walk, mut start) = (segment.walk()?, 0);
        while let Some(walked) = walk.next()?.filter(|walked| walked.header.last_offset() < self.records.from) {
            start = walked.end() as u64;
        }
        Ok(start..segment.used().min(segment.file()?.len()).max(start))
    }
}
