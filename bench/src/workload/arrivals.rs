//! Checks the records that a consumer of `end-to-end` reads, with either client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use millrace_driver::clock::now_ns;
use millrace_driver::tally::{Outcome, Tally};
use millrace_driver::values::Stamp;

/// Time without a record after which a consumer stops waiting for the last ones, in nanoseconds.
pub(super) const DRAIN_NS: u64 = 30_000_000_000;

/// Counters that producers and consumers share.
#[derive(Debug, Default)]
pub(super) struct Account {
    /// Acknowledged records.
    pub(super) acknowledged: AtomicU64,
    /// Records that consumers have read. A duplicate does not count, so it cannot make up for a loss.
    received: AtomicU64,
    /// Whether all producers have finished.
    pub(super) is_over: AtomicBool,
}

impl Account {
    fn unread(&self) -> u64 {
        self.acknowledged.load(Ordering::SeqCst).saturating_sub(self.received.load(Ordering::SeqCst))
    }

    /// Returns the result of the run, after all producers and consumers have ended.
    pub(super) fn close(&self, mut produced: Outcome, consumed: Outcome) -> Outcome {
        produced.merge(consumed);
        produced.fault("acknowledged but not read", self.unread());
        produced
    }
}

/// The records of one consumer. Their numbers must rise within each partition.
pub(super) struct Arrivals<'a> {
    tally: &'a Tally,
    account: &'a Account,
    highest: BTreeMap<i32, Option<u64>>,
    /// The last time at which a record arrived or a producer was running.
    active_at: u64,
    pub(super) outcome: Outcome,
}

impl<'a> Arrivals<'a> {
    pub(super) fn new(tally: &'a Tally, account: &'a Account) -> Self {
        Self { tally, account, highest: BTreeMap::new(), active_at: now_ns(), outcome: Outcome::default() }
    }

    /// Whether more records may arrive.
    pub(super) fn are_due(&mut self) -> bool {
        if !self.account.is_over.load(Ordering::SeqCst) {
            self.active_at = now_ns();
            return true;
        }
        self.account.unread() > 0 && now_ns() < self.active_at + DRAIN_NS
    }

    /// Counts a record that was read at `now`.
    pub(super) fn add(&mut self, partition: i32, value: &[u8], now: u64) {
        let bytes = value.len() as u64;
        let highest = self.highest.entry(partition).or_default();
        match Stamp::read(value).filter(|stamp| stamp.due < self.tally.window.until) {
            Some(Stamp { due, number }) if Some(number) > *highest => {
                *highest = Some(number);
                self.active_at = now;
                self.account.received.fetch_add(1, Ordering::SeqCst);
                self.tally.add(now, 1, bytes);
                if self.tally.window.contains(due) {
                    self.outcome.latency("end to end", now.saturating_sub(due));
                }
            }
            Some(_) => self.outcome.fault("out of order or duplicated", 1),
            None => self.outcome.fault("records of another program (use a separate topic)", 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_driver::clock::Window;
    use millrace_driver::values::Values;

    use super::*;

    #[test]
    fn neither_a_duplicate_nor_a_foreign_record_makes_up_for_a_loss() {
        let tally = Tally::new(Window { start: 0, from: 0, until: 9 });
        let account = Account::default();
        account.acknowledged.store(4, Ordering::SeqCst);
        let mut arrivals = Arrivals::new(&tally, &account);
        for (partition, number) in [(0, 0), (0, 2), (0, 2), (1, 0)] {
            arrivals.add(partition, &Values::new(1).stamped(1, number, 20), 5);
        }
        arrivals.add(0, b"the text of another program", 5);
        let errors = account.close(Outcome::default(), arrivals.outcome).errors;
        assert_eq!((tally.total(), errors.into_values().collect::<Vec<_>>()), ((3, 60), vec![1, 1, 1]));
    }
}
