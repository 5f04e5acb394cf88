//! The keys that can be set on a topic.

use millrace_types::schema::Strategy;

use super::key::{Key, Kind, Number, Scope, Unit, Valid, optional, range};
use super::log_keys::*;
use super::typed::{keys, of};

const INT: i64 = i32::MAX as i64;

const fn key(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::Topic, doc)
}

const fn long(min: i64, default: i64) -> Kind {
    Kind::Long(range(default, min, i64::MAX))
}

const fn int(min: i64, default: i64) -> Kind {
    Kind::Int(Number { default: Some(default), min, max: INT })
}

/// The values of `compression.type`. `producer` keeps the codec that the producer used.
pub(super) const CODECS: Valid = Valid::OneOf(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]);
/// The sources of a record's timestamp.
pub(super) const TIMESTAMP_TYPES: Valid = Valid::OneOf(&["CreateTime", "LogAppendTime"]);
/// The cleanup policies.
pub(super) const POLICIES: Valid = Valid::OneOf(&["delete", "compact"]);
/// The minimum of `segment.bytes`. It equals the minimum of `log.segment.initial.bytes`, the initial size of a segment
/// file.
pub(super) const SEGMENT_BYTES_MIN: i64 = 4096;
/// The smallest offset index, as in Kafka.
pub(super) const INDEX_BYTES_MIN: i64 = 4;

/// The acknowledgement policies.
pub(super) const ACK_POLICIES: Valid = Valid::OneOf(&["isr", "quorum"]);
/// The strategies for electing a leader when too many replicas may have lost acknowledged records.
pub(super) const UNCLEAN_RECOVERIES: Valid = Valid::OneOfOrAfter(&["unanimous", "manual"]);

/// The level of gzip; -1 for the default of the library.
pub(super) const GZIP_LEVEL: Kind = Kind::IntOrDefault(Number { default: Some(-1), min: 1, max: 9 });
/// The level of Zstandard.
pub(super) const ZSTD_LEVEL: Kind = Kind::Int(Number { default: Some(3), min: -131_072, max: 22 });

/// The level of LZ4, with Kafka's default.
pub(super) const LZ4_LEVEL: Kind = Kind::Int(Number { default: Some(9), min: 1, max: 17 });

/// Why `unclean.leader.election.enable` cannot be true, and what to set instead.
pub(super) const NO_UNCLEAN_ELECTION: &str = "a replica that may lack acknowledged records is never elected \
     automatically; unclean.recovery.strategy=after:60000 gives up the records of lost replicas after 60 s without a leader";

const STRATEGY: Kind = Kind::Text(Some(Strategy::NAMES[0]), Valid::OneOf(&Strategy::NAMES));

const THROTTLED: &str = "Replicas whose moves the throttled rate of their broker limits.";

