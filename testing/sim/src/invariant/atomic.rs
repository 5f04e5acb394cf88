//! Invariant I22: all records of a transaction have one outcome, in all partitions. It is the outcome that the
//! application was told, and a transaction commits only if the application has asked for that.
//!
//! A record is in a log at most once, and an acknowledged record is at the offset of its acknowledgement.

use std::collections::BTreeMap;

use millrace_types::{Offset, TransactionOutcome};

use super::violation;
use crate::ledger::Record;
use crate::observed::{Part, Value, Violation};

const NAME: &str = "atomic";

/// The index of a transaction among all that the clients of a run have begun.
pub type Attempt = usize;

/// An application's knowledge about one of its transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Told {
    /// The application has not asked to commit.
    Open,
    /// The application has asked to commit, and does not know the outcome.
    Committing,
    /// The application knows the outcome.
    Ended(TransactionOutcome),
}

#[derive(Debug)]
struct Transaction {
    client: String,
    told: Told,
    /// The first record of the transaction whose outcome a log has shown, and that outcome.
    first: Option<(Value, TransactionOutcome)>,
}

/// A record or a committed offset that a client has sent.
#[derive(Debug, Default)]
struct Write {
    attempt: Option<Attempt>,
    acked: Option<Offset>,
    /// The place of the record in a log, once its outcome is known.
    place: Option<(Part, Offset)>,
    /// The offsets at which the log has the record again, because a replica had forgotten its producer.
    repeats: Vec<Offset>,
    /// Whether the record or its marker was lost. It may then be missing, and may have any outcome.
    is_excused: bool,
}

/// The transactions and records that clients have sent, and their outcomes in the logs.
#[derive(Debug, Default)]
pub struct Transactions {
    transactions: Vec<Transaction>,
    writes: BTreeMap<Value, Write>,
}

impl Transactions {
    /// Records that `client` has begun a transaction.
    pub fn begin(&mut self, client: String) -> Attempt {
        self.transactions.push(Transaction { client, told: Told::Open, first: None });
        self.transactions.len() - 1
    }

    /// Records that a client has sent the record `id`, in a transaction if `attempt` is set.
    pub fn sent(&mut self, id: Value, attempt: Option<Attempt>) {
        self.writes.insert(id, Write { attempt, ..Write::default() });
    }

    /// Records that the record `id` was acknowledged with `offset`.
    pub fn acked(&mut self, id: Value, offset: Offset) {
        self.writes.entry(id).or_default().acked = Some(offset);
    }

    /// Ends the checks of `records`, which were lost or have lost their marker. Returns the number of new ones.
    pub fn excuse(&mut self, records: &[Record]) -> u64 {
        let mut excuse = |id| !std::mem::replace(&mut self.writes.entry(id).or_default().is_excused, true);
        records.iter().filter_map(|record| record.id).map(|id| u64::from(excuse(id))).sum()
    }

    /// Records that the log has `records` again.
    pub fn repeated(&mut self, records: &[Record]) {
        for (id, offset) in records.iter().filter_map(|record| Some((record.id?, record.offset))) {
            self.writes.entry(id).or_default().repeats.push(offset);
        }
    }

    /// Records the application's new knowledge about a transaction.
    ///
    /// # Errors
    /// A log has shown the opposite outcome.
    pub fn told(&mut self, attempt: Attempt, told: Told) -> Result<(), Violation> {
        self.transactions[attempt].told = told;
        let first = self.transactions[attempt].first;
        first.map_or(Ok(()), |(id, outcome)| self.check_outcome(attempt, id, outcome))
    }

    /// Records that a log has the record `id` at `place`, with `outcome`. `may_repeat` is set for a committed offset,
    /// because a broker cannot recognize the retry of a request without sequence numbers.
    ///
    /// # Errors
    /// The record was not sent, is in the log twice, or has the wrong outcome.
    pub fn decided(
        &mut self,
        id: Value,
        place: (Part, Offset),
        outcome: TransactionOutcome,
        may_repeat: bool,
    ) -> Result<(), Violation> {
        let Some(write) = self.writes.get_mut(&id) else {
            return violation(NAME, format!("{place:?} has record {id}, which no client has sent"));
        };
        if write.is_excused || write.repeats.contains(&place.1) {
            return Ok(());
        }
        if let Some(first) = write.place.replace(place).filter(|_| !may_repeat) {
            return violation("idempotent", format!("record {id} is at {first:?} and at {:?}", write.place));
        }
        let Some(attempt) = write.attempt else { return Ok(()) };
        self.transactions[attempt].first.get_or_insert((id, outcome));
        self.check_outcome(attempt, id, outcome)
    }

