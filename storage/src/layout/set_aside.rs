//! The files in `set-aside/`. Each reports that a partition has lost committed records, and holds the batches that are
//! left of them as a segment does.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::{LeaderEpoch, Offset, TopicPartition};

use super::names::parse_partition_dir;
use crate::disk::{Disk, DiskError, write_durably};
use crate::journal::copy_aside;

/// Directory of the committed records that a log has lost.
pub const SET_ASIDE_DIR: &str = "set-aside";

/// The records of one file in [`SET_ASIDE_DIR`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SetAside {
    /// Their partition.
    pub partition: TopicPartition,
    /// The first offset.
    pub from: Offset,
    /// The offset after the last record.
    pub to: Offset,
    /// The last leader epoch of the log that they were in.
    pub epoch: LeaderEpoch,
}

impl SetAside {
    /// The name of the file.
    #[must_use]
    pub fn file_name(&self) -> String {
        format!("{}.{}.{}.{}.log", self.partition, self.from, self.to, self.epoch)
    }

    /// Parses the name of a file.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        let [partition, from, to, epoch, "log"] = name.split('.').collect::<Vec<_>>()[..] else { return None };
        let partition = parse_partition_dir(partition)?;
        Some(Self { partition, from: from.parse().ok()?, to: to.parse().ok()?, epoch: epoch.parse().ok()? })
    }

    /// Durably writes the file with `batches`, or replaces it.
    pub(crate) fn write(&self, disk: &dyn Disk, batches: &[Bytes]) -> Result<(), DiskError> {
        let dir = Path::new(SET_ASIDE_DIR);
        disk.create_dir(dir)?;
        write_durably(disk, &dir.join(format!("{}.tmp", self.partition)), &dir.join(self.file_name()), batches)?;
        sync_names(disk)
    }

    /// Durably reports that the records are lost. A file of the same name may have them, and stays.
    pub(crate) fn note(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        if Self::list(disk)?.contains(self) {
            return Ok(());
        }
        let dir = Path::new(SET_ASIDE_DIR);
        disk.create_dir(dir)?;
        // The name is that of an original's copy, so that it may take from the reserve.
        write_durably(disk, &dir.join("copy.tmp"), &dir.join(self.file_name()), &[])?;
        sync_names(disk)
    }

    /// Lists the files of a data directory.
    ///
    /// # Errors
    /// [`DiskError`].
    pub fn list(disk: &dyn Disk) -> Result<Vec<Self>, DiskError> {
        match disk.list(Path::new(SET_ASIDE_DIR)) {
            Err(error) if error.is_not_found() => Ok(Vec::new()),
            entries => Ok(entries?.iter().filter_map(|entry| Self::parse(&entry.name)).collect()),
        }
    }
}

/// Durably copies a file that is about to be replaced to its path below [`SET_ASIDE_DIR`], with a checksum behind its
/// name. Returns the copy; there is none of a file that is missing, or has only zeros.
///
/// # Errors
/// The disk fails or is full.
pub fn keep_original(disk: &dyn Disk, path: &Path) -> Result<Option<PathBuf>, DiskError> {
    let folder: PathBuf = Path::new(SET_ASIDE_DIR).iter().chain(path.parent().into_iter().flatten()).collect();
    copy_aside(disk, path, &folder)
}

/// Like [`keep_original`], but copies the file to `folder` in [`SET_ASIDE_DIR`], and then removes it durably.
///
/// # Errors
/// The disk fails or is full.
pub fn move_aside(disk: &dyn Disk, path: &Path, folder: &str) -> Result<Option<PathBuf>, DiskError> {
    let copy = copy_aside(disk, path, &Path::new(SET_ASIDE_DIR).join(folder))?;
    disk.remove_if_there(path)?;
    path.parent().into_iter().try_for_each(|dir| disk.sync_dir(dir))?;
    Ok(copy)
}

#[mutation(SetAsideNotDurable => Ok(()))]
fn sync_names(disk: &dyn Disk) -> Result<(), DiskError> {
    disk.sync_dir(Path::new(SET_ASIDE_DIR))?;
    disk.sync_dir(Path::new(""))
}
