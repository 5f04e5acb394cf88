//! Compares the last value of each key of a compacted partition.
//!
//! Records at the same offset are known to be equal. So a key is suspect only while its newest record is in one cluster
//! alone. A second pass finds the last values of the keys that stay suspect, since one side may have purged a tombstone.
//!
//! The clusters compact independently, so in a compacted topic only the records that both have must be equal. So must
//! each key's last committed value, unless the key was written again above the compared range. `verify` tracks up to
//! 500,000 suspect keys in one pass over the log, and the others in further passes. If the source has compacted records
//! above the cut, a tombstone there may have removed a value and then vanished itself. A value that the source lacks is
//! then reported, but is no failure.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use millrace_types::Offset;

use super::batches::Pair;
use super::suspects::{Keys, hash};
use crate::error::Result;
use crate::job::context::{Progress, distance};
use crate::job::reader::{OPEN_END, Reader};
use crate::source::End;

impl Keys {
    /// Drops the keys that were written again from `end` on, which lets compaction take all their earlier records.
    /// Returns whether the source still has all records from there.
    async fn drop_rewritten(&mut self, pair: Pair<'_>, end: Offset) -> Result<bool> {
        let mut is_whole = true;
        for side in pair.sides {
            if !self.suspects.is_empty() {
                let later = Reader::new(side, pair.partition, end..OPEN_END, End::High);
                is_whole = later.visit(|_, record| _ = hash(record).map(|key| self.suspects.remove(&key))).await?;
            }
        }
        Ok(is_whole)
    }

    /// Describes the first last value that only one cluster has, after the second pass.
    async fn verdict(&mut self, pair: Pair<'_>, end: Offset) -> Result<Option<String>> {
        self.suspects.retain(|_, [ours, theirs]| ours != theirs);
        let is_source_whole = self.drop_rewritten(pair, end).await?;
        if self.suspects.is_empty() {
            return Ok(None);
        }
        let mut start = 0;
        for side in pair.sides {
            start = side.ends(&[pair.partition], End::Start).await?.into_iter().fold(start, Offset::max);
        }
        let mut lone = Vec::new();
        for (holder, side) in pair.sides.iter().enumerate() {
            let newer = self.suspects.values().filter(|last| last[holder] > last[1 - holder]);
            let offsets: BTreeSet<Offset> = newer.filter_map(|last| last[holder]).filter(|at| *at >= start).collect();
            let (Some(&first), Some(&last)) = (offsets.first(), offsets.last()) else { continue };
            // Unlike this cluster, the source purges its tombstones above the cut.
            if holder == 0 && !is_source_whole && !pair.partition.topic.is_mirror() {
                let text = format!(
                    "only {} has the last values of {} keys, from offset {first}; they may have been deleted since the \
                     promotion",
                    side.name(),
                    offsets.len()
                );
                side.job.warn(pair.partition, &text);
                continue;
            }
            // The value may have gone since it was read, together with a tombstone that the pass had not reached.
            let mut still = None;
            let again = Reader::new(side, pair.partition, first..last + 1, End::High);
            again.visit(|offset, _| still = still.or_else(|| offsets.get(&offset))).await?;
            lone.extend(still.map(|offset| (*offset, side.name())));
        }
        Ok(lone
            .iter()
            .min()
            .map(|(at, side)| format!("only {side} has the record at offset {at} as its key's last value")))
    }
}

/// Describes a difference in the batches or the last values of a range that is stable in both clusters.
pub(super) async fn last_values(pair: Pair<'_>, range: Range<Offset>) -> Result<Option<String>> {
    let pass = async |keys: &mut Keys| {
        if !keys.is_first_pass() {
            (pair.sides[0].job.progress)(Progress::Planned(distance(range.start, range.end)));
        }
        pair.compare(range.clone(), Some(keys)).await
    };
    let mut next = Some(0);
    while let Some(from) = next {
        let mut keys = Keys { share: from..=u64::MAX, suspects: BTreeMap::new(), is_second: false };
        if let Some(difference) = pass(&mut keys).await? {
            return Ok(Some(difference));
        }
        keys.drop_rewritten(pair, range.end).await?;
        if !keys.suspects.is_empty() {
            keys.is_second = true;
            if let Some(difference) = pass(&mut keys).await?.or(keys.verdict(pair, range.end).await?) {
                return Ok(Some(difference));
            }
        }
        next = keys.share.end().checked_add(1);
    }
    Ok(None)
}
