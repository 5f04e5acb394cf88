//! A consumer with `read_committed` receives exactly the committed records, in order. It sees no record of an aborted
//! or open transaction, and misses only records that are deleted or that compaction may remove.

use std::ops::Range;

use millrace_types::{Offset, TransactionOutcome};

use crate::ledger::{Ledger, Record};

/// Checks a `record` that a consumer has received. `next` is the offset after its previous record.
///
/// # Errors
/// The record is not a committed one, or the consumer went back or skipped a record.
pub fn check(ledger: &Ledger, is_compacted: bool, next: Offset, record: &Record) -> Result<(), String> {
    let offset = record.offset;
    let known = ledger.record(offset);
    let Some((entry, _)) = known.filter(|(_, known)| *known == record) else {
        return Err(format!("a consumer received {record:?}, but the log has {:?}", known.map(|(_, known)| known)));
    };
    if entry.outcome != Some(TransactionOutcome::Commit) && !ledger.has_two_outcomes(offset) {
        return Err(format!("a consumer received offset {offset}, whose outcome is {:?}", entry.outcome));
    }
    // A consumer whose position is deleted returns to the log start offset. Another leader may have a lower one.
    if offset < next && next >= ledger.start {
        return Err(format!("a consumer went back from {next} to {offset}"));
    }
    check_skipped(ledger, is_compacted, next..offset)
}

/// Checks the `offsets` that a consumer has passed without receiving a record.
///
/// # Errors
/// The consumer has passed an open transaction, or a committed record that the log must still have.
pub fn check_skipped(ledger: &Ledger, is_compacted: bool, offsets: Range<Offset>) -> Result<(), String> {
    let readable = ledger.readable();
    if offsets.end > readable {
        return Err(format!("a consumer is at {}, but a transaction is open at {readable}", offsets.end));
    }
    match ledger
        .committed(offsets.start.max(ledger.start)..offsets.end)
        .filter(|record| !ledger.has_two_outcomes(record.offset))
        .find(|record| !(is_compacted && ledger.is_removable(record)))
    {
        Some(record) => Err(format!("a consumer skipped {offsets:?}, where {} is committed", record.offset)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::ledger;

    #[test]
    fn only_committed_records_may_be_read_and_only_removable_ones_skipped() {
        let ledger = ledger("a=1 7:b=1 7:abort a=2 b=2 8:c=1 d=1");
        let read =
            |is_compacted, next, offset| check(&ledger, is_compacted, next, ledger.record(offset).unwrap().1).is_ok();
        assert!(read(false, 0, 0) && read(false, 1, 3));
        assert!(!read(false, 1, 1) && !read(false, 5, 5), "aborted, and open");
        assert!(!read(false, 5, 6), "the record lies behind an open transaction");
        assert!(!read(false, 4, 3), "the consumer goes back");
        assert!(!read(false, 0, 3) && read(true, 0, 3) && !read(true, 0, 4));
    }

    #[test]
    fn deleted_records_and_their_open_transaction_may_be_skipped() {
        let mut ledger = ledger("a=1 7:b=1 c=1 d=1");
        ledger.start = 2;
        let read = |offset| check(&ledger, false, 0, ledger.record(offset).unwrap().1).is_ok();
        assert!(read(2) && !read(3));
    }
}
