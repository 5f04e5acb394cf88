//! Invariant I45: the retention of a tiered topic deletes no more than its limit allows (tiered storage B14).

use std::ops::Range;

use millrace_types::{Offset, Timestamp};

use crate::ledger::Ledger;

/// The most that any leader of a partition can have counted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Retained {
    /// The greatest size of a leader's log from offset 0 on, with the batches that were not committed.
    pub bytes: u64,
    /// The latest time on a replica's wall clock.
    pub wall: Timestamp,
}

/// The size of the batches that end at or below `offset`.
#[must_use]
pub fn bytes_below(ledger: &Ledger, offset: Offset) -> u64 {
    let batches = ledger.entries.values().map(|entry| &entry.batch);
    batches.take_while(|batch| batch.offsets.end <= offset).map(|batch| batch.size).sum()
}

impl Retained {
    /// Checks that the `limit` of the retention setting `key` allows the deletion of the offsets `deleted`.
    ///
    /// # Errors
    /// Too few bytes remain, or a deleted record is too young.
    pub fn check(&self, ledger: &Ledger, key: &str, limit: u64, deleted: Range<Offset>) -> Result<(), String> {
        let found = if key == "retention.bytes" {
            self.bytes.saturating_sub(bytes_below(ledger, deleted.end))
        } else {
            let newest = ledger.entries.range(deleted.clone()).flat_map(|(_, entry)| &entry.batch.timestamps).max();
            newest.map_or(limit, |newest| u64::try_from(self.wall - newest).unwrap_or(0))
        };
        if found >= limit { Ok(()) } else { Err(format!("it deletes {deleted:?} at {found}, but {key} is {limit}")) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::ledger;

    #[test]
    fn retention_stops_at_its_limit() {
        let ledger = ledger("a=1 a=2 a=3 a=4");
        let retained = Retained { bytes: 4, wall: 11 };
        for (key, limit) in [("retention.bytes", 2), ("retention.ms", 10)] {
            assert_eq!(retained.check(&ledger, key, limit, 0..2), Ok(()));
            assert!(retained.check(&ledger, key, limit, 0..3).is_err());
        }
    }
}
