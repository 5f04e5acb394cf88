//! Finds the batches that follow an unacknowledged one.
//!
//! A partition accepts any sequence from a producer that it does not know, as after its creation or an undo. If one
//! batch were refused and the next pipelined one appended, librdkafka would report both as delivered. So the connection
//! marks the next one, and the log takes it only as the continuation of a sequence that it knows.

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

/// The epoch and sequence of the last batch for each producer and partition, while it is under way or to be repeated.
#[derive(Debug, Default)]
pub(crate) struct LastBatches(BTreeMap<Key, (i16, i32)>);

impl LastBatches {
    /// The bytes in use, with half-empty nodes.
    pub(crate) fn memory(&self) -> usize {
        self.0.len() * 56
    }

    /// Remembers `batch`, and returns whether it follows an unacknowledged one. A repeated batch does not, so a client
    /// that has given the earlier one up is refused only once.
    #[mutation(OvertakeRefusedBatch => false)]
    pub(crate) fn receive(&mut self, batch: BatchId) -> bool {
        let last = self.0.insert(batch.key, (batch.epoch, batch.sequence));
        if self.0.len() > MAX_BATCHES {
            self.0.pop_first();
        }
        // Sequences wrap to 0 after `i32::MAX`.
        let is_after = |sequence| (1..1 << 30).contains(&(batch.sequence.wrapping_sub(sequence) & i32::MAX));
        last.is_some_and(|(epoch, sequence)| epoch == batch.epoch && is_after(sequence))
    }

    /// Forgets `batch`, unless its client may repeat it after `error`, or the batch before it.
    pub(crate) fn answer(&mut self, batch: BatchId, is_pipelined: bool, error: ErrorCode) {
        let is_final = matches!(
            error,
            ErrorCode::InvalidRecord
                | ErrorCode::InvalidTimestamp
                | ErrorCode::InvalidProducerEpoch
                | ErrorCode::InvalidTxnState
                | ErrorCode::TransactionAbortable
                | ErrorCode::PolicyViolation
        );
        let is_settled = error == ErrorCode::None || (is_final && !is_pipelined);
        if is_settled && self.0.get(&batch.key) == Some(&(batch.epoch, batch.sequence)) {
            self.0.remove(&batch.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_batch_does_not_hide_a_refused_one_before_it() {
        let (mut batches, nth) = (LastBatches::default(), |sequence| BatchId { key: (1, 0, 0), epoch: 0, sequence });
        let answers =
            [ErrorCode::InvalidRecord, ErrorCode::KafkaStorageError, ErrorCode::InvalidRecord, ErrorCode::None];
        for (sequence, error) in (0..).zip(answers) {
            let is_pipelined = batches.receive(nth(sequence));
            assert_eq!(is_pipelined, sequence >= 2);
            batches.answer(nth(sequence), is_pipelined, error);
        }
        assert!(batches.0.is_empty());
    }
}
