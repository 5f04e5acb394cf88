//! Finds the batches that follow an unacknowledged one.
//!
//! A partition accepts any sequence from a producer that it does not know, because it is new or was forgotten. If one
//! batch were refused and the next pipelined one appended, librdkafka would report both as delivered. So the connection
//! marks the next one, and the log takes it only as the continuation of a sequence that it knows.
//!
//! The mark also applies across producer epochs, so a batch of a higher epoch is marked too, unless its sequence number
//! is 0. A connection knows only the batches that it has received itself, so its first batch is never marked.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{ErrorCode, ProducerId};

/// The maximum number of partitions for which one connection remembers a batch.
const MAX_BATCHES: usize = 20_000;

/// The producer, the partition's number, and a hash of the topic, which may not exist yet.
type Key = (ProducerId, i32, u32);

/// A batch of an idempotent producer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchId {
    key: Key,
    epoch: i16,
    sequence: i32,
}

impl BatchId {
    pub(crate) fn of(topic: u32, number: i32, batch: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse(batch).ok().filter(BatchHeader::has_producer)?;
        let key = (header.producer_id, number, topic);
        Some(Self { key, epoch: header.producer_epoch, sequence: header.base_sequence })
    }
}

#[derive(Debug, Clone, Copy)]
struct LastBatch {
    epoch: i16,
    sequence: i32,
    /// Whether no other batch was unacknowledged when this one first came.
    is_alone: bool,
}

impl LastBatch {
    fn is(self, batch: BatchId) -> bool {
        (self.epoch, self.sequence) == (batch.epoch, batch.sequence)
    }

    fn precedes(self, batch: BatchId) -> bool {
        // After a final refusal, Java raises its epoch and renumbers its batches in flight from 0. It may send a new
        // batch behind them before it has repeated any.
        if batch.epoch > self.epoch {
            return batch.sequence > 0;
        }
        // Sequences wrap to 0 after `i32::MAX`.
        batch.epoch == self.epoch && (1..1 << 30).contains(&(batch.sequence.wrapping_sub(self.sequence) & i32::MAX))
    }
}

/// The last batch for each producer and partition, while it is under way or to be repeated.
#[derive(Debug, Default)]
pub(crate) struct LastBatches(BTreeMap<Key, LastBatch>);

impl LastBatches {
    /// The bytes in use, with half-empty nodes.
    pub(crate) fn memory(&self) -> usize {
        self.0.len() * 56
    }

    /// Remembers `batch`, and returns whether it follows an unacknowledged one. A repeated batch does not, so a client
    /// that has given the earlier one up is refused only once.
    #[mutation(OvertakeRefusedBatch => false)]
    pub(crate) fn receive(&mut self, batch: BatchId) -> bool {
        let last = self.0.get(&batch.key).copied();
        let is_alone = last.is_none_or(|last| last.is_alone && last.is(batch));
        self.0.insert(batch.key, LastBatch { epoch: batch.epoch, sequence: batch.sequence, is_alone });
        if self.0.len() > MAX_BATCHES {
            self.0.pop_first();
        }
        last.is_some_and(|last| last.precedes(batch))
    }

    /// Forgets `batch`, unless its client may repeat it after `error`, or another batch.
    pub(crate) fn answer(&mut self, batch: BatchId, error: ErrorCode) {
        let is_final = matches!(
            error,
            ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
                | ErrorCode::PolicyViolation
        );
        let is_settled = |last: &LastBatch| last.is(batch) && (error == ErrorCode::None || (is_final && last.is_alone));
        if self.0.get(&batch.key).is_some_and(is_settled) {
            self.0.remove(&batch.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_batch_does_not_hide_a_refused_one_before_it() {
        let mut batches = LastBatches::default();
        let nth = |sequence| BatchId { key: (1, 0, 0), epoch: 0, sequence };
        let answers =
            [ErrorCode::InvalidRecord, ErrorCode::KafkaStorageError, ErrorCode::InvalidRecord, ErrorCode::None];
        for (sequence, error) in (0..).zip(answers) {
            let is_pipelined = batches.receive(nth(sequence));
            assert_eq!(is_pipelined, sequence >= 2);
            batches.answer(nth(sequence), error);
        }
        assert!(batches.0.is_empty());
    }

    #[test]
    fn a_new_epoch_does_not_hide_the_batches_behind_any_refusal() {
        let nth = |epoch, sequence| BatchId { key: (1, 0, 0), epoch, sequence };
        for refusal in [
            ErrorCode::InvalidRecord,
            ErrorCode::InvalidTimestamp,
            ErrorCode::PolicyViolation,
            ErrorCode::MessageTooLarge,
            ErrorCode::RecordListTooLarge,
            ErrorCode::TopicAuthorizationFailed,
        ] {
            let mut batches = LastBatches::default();
            assert_eq!([0, 1, 2].map(|sequence| batches.receive(nth(0, sequence))), [false, true, true]);
            let again = ErrorCode::NotEnoughReplicas;
            for (sequence, error) in (0..).zip([refusal, again, again]) {
                batches.answer(nth(0, sequence), error);
            }
            // The first renumbered batch is refused for good too, while the second one is still to be repeated.
            for (epoch, sequence, error) in
                [(1, 2, again), (1, 0, refusal), (1, 3, again), (2, 3, again), (2, 0, ErrorCode::None)]
            {
                assert_eq!(batches.receive(nth(epoch, sequence)), sequence > 0, "{refusal} {epoch} {sequence}");
                batches.answer(nth(epoch, sequence), error);
            }
            assert!(batches.0.is_empty());
        }
    }
}
