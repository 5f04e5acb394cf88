//! Replays a file of the shared journal whose header is lost.
//!
//! Its generation is unknown, so no frame can be verified, and the file may have been emptied since they were written.
//! Its batches therefore count as those of a corrupt record, and only fill zeros (rule F7).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use millrace_protocol::BatchHeader;
use millrace_types::{Offset, TopicPartition};

use super::entry::Entry;
use crate::disk::{Disk, DiskError, read_around_errors};

/// Durably writes the intact batches of the file `path` to their segments, if `is_in_log` holds for them.
pub(crate) fn rescue(
    disk: &dyn Disk,
    path: &Path,
    segment_path: fn(TopicPartition, Offset) -> PathBuf,
    is_in_log: impl Fn(TopicPartition, &[u8], &BatchHeader) -> bool,
) -> Result<(), DiskError> {
    let bytes = read_around_errors(&disk.open(path, 0)?, 0..u64::MAX)?;
    let mut segments = BTreeSet::new();
    for (entry, header) in Entry::salvage(&bytes) {
        let file = match disk.open(&segment_path(entry.partition, entry.base), 0) {
            Err(error) if error.is_not_found() => continue,
            file => file?,
        };
        if is_in_log(entry.partition, entry.bytes, &header) && entry.fills_zeros(&file, bytes.len() as u64) {
            file.allocate(entry.position + entry.bytes.len() as u64)?;
            file.write_at(entry.position, &[entry.bytes])?;
        }
        segments.insert(file.path().to_owned());
    }
    segments.iter().try_for_each(|segment| disk.open(segment, 0)?.flush())
}