keys! {
    /// Every key of a topic, sorted by name.
    TOPIC_KEYS: TopicKey;

    ACK_POLICY: String = key("ack.policy", Kind::Text(Some("isr"), ACK_POLICIES),
        "Which replicas must have a record before acks=all is acknowledged, besides a majority and min.insync.replicas: \
         'isr' for all in-sync replicas, as in Kafka, 'quorum' for no others, so that the slowest replica does not matter.")
        .synonyms(&[of(DEFAULT_ACK_POLICY)]);
    CLEANUP_POLICY: Vec<String> = key("cleanup.policy", Kind::List("delete", POLICIES),
        "What happens to old segments: 'delete' deletes them by time and size, 'compact' keeps the last record of each \
         key, and 'compact,delete' does both. An empty value keeps everything.").synonyms(&[of(LOG_CLEANUP_POLICY)]);
    COMPRESSION_GZIP_LEVEL: i64 = key("compression.gzip.level", GZIP_LEVEL,
        "Level of gzip, used when compression.type is gzip and the producer has sent another codec; -1 for the default of \
         the codec.").synonyms(&[of(DEFAULT_COMPRESSION_GZIP_LEVEL)]);
    COMPRESSION_LZ4_LEVEL: i64 = key("compression.lz4.level", LZ4_LEVEL,
        "Level of LZ4. The broker supports the default only: another level is refused if compression.type is lz4, and has \
         no effect otherwise.").synonyms(&[of(DEFAULT_COMPRESSION_LZ4_LEVEL)]);
    COMPRESSION_TYPE: String = key("compression.type", Kind::Text(Some("producer"), CODECS),
        "Codec of stored batches: the name of a codec, 'uncompressed', or 'producer' to keep the codec of the producer.")
        .synonyms(&[of(DEFAULT_COMPRESSION_TYPE)]);
    COMPRESSION_ZSTD_LEVEL: i64 = key("compression.zstd.level", ZSTD_LEVEL,
        "Level of Zstandard, used when compression.type is zstd and the producer has sent another codec. At most 19, \
         or 9 with a memory budget below 2 GiB, unless the broker's default is higher.")
        .synonyms(&[of(DEFAULT_COMPRESSION_ZSTD_LEVEL)]);
    CONDITIONAL_APPEND_ENABLE: bool = key("conditional.append.enable", Kind::Boolean(false),
        "Whether the leader checks the conditions in record headers, such as millrace.expected.offset. With \
         cleanup.policy=compact, each partition is then a key-value store with locks. The topic takes no transactions.");
    CONDITIONAL_APPEND_MAX_BYTES: i64 = key("conditional.append.max.bytes",
        long(0, super::DEFAULT_KEY_BYTES.cast_signed()),
        "Memory for the keys of one replica of a topic with conditional.append.enable. A key counts 96 bytes and 1.25 \
         times its length, in a compacted topic with its value. 0 keeps no keys, so that only offsets can be expected.")
        .unit(Unit::Bytes);
    CONFLUENT_KEY_SCHEMA_VALIDATION: bool = key("confluent.key.schema.validation", Kind::Boolean(false),
        "Whether the leader refuses a batch unless each key is null, or names a schema that is registered under its \
         subject. It needs the schema registry.");
    CONFLUENT_KEY_SUBJECT_NAME_STRATEGY: String = key("confluent.key.subject.name.strategy", STRATEGY,
        "How confluent.key.schema.validation derives the subject: TOPIC-key, the full name of the record, or TOPIC- \
         and that name.");
    CONFLUENT_VALUE_SCHEMA_VALIDATION: bool = key("confluent.value.schema.validation", Kind::Boolean(false),
        "Whether the leader refuses a batch unless each value is null, or names a schema that is registered under its \
         subject. It needs the schema registry.");
    CONFLUENT_VALUE_SUBJECT_NAME_STRATEGY: String = key("confluent.value.subject.name.strategy", STRATEGY,
        "How confluent.value.schema.validation derives the subject: TOPIC-value, the full name of the record, or TOPIC- \
         and that name.");
    DELETE_RETENTION_MS: i64 = key("delete.retention.ms", long(0, 86_400_000),
        "How long a compacted topic keeps the tombstones of deleted keys; without effect on others.")
        .unit(Unit::Millis).synonyms(&[of(LOG_CLEANER_DELETE_RETENTION_MS)]);
    DELIVERY_MAX_DELAY_MS: i64 = key("delivery.max.delay.ms", long(-1, 604_800_000),
        "How far ahead a timestamp may be in a scheduled topic, in place of message.timestamp.after.max.ms; -1 for no \
         limit.").unit(Unit::Millis);
    DELIVERY_MODE: String = key("delivery.mode",
        Kind::Text(Some("immediate"), Valid::OneOf(&["immediate", "scheduled"])),
        "With scheduled, no consumer gets a record before the time of its timestamp.");
    TAKES_DEAD_LETTERS: bool = key("errors.deadletterqueue.group.enable", Kind::Boolean(false),
        "Whether share groups may write dead letters to the topic.");
    FILE_DELETE_DELAY_MS: i64 = key("file.delete.delay.ms", long(0, 60_000),
        "How long the file of a segment stays on the disk after the segment was deleted. At most a minute, or \
         log.segment.delete.delay.ms if that is more.").unit(Unit::Millis)
        .synonyms(&[of(LOG_SEGMENT_DELETE_DELAY_MS)]);
    FLUSH_MESSAGES: i64 = key("flush.messages", long(1, 1),
        "Number of records after which the log is flushed to the disk. With 1, the default unlike in Kafka, records are \
         acknowledged after the flush. With a larger value they are acknowledged from the page cache and flushed later.")
        .unit(Unit::Records).synonyms(&[of(LOG_FLUSH_INTERVAL_MESSAGES)]);
    FLUSH_MS: i64 = key("flush.ms", long(0, i64::MAX),
        "How long records may wait for a flush when flush.messages is greater than 1.").unit(Unit::Millis)
        .synonyms(&[of(LOG_FLUSH_INTERVAL_MS)]);
    FOLLOWER_REPLICATION_THROTTLED_REPLICAS: Vec<String> = key("follower.replication.throttled.replicas",
        Kind::List("", Valid::Replicas),
        THROTTLED);
    INDEX_INTERVAL_BYTES: i64 = key("index.interval.bytes", int(0, 4096),
        "Bytes of batches between two entries of a segment's offset index. It is kept between 4 KiB and 1 MiB, \
         unless log.index.interval.bytes is outside that range. A segment.index.bytes of up to 4 KiB allows less. \
         At 16,384 entries, the older ones are thinned.").unit(Unit::Bytes)
        .synonyms(&[of(LOG_INDEX_INTERVAL_BYTES)]);
    INTERNAL_SEGMENT_BYTES: Option<i64> = key("internal.segment.bytes", Kind::Int(optional(1, INT)),
        "Replaces segment.bytes. Tests for Kafka 4 get small segments by it. A value below 4096 counts as 4096.")
        .unit(Unit::Bytes);
    LEADER_REPLICATION_THROTTLED_REPLICAS: Vec<String> = key("leader.replication.throttled.replicas",
        Kind::List("", Valid::Replicas),
        THROTTLED);
    LOCAL_RETENTION_BYTES: i64 = key("local.retention.bytes", long(-2, -2),
        "Local size of a partition with remote.storage.enable above which uploaded segments leave the disk; -2 for \
         retention.bytes, -1 for no limit.").unit(Unit::Bytes).synonyms(&[of(LOG_LOCAL_RETENTION_BYTES)]);
    LOCAL_RETENTION_MS: i64 = key("local.retention.ms", long(-2, -2),
        "Age at which an uploaded segment of a topic with remote.storage.enable leaves the disk; -2 for retention.ms, \
         -1 for no limit.").unit(Unit::Millis).synonyms(&[of(LOG_LOCAL_RETENTION_MS)]);
    MAX_COMPACTION_LAG_MS: i64 = key("max.compaction.lag.ms", long(1, i64::MAX),
        "How long a record of a compacted topic may stay uncompacted; without effect on others.").unit(Unit::Millis)
        .synonyms(&[of(LOG_CLEANER_MAX_COMPACTION_LAG_MS)]);
    MAX_DECOMPRESSED_MESSAGE_BYTES: i64 = key("max.decompressed.message.bytes", int(1, 2_147_483_639),
        "The largest record after decompression. Only the default is accepted, which sets no limit.").unit(Unit::Bytes)
        .only("2147483639", "single records have no limit; max.message.bytes limits the compressed batch");
    MAX_MESSAGE_BYTES: i64 = key("max.message.bytes", int(0, 1_048_588),
        "The largest record batch, after compression. Never more than 104857600, the limit of messages between brokers.")
        .unit(Unit::Bytes).synonyms(&[of(MESSAGE_MAX_BYTES)]);
    MESSAGE_TIMESTAMP_AFTER_MAX_MS: i64 = key("message.timestamp.after.max.ms", long(0, 3_600_000),
        "How far a record's timestamp may be after the broker's clock, with CreateTime.").unit(Unit::Millis)
        .synonyms(&[of(LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS)]);
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS: i64 = key("message.timestamp.before.max.ms", long(0, i64::MAX),
        "How far a record's timestamp may be before the broker's clock, with CreateTime.").unit(Unit::Millis)
        .synonyms(&[of(LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS)]);
    MESSAGE_TIMESTAMP_TYPE: String = key("message.timestamp.type", Kind::Text(Some("CreateTime"), TIMESTAMP_TYPES),
        "Source of the timestamps of records: the producer (CreateTime), or the broker at the append (LogAppendTime).")
        .synonyms(&[of(LOG_MESSAGE_TIMESTAMP_TYPE)]);
    MIN_CLEANABLE_DIRTY_RATIO: f64 = key("min.cleanable.dirty.ratio", Kind::Ratio("0.5"),
        "Share of new records in the log of a compacted topic above which it is compacted; without effect on others.")
        .synonyms(&[of(LOG_CLEANER_MIN_CLEANABLE_RATIO)]);
    MIN_COMPACTION_LAG_MS: i64 = key("min.compaction.lag.ms", long(0, 0),
        "How long a record of a compacted topic stays uncompacted at least; without effect on others.")
        .unit(Unit::Millis).synonyms(&[of(LOG_CLEANER_MIN_COMPACTION_LAG_MS)]);
    MIN_INSYNC_REPLICAS: i64 = key("min.insync.replicas", int(1, 1),
        "How many replicas must have a record before acks=all is acknowledged; limited by the number of replicas.")
        .synonyms(&[of(DEFAULT_MIN_INSYNC_REPLICAS)]);
    PREALLOCATE: bool = key("preallocate", Kind::Boolean(false),
        "Whether the file of a segment is allocated with its full size at once; otherwise it grows in steps, from \
         log.segment.initial.bytes on. True has an effect only if log.preallocate is true too.")
        .synonyms(&[of(LOG_PREALLOCATE)]);
    QUEUE_GUARD_ENABLE: bool = key("queue.guard.enable", Kind::Boolean(true),
        "Whether the topic refuses changes that would drop jobs of a queue or break their order. False forces them.");
    QUEUE_MAX_BYTES: i64 = key("queue.max.bytes", long(-1, -1),
        "Size of a partition from its oldest unfinished job on, above which producers are refused; -1 for \
         retention.bytes but at least 1 GiB, or for 10 GiB without that limit.").unit(Unit::Bytes);
    QUEUE_NAMES: Vec<String> = key("queue.names", Kind::List("", Valid::Any),
        "The queues whose jobs the topic holds, so that retention spares unfinished ones. Commas, blanks and percent \
         signs in a name are percent-encoded. The brokers maintain the key, which is derived until a client sets it.");
    REMOTE_COPY_LAG_BYTES: i64 = key("remote.copy.lag.bytes", long(-1, -1),
        "Has no effect, because remote.copy.lag.ms is 0.").unit(Unit::Bytes);
    REMOTE_COPY_LAG_MS: i64 = key("remote.copy.lag.ms", long(-1, 0),
        "How long a sealed segment waits before it is copied to the remote store.").unit(Unit::Millis)
        .only("0", "a segment is copied as soon as it is sealed; remote.segment.ms decides when that is");
    REMOTE_LOG_COPY_DISABLE: bool = key("remote.log.copy.disable", Kind::Boolean(false),
        "Whether the topic stops copying segments to the remote store. This also stops the backup of its records.");
    REMOTE_LOG_DELETE_ON_DISABLE: bool = key("remote.log.delete.on.disable", Kind::Boolean(false),
        "Must be true to switch remote.storage.enable off, which deletes the topic's records in the remote store.");
    REMOTE_SEGMENT_MS: i64 = key("remote.segment.ms", long(1, 3_600_000),
        "Age at which a segment of a topic with remote.storage.enable is sealed and uploaded, even if the topic is idle.")
        .unit(Unit::Millis);
    REMOTE_STORAGE_ENABLE: bool = key("remote.storage.enable", Kind::Boolean(false),
        "Whether sealed segments are copied to the remote store.");
    RETENTION_BYTES: i64 = key("retention.bytes", long(i64::MIN, -1),
        "Size of a partition above which its oldest segments are deleted; -1 or less for no limit.").unit(Unit::Bytes)
        .synonyms(&[of(LOG_RETENTION_BYTES)]);
    RETENTION_MS: i64 = key("retention.ms", long(-1, 604_800_000),
        "Age of the newest record in a segment after which the segment is deleted; -1 for no limit.")
        .unit(Unit::Millis)
        .synonyms(&[of(LOG_RETENTION_MS), of(LOG_RETENTION_MINUTES).times(60_000), of(LOG_RETENTION_HOURS).times(3_600_000)]);
    SEGMENT_BYTES: i64 = key("segment.bytes", int(SEGMENT_BYTES_MIN, 1_073_741_824),
        "Size at which a segment is sealed and the next one begins. A topic with remote.storage.enable inherits at \
         most 134217728.").unit(Unit::Bytes).synonyms(&[of(LOG_SEGMENT_BYTES)]);
    SEGMENT_INDEX_BYTES: i64 = key("segment.index.bytes", int(INDEX_BYTES_MIN, 10_485_760),
        "Size of a segment's offset index, with 8 bytes for each entry as in Kafka, at which the segment is sealed and the \
         next one begins.").unit(Unit::Bytes).synonyms(&[of(LOG_INDEX_SIZE_MAX_BYTES)]);
    SEGMENT_JITTER_MS: i64 = key("segment.jitter.ms", long(0, 0),
        "Upper limit of a random time that is subtracted from segment.ms, so that many partitions do not begin segments at once.")
        .unit(Unit::Millis).synonyms(&[of(LOG_ROLL_JITTER_MS), of(LOG_ROLL_JITTER_HOURS).times(3_600_000)]);
    SEGMENT_MS: i64 = key("segment.ms", long(1, 604_800_000),
        "Age at which a segment is sealed although it is not full, so that retention can delete it.")
        .unit(Unit::Millis).synonyms(&[of(LOG_ROLL_MS), of(LOG_ROLL_HOURS).times(3_600_000)]);
    UNCLEAN_LEADER_ELECTION_ENABLE: bool = key("unclean.leader.election.enable", Kind::Boolean(false),
        "Whether a replica that may lack acknowledged records can be elected automatically.")
        .synonyms(&[of(DEFAULT_UNCLEAN_LEADER_ELECTION_ENABLE)]).only("false", NO_UNCLEAN_ELECTION);
    UNCLEAN_RECOVERY_STRATEGY: String = key("unclean.recovery.strategy",
        Kind::Text(Some("unanimous"), UNCLEAN_RECOVERIES),
        "How a partition gets a leader when too many replicas may have lost acknowledged records for a normal election. \
         'unanimous': when all replicas answer, the one with the most records leads. 'after:60000': the same, but after 60 s \
         without a leader a majority is enough, and records that only the other replicas have are lost. 'manual': an operator \
         decides (millrace partition force), or enough replicas return that have lost nothing. 'after:0' also gives \
         up corrupt records that no replica has.")
        .synonyms(&[of(DEFAULT_UNCLEAN_RECOVERY_STRATEGY)]);
}
