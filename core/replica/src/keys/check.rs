//! Checks the conditions of a batch (rule C1).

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
        if let Some(key) = record.key.filter(|_| max_bytes > 0) {
            let (before, after) = (version(key), index.version_after(key, &record));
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
