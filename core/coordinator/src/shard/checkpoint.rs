//! Checkpoints: the live state is appended to the log again, piece by piece, so that older records can be deleted.
//!
//! Every record holds the full value of its key. A checkpoint visits all keys in order and appends each key's current
//! value, interleaved with normal writes. Let C be the offset of the checkpoint's first record. The records from C on
//! then determine the value of every key, so the log before C can be deleted:
//!
//! - If the key does not change between C and the moment when the checkpoint visits it, the checkpoint writes its value
//!   after C.
//! - If it changes in between, the record of that change is after C.
//! - If it is deleted in between, the checkpoint does not write it, and its last record after C is a tombstone.
//!
//! `__consumer_offsets` is compacted once the cluster's upgrade is finalized. Until then, *checkpoints* keep its log
//! short. When the log exceeds both 4 MiB and twice the live state, the coordinator writes every live key again, and
//! deletes the older log once these records are committed. A coordinator that has seen a transaction in its partition
//! writes no checkpoint. The later record of a key wins, so an old offset that a checkpoint writes again would override
//! the newer offset of an open transaction. The code for checkpoints can be removed once upgrades from release 0.1.0
//! are no longer supported.
//!
//! Loading a shard reads about twice the size of its current state, plus the active segment
//! (`offsets.topic.segment.bytes`).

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
    /// The approximate total size, in bytes, of the live records: the latest record of each key that is not deleted.
    #[must_use]
    pub fn live_bytes(&self) -> usize {
        self.usage.record_bytes
    }

    /// Whether a checkpoint may be written. It must not run beside transactions: an offset that it writes again would
    /// come later in the log than the offset of an open transaction, and so win over it.
    #[must_use]
    pub fn allows_checkpoint(&self) -> bool {
        // The other kinds of group need a finalized upgrade, after which compaction replaces the checkpoints.
        let has_only_classic = self.consumer_groups() + self.streams_groups() + self.share_groups() == 0;
        self.transactions.is_unused() && has_only_classic
    }

    /// Appends the next piece of a checkpoint to `records`, starting after `cursor`. Returns the cursor for the next
    /// call, or `None` when the checkpoint is complete.
    ///
    /// A checkpoint writes the current value of every key again, so that older records can be deleted. A piece ends as
    /// soon as its size reaches `max_bytes`.
    #[must_use]
    pub fn checkpoint(
        &self,
        cursor: &CheckpointCursor,
        max_bytes: usize,
        records: &mut Vec<Record>,
    ) -> Option<CheckpointCursor> {
        if !cursor.started {
            records.extend(self.floor_record());
        }
        let mut bytes = 0;
        if cursor.started
            && let Some(group) = self.groups.get(&cursor.group)
        {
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
