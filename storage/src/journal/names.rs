//! The files of a journal: their names, and the renames by which the spare file and the current one change places.

use std::path::PathBuf;

use millrace_mutation::mutation;

use super::error::JournalOptions;
use super::frame::HEADER_LEN;
use crate::disk::{Disk, DiskError, FileRef};

const SUFFIX: &str = ".journal";

/// The names of a journal's files.
#[derive(Debug, Clone)]
pub(super) struct Names {
    pub(super) dir: PathBuf,
    pub(super) name: String,
}

impl Names {
    pub(super) fn file(&self, generation: u64) -> PathBuf {
        self.dir.join(format!("{}-{generation:020}{SUFFIX}", self.name))
    }

    pub(super) fn spare_path(&self) -> PathBuf {
        self.dir.join(format!("{}.spare", self.name))
    }

    fn generation(&self, file: &str) -> Option<u64> {
        let digits = file.strip_prefix(self.name.as_str())?.strip_prefix('-')?.strip_suffix(SUFFIX)?;
        if digits.len() == 20 { digits.parse().ok() } else { None }
    }

    fn generations(&self, disk: &dyn Disk) -> Result<Vec<u64>, DiskError> {
        Ok(disk.list(&self.dir)?.iter().filter_map(|entry| self.generation(&entry.name)).collect())
    }

    /// The highest generation that has a file. A file is renamed into place only when complete, so recovery never has
    /// to fall back to an older generation.
    pub(super) fn newest(&self, disk: &dyn Disk) -> Result<Option<u64>, DiskError> {
        Ok(self.generations(disk)?.into_iter().max())
    }

    /// Opens or creates the spare file, which is preallocated for the next snapshot, and grows it to `wanted` bytes. On
    /// a full disk, `least` bytes are enough.
    pub(super) fn spare(&self, disk: &dyn Disk, least: u64, wanted: u64) -> Result<FileRef, DiskError> {
        let path = self.spare_path();
        let file = match disk.open(&path, 0) {
            Err(error) if error.is_not_found() => match disk.create(&path, wanted, wanted) {
                Err(error) if error.is_full() => return disk.create(&path, least, wanted),
                result => return result,
            },
            result => result?,
        };
        match file.allocate(wanted) {
            Err(error) if error.is_full() && file.len() >= least => Ok(file),
            Err(error) if error.is_full() => file.allocate(least).map(|()| file),
            result => result.map(|()| file),
        }
    }

    pub(super) fn discard_spare(&self, disk: &dyn Disk) {
        let path = self.spare_path();
        if let Err(error) = disk.remove_file(&path) {
            tracing::warn!(%error, "cannot remove the file of a failed journal snapshot");
        }
    }

    /// Durably renames the spare file so that it becomes the journal file of `generation`. Returns a newly opened
    /// handle, or the old handle `file` if opening fails.
    pub(super) fn publish(&self, disk: &dyn Disk, generation: u64, file: FileRef) -> Result<FileRef, DiskError> {
        let path = self.file(generation);
        disk.rename(&self.spare_path(), &path)?;
        self.sync_name(disk)?;
        Ok(disk.open(&path, 0).unwrap_or(file))
    }

    /// Syncs the directory: a snapshot's rename must be durable before the journal appends to the new file.
    #[mutation(SnapshotNameNotSynced => Ok(()))]
    fn sync_name(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        disk.sync_dir(&self.dir)
    }

    /// Renames the obsolete file of `generation` so that it becomes the spare file. If that fails, the file merely
    /// wastes space until the next startup.
    pub(super) fn recycle(&self, disk: &dyn Disk, generation: u64) {
        if let Err(error) = disk.rename(&self.file(generation), &self.spare_path()) {
            tracing::warn!(%error, "cannot recycle an old journal file as the spare file");
        }
    }

    /// At startup, ensures that exactly one file exists besides the current journal file: the spare.
    pub(super) fn keep_a_spare(
        &self,
        disk: &dyn Disk,
        current: u64,
        options: &JournalOptions,
    ) -> Result<(), DiskError> {
        for generation in self.generations(disk)?.into_iter().filter(|generation| *generation < current) {
            disk.rename(&self.file(generation), &self.spare_path())?;
        }
        let len = HEADER_LEN + options.room;
        match self.spare(disk, len, len) {
            Err(error) if error.is_full() => {
                tracing::warn!(%error, "no space for a journal's spare file; snapshots are delayed until space is freed");
                Ok(())
            }
            result => result.map(drop),
        }
    }
}
