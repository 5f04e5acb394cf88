//! Typed settings, resolved from the layers of configuration.

use super::key::{after, list};
use super::layers::Layers;
use crate::name::{CONSUMER_OFFSETS, SCHEMAS, TRANSACTION_STATE};
use millrace_types::schema::Strategy;
use millrace_types::{FolderId, TierSettings};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The settings of a topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicSettings {
    /// Whether old segments are compacted (`cleanup.policy` contains `compact`).
    pub compact: bool,
    /// Whether old segments are deleted by time and size (`cleanup.policy` contains `delete`).
    pub delete: bool,
    /// Milliseconds for which compaction keeps a tombstone or transaction marker after it has first reached it.
    pub delete_retention_ms: i64,
    /// Milliseconds for which a record is not compacted.
    pub min_compaction_lag_ms: i64,
    /// Milliseconds after which a record is compacted, however few others are new.
    pub max_compaction_lag_ms: i64,
    /// The share of new records at which a log is compacted (`min.cleanable.dirty.ratio`), in millionths.
    pub min_dirty_millionths: u32,
    /// Codec of stored batches.
    pub compression: Compression,
    /// Level of gzip; -1 for the default of the codec.
    pub gzip_level: i32,
    /// Level of Zstandard.
    pub zstd_level: i32,
    /// How long a deleted segment's file is kept before it is removed, in milliseconds.
    pub file_delete_delay_ms: i64,
    /// The number of records that triggers a flush. With 1, records are flushed before they are acknowledged.
    pub flush_messages: i64,
    /// Milliseconds for which records may wait for a flush.
    pub flush_ms: i64,
    /// Bytes between two entries of an offset index.
    pub index_interval_bytes: i32,
    /// The largest record batch in bytes.
    pub max_message_bytes: i32,
    /// How far a record's timestamp may be ahead of the broker's clock, in milliseconds.
    pub timestamp_after_max_ms: i64,
    /// How far a record's timestamp may be behind the broker's clock, in milliseconds.
    pub timestamp_before_max_ms: i64,
    /// Source of the timestamps of records.
    pub timestamp_type: TimestampType,
    /// Replicas that must have a record before acks=all is acknowledged.
    pub min_insync_replicas: i32,
    /// Which replicas, beyond `min.insync.replicas`, must have a record before acks=all is acknowledged.
    pub ack_policy: AckPolicy,
    /// How a partition gets a leader when too many replicas may have lost acknowledged records.
    pub unclean_recovery: UncleanRecovery,
    /// Whether the file of a segment is allocated with its full size at once.
    pub preallocate: bool,
    /// The partition size in bytes above which the oldest segments are deleted; -1 for no limit.
    pub retention_bytes: i64,
    /// Milliseconds after which a segment is deleted; -1 for no limit.
    pub retention_ms: i64,
    /// Bytes at which a segment is sealed.
    pub segment_bytes: i32,
    /// The maximum size of a segment's offset index in bytes. The segment is sealed when its index is full.
    pub segment_index_bytes: i32,
    /// Upper limit, in milliseconds, of the random time that is subtracted from `segment_ms`.
    pub segment_jitter_ms: i64,
    /// Milliseconds after which a segment is sealed.
    pub segment_ms: i64,
    /// `conditional.append.max.bytes`, if the topic has `conditional.append.enable`.
    pub conditional_bytes: Option<u64>,
    /// For keys and for values, the strategy of subjects if their schemas are validated.
    pub validation: [Option<Strategy>; 2],
    /// Whether `delivery.mode` is `scheduled`.
    pub is_scheduled: bool,
    /// `errors.deadletterqueue.group.enable`.
    pub takes_letters: bool,
    /// The settings of tiered storage, if the topic has a folder in the store.
    pub tier: Option<Arc<TierSettings>>,
    /// The greatest folder that the topic has given up, or 0.
    pub gone_folder: FolderId,
    /// The writer of the topic's records.
    pub origin: Origin,
}

/// Tells whether a topic was adopted from another cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// The topic was created here.
    #[default]
    Own,
    /// Only the source writes (rule E7).
    Mirror,
    /// The promotion is ordered. Each partition takes writes once it has its cut (rule E11).
    Promoted,
}

/// `compression.type` of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Compression {
    /// Keep the codec that the producer used.
    Producer,
    /// No compression.
    Uncompressed,
    /// gzip.
    Gzip,
    /// Snappy.
    Snappy,
    /// LZ4 frame.
    Lz4,
    /// Zstandard.
    Zstd,
}

/// `ack.policy` of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckPolicy {
    /// All in-sync replicas must have the record.
    InSync,
    /// A majority of the replicas, and at least `min.insync.replicas`, must have the record.
    Quorum,
}

/// `unclean.recovery.strategy` of a topic (KIP-966).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UncleanRecovery {
    /// The election waits for all replicas to answer. The replica with the most records then leads.
    Unanimous,
    /// Like `Unanimous`, but once the partition has had no leader for this many milliseconds, answers from a majority
    /// are enough.
    After(u32),
    /// The partition stays without a leader until an operator intervenes.
    Manual,
}

