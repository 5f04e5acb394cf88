//! Types of the public interface: partitions, records, offsets and brokers.

pub(crate) mod admin;
pub(crate) mod conditions;
#[cfg(feature = "json")]
mod json;
pub(crate) mod share;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset, Timestamp};

use crate::argument::{IntoBytes, IntoName};

/// A partition of a topic, by the topic's name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TopicPartition {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The partition index, 0 or greater.
    pub partition: i32,
}

impl TopicPartition {
    /// The partition `partition` of `topic`.
    #[must_use]
    pub fn new<Via>(topic: impl IntoName<Via>, partition: i32) -> Self {
        Self { topic: topic.into_name(), partition }
    }
}

impl fmt::Display for TopicPartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

/// A header of a record: a name and a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The name, which need not be unique. In consumed records, invalid UTF-8 is replaced by U+FFFD.
    pub key: Arc<str>,
    /// The value, if there is one.
    pub value: Option<Bytes>,
}

/// A record to produce.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProducerRecord {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The partition. If `None`, the partitioner chooses it.
    pub partition: Option<i32>,
    /// Milliseconds since the Unix epoch. If `None`, the time of `send`.
    pub timestamp: Option<Timestamp>,
    /// The key. Records with the same key go to the same partition.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone in a compacted topic.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<Header>,
}

impl ProducerRecord {
    /// Creates an empty record for `topic`.
    #[must_use]
    pub fn to<Via>(topic: impl IntoName<Via>) -> Self {
        Self { topic: topic.into_name(), partition: None, timestamp: None, key: None, value: None, headers: Vec::new() }
    }

    /// Sets the topic, as for a copy of a consumed record.
    #[must_use]
    pub fn topic<Via>(mut self, topic: impl IntoName<Via>) -> Self {
        self.topic = topic.into_name();
        self
    }

    /// Sets the partition.
    #[must_use]
    pub fn partition(mut self, partition: i32) -> Self {
        self.partition = Some(partition);
        self
    }

    /// Sets the key. It takes text or bytes, owned or [by reference](IntoBytes).
    #[must_use]
    pub fn key<Via>(mut self, key: impl IntoBytes<Via>) -> Self {
        self.key = Some(key.into_field());
        self
    }

    /// Sets the value.
    #[must_use]
    pub fn value<Via>(mut self, value: impl IntoBytes<Via>) -> Self {
        self.value = Some(value.into_field());
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp(mut self, timestamp: Timestamp) -> Self {
        self.timestamp = Some(timestamp);
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn header<KeyVia, ValueVia>(mut self, key: impl IntoName<KeyVia>, value: impl IntoBytes<ValueVia>) -> Self {
        self.headers.push(Header { key: key.into_name(), value: Some(value.into_field()) });
        self
    }
}

/// A copy for the same topic, with the key, value, headers and timestamp. [`ProducerRecord::topic`] sets another topic.
impl From<ConsumerRecord> for ProducerRecord {
    fn from(record: ConsumerRecord) -> Self {
        let ConsumerRecord { topic, timestamp, key, value, headers, .. } = record;
        Self { topic, partition: None, timestamp: (timestamp >= 0).then_some(timestamp), key, value, headers }
    }
}

impl From<&ConsumerRecord> for ProducerRecord {
    fn from(record: &ConsumerRecord) -> Self {
        Self::from(record.clone())
    }
}

/// The record as a consumer would get it at offset 0, for the test of a handler.
impl From<ProducerRecord> for ConsumerRecord {
    fn from(record: ProducerRecord) -> Self {
        let ProducerRecord { topic, partition, timestamp, key, value, headers } = record;
        let partition = partition.unwrap_or(0);
        Self { topic, partition, offset: 0, leader_epoch: -1, timestamp: timestamp.unwrap_or(0), key, value, headers }
    }
}

/// Offset and timestamp of an acknowledged record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordMetadata {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
    /// Offset of the record, or -1 with [`Acks::None`](crate::Acks::None).
    pub offset: Offset,
    /// The record's timestamp in milliseconds, or the broker's append time if the topic has LogAppendTime.
    pub timestamp: Timestamp,
}

/// A consumed record. If its batch is not compressed, its fields share the memory of the fetched buffer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// Name of the topic.
    pub topic: Arc<str>,
    /// The partition index.
    pub partition: i32,
    /// Offset of the record.
    pub offset: Offset,
    /// Leader epoch of its batch, or -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Milliseconds since the Unix epoch.
    pub timestamp: Timestamp,
    /// The key, if there is one.
    pub key: Option<Bytes>,
    /// The value, if there is one.
    pub value: Option<Bytes>,
    /// The headers, in the order in which they were written.
    pub headers: Vec<Header>,
}

