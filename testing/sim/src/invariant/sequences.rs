//! Invariant I23: in a partition, the epoch of a producer never falls. Within an epoch, its sequence numbers have no
//! gap and no repetition. The coordinator epoch of its markers never falls either (transactions T4).
//!
//! A replica that copies a log learns its producers from the batches. It cannot know the epoch or the sequence number
//! of a batch that retention or DeleteRecords has removed, and then accepts any, as in Kafka.

use crate::ledger::{Batch, Ledger};

/// The relation of a batch to the earlier batches of its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// The batch continues them.
    Kept,
    /// The batch does not continue them, but the batch that shows this is deleted.
    Forgotten,
}

/// Checks the next `batch` of a partition against the earlier batches of its producer.
///
/// # Errors
/// The batch has an old epoch or the wrong sequence number.
pub fn check(ledger: &Ledger, batch: &Batch) -> Result<Order, String> {
    let Some(last) = ledger.producers.get(&batch.producer.id) else { return Ok(Order::Kept) };
    let earlier = || ledger.entries.range(..=last).rev().map(|(_, entry)| &entry.batch);
    let base = batch.offsets.start;
    let producer = batch.producer;
    let broken = |by: &Batch, text| if by.offsets.end <= ledger.start { Ok(Order::Forgotten) } else { Err(text) };
    if let Some(last) = earlier().next().filter(|last| last.producer.epoch > producer.epoch) {
        return broken(last, format!("{producer:?} writes {:?} at {base}, after {:?}", batch.kind, last.producer));
    }
    if let Some(epoch) = batch.coordinator_epoch
        && let Some(marker) =
            earlier().find(|other| other.producer.id == producer.id && other.coordinator_epoch.is_some())
        && marker.coordinator_epoch > Some(epoch)
    {
        return broken(
            marker,
            format!("{producer:?} has a marker of coordinator epoch {epoch} at {base}, after {marker:?}"),
        );
    }
    // Markers and committed offsets have no sequence number.
    let previous = earlier().find(|other| other.producer == producer && other.sequence >= 0);
    let Some(previous) = previous.filter(|_| batch.sequence >= 0) else { return Ok(Order::Kept) };
    let expected = i64::from(previous.sequence) + previous.offsets.end - previous.offsets.start;
    if i64::from(batch.sequence) == expected {
        return Ok(Order::Kept);
    }
    broken(previous, format!("{producer:?} has sequence {} at {base} instead of {expected}", batch.sequence))
}

/// Whether `batch` repeats one that was deleted before a replica forgot their producer.
#[must_use]
pub fn is_forgotten_repeat(ledger: &Ledger, batch: &Batch) -> bool {
    let Some(forgotten) = ledger.forgotten.get(&batch.producer.id).filter(|_| batch.sequence >= 0) else {
        return false;
    };
    let mut deleted = ledger.entries.range(..ledger.start.min(*forgotten)).map(|(_, entry)| &entry.batch);
    deleted.any(|first| (first.producer, first.sequence) == (batch.producer, batch.sequence))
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
            result == Ok(Order::Kept)
        })
    }

    #[test]
    fn an_old_epoch_a_gap_and_a_repetition_are_violations() {
        assert!(passes([(1, 0), (1, -1), (1, 1)]) && passes([(1, 0), (2, -1), (2, 0)]));
        assert!(!passes([(1, 0), (2, -1), (1, 1)]), "the marker has fenced the epoch");
        assert!(!passes([(1, 0), (1, -1), (1, 2)]) && !passes([(1, 0), (1, -1), (1, 0)]));
    }

    #[test]
    fn a_repetition_is_excused_only_if_the_first_batch_is_deleted() {
        let mut repeated = batches("7:a=1").remove(0);
        repeated.sequence = 0;
        let mut ledger = Ledger::default();
        ledger.append(repeated.clone(), 0);
        assert!(check(&ledger, &repeated).is_err());
        ledger.start = 1;
        assert_eq!(check(&ledger, &repeated), Ok(Order::Forgotten));
        assert!(!is_forgotten_repeat(&ledger, &repeated));
        ledger.forgotten.insert(7, 1);
        assert!(is_forgotten_repeat(&ledger, &repeated));
        assert!(!is_forgotten_repeat(&ledger, &Batch { sequence: 1, ..repeated }), "a new batch is checked");
    }
}
