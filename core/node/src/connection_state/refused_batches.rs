//! The batches that a connection's client has to repeat.
//!
//! A partition accepts any sequence from a producer that it does not know, as after its creation or an undo. If one
//! batch were refused and the next pipelined one appended, librdkafka would report both as delivered. So the next one
//! gets the same error. The client then begins again with its oldest batch, which ends the refusals.

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_types::{ErrorCode, ProducerId};

/// The maximum number of partitions for which one connection remembers a refusal.
const MAX_REFUSALS: usize = 4_096;

/// A batch of an idempotent producer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Sequenced {
    /// The producer, the partition's number, and a hash of the topic, which may not exist yet.
    key: (ProducerId, i32, u32),
    epoch: i16,
    pub(crate) sequence: i32,
    next: i32,
}

impl Sequenced {
    pub(crate) fn of(topic: u32, number: i32, batch: &[u8]) -> Option<Self> {
        let header = BatchHeader::parse(batch).ok().filter(BatchHeader::has_producer)?;
        let (sequence, epoch) = (header.base_sequence, header.producer_epoch);
        let next = sequence.wrapping_add(header.records) & i32::MAX;
        Some(Self { key: (header.producer_id, number, topic), epoch, sequence, next })
    }
}

/// The epoch and sequence that follow the last refused batch of each producer and partition, and its error.
#[derive(Debug, Default)]
pub(crate) struct RefusedBatches(BTreeMap<(ProducerId, i32, u32), (i16, i32, ErrorCode)>);

impl RefusedBatches {
    /// Remembers `batch` if its client repeats it after `error`.
    pub(crate) fn note(&mut self, batch: Sequenced, error: ErrorCode) {
        if matches!(
            error,
            ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::NotLeaderOrFollower
                | ErrorCode::LeaderNotAvailable
                | ErrorCode::NotEnoughReplicas
                | ErrorCode::KafkaStorageError
        ) {
            if self.0.len() >= MAX_REFUSALS {
                self.0.pop_first();
            }
            self.0.insert(batch.key, (batch.epoch, batch.next, error));
        }
    }

    /// Returns the error of the batch before `batch`, if that was the last one of its partition, and was refused.
    pub(crate) fn take_before(&mut self, batch: Sequenced) -> Option<ErrorCode> {
        let (epoch, next, error) = self.0.remove(&batch.key)?;
        ((epoch, next) == (batch.epoch, batch.sequence)).then_some(error)
    }
}
