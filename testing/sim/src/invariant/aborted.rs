//! Invariant I33: a replica's list of aborted transactions matches its log, also after a truncation, a restart, a
//! repair or compaction (transactions T11).

use millrace_storage::AbortedTransaction;
use millrace_types::TransactionOutcome;

use crate::ledger::{Batch, Kind, Ledger};

/// Checks the list `aborted` of a replica whose batches below the high watermark are `held`.
///
/// # Errors
/// A consumer would read an aborted batch or skip a committed one.
pub fn check(ledger: &Ledger, held: &[Batch], aborted: &[AbortedTransaction]) -> Result<(), String> {
    let end = held.last().map_or(0, |batch| batch.offsets.end);
    for batch in held.iter().filter(|batch| batch.kind == Kind::Transactional && !batch.records.is_empty()) {
        let base = batch.offsets.start;
        let ended = ledger.entries.get(&base).filter(|entry| entry.marker.is_some_and(|marker| marker < end));
        let Some(outcome) = ended.and_then(|entry| entry.outcome) else { continue };
        let covers = |one: &AbortedTransaction| {
            one.producer_id == batch.producer.id && (one.first_offset..one.marker_offset).contains(&base)
        };
        if aborted.iter().any(covers) != (outcome == TransactionOutcome::Abort) {
            return Err(format!("the batch at {base} has {outcome:?}, but the aborted list is {aborted:?}"));
        }
    }
    if !aborted.is_sorted_by(|one, next| one.marker_offset < next.marker_offset) {
        return Err(format!("the aborted list does not have each marker once, in order: {aborted:?}"));
    }
    // A consumer skips a producer's batches until it meets the abort marker. Without that marker, it would skip the
    // producer's later transactions too.
    let has_marker = |one: &AbortedTransaction| {
        let marker = (one.marker_offset, one.producer_id, Kind::Marker(TransactionOutcome::Abort));
        held.iter().any(|batch| (batch.offsets.start, batch.producer.id, batch.kind) == marker)
    };
    match aborted.iter().find(|one| one.marker_offset < end && !has_marker(one)) {
        Some(one) => Err(format!("{one:?} is listed, but the log lacks its marker")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::{batches, ledger};

    #[test]
    fn the_list_covers_exactly_the_aborted_batches() {
        let written = "7:a=1 7:commit 7:a=2 7:abort b=1";
        let passes = |held, first: Option<i64>| {
            let listed =
                first.map(|first_offset| AbortedTransaction { producer_id: 7, first_offset, marker_offset: 3 });
            check(&ledger(written), &batches(held), listed.as_slice()).is_ok()
        };
        assert!(passes(written, Some(2)) && !passes(written, None) && !passes(written, Some(0)));
        assert!(passes("7:a=1 7:commit _ _ b=1", None) && !passes("7:a=1 7:commit _ _ b=1", Some(2)));
    }
}
