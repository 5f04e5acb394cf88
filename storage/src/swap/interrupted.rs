//! Finishes a swap that a crash has interrupted, by its note or else by the files of its log.

use millrace_types::Offset;

use super::derived::{derive, finish_without_note};
use super::note::{NOTE, Note};
use crate::disk::DiskError;
use crate::segment::{SegmentDirectory, read_whole};
use crate::wal::CompactionState;

/// Finishes the swap that a crash has interrupted in `home`, if there is one. Returns whether there was.
/// The compaction state and the local `start` tell where to look for a swap that has lost its note.
///
/// # Errors
/// The disk fails, or both the note and the segments are corrupt, so that old and new ones cannot be told apart.
pub(crate) fn finish_interrupted(
    home: &SegmentDirectory,
    compacted: CompactionState,
    start: Offset,
) -> Result<bool, DiskError> {
    let path = home.dir.join(NOTE);
    let bytes = match read_whole(&home.disk, &path) {
        Err(error) if error.is_not_found() => return finish_without_note(home, compacted, start),
        bytes => bytes?,
    };
    let why = || std::io::Error::new(std::io::ErrorKind::InvalidData, "the exchange note is corrupt");
    let corrupt = || DiskError::io(&path, "read", why());
    let note = Note::decode(&bytes).map_or_else(|| derive(home), |note| Ok(Some(note)))?;
    note.ok_or_else(corrupt)?.finish(home)?;
    Ok(true)
}
