//! Invariant I31: a replica's last stable offset is the first offset of the oldest transaction that has no marker below
//! the high watermark (transactions T10). It never falls, because the high watermark does not.
//!
//! Invariant I32: every transaction gets its marker. After the faults, that happens soon after its timeout.

use millrace_types::Offset;

use crate::ledger::Ledger;
use crate::queue::Micros;

/// Checks the last stable offset `stable` of a replica with the given log start offset and high watermark. `is_settled`
/// is set for a leader that knows its high watermark, and for a replica whose whole log is committed.
///
/// Other replicas may report less. After a start or a truncation, they wait until all their markers are committed.
///
/// A replica that copies a compacted log may never see the records of a transaction that has ended. Its last stable
/// offset can then pass that transaction before its high watermark passes the marker.
///
/// A replica may or may not know a transaction whose batches all lie below its log start offset.
///
/// # Errors
/// The last stable offset is too high or too low.
pub fn check(
    ledger: &Ledger,
    (is_compacted, is_settled): (bool, bool),
    (start, high_watermark): (Offset, Offset),
    stable: Offset,
) -> Result<(), String> {
    let exact = ledger.stable_at(high_watermark).max(start).min(high_watermark);
    let lowest = if is_settled { exact } else { 0 };
    let highest =
        if is_compacted { ledger.readable().min(high_watermark) } else { ledger.stable_between(start, high_watermark) };
    if (lowest..=highest).contains(&stable) {
        return Ok(());
    }
    Err(format!("the last stable offset is {stable} instead of {exact}, the high watermark is {high_watermark}"))
}

/// Checks that all transactions that began before `limit` have ended.
///
/// # Errors
/// Names a transaction that is still open.
pub fn check_ended(ledger: &Ledger, limit: Micros) -> Result<(), String> {
    match ledger.unended().find(|entry| entry.since < limit).map(|entry| &entry.batch) {
        Some(batch) => Err(format!("the transaction of {:?} at {} has no marker", batch.producer, batch.offsets.start)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::ledger;

    #[test]
    fn only_a_marker_below_the_high_watermark_ends_a_transaction() {
        let ledger = ledger("a=1 7:a=2 b=1 7:commit 8:a=3 b=2");
        for (high_watermark, stable) in [(1, 1), (3, 1), (4, 4), (6, 4)] {
            let passing: Vec<_> =
                (0..7).filter(|at| check(&ledger, (false, true), (0, high_watermark), *at).is_ok()).collect();
            assert_eq!(passing, [stable]);
        }
        assert!(check(&ledger, (true, true), (0, 3), 3).is_ok() && check(&ledger, (true, true), (0, 6), 5).is_err());
        assert!(
            check(&ledger, (false, false), (0, 4), 0).is_ok() && check(&ledger, (false, false), (0, 3), 2).is_err()
        );
        assert!(check_ended(&ledger, 0).is_ok() && check_ended(&ledger, 1).is_err());
    }

    #[test]
    fn only_a_deleted_batch_may_be_ignored() {
        let ledger = ledger("7:a=1 b=1 b=2 7:a=2 b=3");
        let passing = |start| (0..6).filter(|at| check(&ledger, (false, true), (start, 5), *at).is_ok()).collect();
        let found: [Vec<_>; 3] = [0, 2, 4].map(passing);
        assert_eq!(found, [vec![0], vec![2, 3], vec![4, 5]]);
    }
}