impl ConsumerRecord {
    /// Returns the value as text. Invalid UTF-8 is replaced by U+FFFD, and a missing value gives an empty string.
    #[must_use]
    pub fn value_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.value.as_deref().unwrap_or_default())
    }

    /// Returns the key as text, with the same rules as [`Self::value_text`].
    #[must_use]
    pub fn key_text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(self.key.as_deref().unwrap_or_default())
    }

    /// Returns the value of the last header with this name.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.headers.iter().rfind(|header| *header.key == *name)?.value.as_deref()
    }

    /// Returns the value of the last header with this name, if it is UTF-8.
    #[must_use]
    pub fn header_text(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.header(name)?).ok()
    }
}

/// A committed offset: the offset of the next record to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffsetAndMetadata {
    /// Offset of the next record to read.
    pub offset: Offset,
    /// Leader epoch of the previous record, or -1 if unknown (KIP-320).
    pub leader_epoch: LeaderEpoch,
    /// Text that the application stores with the offset.
    pub metadata: String,
}

impl From<Offset> for OffsetAndMetadata {
    fn from(offset: Offset) -> Self {
        Self { offset, leader_epoch: -1, metadata: String::new() }
    }
}

/// Offsets of a consumer group that a producer commits as part of a transaction.
///
/// The value from [`Consumer::group_offsets`](crate::Consumer::group_offsets) also identifies the group member. The
/// coordinator refuses the offsets if that member has meanwhile lost its partitions (KIP-447).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupOffsets {
    /// For each partition, the offset of the next record to read.
    pub offsets: BTreeMap<TopicPartition, OffsetAndMetadata>,
    pub(crate) group_id: String,
    /// The member's generation or member epoch, or -1 without a member.
    pub(crate) generation: i32,
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    /// The ids of the topics in which the records were read.
    pub(crate) topic_ids: BTreeMap<Arc<str>, uuid::Uuid>,
}

impl GroupOffsets {
    /// Offsets that belong to no member, as for a consumer with manually assigned partitions.
    #[must_use]
    pub fn new(group_id: impl Into<String>, offsets: BTreeMap<TopicPartition, OffsetAndMetadata>) -> Self {
        let group_id = group_id.into();
        let member_id = String::new();
        let topic_ids = BTreeMap::new();
        Self { offsets, group_id, generation: -1, member_id, instance_id: None, topic_ids }
    }

    /// The id of the group member that has read the records. It is empty if the offsets belong to no member.
    #[must_use]
    pub fn member_id(&self) -> &str {
        &self.member_id
    }

    /// The member's generation or member epoch, or -1 without a member.
    #[must_use]
    pub const fn generation(&self) -> i32 {
        self.generation
    }
}

/// Specifies which offset of a partition to look up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The log start offset.
    Earliest,
    /// The high watermark, or the last stable offset with
    /// [`Isolation::ReadCommitted`](crate::Isolation::ReadCommitted).
    Latest,
    /// The first record with this timestamp or a later one, in milliseconds since the Unix epoch.
    Timestamp(Timestamp),
    /// The record with the greatest timestamp (KIP-734).
    MaxTimestamp,
}

impl OffsetSpec {
    /// The corresponding timestamp in a ListOffsets request.
    #[must_use]
    pub const fn wire(self) -> i64 {
        match self {
            Self::Earliest => -2,
            Self::Latest => -1,
            Self::Timestamp(timestamp) => timestamp,
            Self::MaxTimestamp => -3,
        }
    }
}

/// The result of a lookup by [`OffsetSpec`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundOffset {
    /// The offset, or -1 if no record matches.
    pub offset: Offset,
    /// Timestamp of the record in milliseconds, or -1 if unknown.
    pub timestamp: Timestamp,
    /// Leader epoch of the record, or -1 if unknown.
    pub leader_epoch: LeaderEpoch,
}

/// A broker of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broker {
    /// The broker's id.
    pub id: i32,
    /// The broker's advertised host.
    pub host: String,
    /// The broker's advertised port.
    pub port: u16,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
}

/// Description of a partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionDescription {
    /// The partition index.
    pub partition: i32,
    /// Broker id of the leader, or -1 if there is none.
    pub leader: i32,
    /// The leader epoch, or -1 if unknown.
    pub leader_epoch: LeaderEpoch,
    /// Broker ids of all replicas.
    pub replicas: Vec<i32>,
    /// Broker ids of the in-sync replicas.
    pub in_sync: Vec<i32>,
}
