//! Keeps the producer snapshot at the local start twice. The records before it are only in the store, so no replay can
//! replace it (rule B6).

use millrace_mutation::mutation;
use millrace_types::Offset;

use super::{is_snapshot, read_snapshot};
use crate::disk::DiskError;
use crate::segment::{FileKind, START_SNAPSHOT, SegmentDirectory, file_name, read_whole, write_whole};

/// Copies the snapshot at `offset`, unless it has a copy. The caller syncs the directory.
///
/// A failure is only logged, because a full disk must still be able to drop its uploaded segments.
#[mutation(SingleStartSnapshot)]
pub(crate) fn copy_start_snapshot(home: &SegmentDirectory, offset: Offset) {
    let copy = read_whole(&home.disk, &home.dir.join(START_SNAPSHOT)).ok();
    if let Some(snapshot) = read_snapshot(home, offset).filter(|snapshot| Some(snapshot) != copy.as_ref())
        && let Err(error) = write_whole(&home.disk, &home.dir, START_SNAPSHOT, &snapshot)
    {
        tracing::warn!(%error, "cannot copy the producer snapshot at the local start");
    }
}

/// Restores the snapshot at the local start `offset` or its copy, if only the other one is intact.
///
/// # Errors
/// The snapshot cannot be restored now.
pub(crate) fn restore_start_snapshot(home: &SegmentDirectory, offset: Offset) -> Result<(), DiskError> {
    let copy = read_whole(&home.disk, &home.dir.join(START_SNAPSHOT));
    match (read_snapshot(home, offset), copy) {
        (Some(snapshot), Ok(copy)) if snapshot == copy => return Ok(()),
        (Some(_), _) => copy_start_snapshot(home, offset),
        (None, Ok(copy)) if is_snapshot(offset, &copy) => {
            tracing::warn!(dir = %home.dir.display(), offset, "a producer snapshot is restored from its copy");
            write_whole(&home.disk, &home.dir, &file_name(offset, FileKind::Snapshot), &copy)?;
        }
        (None, Err(error)) if error.is_shortage() => return Err(error),
        (None, _) => return Ok(()),
    }
    home.disk.sync_dir(&home.dir)
}
