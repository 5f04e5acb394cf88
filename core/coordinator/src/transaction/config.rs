//! The limits of a transaction coordinator, and its source of producer ids.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use millrace_pools::{Kind, Owner, Pool, Pools};
use millrace_types::acl::ResourceType;
use millrace_types::{ErrorCode, ProducerId, Timestamp};

use super::request::NamedPartition;

/// Settings of a [`TransactionShard`](super::TransactionShard).
#[derive(Debug, Clone)]
pub struct TransactionConfig {
    /// `transaction.max.timeout.ms`: the longest timeout that a producer may ask for.
    pub max_timeout: Duration,
    /// If set, transactions time out only at multiples of this interval, as by Kafka's periodic check.
    pub timeout_check: Option<Duration>,
    /// `transactional.id.expiration.ms`: how long an id without an open transaction is kept.
    pub id_expiration: Duration,
    /// The maximum size of a record (key plus value) that fits into a batch of `__transaction_state`.
    pub max_record_bytes: usize,
    /// The memory of the ids.
    pub pools: TransactionPools,
    /// The source of owners. Without one, they follow from the names alone.
    pub owners: Option<Arc<dyn Owners>>,
    /// The promotions of adopted topics. Without them, no imported id counts.
    pub promotions: Option<Arc<dyn Promotions>>,
    /// The number of partitions of `__transaction_state`.
    pub shards: i32,
    /// Returns the partition of an id among so many.
    pub shard_of: fn(&str, i32) -> Option<i32>,
}

impl TransactionConfig {
    pub(super) fn owner(&self, kind: ResourceType, name: &str) -> Owner {
        self.owners.as_ref().map_or_else(|| Owner::of_name(name), |owners| owners.owner(kind, name))
    }
}

impl Default for TransactionConfig {
    /// Apache Kafka 4's defaults.
    fn default() -> Self {
        Self {
            max_timeout: Duration::from_secs(900),
            timeout_check: None,
            id_expiration: Duration::from_secs(7 * 24 * 3_600),
            max_record_bytes: 1_000_000,
            pools: TransactionPools::new(&Pools::default(), usize::MAX),
            owners: None,
            promotions: None,
            shards: 1,
            shard_of: |_, _| Some(0),
        }
    }
}

/// The pools that all transaction coordinators of a broker share.
#[derive(Debug, Clone)]
pub struct TransactionPools {
    /// Transactional ids, and the histories of their markers.
    pub ids: Pool,
    /// The partitions of open transactions. With a pool of their own, idle ids stop no running producer.
    pub open: Pool,
    /// Known ids may overdraw `ids` until so many bytes are in use, so that new ids are refused first.
    pub(super) ceiling: usize,
    /// The histories, counted again. They have this much even if the stored ids alone exceed the ceiling.
    pub(super) histories: Pool,
}

impl TransactionPools {
    /// Divides `bytes` among the broker's pools.
    #[must_use]
    pub fn new(pools: &Pools, bytes: usize) -> Self {
        Self {
            ids: pools.get(Kind::Transactions).sized(bytes / 4 * 3),
            open: pools.get(Kind::OpenTransactions).sized(bytes / 16 * 3),
            ceiling: bytes / 16 * 13,
            histories: Pool::new(Kind::Transactions, bytes / 16),
        }
    }
}

/// Names the owners of transactional ids and topics.
pub trait Owners: Debug + Send + Sync {
    /// The owner of the resource `name`.
    fn owner(&self, kind: ResourceType, name: &str) -> Owner;
}

/// Whether an imported id counts (adoption E17).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// No promotion has followed the import, so the source still decides.
    Waiting,
    /// A promotion has carried it.
    Carried,
    /// A promotion has gone without it, so it may be outdated.
    Void,
}

/// Tells what the promotions of adopted topics have carried.
pub trait Promotions: Debug + Send + Sync {
    /// The standing of an id that was read in the metadata epoch `read`, with the partitions of its open transaction.
    fn standing(&self, read: u64, producer: ProducerId, open: &BTreeSet<NamedPartition>) -> Standing;

    /// Whether a promoted topic has followed its source after `time`.
    fn has_copied_since(&self, time: Timestamp) -> bool;
}

/// Hands out producer ids that are unique in the cluster.
pub trait ProducerIdSource: Debug + Send + Sync {
    /// Returns an id that was never returned before.
    ///
    /// # Errors
    /// A code that clients retry, while no id is available.
    fn next_id(&self) -> Result<ProducerId, ErrorCode>;
}
