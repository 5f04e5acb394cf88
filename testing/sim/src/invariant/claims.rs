//! Invariant I37: a replica's write-ahead log tells the truth about its compaction (compaction K8, K9, K14).
//!
//! Other replicas decide by these offsets whether a copy or a repair fits to their own records. So the offsets must be
//! durable before the log lacks anything, also if the log got its gaps from another replica.
//!
//! No key has two committed records below the cleaned offset. A leader removes no tombstone or marker that a reachable
//! replica has not fetched.

use std::collections::{BTreeMap, BTreeSet};

use millrace_storage::wal::CompactionState;
use millrace_types::{Offset, TransactionOutcome};

use crate::ledger::{Batch, Kind, Ledger};

/// Checks the compared and the purged offset of a replica that has the batches `held` from `start` on.
///
/// # Errors
/// The replica lacks a record, a tombstone or a marker that these offsets do not cover.
pub fn check_gaps(ledger: &Ledger, start: Offset, held: &[Batch], state: &CompactionState) -> Result<(), String> {
    let end = held.last().map_or(start, |batch| batch.offsets.end).max(start);
    let markers = held.iter().filter(|batch| matches!(batch.kind, Kind::Marker(_))).map(|batch| batch.offsets.start);
    let records = held.iter().flat_map(|batch| &batch.records).map(|record| record.offset);
    let present: BTreeSet<Offset> = markers.chain(records).collect();
    let compared = state.compared.max(state.cleaned).max(state.purged);
    for offset in (start.max(state.purged)..end).filter(|offset| !present.contains(offset)) {
        // A tombstone that a later record has replaced goes like any other record.
        let is_purged = ledger.record(offset).is_none_or(|(_, record)| {
            record.value.is_none() && record.key.as_ref().and_then(|key| ledger.latest.get(key)) == Some(&offset)
        });
        if is_purged || offset >= compared {
            return Err(format!("it lacks offset {offset}, but its write-ahead log has {state:?}"));
        }
    }
    Ok(())
}

/// Checks that no key has two committed records below the offset `cleaned`. A pass removes the tombstones down there
/// without looking for their values.
///
/// # Errors
/// Names such a key.
pub fn check_cleaned(ledger: &Ledger, start: Offset, held: &[Batch], cleaned: Offset) -> Result<(), String> {
    let is_committed =
        |offset| ledger.record(offset).is_some_and(|(entry, _)| entry.outcome == Some(TransactionOutcome::Commit));
    let mut first = BTreeMap::new();
    let records = held.iter().flat_map(|batch| &batch.records);
    for record in records.filter(|record| (start..cleaned).contains(&record.offset) && is_committed(record.offset)) {
        if let Some(other) = first.insert(&record.key, record.offset) {
            return Err(format!("it is cleaned below {cleaned}, but {other} and {} have one key", record.offset));
        }
    }
    Ok(())
}

/// Checks a leader that has just raised its purged offset. `ends` has the highest log end offset that each reachable
/// member has ever had.
///
/// # Errors
/// A member has not fetched the removed tombstones or markers, and must now copy the whole log again.
pub fn check_waited(purged: Offset, mut ends: impl Iterator<Item = Offset>) -> Result<(), String> {
    match ends.find(|end| *end < purged) {
        Some(end) => Err(format!("it purges below {purged}, but a reachable member ends at {end}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::{batches, ledger};

    #[test]
    fn the_offsets_cover_every_gap_and_no_older_value() {
        let ledger = ledger("a=1 a= b=1 b=2 b=3");
        let held = batches("_ _ _ b=2 b=3");
        let passes = |compared, purged| {
            check_gaps(&ledger, 0, &held, &CompactionState { compared, purged, ..CompactionState::default() }).is_ok()
        };
        assert!(passes(4, 2) && !passes(4, 1) && !passes(2, 2));
        assert!(check_cleaned(&ledger, 0, &held, 4).is_ok() && check_cleaned(&ledger, 0, &held, 5).is_err());
    }
}
