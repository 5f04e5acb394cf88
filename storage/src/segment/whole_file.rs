//! Helpers for small files that are written or read as a whole.

use std::path::Path;
use std::sync::Arc;

use millrace_types::Offset;

use super::{FileKind, file_name};
use crate::disk::{Disk, DiskError};
use crate::index::{END_LEN, IndexFileHead, decode_head, summary_len};

/// Writes a small file so that it appears complete or not at all.
///
/// # Errors
/// When the disk fails.
pub(crate) fn write_whole(disk: &Arc<dyn Disk>, dir: &Path, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
    let temporary = dir.join(format!("{name}.tmp"));
    disk.remove_if_there(&temporary)?;
    let len = bytes.len() as u64;
    let file = disk.create(&temporary, len, len)?;
    let written = file.write_at(0, &[bytes]).and_then(|()| file.flush());
    written.and_then(|()| disk.rename(&temporary, &dir.join(name))).inspect_err(|_| {
        let _or_at_the_next_start = disk.remove_if_there(&temporary);
    })
}

/// Reads a small file.
///
/// # Errors
/// When the disk fails.
pub(crate) fn read_whole(disk: &Arc<dyn Disk>, path: &Path) -> Result<bytes::Bytes, DiskError> {
    let file = disk.open(path, 0)?;
    file.copy(0..file.len())
}

/// Reads the summary and the last index entry from the index file of segment `base`, and none of the other entries.
/// Returns `None` if the index file is missing, unreadable or invalid.
pub(crate) fn index_file_head(disk: &Arc<dyn Disk>, dir: &Path, base: Offset) -> Option<IndexFileHead> {
    const PAGE: u64 = 4096;
    let file = disk.open(&dir.join(file_name(base, FileKind::Index)), 0).ok()?;
    let len = file.len();
    let mut front = file.copy(0..len.min(PAGE)).ok()?;
    let needed = summary_len(&front)? as u64;
    if needed > front.len() as u64 {
        front = file.copy(0..needed).ok()?;
    }
    let end = if len <= PAGE { front.clone() } else { file.copy(len - END_LEN as u64..len).ok()? };
    decode_head(&front, &end, usize::try_from(len).ok()?).ok()
}
