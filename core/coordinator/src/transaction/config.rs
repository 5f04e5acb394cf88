//! The limits of a transaction coordinator, and its source of producer ids.

use std::fmt::Debug;
use std::time::Duration;

use millrace_types::{ErrorCode, ProducerId};

/// Settings of a [`TransactionShard`](super::TransactionShard).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`: the longest timeout that a producer may ask for.
    pub max_timeout: Duration,
    /// `transactional.id.expiration.ms`: how long an id without an open transaction is kept.
    pub id_expiration: Duration,
    /// The maximum size of a record (key plus value) that fits into a batch of `__transaction_state`.
    pub max_record_bytes: usize,
    /// The maximum memory, in bytes, of the transactional ids of one shard. Above it, new ids and partitions are refused.
    pub max_bytes: usize,
    /// The maximum number of pairs of a producer and a partition whose markers one shard remembers.
    pub max_histories: usize,
}

impl Default for TransactionConfig {
    /// Apache Kafka 4's defaults. The memory limit has room for more than 100,000 ids in each partition.
    fn default() -> Self {
        Self {
            max_timeout: Duration::from_secs(900),
            id_expiration: Duration::from_secs(7 * 24 * 3_600),
            max_record_bytes: 1_000_000,
            max_bytes: 64 << 20,
            max_histories: 8_192,
        }
    }
}

/// Hands out producer ids that are unique in the cluster.
pub trait ProducerIdSource: Debug + Send + Sync {
    /// Returns an id that was never returned before.
    ///
    /// # Errors
    /// A code that clients retry, while no id is available.
    fn next_id(&self) -> Result<ProducerId, ErrorCode>;
}
