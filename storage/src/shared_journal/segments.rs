//! Writes the entries of a replay to their segments, and flushes these.

use std::collections::{BTreeMap, btree_map};

use millrace_mutation::mutation;
use millrace_types::{Offset, TopicPartition};

use super::Inner;
use super::checkpoint::flush_segments;
use super::entry::Entry;
use crate::disk::{DiskError, FileRef};
use crate::flush_helpers::Helpers;

/// The files of the segments that have entries; `None` for a segment that was deleted.
pub(super) type Opened = BTreeMap<(TopicPartition, Offset), Option<FileRef>>;

impl Inner {
    /// Flushes the segments that a replay has written, and notes the logs for which that fails.
    pub(super) fn flush_replayed(&self, opened: Opened) {
        let files: Vec<_> = opened.into_iter().filter_map(|((partition, _), file)| Some((partition, file?))).collect();
        let failed = flush_segments(&files, &Helpers::default());
        self.held.lock().failed.extend(failed);
    }

    /// Writes `entry` to its segment, and returns the number of bytes. A salvaged entry may name a wrong place, so it
    /// only fills zeros.
    #[mutation(NoReplay => Ok(0))]
    pub(super) fn write(&self, entry: Entry<'_>, is_intact: bool, opened: &mut Opened) -> Result<u64, DiskError> {
        let key = (entry.partition, entry.base);
        if let btree_map::Entry::Vacant(place) = opened.entry(key) {
            // A segment's name is durable before its first entry, so a missing file was removed.
            let file = match self.disk.open(&(self.around.segment_path)(key.0, key.1), 0) {
                Err(error) if error.is_not_found() => None,
                file => Some(file?),
            };
            place.insert(file.inspect(|file| file.allow_closing()));
        }
        let Some(Some(file)) = opened.get(&key) else { return Ok(0) };
        let len = entry.bytes.len() as u64;
        let end = entry.position + entry.bytes.len() as u64;
        if !is_intact && !entry.fills_zeros(file, self.options.max_bytes) {
            return Ok(0);
        }
        file.allocate(end)?;
        file.write_at(entry.position, &[entry.bytes]).map(|()| len)
    }
}