    fn check_outcome(&self, attempt: Attempt, id: Value, outcome: TransactionOutcome) -> Result<(), Violation> {
        let Transaction { client, told, first } = &self.transactions[attempt];
        let place = |id| self.writes.get(&id).and_then(|write| write.place.as_ref());
        let found = || format!("transaction {attempt} of {client} has {outcome:?} for record {id} at {:?}", place(id));
        if let Some((other, opposite)) = first.filter(|(_, known)| *known != outcome) {
            return violation(NAME, format!("{}, but {opposite:?} for {other} at {:?}", found(), place(other)));
        }
        let agrees = match told {
            Told::Open => outcome == TransactionOutcome::Abort,
            Told::Committing => true,
            Told::Ended(told) => *told == outcome,
        };
        if agrees { Ok(()) } else { violation(NAME, format!("{}, but the application has {told:?}", found())) }
    }

    /// Checks that no record is lost. All transactions must have ended.
    ///
    /// # Errors
    /// A record of a committed transaction is in no log, or an acknowledged record is not at its offset.
    pub fn check_final(&self) -> Result<(), Violation> {
        let is_committed = |transaction: &&Transaction| {
            transaction.told == Told::Ended(TransactionOutcome::Commit)
                || matches!(transaction.first, Some((_, TransactionOutcome::Commit)))
        };
        for (id, Write { attempt, acked, place, repeats, .. }) in
            self.writes.iter().filter(|(_, write)| !write.is_excused)
        {
            let committed = attempt.map(|attempt| &self.transactions[attempt]).filter(is_committed);
            if let Some(transaction) = committed.filter(|_| place.is_none()) {
                return violation(NAME, format!("record {id} of the committed {transaction:?} is in no log"));
            }
            let is_there =
                |acked| place.as_ref().is_some_and(|(_, offset)| *offset == acked) || repeats.contains(&acked);
            if !acked.is_none_or(is_there) {
                return violation("acked", format!("record {id} was acknowledged with {acked:?}, but is at {place:?}"));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::batches;
    use TransactionOutcome::{Abort, Commit};

    /// Returns a transaction with the records 1 and 2, of which the application knows `told`.
    fn sent(told: Told) -> Transactions {
        let mut all = Transactions::default();
        let attempt = all.begin("writer".to_owned());
        [1, 2].into_iter().for_each(|id| all.sent(id, Some(attempt)));
        all.told(attempt, told).unwrap();
        all
    }

    fn decide(all: &mut Transactions, id: Value, outcome: TransactionOutcome) -> bool {
        all.decided(id, (Part::new("payments", 0), id.cast_signed()), outcome, false).is_ok()
    }

    #[test]
    fn a_torn_transaction_and_a_repeated_record_are_violations() {
        let mut all = sent(Told::Committing);
        assert!(decide(&mut all, 1, Commit) && !decide(&mut all, 2, Abort));
        assert!(!decide(&mut all, 1, Commit), "the record is in the log twice");
    }

    #[test]
    fn the_outcome_is_the_one_that_the_application_knows() {
        assert!(!decide(&mut sent(Told::Open), 1, Commit) && decide(&mut sent(Told::Open), 1, Abort));
        assert!(!decide(&mut sent(Told::Ended(Commit)), 1, Abort));
        let mut all = sent(Told::Committing);
        assert!(decide(&mut all, 1, Abort) && all.told(0, Told::Ended(Commit)).is_err());
    }

    #[test]
    fn a_lost_or_moved_record_is_a_violation() {
        let mut all = sent(Told::Committing);
        assert_eq!(all.check_final(), Ok(()), "the transaction may never have reached a broker");
        assert!(decide(&mut all, 1, Commit) && all.check_final().is_err());
        assert!(decide(&mut all, 2, Commit) && all.check_final().is_ok());
        all.acked(2, 9);
        assert!(all.check_final().is_err());
    }

    #[test]
    fn an_excuse_covers_only_its_own_records() {
        let mut all = sent(Told::Ended(Commit));
        let records = batches("_ a=1 a=2");
        assert_eq!([all.excuse(&records[1].records), all.excuse(&records[1].records)], [1, 0]);
        assert!(decide(&mut all, 1, Abort) && all.check_final().is_err(), "record 2 is missing");
        assert!(decide(&mut all, 2, Commit) && all.check_final().is_ok());
        all.repeated(&[Record { offset: 9, ..records[2].records[0].clone() }]);
        let mut again = |offset| all.decided(2, (Part::new("payments", 0), offset), Commit, false).is_ok();
        assert!(again(9) && !again(10));
    }
}
