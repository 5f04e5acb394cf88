//! Identifiers of brokers, topics, partitions and producers.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Position of a record in a partition, counted in records from 0. Negative values are sentinels in the wire protocol.
pub type Offset = i64;

/// Number of a partition's leadership (Raft's term). It grows by at least one with each change of leader. The first
/// leader of a partition has epoch 1 or greater; `-1` on the wire means unknown.
pub type LeaderEpoch = i32;

/// Identity of an idempotent producer (KIP-98).
pub type ProducerId = i64;

/// Counts the broker's process starts on one data directory; it grows by one at each start. It leaps when the directory
/// is restored from a copy: `incarnation = restoration << 20 | starts`.
pub type Incarnation = u64;

/// The bits of an [`Incarnation`] that count the starts.
pub const START_BITS: u32 = 20;

/// The restoration that `incarnation` belongs to: 0 if the directory was never restored, and greater after each time.
/// A process keeps no promise of an earlier restoration.
#[must_use]
pub const fn restoration_of(incarnation: Incarnation) -> u64 {
    incarnation >> START_BITS
}

/// Producer id of a batch whose producer is not idempotent.
pub const NO_PRODUCER_ID: ProducerId = -1;

/// Sequence number of a batch whose producer is not idempotent.
pub const NO_SEQUENCE: i32 = -1;

/// Number of a broker, unique in its cluster, 0 or greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct BrokerId(pub i32);

/// Identity of one data directory, drawn at random when the directory is created. So a broker with a wiped disk is not
/// mistaken for the voter that it was before (KIP-858, KIP-853).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct DirectoryId(pub Uuid);

/// Identity of a topic. It is never reused, not even by a new topic with the same name (KIP-516).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct TopicId(pub Uuid);

/// One partition of a topic. A broker keys its state by this type, never by a topic's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TopicPartition {
    /// The topic.
    pub topic: TopicId,
    /// Number of the partition in its topic, 0 or greater.
    pub partition: i32,
}

impl DirectoryId {
    /// Creates a directory id from `number`. Brokers draw the number at random; tests choose it.
    #[must_use]
    pub const fn from_u128(number: u128) -> Self {
        Self(Uuid::from_u128(number))
    }
}

impl TopicId {
    /// Creates a topic id from `number`; for tests.
    #[must_use]
    pub const fn from_u128(number: u128) -> Self {
        Self(Uuid::from_u128(number))
    }
}

impl TopicPartition {
    /// The partition `partition` of `topic`.
    #[must_use]
    pub const fn new(topic: TopicId, partition: i32) -> Self {
        Self { topic, partition }
    }
}

impl fmt::Display for BrokerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for TopicId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}
