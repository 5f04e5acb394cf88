//! Invariant I31: a replica's last stable offset is the first remaining batch of a transaction that has no marker below
//! the high watermark (transactions T10, T12). The offset that leaders report never falls.
//!
//! Invariant I32: every transaction gets its marker. After the faults, that happens soon after its timeout.

use millrace_types::{LeaderEpoch, Offset};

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
/// `stable` is `None` if the replica does not know the offset. A settled one may say that only if it has deleted a batch
/// of an unstable transaction.
///
/// # Errors
/// The last stable offset is too high or too low.
pub fn check(
    ledger: &Ledger,
    is_compacted: bool,
    is_settled: bool,
    start: Offset,
    high_watermark: Offset,
    stable: Option<Offset>,
) -> Result<(), String> {
    let exact = ledger.stable_between(start, high_watermark);
    let Some(stable) = stable else {
        let has_reason = !is_settled || ledger.stable_at(high_watermark) < start;
        return if has_reason { Ok(()) } else { Err(format!("the last stable offset is unknown instead of {exact}")) };
    };
    let lowest = if is_settled { exact } else { 0 };
    let highest = if is_compacted { ledger.readable().min(high_watermark) } else { exact };
    if (lowest..=highest).contains(&stable) {
        return Ok(());
    }
    Err(format!("the last stable offset is {stable} instead of {exact}, the high watermark is {high_watermark}"))
}

/// Records that the leader of `epoch` reports the last stable offset `stable`. A leader that does not know yet that it
/// is deposed is ignored, and so are reports from before a loss of committed records.
///
/// # Errors
/// This leader or an earlier one has reported more.
pub fn check_reported(ledger: &mut Ledger, epoch: LeaderEpoch, stable: Offset) -> Result<(), String> {
    let (earlier, before) = ledger.reported;
    ledger.reported = if epoch >= earlier { (epoch, stable) } else { ledger.reported };
    if stable < before && (ledger.valid_from..=epoch).contains(&earlier) {
        return Err(format!(
            "the last stable offset falls from {before} in epoch {earlier} to {stable} in epoch {epoch}"
        ));
    }
    Ok(())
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
                (0..7).filter(|at| check(&ledger, false, true, 0, high_watermark, Some(*at)).is_ok()).collect();
            assert_eq!(passing, [stable]);
        }
        assert!(
            check(&ledger, true, true, 0, 3, Some(3)).is_ok() && check(&ledger, true, true, 0, 6, Some(5)).is_err()
        );
        assert!(
            check(&ledger, false, false, 0, 4, Some(0)).is_ok() && check(&ledger, false, false, 0, 3, Some(2)).is_err()
        );
        assert!(check_ended(&ledger, 0).is_ok() && check_ended(&ledger, 1).is_err());
    }

    #[test]
    fn exactly_the_deleted_batches_are_ignored() {
        let ledger = ledger("7:a=1 b=1 b=2 7:a=2 b=3");
        let passing = |start| (0..6).filter(|at| check(&ledger, false, true, start, 5, Some(*at)).is_ok()).collect();
        let found: [Vec<_>; 3] = [0, 2, 4].map(passing);
        assert_eq!(found, [vec![0], vec![3], vec![5]]);
        assert_eq!([0, 2].map(|start| check(&ledger, false, true, start, 5, None).is_ok()), [false, true]);
    }

    #[test]
    fn no_later_leader_reports_less() {
        let mut ledger = ledger("a=1 a=2 a=3");
        let reports = [(1, 1), (2, 3), (1, 1), (3, 2)];
        let passing = reports.map(|(epoch, stable)| check_reported(&mut ledger, epoch, stable).is_ok());
        assert_eq!(passing, [true, true, true, false]);
    }
}
