//! Invariant I42: in either tier, a read returns the committed batches and their aborted transactions, and a search by
//! time finds the first matching record (tiered storage B10, B13).

use millrace_types::{Offset, ProducerId, Timestamp, TransactionOutcome};

use super::stored::{check_batch, check_outcome};
use crate::ledger::{Batch, Kind, Ledger};

/// The timestamp by which ListOffsets asks for the record with the greatest timestamp.
pub const GREATEST: Timestamp = -3;

/// Checks the `batches` of a fetch response. With `read_committed`, it lists the producer and the first offset of
/// each `aborted` transaction.
///
/// # Errors
/// A batch is not the committed one, or a consumer would take its transaction's outcome for another.
pub fn check_read(ledger: &Ledger, batches: &[Batch], aborted: Option<&[(ProducerId, Offset)]>) -> Result<(), String> {
    batches.iter().try_for_each(|batch| check_batch(ledger, batch))?;
    let Some(aborted) = aborted else { return Ok(()) };
    // A consumer skips a producer's batches from the listed offset to the next abort marker in the response.
    let is_aborted = |producer, offset| {
        let earlier = batches.iter().filter(|batch| batch.producer.id == producer && batch.offsets.start < offset);
        let marker = earlier.rev().find(|batch| batch.kind == Kind::Marker(TransactionOutcome::Abort));
        let since = marker.map_or(0, |marker| marker.offsets.end);
        aborted.iter().any(|(id, first)| *id == producer && (since..=offset).contains(first))
    };
    batches.iter().try_for_each(|batch| check_outcome(ledger, batch, is_aborted))
}

/// Checks the offset and timestamp that a leader with a high watermark of at least `end` has `found` for `wanted`.
///
/// # Errors
/// The record does not match, or a better one exists.
pub fn check_search(
    ledger: &Ledger,
    wanted: Timestamp,
    end: Offset,
    found: Option<(Offset, Timestamp)>,
) -> Result<(), String> {
    let records = || ledger.entries.values().flat_map(|entry| entry.batch.offsets.clone().zip(&entry.batch.timestamps));
    if let Some((offset, time)) = found
        && (time < wanted || records().any(|(at, own)| at == offset && *own != time))
    {
        return Err(format!("a search for {wanted} finds {time} at {offset}, which is wrong"));
    }
    let is_better = |(at, own): &(Offset, &Timestamp)| match found {
        Some((_, time)) if wanted == GREATEST => **own > time,
        _ => **own >= wanted && found.is_none_or(|(offset, _)| *at < offset),
    };
    match records().filter(|(at, _)| (ledger.start..end).contains(at)).find(is_better) {
        Some(better) => Err(format!("a search for {wanted} finds {found:?} instead of {better:?}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::{batches, ledger};

    const LOG: &str = "7:a=1 7:abort 7:a=2 7:commit b=1";

    #[test]
    fn a_response_lists_exactly_its_aborted_transactions() {
        let ledger = ledger(LOG);
        let all = batches(LOG);
        assert_eq!(check_read(&ledger, &all, Some(&[(7, 0)])), Ok(()));
        assert!(check_read(&ledger, &all, Some(&[])).is_err());
        assert!(check_read(&ledger, &all[2..], Some(&[(7, 0)])).is_err(), "the marker is not in the response");
        assert!(check_read(&ledger, &batches("7:a=3"), None).is_err());
    }

    #[test]
    fn a_search_finds_the_first_matching_record() {
        let is_right = |wanted, found| check_search(&ledger(LOG), wanted, 5, found).is_ok();
        assert!(is_right(2, Some((2, 2))) && is_right(5, None) && is_right(GREATEST, Some((4, 4))));
        for (wanted, found) in [(2, Some((4, 4))), (2, Some((2, 3))), (4, None), (GREATEST, Some((2, 2)))] {
            assert!(!is_right(wanted, found), "{wanted} {found:?}");
        }
    }
}
