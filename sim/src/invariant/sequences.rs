//! Invariant I23: in a partition, the epoch of a producer never falls. Within an epoch, its sequence numbers have no
//! gap and no repetition.

use crate::ledger::{Batch, Ledger};

/// Checks the next `batch` of a partition against the earlier batches of its producer.
///
/// # Errors
/// The batch has an old epoch or the wrong sequence number.
pub fn check(ledger: &Ledger, batch: &Batch) -> Result<(), String> {
    let Some(last) = ledger.producers.get(&batch.producer.id) else { return Ok(()) };
    let earlier = || ledger.entries.range(..=last).rev().map(|(_, entry)| &entry.batch);
    let (base, producer) = (batch.offsets.start, batch.producer);
    if let Some(last) = earlier().next().filter(|last| last.producer.epoch > producer.epoch) {
        return Err(format!("{producer:?} writes {:?} at {base}, after {:?}", batch.kind, last.producer));
    }
    // Markers and committed offsets have no sequence number.
    let previous = earlier().find(|other| other.producer == producer && other.sequence >= 0);
    let expected = previous.map(|other| i64::from(other.sequence) + other.offsets.end - other.offsets.start);
    match expected {
        Some(expected) if batch.sequence >= 0 && i64::from(batch.sequence) != expected => {
            Err(format!("{producer:?} has sequence {} at {base} instead of {expected}", batch.sequence))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::batches;

    /// Checks a batch, a marker and another batch of one producer, each with the given epoch and sequence.
    fn passes(stamps: [(i16, i32); 3]) -> bool {
        let mut ledger = Ledger::default();
        batches("7:a=1 7:commit 7:a=2").into_iter().zip(stamps).all(|(mut batch, stamp)| {
            (batch.producer.epoch, batch.sequence) = stamp;
            let result = check(&ledger, &batch);
            ledger.append(batch, 0);
            result.is_ok()
        })
    }

    #[test]
    fn an_old_epoch_a_gap_and_a_repetition_are_violations() {
        assert!(passes([(1, 0), (1, -1), (1, 1)]) && passes([(1, 0), (2, -1), (2, 0)]));
        assert!(!passes([(1, 0), (2, -1), (1, 1)]), "the marker has fenced the epoch");
        assert!(!passes([(1, 0), (1, -1), (1, 2)]) && !passes([(1, 0), (1, -1), (1, 0)]));
    }
}
