//! Checkpoints: the live state is written again in pieces, so that the log before them can be deleted.
//!
//! Every record has the whole value of its key. A checkpoint visits all keys in their order and writes each with its
//! value at that moment, between the other records. Let C be the offset of its first record. Then the records from C on
//! determine the value of every key, and the log before C can be deleted:
//!
//! - If the key does not change between C and the moment of its visit, the checkpoint writes its value after C.
//! - If it changes in between, the record of that change is after C.
//! - If it is deleted in between, the checkpoint does not write it, and its last record after C is a tombstone.

use std::ops::Bound;
use std::sync::Arc;

use super::GroupShard;
use crate::outcome::Record;

/// The progress of a checkpoint: the last key that was written.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct CheckpointCursor {
    /// The group that was written last; empty when the checkpoint begins.
    group: Arc<str>,
    /// The topic and partition of the last offset record written for the group; `None` if only the group's metadata
    /// record has been written.
    offset: Option<(Arc<str>, i32)>,
    started: bool,
}

impl GroupShard {
    /// The approximate total size of the shard's live records, in bytes.
    #[must_use]
    pub fn live_bytes(&self) -> usize {
        self.usage.record_bytes
    }

    /// Adds records of the live state after `cursor` to `records`, at least one, until `max_bytes` are reached. Returns
    /// the cursor for the next call; `None` when the whole state is written.
    #[must_use]
    pub fn checkpoint(
        &self,
        cursor: &CheckpointCursor,
        max_bytes: usize,
        records: &mut Vec<Record>,
    ) -> Option<CheckpointCursor> {
        let mut bytes = 0;
        if let Some(group) = self.groups.get(&cursor.group).filter(|_| cursor.started) {
            for (offset, record) in group.offset_records(cursor.offset.as_ref()) {
                bytes += record.size();
                records.push(record);
                if bytes >= max_bytes {
                    return Some(CheckpointCursor { offset: Some(offset), ..cursor.clone() });
                }
            }
        }
        let from = if cursor.started { Bound::Excluded(&*cursor.group) } else { Bound::Unbounded };
        for (id, group) in self.groups.range::<str, _>((from, Bound::Unbounded)) {
            let at = |offset| CheckpointCursor { group: id.clone(), offset, started: true };
            if let Some(record) = group.metadata_record() {
                bytes += record.size();
                records.push(record);
                if bytes >= max_bytes {
                    return Some(at(None));
                }
            }
            for (offset, record) in group.offset_records(None) {
                bytes += record.size();
                records.push(record);
                if bytes >= max_bytes {
                    return Some(at(Some(offset)));
                }
            }
        }
        None
    }
}
