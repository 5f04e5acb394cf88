//! Checks the conditions of a batch (rule C1).
//!
//! A batch is appended only if all its conditions hold. Each is checked as if the batch's earlier records were already
//! appended. Any record, not just the first, may name the offset that it expects to get. Clients form batches as they
//! like, so no condition may be ignored.
//!
//! A worker thread decompresses each batch, up to 8 MiB, to read its keys and headers. The log stores the batch
//! unchanged. A record without a condition changes its key's last offset too, so the leader must read every key.
//!
//! From feature level 4 on, a leader that may have missed a change of `conditional.append.enable` refuses conditions.
//! For the same reason, the command that turns the setting on fails with REQUEST_TIMED_OUT while a reachable broker
//! with a replica has not applied it.
//!
//! An idempotent producer's retry of a conditional batch is recognized only while the leader remembers that producer.
//! Conditions are record headers, so a leader that is cut off from the metadata decompresses the batches of all topics
//! to look for them.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_protocol::conditional::{ABSENT, Condition, Fence, KeyedBatch, KeyedRecord, Refusal, Unmet};
use millrace_types::Offset;

use super::index::{Index, Version};

/// Checks `batch` for an append at the offset `end`. The index may grow to `max_bytes`, and is not kept if that is 0.
/// The broker has memory for an index of `room` bytes.
pub(super) fn check(batch: &KeyedBatch, end: Offset, index: &Index, max_bytes: u64, room: u64) -> Result<(), Refusal> {
    let mut earlier: BTreeMap<&[u8], Version> = BTreeMap::new();
    let mut bytes = index.bytes();
    for (record, at) in batch.records(end).zip(0..) {
        let expect = |condition, expected: Option<Offset>, found| match expected {
            Some(expected) if expected != found => {
                Err(Refusal::Unmet(Unmet { record: at, condition, expected, found }))
            }
            _ => Ok(()),
        };
        if max_bytes == 0 && record.conditions.concern_keys() {
            return Err(Refusal::NoKeys);
        }
        let version = |key| earlier.get(key).copied().unwrap_or_else(|| index.version(key));
        // The fence comes first. A writer that has lost its lock must not read again and retry.
        if let Some(fence) = fence_of(&record) {
            expect(Condition::Fence, Some(fence.token), version(fence.key).token.unwrap_or(ABSENT))?;
        }
        expect(Condition::Offset, record.conditions.offset, record.offset)?;
        if max_bytes > 0
            && let Some(key) = record.key
        {
            let before = version(key);
            let after = index.version_after(key, &record);
            expect(Condition::KeyOffset, record.conditions.key_offset, before.offset)?;
            bytes = bytes - before.bytes + after.bytes;
            if bytes > max_bytes.max(index.bytes()) {
                return Err(Refusal::Full(max_bytes));
            }
            if bytes > room.max(index.bytes()) {
                return Err(Refusal::NoMemory);
            }
            earlier.insert(key, after);
        }
    }
    Ok(())
}

#[mutation(IgnoreFence => None)]
fn fence_of<'a>(record: &KeyedRecord<'a>) -> Option<Fence<'a>> {
    record.conditions.fence
}
