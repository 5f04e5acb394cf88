//! Helpers for small files that are written or read as a whole.

use std::path::Path;
use std::sync::Arc;

use millrace_types::Offset;

use super::{FileKind, file_name};
use crate::disk::{Disk, DiskError};
use crate::index::IndexFileHead;

/// Writes a small file so that it appears complete or not at all.
///
/// # Errors
/// When the disk fails.
pub(crate) fn write_whole(disk: &Arc<dyn Disk>, dir: &Path, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
    let temporary = dir.join(format!("{name}.tmp"));
    disk.remove_if_there(&temporary)?;
    let len = bytes.len() as u64;
    let file = disk.create(&temporary, len, len)?;
    file.write_at(0, &[bytes])?;
    file.flush()?;
    disk.rename(&temporary, &dir.join(name))
}

/// Reads a small file.
///
/// # Errors
/// When the disk fails.
pub(crate) fn read_whole(disk: &Arc<dyn Disk>, path: &Path) -> Result<bytes::Bytes, DiskError> {
    let file = disk.open(path, 0)?;
    file.copy(0..file.len())
}

/// Number of bytes that recovery reads at each end of an index file.
const END: u64 = 64 << 10;

/// Reads the summary and the last index entry from the index file of segment `base`. Returns `None` if the index file
/// is missing, unreadable or invalid.
pub(crate) fn index_file_head(disk: &Arc<dyn Disk>, dir: &Path, base: Offset) -> Option<IndexFileHead> {
    let file = disk.open(&dir.join(file_name(base, FileKind::Index)), 0).ok()?;
    let len = file.len();
    if len <= 2 * END {
        return crate::index::decode_head(&file.copy(0..len).ok()?).ok();
    }
    // For a long file, load only its two ends into memory. The front includes all aborted transactions.
    let aborted = crate::index::aborted_range(&file.copy(0..END).ok()?)?;
    for end in [0..len.min(END.saturating_add(aborted.end as u64)), len.saturating_sub(END)..len] {
        file.warm(end).ok()?;
    }
    crate::index::decode_head(&file.read(0, usize::try_from(len).ok()?).ok()?).ok()
}
