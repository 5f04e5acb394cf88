//! Writes a file that appears whole or not at all.

use std::path::Path;

use bytes::Bytes;

use super::{Disk, DiskError};

/// The bytes of one write.
const CHUNK: usize = 1 << 20;

/// Writes `parts` to `temporary`, flushes it, and renames it to `path`. The caller syncs the directory.
///
/// # Errors
/// The disk fails or is full.
pub(crate) fn write_durably(disk: &dyn Disk, temporary: &Path, path: &Path, parts: &[Bytes]) -> Result<(), DiskError> {
    let len = parts.iter().map(|part| part.len() as u64).sum();
    disk.remove_if_there(temporary)?;
    let file = disk.create(temporary, len, len)?;
    let mut position = 0;
    for chunk in parts.iter().flat_map(|part| part.chunks(CHUNK)) {
        file.write_at(position, &[chunk])?;
        position += chunk.len() as u64;
    }
    file.flush()?;
    disk.rename(temporary, path)
}
