//! Copies records that a truncation is about to remove into a file of their own (rule R23).

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::Log;
use crate::disk::{Disk, DiskError};
use crate::layout::{SET_ASIDE_DIR, SetAside};
use crate::segment::Segment;

/// The bytes that are copied at a time.
const CHUNK: u64 = 1 << 20;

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
}

impl SetAsideJob {
    /// Writes the file durably. It appears whole or not at all.
    ///
    /// # Errors
    /// The disk fails or is full.
    pub fn run(&self) -> Result<(), DiskError> {
        let (disk, dir) = (&self.disk, Path::new(SET_ASIDE_DIR));
        let ranges = self.segments.iter().map(|segment| self.range_in(segment)).collect::<Result<Vec<_>, _>>()?;
        let len = ranges.iter().map(|range| range.end - range.start).sum();
        let temporary = dir.join(format!("{}.tmp", self.records.partition));
        disk.create_dir(dir)?;
        disk.remove_if_there(&temporary)?;
        let copy = disk.create(&temporary, len, len)?;
        let mut written = 0;
        for (segment, mut range) in self.segments.iter().zip(ranges) {
            while !range.is_empty() {
                let end = range.end.min(range.start + CHUNK);
                copy.write_at(written, &[&segment.file()?.copy(range.start..end)?])?;
                written += end - range.start;
                range.start = end;
            }
        }
        copy.flush()?;
        disk.rename(&temporary, &dir.join(self.records.file_name()))?;
        self.sync_names(dir)
    }

    #[mutation(SetAsideNotDurable => Ok(()))]
    fn sync_names(&self, dir: &Path) -> Result<(), DiskError> {
        self.disk.sync_dir(dir)?;
        self.disk.sync_dir(Path::new(""))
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
