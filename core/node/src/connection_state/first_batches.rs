//! The first batches of transactions that a connection has received, but that their partitions have not acknowledged.
//!
//! A partition accepts any sequence from a producer that it does not know. If the first batch were refused and a
//! pipelined later batch appended, the retry of the first would be out of order for good. So a later batch gets no
//! permission to begin the transaction. The partition then accepts it only behind the first batch (transactions T8).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_protocol::BatchHeader;
use millrace_types::{InheritedTransaction, Instant, LeaderEpoch, ProducerId, TopicPartition};

/// How long an unacknowledged batch is remembered. The time is limited because the client may repeat the batch on
/// another connection.
const BATCH_TTL: Duration = Duration::from_secs(5);
/// The maximum number of batches that one connection remembers.
const MAX_BATCHES: usize = 10_000;

/// The numbers that identify a batch within its partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BatchId {
    producer: ProducerId,
    epoch: i16,
    sequence: i32,
}

impl BatchId {
    pub(crate) const fn of(header: &BatchHeader) -> Self {
        Self { producer: header.producer_id, epoch: header.producer_epoch, sequence: header.base_sequence }
    }
}

/// The unacknowledged first batches of one connection, each with the time at which it is forgotten. There is at most
/// one for each partition and producer.
#[derive(Debug, Default)]
pub(crate) struct FirstBatches(BTreeMap<(TopicPartition, ProducerId), (BatchId, Instant)>);

impl FirstBatches {
    /// Remembers a first batch that is on its way to its replica, or that the client has to repeat.
    pub(crate) fn add(&mut self, now: Instant, partition: TopicPartition, batch: BatchId) {
        if self.0.len() >= MAX_BATCHES {
            self.0.pop_first();
        }
        self.0.insert((partition, batch.producer), (batch, now.after(BATCH_TTL)));
    }

    /// Forgets `batch`, because its partition has acknowledged it.
    pub(crate) fn acknowledge(&mut self, partition: TopicPartition, batch: BatchId) {
        let key = (partition, batch.producer);
        if self.0.get(&key).is_some_and(|(first, _)| *first == batch) {
            self.0.remove(&key);
        }
    }

    /// Whether `batch` follows an unacknowledged first batch. If not, the producer's remembered batch is forgotten.
    #[mutation(OvertakeRefusedBatch => false)]
    pub(crate) fn is_followed_by(&mut self, now: Instant, partition: TopicPartition, batch: BatchId) -> bool {
        let key = (partition, batch.producer);
        let follows = self.0.get(&key).is_some_and(|(first, until)| {
            now < *until && batch.epoch == first.epoch && batch.sequence > first.sequence
        });
        if !follows {
            self.0.remove(&key);
        }
        follows
    }
}

/// For each partition, the inherited transaction that its coordinator has last confirmed as ongoing (transactions T15).
/// Its further batches need no question.
#[derive(Debug, Default)]
pub(crate) struct ConfirmedTransactions(BTreeMap<TopicPartition, InheritedTransaction>);

impl ConfirmedTransactions {
    /// Remembers a confirmation, if it is tied to a leader's epoch. The log can lose no marker within that epoch.
    pub(crate) fn add(&mut self, partition: TopicPartition, open: InheritedTransaction) {
        if self.0.len() >= MAX_BATCHES {
            self.0.pop_first();
        }
        if open.leader_epoch < LeaderEpoch::MAX {
            self.0.insert(partition, open);
        }
    }

    #[mutation(JoinInheritedTransaction => true)]
    pub(crate) fn contains(&self, partition: TopicPartition, open: &InheritedTransaction) -> bool {
        self.0.get(&partition) == Some(open)
    }
}
