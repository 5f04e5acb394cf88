//! The broker keys that are defaults for topics. A key set on the topic takes precedence.

use super::key::{Key, Kind, Number, Scope, Unit, Update, optional, range};
use super::topic_keys::{
    ACK_POLICIES, CODECS, GZIP_LEVEL, INDEX_BYTES_MIN, LZ4_LEVEL, NO_UNCLEAN_ELECTION, POLICIES, SEGMENT_BYTES_MIN,
    TIMESTAMP_TYPES, UNCLEAN_RECOVERIES, ZSTD_LEVEL,
};
use super::typed::keys;

const INT: i64 = i32::MAX as i64;

const fn key(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::Broker(Update::ClusterWide), doc)
}

const fn fixed(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::Broker(Update::ReadOnly), doc)
}

const fn int(min: i64, default: i64) -> Kind {
    Kind::Int(Number { default: Some(default), min, max: INT })
}

const fn long(min: i64, default: i64) -> Kind {
    Kind::Long(range(default, min, i64::MAX))
}

const fn long_or_null(min: i64) -> Kind {
    Kind::Long(optional(min, i64::MAX))
}

const fn int_or_null(min: i64) -> Kind {
    Kind::Int(optional(min, INT))
}

keys! {
    /// Every broker key that is a default for topics, sorted by name.
    LOG_KEYS: BrokerKey;

    DEFAULT_ACK_POLICY: String = key("ack.policy", Kind::Text(Some("isr"), ACK_POLICIES),
        "Default of the topic key ack.policy.");
    DEFAULT_COMPRESSION_GZIP_LEVEL: i64 = key("compression.gzip.level", GZIP_LEVEL,
        "Default of the topic key compression.gzip.level.");
    DEFAULT_COMPRESSION_LZ4_LEVEL: i64 = key("compression.lz4.level", LZ4_LEVEL,
        "Default of the topic key compression.lz4.level.");
    DEFAULT_COMPRESSION_TYPE: String = key("compression.type", Kind::Text(Some("producer"), CODECS),
        "Default of the topic key compression.type.");
    DEFAULT_COMPRESSION_ZSTD_LEVEL: i64 = key("compression.zstd.level", ZSTD_LEVEL,
        "Default of the topic key compression.zstd.level.");
    LOG_CLEANER_DELETE_RETENTION_MS: i64 = key("log.cleaner.delete.retention.ms", long(0, 86_400_000),
        "Default of the topic key delete.retention.ms.").unit(Unit::Millis);
    LOG_CLEANER_MAX_COMPACTION_LAG_MS: i64 = key("log.cleaner.max.compaction.lag.ms", long(1, i64::MAX),
        "Default of the topic key max.compaction.lag.ms.").unit(Unit::Millis);
    LOG_CLEANER_MIN_CLEANABLE_RATIO: f64 = key("log.cleaner.min.cleanable.ratio", Kind::Ratio("0.5"),
        "Default of the topic key min.cleanable.dirty.ratio.");
    LOG_CLEANER_MIN_COMPACTION_LAG_MS: i64 = key("log.cleaner.min.compaction.lag.ms", long(0, 0),
        "Default of the topic key min.compaction.lag.ms.").unit(Unit::Millis);
    LOG_CLEANUP_POLICY: Vec<String> = key("log.cleanup.policy", Kind::List("delete", POLICIES),
        "Default of the topic key cleanup.policy.");
    LOG_FLUSH_INTERVAL_MESSAGES: i64 = key("log.flush.interval.messages", long(1, 1),
        "Default of the topic key flush.messages.").unit(Unit::Records);
    LOG_FLUSH_INTERVAL_MS: Option<i64> = key("log.flush.interval.ms", long_or_null(0),
        "Default of the topic key flush.ms; unset for no limit.").unit(Unit::Millis);
    LOG_INDEX_INTERVAL_BYTES: i64 = key("log.index.interval.bytes", int(0, 4096),
        "Default of the topic key index.interval.bytes.").unit(Unit::Bytes);
    LOG_INDEX_SIZE_MAX_BYTES: i64 = key("log.index.size.max.bytes", int(INDEX_BYTES_MIN, 10_485_760),
        "Default of the topic key segment.index.bytes.").unit(Unit::Bytes);
    LOG_LOCAL_RETENTION_BYTES: i64 = key("log.local.retention.bytes", long(-2, -2),
        "Default of the topic key local.retention.bytes.").unit(Unit::Bytes);
    LOG_LOCAL_RETENTION_MS: i64 = key("log.local.retention.ms", long(-2, -2),
        "Default of the topic key local.retention.ms.").unit(Unit::Millis);
    LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS: i64 = key("log.message.timestamp.after.max.ms", long(0, 3_600_000),
        "Default of the topic key message.timestamp.after.max.ms.").unit(Unit::Millis);
    LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS: i64 = key("log.message.timestamp.before.max.ms", long(0, i64::MAX),
        "Default of the topic key message.timestamp.before.max.ms.").unit(Unit::Millis);
    LOG_MESSAGE_TIMESTAMP_TYPE: String = key("log.message.timestamp.type",
        Kind::Text(Some("CreateTime"), TIMESTAMP_TYPES),
        "Default of the topic key message.timestamp.type.");
    LOG_PREALLOCATE: bool = key("log.preallocate", Kind::Boolean(false), "Default of the topic key preallocate.");
    LOG_RETENTION_BYTES: i64 = key("log.retention.bytes", long(i64::MIN, -1),
        "Default of the topic key retention.bytes.").unit(Unit::Bytes);
    LOG_RETENTION_HOURS: i64 = fixed("log.retention.hours", int(-1, 168),
        "Default of the topic key retention.ms, in hours.").unit(Unit::Hours);
    LOG_RETENTION_MINUTES: Option<i64> = fixed("log.retention.minutes", int_or_null(-1),
        "Default of the topic key retention.ms, in minutes; takes precedence over log.retention.hours.")
        .unit(Unit::Minutes);
    LOG_RETENTION_MS: Option<i64> = key("log.retention.ms", long_or_null(-1),
        "Default of the topic key retention.ms; takes precedence over log.retention.minutes and log.retention.hours.")
        .unit(Unit::Millis);
    LOG_ROLL_HOURS: i64 = fixed("log.roll.hours", int(1, 168),
        "Default of the topic key segment.ms, in hours.").unit(Unit::Hours);
    LOG_ROLL_JITTER_HOURS: i64 = fixed("log.roll.jitter.hours", int(0, 0),
        "Default of the topic key segment.jitter.ms, in hours.").unit(Unit::Hours);
    LOG_ROLL_JITTER_MS: Option<i64> = key("log.roll.jitter.ms", long_or_null(0),
        "Default of the topic key segment.jitter.ms; takes precedence over log.roll.jitter.hours.").unit(Unit::Millis);
    LOG_ROLL_MS: Option<i64> = key("log.roll.ms", long_or_null(1),
        "Default of the topic key segment.ms; takes precedence over log.roll.hours.").unit(Unit::Millis);
    LOG_SEGMENT_BYTES: i64 = key("log.segment.bytes", int(SEGMENT_BYTES_MIN, 1_073_741_824),
        "Default of the topic key segment.bytes.").unit(Unit::Bytes);
    LOG_SEGMENT_DELETE_DELAY_MS: i64 = key("log.segment.delete.delay.ms", long(0, 60_000),
        "Default of the topic key file.delete.delay.ms.").unit(Unit::Millis);
    MESSAGE_MAX_BYTES: i64 = key("message.max.bytes", int(0, 1_048_588),
        "Default of the topic key max.message.bytes, with the same upper limit.").unit(Unit::Bytes);
    DEFAULT_MIN_INSYNC_REPLICAS: i64 = key("min.insync.replicas", int(1, 1),
        "Default of the topic key min.insync.replicas.");
    PRODUCER_ID_EXPIRATION_MS: i64 = key("producer.id.expiration.ms", int(1, 86_400_000),
        "How long a partition remembers an idempotent producer that is idle.").unit(Unit::Millis);
    DEFAULT_UNCLEAN_LEADER_ELECTION_ENABLE: bool = key("unclean.leader.election.enable", Kind::Boolean(false),
        "Default of the topic key unclean.leader.election.enable.").only("false", NO_UNCLEAN_ELECTION);
    DEFAULT_UNCLEAN_RECOVERY_STRATEGY: String = key("unclean.recovery.strategy",
        Kind::Text(Some("unanimous"), UNCLEAN_RECOVERIES),
        "Default of the topic key unclean.recovery.strategy.");
}
