//! The files in the directory of a partition, as a recovery finds them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::Offset;

use crate::disk::{Disk, DiskError};
use crate::segment::offset_notes::IDLE_NOTE;
use crate::segment::{
    COMMITTED, FileKind, SPARE, START_SNAPSHOT, STARTS, SegmentDirectory, file_name, parse_file_name,
};
use crate::swap::is_staged;

/// The offsets parsed from the directory's file names, by kind of file. Files with other names are left alone.
#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(super) logs: BTreeSet<Offset>,
    /// Lengths of the segments' files.
    pub(crate) lens: BTreeMap<Offset, u64>,
    pub(super) indexes: BTreeSet<Offset>,
    pub(super) snapshots: BTreeSet<Offset>,
    /// Whether `starts` is long enough for a note about idle producers.
    pub(super) has_idle_note: bool,
}

impl Files {
    /// Lists the directory and removes files that were not written completely. `None` when there is no directory.
    pub(crate) fn list(home: &SegmentDirectory) -> Result<Option<Self>, DiskError> {
        let entries = match home.disk.list(&home.dir) {
            Ok(entries) => entries,
            Err(error) if error.is_not_found() => return Ok(None),
            Err(error) => return Err(error),
        };
        let mut files = Self::default();
        for entry in entries.into_iter().filter(|entry| !entry.is_dir) {
            match parse_file_name(&entry.name) {
                Some((offset, FileKind::Log)) => {
                    files.logs.insert(offset);
                    files.lens.insert(offset, entry.len);
                }
                Some((offset, FileKind::Index)) => drop(files.indexes.insert(offset)),
                Some((offset, FileKind::Snapshot)) => drop(files.snapshots.insert(offset)),
                None if is_temporary(&entry.name) => home.disk.remove_if_there(&home.dir.join(&entry.name))?,
                None if entry.name == STARTS => files.has_idle_note = entry.len > IDLE_NOTE as u64,
                None if entry.name == COMMITTED || entry.name == START_SNAPSHOT => {}
                None => {
                    tracing::warn!(dir = %home.dir.display(), name = entry.name, "unknown file in a partition's directory");
                }
            }
        }
        Ok(Some(files))
    }

    /// Removes the producer snapshots above `offset`, the end of the log. They describe truncated records, but would
    /// look valid once the log has grown past them. Returns whether there were any.
    #[mutation(KeepSnapshotsAboveTruncation => Ok(false))]
    pub(super) fn remove_snapshots_above(&self, home: &SegmentDirectory, offset: Offset) -> Result<bool, DiskError> {
        let mut above = self.snapshots.range(offset.saturating_add(1)..).peekable();
        let has_some = above.peek().is_some();
        above.try_for_each(|snapshot| remove_snapshot(home, *snapshot))?;
        Ok(has_some)
    }
}

fn is_temporary(name: &str) -> bool {
    let is_known = |name| name == START_SNAPSHOT || parse_file_name(name).is_some();
    name == SPARE || is_staged(name) || name.strip_suffix(".tmp").is_some_and(is_known)
}

/// Removes the file of a segment and its index file.
pub(crate) fn remove_segment(disk: &Arc<dyn Disk>, dir: &Path, base: Offset) -> Result<(), DiskError> {
    disk.remove_if_there(&dir.join(file_name(base, FileKind::Index)))?;
    disk.remove_if_there(&dir.join(file_name(base, FileKind::Log)))
}

/// Durably removes the files of every segment whose base offset is not in the sorted list `known`.
pub(crate) fn remove_segments_but(home: &SegmentDirectory, known: &[Offset]) -> Result<(), DiskError> {
    let Some(files) = Files::list(home)? else { return Ok(()) };
    // Remove the last segment first, so that a crash midway leaves no new gap.
    let all: BTreeSet<Offset> = files.logs.union(&files.indexes).copied().collect();
    for base in all.into_iter().rev().filter(|base| known.binary_search(base).is_err()) {
        remove_segment(&home.disk, &home.dir, base)?;
    }
    home.disk.sync_dir(&home.dir)
}

/// Removes the producer snapshot at `offset`.
pub(crate) fn remove_snapshot(home: &SegmentDirectory, offset: Offset) -> Result<(), DiskError> {
    home.disk.remove_if_there(&home.dir.join(file_name(offset, FileKind::Snapshot)))
}

/// Lists the directory and removes the producer snapshots above `offset`.
pub(crate) fn remove_snapshots_above(home: &SegmentDirectory, offset: Offset) -> Result<(), DiskError> {
    match Files::list(home)? {
        Some(files) => files.remove_snapshots_above(home, offset).map(drop),
        None => Ok(()),
    }
}
