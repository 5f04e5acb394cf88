//! Collects the keys whose newest record is in one cluster alone.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};
use std::ops::RangeInclusive;

use millrace_protocol::RawRecord;
use millrace_types::Offset;

use crate::error::Result;
use crate::job::reader::{Batch, Reader};

/// The most suspects in memory, about 30 MB. Others wait for a further pass.
pub(in crate::job) const KEYS_MAX: usize = if cfg!(test) { 8 } else { 500_000 };

pub(super) struct Keys {
    /// The hashes that this pass covers.
    pub(super) share: RangeInclusive<u64>,
    /// The second pass enters the offset of each cluster's last value. A tombstone is no value.
    pub(super) suspects: BTreeMap<u64, [Option<Offset>; 2]>,
    pub(super) is_second: bool,
}

impl Keys {
    pub(super) fn is_first_pass(&self) -> bool {
        *self.share.start() == 0 && !self.is_second
    }

    /// Takes the batches that the clusters have at the same offsets.
    pub(super) fn add(&mut self, readers: &[Reader<'_>; 2], batches: &[Option<Batch>; 2]) -> Result<()> {
        let identity = |side: usize| batches[side].as_ref().map(|batch| (batch.header.crc, batch.is_visible));
        if self.suspects.is_empty() && identity(0) == identity(1) {
            return Ok(());
        }
        let mut records = Vec::new();
        for (side, batch) in batches.iter().enumerate().filter_map(|(side, batch)| Some((side, batch.as_ref()?))) {
            readers[side].records(batch, |offset, record| {
                records.extend(hash(record).map(|key| (offset, key, side, record.value.is_some())));
            })?;
        }
        records.sort_by_key(|(offset, ..)| *offset);
        for copies in records.chunk_by(|one, other| one.0 == other.0) {
            let (offset, key, _, has_value) = copies[0];
            if self.is_second {
                if let Some(last) = self.suspects.get_mut(&key) {
                    copies.iter().for_each(|(_, _, side, _)| last[*side] = has_value.then_some(offset));
                }
            } else if copies.len() > 1 {
                self.suspects.remove(&key);
            } else if self.share.contains(&key) {
                self.suspects.insert(key, [None; 2]);
                if self.suspects.len() > KEYS_MAX
                    && let Some((left_out, _)) = self.suspects.pop_last()
                {
                    self.share = *self.share.start()..=left_out - 1;
                }
            }
        }
        Ok(())
    }
}

pub(in crate::job) fn hash(record: &RawRecord<'_>) -> Option<u64> {
    let mut hasher = DefaultHasher::new();
    hasher.write(record.key?);
    Some(hasher.finish())
}
