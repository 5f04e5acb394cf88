//! The state of a producer for `DescribeProducers`.

use millrace_types::{Offset, ProducerId, Timestamp};

/// The state of an idempotent producer, as `DescribeProducers` returns it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerSummary {
    /// The producer.
    pub producer_id: ProducerId,
    /// The producer's latest epoch.
    pub producer_epoch: i16,
    /// The last sequence, -1 if there is none.
    pub last_sequence: i32,
    /// The timestamp of the producer's last batch.
    pub last_timestamp: Timestamp,
    /// The epoch of the coordinator that ended the producer's last transaction, -1 if there is none.
    pub coordinator_epoch: i32,
    /// First offset of the producer's open transaction, -1 if there is none.
    pub current_txn_start: Offset,
}
