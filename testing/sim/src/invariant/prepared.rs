//! Invariant I36: a marker ends a transaction only between the commits of its coordinator's Prepare and Complete
//! records, and has the outcome of the Prepare record (transactions T2). No batch of a transaction lands behind its
//! marker, so none is open in a partition when the Complete record is committed (transactions T8).
//!
//! The records are decoded here from Kafka's format, so that a mistake in the broker's own codec cannot hide itself.

use std::collections::BTreeMap;

use bytes::{Buf, Bytes};
use millrace_types::{Producer, ProducerId, Timestamp, TransactionOutcome};

use crate::ledger::Record;

/// The number of the state `Ongoing` in a record of `__transaction_state`.
const ONGOING: i8 = 1;
/// The number of the state `PrepareCommit`.
const PREPARE_COMMIT: i8 = 2;
/// The number of the state `PrepareAbort`.
const PREPARE_ABORT: i8 = 3;

/// The state in the last committed record of each producer in `__transaction_state`.
#[derive(Debug, Default)]
pub struct States(BTreeMap<ProducerId, i8>);

impl States {
    /// Applies the `records` of one committed batch of `__transaction_state`.
    pub fn apply(&mut self, records: &[Record]) {
        // Other key versions belong to the histories of markers.
        let states = records.iter().filter(|record| record.key.as_ref().is_none_or(|key| key.starts_with(&[0, 0])));
        self.0.extend(states.filter_map(|record| decode(record.value.clone()?)));
    }

    /// Checks that the coordinator will end a transaction of `producer` that is open in a partition.
    ///
    /// # Errors
    /// The coordinator has not begun the transaction, or has completed it.
    pub fn check_open(&self, producer: ProducerId) -> Result<(), String> {
        match self.0.get(&producer) {
            Some(&(ONGOING | PREPARE_COMMIT | PREPARE_ABORT)) => Ok(()),
            state => Err(format!("producer {producer} has an open transaction, but its state is {state:?}")),
        }
    }

    /// Checks a committed marker that ends an open transaction of `producer` with `outcome`.
    ///
    /// # Errors
    /// The coordinator has not committed this outcome, or has already completed the transaction.
    pub fn check(&self, producer: ProducerId, outcome: TransactionOutcome) -> Result<(), String> {
        let expected = if outcome == TransactionOutcome::Commit { PREPARE_COMMIT } else { PREPARE_ABORT };
        match self.0.get(&producer) {
            Some(state) if *state == expected => Ok(()),
            state => Err(format!("a marker has {outcome:?} for producer {producer}, whose state is {state:?}")),
        }
    }
}

/// Returns the key and the value of a record for `id`, whose `producer` has no transaction at the time `now`.
#[must_use]
pub fn idle_record(id: &str, producer: Producer, now: Timestamp) -> (Vec<u8>, Vec<u8>) {
    let length = u16::try_from(id.len()).unwrap_or(0).to_be_bytes();
    let timeout = 1_000_i32.to_be_bytes();
    let started = (-1_i64).to_be_bytes();
    // The version is 0. After the timeout come the state `Empty` and the number of topics.
    let value: [&[u8]; 7] = [
        &[0; 2],
        &producer.id.to_be_bytes(),
        &producer.epoch.to_be_bytes(),
        &timeout,
        &[0; 5],
        &now.to_be_bytes(),
        &started,
    ];
    ([&[0; 2][..], &length, id.as_bytes()].concat(), value.concat())
}

fn decode(mut value: Bytes) -> Option<(ProducerId, i8)> {
    let _version = value.try_get_i16().ok()?;
    let producer = value.try_get_i64().ok()?;
    let _epoch = value.try_get_i16().ok()?;
    let _timeout = value.try_get_i32().ok()?;
    Some((producer, value.try_get_i8().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use TransactionOutcome::{Abort, Commit};

    #[test]
    fn a_marker_needs_the_prepare_record_of_its_outcome() {
        let mut states = States::default();
        for (state, passing) in [(1, None), (2, Some(Commit)), (4, None), (3, Some(Abort))] {
            let value = [&[0, 1][..], &7_i64.to_be_bytes(), &[0; 6], &[state]].concat();
            states.apply(&[Record { offset: 0, key: None, value: Some(value.into()), id: None }]);
            assert_eq!([Commit, Abort].into_iter().find(|outcome| states.check(7, *outcome).is_ok()), passing);
            assert_eq!(states.check_open(7).is_ok(), state != 4);
        }
    }
}
