//! Typed settings, resolved from the layers of configuration.

use super::key::after;
use super::queue_keys::safe_default;
use super::*;
use crate::name::apps::SCHEMAS;
use crate::name::{CONSUMER_OFFSETS, TRANSACTION_STATE};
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
    pub takes_dead_letters: bool,
    /// The groups in `queue.names`. Only those count that are queues, see [`crate::Image::queues_of`].
    pub queues: Vec<Arc<str>>,
    /// `queue.max.bytes`, unless it is -1.
    pub queue_max_bytes: Option<u64>,
    /// The settings of tiered storage, if the topic has a folder in the store.
    pub tier: Option<Arc<TierSettings>>,
    /// The greatest folder that the topic has given up, or 0.
    pub gone_folder: FolderId,
    /// The writer of the topic's records.
    pub origin: Origin,
    /// The transactions that stay open at the cut, by their producers (rule E17).
    pub carried: Option<std::sync::Arc<[millrace_types::ProducerId]>>,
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
fn millionths(ratio: f64) -> u32 {
    (ratio * 1e6).round() as u32
}

impl TopicSettings {
    /// Whether `cleanup.policy` lets DeleteRecords raise the log start. Only `compact` alone does not.
    #[must_use]
    pub const fn allows_trimming(&self) -> bool {
        self.delete || !self.compact
    }