/// `message.timestamp.type` of a topic (KIP-32).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer's time.
    CreateTime,
    /// The broker's time at the append.
    LogAppendTime,
}

/// `witness.placement`: which brokers hold witnesses. A witness is a voter without records that breaks ties in a
/// partition with an even number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WitnessPlacement {
    /// Only brokers with the role `witness`.
    Dedicated,
    /// Prefer brokers with the role `witness`. If none is free, use any broker without a replica of the partition.
    Any,
}

/// Converts the value of a key that holds a number from 0 to 1.
#[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the value is from 0 to 1")]
fn millionths(ratio: &str) -> u32 {
    (ratio.parse::<f64>().unwrap_or(0.0) * 1e6).round() as u32
}

impl TopicSettings {
    /// The settings of a topic without a folder, with these `overrides` on a broker with these `layers`.
    #[must_use]
    pub fn resolve(overrides: &BTreeMap<String, String>, layers: &Layers<'_>) -> Self {
        let long = |key: &str| layers.topic_number(overrides, key);
        let int = |key: &str| i32::try_from(layers.topic_number(overrides, key)).unwrap_or(i32::MAX);
        let text = |key: &str| layers.topic_value(overrides, key).unwrap_or_default();
        let policy = text("cleanup.policy");
        let is_scheduled = overrides.get("delivery.mode").is_some_and(|mode| mode == "scheduled");
        let ahead = long(if is_scheduled { "delivery.max.delay.ms" } else { "message.timestamp.after.max.ms" });
        Self {
            compact: list(&policy).contains(&"compact"),
            delete: list(&policy).contains(&"delete"),
            delete_retention_ms: long("delete.retention.ms"),
            min_compaction_lag_ms: long("min.compaction.lag.ms"),
            max_compaction_lag_ms: long("max.compaction.lag.ms"),
            min_dirty_millionths: millionths(&text("min.cleanable.dirty.ratio")),
            compression: Compression::parse(&text("compression.type")),
            gzip_level: int("compression.gzip.level"),
            zstd_level: int("compression.zstd.level"),
            file_delete_delay_ms: long("file.delete.delay.ms"),
            flush_messages: long("flush.messages"),
            flush_ms: long("flush.ms"),
            index_interval_bytes: int("index.interval.bytes"),
            max_message_bytes: int("max.message.bytes"),
            timestamp_after_max_ms: if ahead < 0 { i64::MAX } else { ahead },
            timestamp_before_max_ms: long("message.timestamp.before.max.ms"),
            timestamp_type: TimestampType::parse(&text("message.timestamp.type")),
            min_insync_replicas: int("min.insync.replicas"),
            ack_policy: AckPolicy::parse(&text("ack.policy")),
            unclean_recovery: UncleanRecovery::parse(&text("unclean.recovery.strategy")),
            preallocate: text("preallocate") == "true",
            retention_bytes: long("retention.bytes"),
            retention_ms: long("retention.ms").max(-1),
            segment_bytes: int("segment.bytes"),
            segment_index_bytes: int("segment.index.bytes"),
            segment_jitter_ms: long("segment.jitter.ms"),
            segment_ms: long("segment.ms"),
            conditional_bytes: (text("conditional.append.enable") == "true")
                .then(|| long("conditional.append.max.bytes").unsigned_abs()),
            validation: [
                ("confluent.key.schema.validation", "confluent.key.subject.name.strategy"),
                ("confluent.value.schema.validation", "confluent.value.subject.name.strategy"),
            ]
            .map(|(switch, strategy)| {
                overrides.get(switch).filter(|on| *on == "true").and_then(|_| Strategy::from_name(&text(strategy)))
            }),
            is_scheduled,
            takes_letters: overrides.get(super::TAKES_LETTERS).is_some_and(|on| on == "true"),
            tier: None,
            gone_folder: 0,
            origin: Origin::Own,
        }
    }
}

impl Compression {
    /// Parses a configuration value that has already been validated.
    pub(crate) fn parse(text: &str) -> Self {
        match text {
            "uncompressed" => Self::Uncompressed,
            "gzip" => Self::Gzip,
            "snappy" => Self::Snappy,
            "lz4" => Self::Lz4,
            "zstd" => Self::Zstd,
            _ => Self::Producer,
        }
    }
}

impl AckPolicy {
    /// Parses a configuration value that has already been validated.
    fn parse(text: &str) -> Self {
        if text == "quorum" { Self::Quorum } else { Self::InSync }
    }
}

impl UncleanRecovery {
    /// Parses a configuration value that has already been validated.
    fn parse(text: &str) -> Self {
        match after(text) {
            Some(millis) => Self::After(millis),
            None if text == "manual" => Self::Manual,
            None => Self::Unanimous,
        }
    }
}

impl WitnessPlacement {
    /// Parses a configuration value that has already been validated.
    fn parse(text: &str) -> Self {
        if text == "any" { Self::Any } else { Self::Dedicated }
    }
}

