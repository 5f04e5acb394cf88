//! Invariant I38: in a topic with `retention.ms`, compaction merges only segments of about the same age (compaction
//! K15). Retention judges a segment by its newest record, so the older records would outlive their limit.

use std::ops::Range;

use millrace_types::{Offset, Timestamp};

use crate::ledger::Batch;

/// A sealed segment: its offsets, and the timestamp of its newest batch.
pub type Sealed = (Range<Offset>, Timestamp);

/// Returns the sealed segments that lie within `held`. `bases` has the base offsets of all segments, in order.
#[must_use]
pub fn sealed(bases: &[Offset], held: &[Batch]) -> Vec<Sealed> {
    let (Some(first), Some(last)) = (held.first(), held.last()) else { return Vec::new() };
    let whole = bases.windows(2).filter(|pair| first.offsets.start <= pair[0] && pair[1] <= last.offsets.end);
    let with_newest = |pair: &[Offset]| {
        let own = held.iter().filter(|batch| (pair[0]..pair[1]).contains(&batch.offsets.start));
        Some((pair[0]..pair[1], own.map(|batch| batch.newest).max().filter(|newest| *newest >= 0)?))
    };
    whole.filter_map(with_newest).collect()
}

/// Checks the segments of `before` that have since been merged with later ones.
///
/// # Errors
/// A merged segment has a record that is at least `period_ms` newer than all records of its earlier part.
pub fn check(before: &[Sealed], bases: &[Offset], held: &[Batch], period_ms: i64) -> Result<(), String> {
    for (offsets, newest) in before {
        let Some(end) = bases.iter().find(|base| **base >= offsets.end) else { continue };
        // A part that has lost its records no longer counts.
        let with_records = |offsets: Range<Offset>| {
            held.iter().filter(move |batch| offsets.contains(&batch.offsets.start) && !batch.records.is_empty())
        };
        if let Some(later) = with_records(offsets.end..*end).find(|batch| batch.newest - newest >= period_ms)
            && with_records(offsets.clone()).next().is_some()
        {
            return Err(format!("{offsets:?} of the time {newest} share a segment with {later:?}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::batches;

    #[test]
    fn segments_of_different_periods_stay_apart() {
        let held = batches("a=1 b=1 c=1 d=1");
        let before = sealed(&[0, 1, 2, 3], &held);
        assert!(check(&before, &[0, 2, 3], &held, 2).is_ok() && check(&before, &[0, 3], &held, 2).is_err());
    }
}