    /// The settings of a topic without a folder, with these `overrides` on a broker with these `layers`.
    #[must_use]
    pub fn resolve(overrides: &BTreeMap<String, String>, layers: &Layers<'_>) -> Self {
        let long = |key: TopicKey<i64>| layers.of_topic(overrides, key);
        let int = |key| i32::try_from(long(key)).unwrap_or(i32::MAX);
        let text = |key: TopicKey<String>| layers.of_topic(overrides, key);
        let safe = |key: &Key| {
            safe_default(key, overrides, layers).map(str::to_owned).or_else(|| layers.topic_value(overrides, key))
        };
        let policy = CLEANUP_POLICY.parse(safe(CLEANUP_POLICY.key));
        let is_scheduled = text(DELIVERY_MODE) == "scheduled";
        let ahead = long(if is_scheduled { DELIVERY_MAX_DELAY_MS } else { MESSAGE_TIMESTAMP_AFTER_MAX_MS });
        Self {
            compact: policy.iter().any(|one| one == "compact"),
            delete: policy.iter().any(|one| one == "delete"),
            delete_retention_ms: long(DELETE_RETENTION_MS),
            min_compaction_lag_ms: long(MIN_COMPACTION_LAG_MS),
            max_compaction_lag_ms: long(MAX_COMPACTION_LAG_MS),
            min_dirty_millionths: millionths(layers.of_topic(overrides, MIN_CLEANABLE_DIRTY_RATIO)),
            compression: Compression::parse(&text(COMPRESSION_TYPE)),
            gzip_level: int(COMPRESSION_GZIP_LEVEL),
            zstd_level: int(COMPRESSION_ZSTD_LEVEL),
            file_delete_delay_ms: long(FILE_DELETE_DELAY_MS),
            flush_messages: long(FLUSH_MESSAGES),
            flush_ms: long(FLUSH_MS),
            index_interval_bytes: int(INDEX_INTERVAL_BYTES),
            max_message_bytes: int(MAX_MESSAGE_BYTES),
            timestamp_after_max_ms: if ahead < 0 { i64::MAX } else { ahead },
            timestamp_before_max_ms: long(MESSAGE_TIMESTAMP_BEFORE_MAX_MS),
            timestamp_type: TimestampType::parse(&text(MESSAGE_TIMESTAMP_TYPE)),
            min_insync_replicas: int(MIN_INSYNC_REPLICAS),
            ack_policy: AckPolicy::parse(&text(ACK_POLICY)),
            unclean_recovery: UncleanRecovery::parse(&text(UNCLEAN_RECOVERY_STRATEGY)),
            preallocate: layers.of_topic(overrides, PREALLOCATE),
            retention_bytes: RETENTION_BYTES.parse(safe(RETENTION_BYTES.key)).max(-1),
            retention_ms: long(RETENTION_MS).max(-1),
            segment_bytes: layers
                .of_topic(overrides, INTERNAL_SEGMENT_BYTES)
                .and_then(|bytes| i32::try_from(bytes.max(super::topic_keys::SEGMENT_BYTES_MIN)).ok())
                .unwrap_or_else(|| int(SEGMENT_BYTES)),
            segment_index_bytes: int(SEGMENT_INDEX_BYTES),
            segment_jitter_ms: long(SEGMENT_JITTER_MS),
            segment_ms: long(SEGMENT_MS),
            conditional_bytes: layers
                .of_topic(overrides, CONDITIONAL_APPEND_ENABLE)
                .then(|| long(CONDITIONAL_APPEND_MAX_BYTES).unsigned_abs()),
            validation: [
                (CONFLUENT_KEY_SCHEMA_VALIDATION, CONFLUENT_KEY_SUBJECT_NAME_STRATEGY),
                (CONFLUENT_VALUE_SCHEMA_VALIDATION, CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY),
            ]
            .map(|(switch, strategy)| switch.is_true_in(overrides).then(|| Strategy::from_name(&text(strategy)))?),
            is_scheduled,
            takes_dead_letters: TAKES_DEAD_LETTERS.is_true_in(overrides),
            queues: queue_names(overrides),
            queue_max_bytes: u64::try_from(long(QUEUE_MAX_BYTES)).ok(),
            tier: None,
            gone_folder: 0,
            origin: Origin::Own,
            carried: None,
        }
        .bounded(layers)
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
    /// Which brokers may hold witnesses, if the operator has chosen.
    pub witness_placement: Option<WitnessPlacement>,
    /// Milliseconds for which a partition remembers an idle idempotent producer.
    pub producer_expiration_ms: i64,
    /// The maximum number of client connections of the broker.
    pub max_connections: i32,
    /// The maximum number of client connections from one address.
    pub max_connections_per_ip: i32,
    /// The settings of a topic without configuration of its own.
    pub topic: TopicSettings,
    /// The operator's rules for topics.
    pub rules: super::TopicRules,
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

    /// Whether the cluster keeps its own state in the topic `name`. No rule or pool limits such a topic.
    #[must_use]
    pub fn is_of_cluster(&self, name: &str) -> bool {
        crate::name::holds_state(name) || self.is_of_registry(name)
    }

    /// The defaults on a broker with these `layers`.
    #[must_use]
    pub fn resolve(layers: &Layers<'_>) -> Self {
        let int = |key: BrokerKey<i64>| i32::try_from(layers.get(key)).unwrap_or(i32::MAX);
        let short = |key: BrokerKey<i64>| i16::try_from(layers.get(key)).unwrap_or(i16::MAX);
        Self {
            num_partitions: int(NUM_PARTITIONS),
            auto_create_topics: layers.get(AUTO_CREATE_TOPICS_ENABLE),
            delete_topic_enable: layers.get(DELETE_TOPIC_ENABLE),
            offsets_topic_partitions: int(OFFSETS_TOPIC_NUM_PARTITIONS),
            offsets_topic_replication_factor: short(OFFSETS_TOPIC_REPLICATION_FACTOR),
            offsets_topic_segment_bytes: int(OFFSETS_TOPIC_SEGMENT_BYTES),
            transaction_topic_partitions: int(TRANSACTION_STATE_LOG_NUM_PARTITIONS),
            transaction_topic_replication_factor: short(TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
            transaction_topic_segment_bytes: int(TRANSACTION_STATE_LOG_SEGMENT_BYTES),
            transaction_topic_min_in_sync: int(TRANSACTION_STATE_LOG_MIN_ISR),
            schema_registry: layers.get(SCHEMA_REGISTRY_ENABLE) || !layers.get(SCHEMA_REGISTRY_LISTENER).is_empty(),
            replica_lag_max_ms: layers.get(REPLICA_LAG_TIME_MAX_MS),
            move_reserve_bytes: u64::try_from(layers.get(REPLICA_MOVE_RESERVE_BYTES)).ok(),
            adopt_bytes_per_second: layers.get(ADOPT_BYTES_PER_SECOND).map(i64::unsigned_abs),
            witness_placement: layers.get(WITNESS_PLACEMENT).as_deref().map(WitnessPlacement::parse),
            producer_expiration_ms: layers.get(PRODUCER_ID_EXPIRATION_MS),
            max_connections: int(MAX_CONNECTIONS),
            max_connections_per_ip: int(MAX_CONNECTIONS_PER_IP),
            topic: TopicSettings::resolve(&BTreeMap::new(), layers),
            rules: super::TopicRules::parse(&layers.get(super::TOPIC_RULES)).unwrap_or_default(),
        }
    }
}
