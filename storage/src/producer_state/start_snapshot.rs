//! Keeps the producer snapshot at the local start twice. The records before it are only in the store, so no replay can
//! replace it (rule B6).

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_types::Offset;

use super::read_snapshot;
use super::snapshot::offset_of;
use crate::disk::{Disk, DiskError};
use crate::segment::{FileKind, START_SNAPSHOT, SegmentDirectory, file_name, read_whole, write_whole};

/// Returns the copy in `dir` with its offset, unless it is missing or corrupt.
///
/// # Errors
/// The process lacks descriptors or memory.
pub(crate) fn read_start_snapshot(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<(Offset, Bytes)>, DiskError> {
    match read_whole(disk, &dir.join(START_SNAPSHOT)) {
        Err(error) if error.is_shortage() => Err(error),
        read => Ok(read.ok().and_then(|bytes| Some((offset_of(&bytes)?, bytes)))),
    }
}

/// Durably writes the snapshot at `offset` or its copy, if only the other one is intact.
///
/// # Errors
/// The disk fails or is full.
#[mutation(SingleStartSnapshot => Ok(()))]
pub(crate) fn keep_start_snapshot(home: &SegmentDirectory, offset: Offset) -> Result<(), DiskError> {
    let Some(snapshot) = read_snapshot(home, offset) else { return Ok(()) };
    for name in [&file_name(offset, FileKind::Snapshot), START_SNAPSHOT] {
        if !read_whole(&home.disk, &home.dir.join(name)).is_ok_and(|bytes| bytes == snapshot) {
            write_whole(&home.disk, &home.dir, name, &snapshot)?;
            home.disk.sync_dir(&home.dir)?;
        }
    }
    Ok(())
}