impl TimestampType {
    /// Parses a configuration value that has already been validated.
    fn parse(text: &str) -> Self {
        if text == "LogAppendTime" { Self::LogAppendTime } else { Self::CreateTime }
    }
}

/// The broker settings that the metadata core needs, and the settings of a topic without overrides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Defaults {
    /// Default number of partitions of a new topic.
    pub num_partitions: i32,
    /// Whether a Metadata request may create topics.
    pub auto_create_topics: bool,
    /// Whether topics can be deleted.
    pub delete_topic_enable: bool,
    /// Partitions of `__consumer_offsets`.
    pub offsets_topic_partitions: i32,
    /// The replication factor of `__consumer_offsets`. A cluster with a single data broker uses 1 instead.
    pub offsets_topic_replication_factor: i16,
    /// `segment.bytes` of `__consumer_offsets`.
    pub offsets_topic_segment_bytes: i32,
    /// Partitions of `__transaction_state`.
    pub transaction_topic_partitions: i32,
    /// The replication factor of `__transaction_state`. A cluster with a single data broker uses 1 instead.
    pub transaction_topic_replication_factor: i16,
    /// `segment.bytes` of `__transaction_state`.
    pub transaction_topic_segment_bytes: i32,
    /// `min.insync.replicas` of `__transaction_state`.
    pub transaction_topic_min_in_sync: i32,
    /// Whether this broker serves the schema registry.
    pub schema_registry: bool,
    /// Milliseconds by which an in-sync replica may be behind.
    pub replica_lag_max_ms: i64,
    /// The free bytes that new replicas leave on the disk; `None` to choose them by the size of the disk.
    pub move_reserve_bytes: Option<u64>,
    /// The most bytes that the broker fetches from the source of the link in a second.
    pub adopt_bytes_per_second: Option<u64>,
    /// Which brokers may hold witnesses.
    pub witness_placement: WitnessPlacement,
    /// Milliseconds for which a partition remembers an idle idempotent producer.
    pub producer_expiration_ms: i64,
    /// The maximum number of client connections of the broker.
    pub max_connections: i32,
    /// The maximum number of client connections from one address.
    pub max_connections_per_ip: i32,
    /// The settings of a topic without configuration of its own.
    pub topic: TopicSettings,
}

impl Defaults {
    /// The configured replication factor of the internal topic `name`; 0 for any other topic.
    #[must_use]
    pub fn internal_replication_factor(&self, name: &str) -> i16 {
        match name {
            CONSUMER_OFFSETS => self.offsets_topic_replication_factor,
            TRANSACTION_STATE => self.transaction_topic_replication_factor,
            _ if self.is_of_registry(name) => self.offsets_topic_replication_factor,
            _ => 0,
        }
    }

    /// Whether the schema registry owns the topic `name`. While the registry is off, its topic is an ordinary one, which
    /// a mirror or another registry may fill.
    #[must_use]
    pub fn is_of_registry(&self, name: &str) -> bool {
        self.schema_registry && name == SCHEMAS
    }

    /// The defaults on a broker with these `layers`.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>) -> Self {
        let int = |key: &str| i32::try_from(layers.broker_number(key)).unwrap_or(i32::MAX);
        let short = |key: &str| i16::try_from(layers.broker_number(key)).unwrap_or(i16::MAX);
        Self {
            num_partitions: int("num.partitions"),
            auto_create_topics: layers.broker_flag("auto.create.topics.enable"),
            delete_topic_enable: layers.broker_flag("delete.topic.enable"),
            offsets_topic_partitions: int("offsets.topic.num.partitions"),
            offsets_topic_replication_factor: short("offsets.topic.replication.factor"),
            offsets_topic_segment_bytes: int("offsets.topic.segment.bytes"),
            transaction_topic_partitions: int("transaction.state.log.num.partitions"),
            transaction_topic_replication_factor: short("transaction.state.log.replication.factor"),
            transaction_topic_segment_bytes: int("transaction.state.log.segment.bytes"),
            transaction_topic_min_in_sync: int("transaction.state.log.min.isr"),
            schema_registry: layers.broker_flag("schema.registry.enable")
                || layers.broker_value("schema.registry.listener").is_some_and(|address| !address.is_empty()),
            replica_lag_max_ms: layers.broker_number("replica.lag.time.max.ms"),
            move_reserve_bytes: u64::try_from(layers.broker_number("replica.move.reserve.bytes")).ok(),
            adopt_bytes_per_second: layers.broker_value("adopt.bytes.per.second").and_then(|rate| rate.parse().ok()),
            witness_placement: WitnessPlacement::parse(&layers.broker_value("witness.placement").unwrap_or_default()),
            producer_expiration_ms: layers.broker_number("producer.id.expiration.ms"),
            max_connections: int("max.connections"),
            max_connections_per_ip: int("max.connections.per.ip"),
            topic: TopicSettings::resolve(&BTreeMap::new(), layers),
        }
    }
}
