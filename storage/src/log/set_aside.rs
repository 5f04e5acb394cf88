//! Copies records that a truncation is about to remove into a file of their own (rule R23).

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use millrace_types::{Offset, TopicPartition};

use super::Log;
use crate::disk::{Disk, DiskError, read_around_errors};
use crate::flusher::StorageJob;
use crate::integrity::LossReport;
use crate::layout::{SET_ASIDE_DIR, SetAside};
use crate::segment::Segment;
use crate::view::LogView;

/// The blocking work that sets the end of a log aside. It can be repeated, also after a crash, and then replaces its
/// file.
#[derive(Debug, Clone)]
pub struct SetAsideJob {
    /// The records that the job sets aside.
    pub records: SetAside,
    disk: Arc<dyn Disk>,
    segments: Vec<Arc<Segment>>,
}

/// Reports lost records by empty files, which keep the alarm on across restarts.
#[derive(Debug)]
struct EmptyFiles {
    disk: Arc<dyn Disk>,
    partition: TopicPartition,
    view: LogView,
}

impl LossReport for EmptyFiles {
    fn report(&self, lost: &Range<Offset>) -> Result<(), DiskError> {
        let epoch = self.view.epoch_at(lost.end - 1).unwrap_or(0);
        SetAside { partition: self.partition, from: lost.start, to: lost.end, epoch }.write(&*self.disk, &[])
    }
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

    pub(super) fn loss_report(&self) -> Box<dyn LossReport> {
        Box::new(EmptyFiles { disk: Arc::clone(&self.home.disk), partition: self.partition, view: self.view() })
    }

    /// Returns the job that removes the file of `records`, once the log holds all of them again.
    #[must_use]
    pub fn discard_set_aside(&self, records: SetAside) -> StorageJob {
        let disk = Arc::clone(&self.home.disk);
        let path = Path::new(SET_ASIDE_DIR).join(records.file_name());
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
        let mut walk = segment.walk()?;
        let mut start = 0;
        while let Some(walked) = walk.next()?.filter(|walked| walked.header.last_offset() < self.records.from) {
            start = walked.end() as u64;
        }
        Ok(start..segment.used().min(segment.file()?.len()).max(start))
    }
}
