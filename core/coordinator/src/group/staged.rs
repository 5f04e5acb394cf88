//! Staged offsets: those that a producer has committed in a transaction that has not ended yet.
//!
//! Of two commits of one partition, the one whose record comes later in the log wins, whenever its transaction ends.
//! Compaction keeps that record, so any other order would change a committed offset at the next load
//! (transactions T13).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, ProducerId, TransactionOutcome};

use super::Group;
use super::offsets::fetched_offset;
use crate::record::OffsetValue;
use crate::response::{FetchedOffset, FetchedTopic};

/// An upper bound on the memory of a staged offset, not counting its strings.
const STAGED_BYTES: usize = 128;

/// The staged offsets of a group by topic and partition. Each list is in the order of the log, and is never empty.
pub(super) type StagedOffsets = BTreeMap<(Arc<str>, i32), Vec<StagedOffset>>;

/// One offset record of an open transaction.
#[derive(Debug)]
pub(crate) struct StagedOffset {
    pub(crate) producer: ProducerId,
    /// The serial number of the transactional write that has the record; 0 if the record was replayed.
    pub(crate) write: u64,
    pub(crate) value: OffsetValue,
}

/// Returns the size of a staged offset.
pub(crate) const fn staged_bytes(group: &str, topic: &str, metadata: &str) -> usize {
    STAGED_BYTES + group.len() + topic.len() + metadata.len()
}

impl Group {
    /// Whether an open transaction has an offset of this group.
    pub(crate) fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Whether an open transaction may still change the committed offset of this partition.
    pub(super) fn is_staged(&self, topic: &Arc<str>, partition: i32) -> bool {
        self.has_staged() && self.staged.contains_key(&(Arc::clone(topic), partition))
    }

    /// Whether expiry or `OffsetDelete` may remove the offset of this partition. The tombstone would follow a staged
    /// record in the log, so the transaction would commit its output and lose its offset.
    #[mutation(DeleteStagedOffset => true)]
    pub(super) fn may_delete(&self, topic: &Arc<str>, partition: i32) -> bool {
        !self.is_staged(topic, partition)
    }

    /// Replaces each fetched offset that an open transaction may still change by `UNSTABLE_OFFSET_COMMIT` (KIP-447).
    pub(crate) fn hide_unstable(&self, topics: &mut [FetchedTopic]) {
        for FetchedTopic { name, partitions } in topics {
            for offset in partitions.iter_mut().filter(|offset| self.is_staged(name, offset.partition)) {
                *offset =
                    FetchedOffset { error: ErrorCode::UnstableOffsetCommit, ..fetched_offset(offset.partition, None) };
            }
        }
    }

    /// Whether the open transaction of `producer` has an offset of this group.
    pub(crate) fn is_staged_by(&self, producer: ProducerId) -> bool {
        self.staged.values().flatten().any(|staged| staged.producer == producer)
    }

    /// Stages an offset whose record follows all others in the log.
    pub(crate) fn stage(&mut self, topic: &Arc<str>, partition: i32, offset: StagedOffset) {
        let list = self.staged.entry((Arc::clone(topic), partition)).or_default();
        let size = |offset: &StagedOffset| staged_bytes(&self.id, topic, &offset.value.metadata);
        // Records of one write share their fate, so only the last one of a partition can ever count.
        let same_write = list.extract_if(.., |old| (old.producer, old.write) == (offset.producer, offset.write));
        self.usage.staged_bytes -= same_write.map(|old| size(&old)).sum::<usize>();
        self.usage.staged_bytes += size(&offset);
        list.push(offset);
    }

    /// Drops the offsets that `producer` has staged earlier for the partitions of `write`, which is now in the log.
    pub(crate) fn confirm_write(&mut self, producer: ProducerId, write: u64) {
        self.edit_staged(|_, list| {
            if list.iter().any(|staged| staged.write == write) {
                list.retain(|staged| staged.producer != producer || staged.write >= write);
            }
        });
    }

    /// Drops the offsets of `write`, which the partition has refused.
    pub(crate) fn cancel_write(&mut self, write: u64) {
        self.edit_staged(|_, list| list.retain(|staged| staged.write != write));
    }

    /// Applies a marker of `producer` that is in the log. `marker` is the serial number of its write.
    pub(crate) fn end_transaction(&mut self, producer: ProducerId, marker: u64, outcome: TransactionOutcome) {
        let is_ended = |staged: &StagedOffset| staged.producer == producer && precedes(staged.write, marker);
        let mut committed = Vec::new();
        self.edit_staged(|key, list| match (outcome, list.iter().rposition(is_ended)) {
            (_, None) => {}
            (TransactionOutcome::Abort, Some(_)) => list.retain(|staged| !is_ended(staged)),
            // The earlier records of other transactions can no longer win, so they go too.
            (TransactionOutcome::Commit, Some(last)) => {
                committed.extend(list.drain(..=last).next_back().map(|staged| (key.clone(), staged.value)));
            }
        });
        for ((topic, partition), value) in committed {
            self.set_offset(&topic, partition, Some(value));
        }
    }

    /// Drops the staged offsets of a partition, because a later record outside any transaction has the same key.
    pub(super) fn supersede_staged(&mut self, topic: &Arc<str>, partition: i32) {
        if self.is_superseded(topic, partition) {
            let list = self.staged.remove(&(Arc::clone(topic), partition)).unwrap_or_default();
            self.usage.staged_bytes -= list_bytes(&self.id, topic, &list);
        }
    }

    /// Whether a record outside any transaction replaces a staged offset of this partition.
    #[mutation(StagedOffsetWinsByMarker => false)]
    fn is_superseded(&self, topic: &Arc<str>, partition: i32) -> bool {
        self.is_staged(topic, partition)
    }

    /// Lets `edit` remove entries from the list of each partition.
    fn edit_staged(&mut self, mut edit: impl FnMut(&(Arc<str>, i32), &mut Vec<StagedOffset>)) {
        self.staged.retain(|key, list| {
            self.usage.staged_bytes -= list_bytes(&self.id, &key.0, list);
            edit(key, list);
            self.usage.staged_bytes += list_bytes(&self.id, &key.0, list);
            !list.is_empty()
        });
    }
}

fn list_bytes(group: &str, topic: &str, list: &[StagedOffset]) -> usize {
    list.iter().map(|staged| staged_bytes(group, topic, &staged.value.metadata)).sum()
}

/// Whether the records of `write` come before the marker of the write `marker` in the log. Records that were queued
/// behind a marker belong to the producer's next transaction.
#[mutation(MarkerEndsLaterOffsets => true)]
fn precedes(write: u64, marker: u64) -> bool {
    write <= marker
}
