//! Per-group configuration keys (KIP-848, KIP-932, KIP-1071).
//!
//! The `consumer.*` keys apply to groups with the consumer protocol. In a classic group, the members choose the
//! timeouts, as in Kafka. The `share.*` keys apply to share groups, and the `streams.*` keys to streams groups.

use std::collections::BTreeMap;

use super::broker_keys::*;
use super::key::{ConfigError, Key, Kind, Scope, Synonym, Unit, Valid, range};
use super::layers::Layers;
use super::typed::{BrokerKey, GroupKey, keys, of};

const OFFLOAD: &str = "Has no effect: the coordinator computes assignments on its own thread.";

const WARM_UP: &str = "Has no effect: a streams group has no warm-up tasks.";

const fn key(name: &'static str, kind: Kind, doc: &'static str) -> Key {
    Key::new(name, kind, Scope::Group, doc)
}

/// Defines a group key in milliseconds. `bounds` is `[default, minimum, maximum]`, with Kafka's values. `synonym` names
/// the Kafka broker key that supplies the default.
const fn millis(name: &'static str, bounds: [i64; 3], synonym: &'static [Synonym], doc: &'static str) -> Key {
    key(name, Kind::Int(range(bounds[0], bounds[1], bounds[2])), doc).unit(Unit::Millis).synonyms(synonym)
}

const fn count(name: &'static str, bounds: [i64; 3], synonym: &'static [Synonym], doc: &'static str) -> Key {
    key(name, Kind::Int(range(bounds[0], bounds[1], bounds[2])), doc).synonyms(synonym)
}

/// A broker key that only Kafka has. DescribeConfigs lists the default under its name.
const fn of_kafka(name: &'static str) -> Synonym {
    Synonym { name, key: None, factor: 1 }
}

const INT: i64 = i32::MAX as i64;
const ASSIGNMENT: [i64; 3] = [1_000, 0, 15_000];

keys! {
    /// Every key of a group, sorted by name.
    GROUP_KEYS: GroupKey;

    CONSUMER_ASSIGNMENT_INTERVAL_MS: i64 = millis("consumer.assignment.interval.ms",
        [1_000, 0, INT], &[of(GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS)],
        "Shortest time between two assignments of a consumer group.");
    CONSUMER_ASSIGNOR_OFFLOAD_ENABLE: bool = key("consumer.assignor.offload.enable", Kind::Boolean(true), OFFLOAD);
    CONSUMER_HEARTBEAT_INTERVAL_MS: i64 = millis("consumer.heartbeat.interval.ms",
        [5_000, 1, INT], &[of(GROUP_CONSUMER_HEARTBEAT_INTERVAL_MS)],
        "Interval at which members of a consumer group send heartbeats.");
    CONSUMER_SESSION_TIMEOUT_MS: i64 = millis("consumer.session.timeout.ms",
        [45_000, 1, INT], &[of(GROUP_CONSUMER_SESSION_TIMEOUT_MS)],
        "Time without a heartbeat after which a member is removed from a consumer group.");
    DEAD_LETTER_USER: String = key("errors.deadletterqueue.configured.by", Kind::Text(Some(""), Valid::Any),
        "The user and the address whose ACLs apply to the group's dead letters. The broker sets it with each change of \
         their keys, and only a super user can name somebody else.");
    DEAD_LETTER_COPY: bool = key("errors.deadletterqueue.copy.record.enable", Kind::Boolean(false),
        "Whether a dead letter has the key, the value and the headers of its record.");
    DEAD_LETTER_TOPIC: String = key("errors.deadletterqueue.topic.name", Kind::Text(Some(""), Valid::Any),
        "The topic that gets a dead letter for each record that a share group rejects or gives up; empty for none.");
    SHARE_ASSIGNMENT_INTERVAL_MS: i64 = millis("share.assignment.interval.ms",
        ASSIGNMENT, &[of_kafka("group.share.assignment.interval.ms")],
        "Has no effect: a share group is assigned as soon as it changes.");
    SHARE_ASSIGNOR_OFFLOAD_ENABLE: bool = key("share.assignor.offload.enable", Kind::Boolean(true), OFFLOAD);
    SHARE_AUTO_OFFSET_RESET: String = key("share.auto.offset.reset",
        Kind::Text(Some("latest"), Valid::OneOfOrDuration(&["earliest", "latest"])),
        "Where a share group begins to read a partition.");
    SHARE_DELIVERY_COUNT_LIMIT: i64 = count("share.delivery.count.limit",
        [5, 1, 10_000], &[of(GROUP_SHARE_DELIVERY_COUNT_LIMIT)],
        "How many times a record may be delivered to a share group. Only a queue may leave the brokers' bounds.");
    SHARE_GUARD_ENABLE: bool = key("share.guard.enable", Kind::Boolean(true),
        "Whether a queue refuses changes of its group that would drop jobs or break their order. False forces them.");
    SHARE_HEARTBEAT_INTERVAL_MS: i64 = millis("share.heartbeat.interval.ms",
        [5_000, 1, INT], &[of(GROUP_SHARE_HEARTBEAT_INTERVAL_MS)],
        "Interval at which members of a share group send heartbeats.");
    SHARE_ISOLATION_LEVEL: String = key("share.isolation.level",
        Kind::Text(Some("read_uncommitted"), Valid::OneOf(&["read_committed", "read_uncommitted"])),
        "Which records a share group reads.");
    SHARE_ORDERING: String = key("share.ordering", Kind::Text(Some("none"), Valid::OneOf(&["none", "key"])),
        "With key, a share group gets a record only when all earlier ones of its key in the partition are finished.");
    SHARE_PARTITION_MAX_RECORD_LOCKS: i64 = count("share.partition.max.record.locks",
        [2_000, 100, 10_000], &[of(GROUP_SHARE_PARTITION_MAX_RECORD_LOCKS)],
        "The most records of a partition that a share group may lock.");
    SHARE_RECORD_LOCK_DURATION_MS: i64 = millis("share.record.lock.duration.ms",
        [30_000, 1_000, INT], &[of(GROUP_SHARE_RECORD_LOCK_DURATION_MS)],
        "How long a member of a share group may lock a record. In a queue, it counts from the last heartbeat, and may \
         leave the brokers' bounds.");
    SHARE_RENEW_ACKNOWLEDGE_ENABLE: bool = key("share.renew.acknowledge.enable", Kind::Boolean(true),
        "Whether a member of a share group may renew the lock of a record.");
    SHARE_RETRY_BACKOFF_MAX_MS: i64 = millis("share.retry.backoff.max.ms", [300_000, 0, INT], &[],
        "The pause between two deliveries of a record stops doubling here.");
    SHARE_RETRY_BACKOFF_MS: i64 = millis("share.retry.backoff.ms", [0, 0, INT], &[],
        "The pause after a record's first failed delivery to a share group. It doubles with each further one.");
    SHARE_SESSION_TIMEOUT_MS: i64 = millis("share.session.timeout.ms",
        [45_000, 1, INT], &[of(GROUP_SHARE_SESSION_TIMEOUT_MS)],
        "Time without a heartbeat after which a member is removed from a share group.");
    SHARE_TOPICS: Vec<String> = key("share.topics", Kind::List("", Valid::Any),
        "The topics of a queue, including deleted ones. The brokers add the names.");
    SHARE_WORKER_CONCURRENCY: i64 = count("share.worker.concurrency", [1, 1, 10_000], &[],
        "How many jobs a worker of a queue may hold, however slow it is. Raise it if one consumer feeds many threads.");
    SHARE_WORKER_MAX_JOBS: i64 = count("share.worker.max.jobs", [INT, 1, INT], &[],
        "How many jobs a share consumer of a queue may hold, however fast it is. With 1, no job waits in its buffer.");
    SHARE_WORKER_MAX_LOCK_MS: i64 = millis("share.worker.max.lock.ms", [21_600_000, 1_000, INT], &[],
        "How long the heartbeats of a queue's worker keep the lock of a job at most.");
    STREAMS_ACCEPTABLE_RECOVERY_LAG: i64 = key("streams.acceptable.recovery.lag",
        Kind::Long(range(10_000, 0, i64::MAX)), WARM_UP);
    STREAMS_ASSIGNMENT_INTERVAL_MS: i64 = millis("streams.assignment.interval.ms",
        [1_000, 0, INT], &[of(GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS)],
        "Shortest time between two assignments of a streams group.");
    STREAMS_ASSIGNOR_NAME: String = key("streams.assignor.name", Kind::Text(Some("sticky"), Valid::OneOf(&["sticky"])),
        "The assignor of a streams group.").synonyms(&[of_kafka("group.streams.assignors")]);
    STREAMS_ASSIGNOR_OFFLOAD_ENABLE: bool = key("streams.assignor.offload.enable", Kind::Boolean(true), OFFLOAD);
    STREAMS_HEARTBEAT_INTERVAL_MS: i64 = millis("streams.heartbeat.interval.ms",
        [5_000, 1, INT], &[of(GROUP_STREAMS_HEARTBEAT_INTERVAL_MS)],
        "Interval at which members of a streams group send heartbeats.");
    STREAMS_INITIAL_REBALANCE_DELAY_MS: i64 = millis("streams.initial.rebalance.delay.ms",
        [3_000, 0, INT], &[of(GROUP_STREAMS_INITIAL_REBALANCE_DELAY_MS)],
        "How long the first assignment of a streams group waits for more members.");
    STREAMS_NUM_STANDBY_REPLICAS: i64 = count("streams.num.standby.replicas",
        [0, 0, INT], &[of(GROUP_STREAMS_NUM_STANDBY_REPLICAS)],
        "Number of standby copies of each task with state in a streams group.");
    STREAMS_NUM_WARMUP_REPLICAS: i64 = count("streams.num.warmup.replicas", [2, 0, 20], &[], WARM_UP);
    STREAMS_RACK_AWARE_ASSIGNMENT_TAGS: Vec<String> = key("streams.rack.aware.assignment.tags",
        Kind::List("", Valid::Any), "Has no effect: standby tasks are placed without regard to client tags.")
        .synonyms(&[of_kafka("group.streams.rack.aware.assignment.tags")]);
    STREAMS_SESSION_TIMEOUT_MS: i64 = millis("streams.session.timeout.ms",
        [45_000, 1, INT], &[of(GROUP_STREAMS_SESSION_TIMEOUT_MS)],
        "Time without a heartbeat after which a member is removed from a streams group.");
    STREAMS_TASK_OFFSET_INTERVAL_MS: i64 = millis("streams.task.offset.interval.ms", [60_000, 15_000, INT], &[],
        "Has no effect: the offsets that the members of a streams group report for their tasks are ignored.");
}

/// Looks up a group configuration key by name.
#[must_use]
pub fn group_key(name: &str) -> Option<&'static Key> {
    GROUP_KEYS.iter().find(|key| key.name == name)
}

/// Like [`check_group_limits`], but a queue chooses its delivery limit and its lock time freely. That and the keys of
/// workers need a cluster that `has_slow_jobs`.
pub(crate) fn check_queue_limits(
    overrides: &BTreeMap<String, String>,
    layers: &Layers<'_>,
    has_slow_jobs: bool,
) -> Result<(), ConfigError> {
    let mut bounded = overrides.clone();
    if has_slow_jobs && overrides.keys().any(|key| super::is_queue_key(key)) {
        bounded.remove(SHARE_DELIVERY_COUNT_LIMIT.name);
        bounded.remove(SHARE_RECORD_LOCK_DURATION_MS.name);
    } else if let Some(key) = overrides.keys().find(|key| key.starts_with("share.worker.")) {
        let text = format!("{key} needs a finalized upgrade: run `millrace cluster finalize`");
        return Err(ConfigError::Conflict(text));
    }
    check_group_limits(&bounded, layers)
}

/// Checks the keys in `overrides` against the broker's limits for them. Also checks that
/// heartbeats are more frequent than the session timeout.
pub(crate) fn check_group_limits(overrides: &BTreeMap<String, String>, layers: &Layers<'_>) -> Result<(), ConfigError> {
    let effective = |key: GroupKey<i64>, lowest: BrokerKey<i64>, highest: BrokerKey<i64>| {
        let value = key.parse(layers.topic_value(overrides, key.key));
        let min = layers.get(lowest);
        let max = layers.get(highest);
        if !overrides.contains_key(key.name) || (min..=max).contains(&value) {
            return Ok((key, value));
        }
        Err(ConfigError::Conflict(format!("{key} must be between {min} ({lowest}) and {max} ({highest})")))
    };
    let check_order = |(heartbeat_key, heartbeat): (GroupKey<i64>, i64),
                       (session_key, session): (GroupKey<i64>, i64)| {
        if heartbeat < session {
            return Ok(());
        }
        let text = format!("group.{heartbeat_key} ({heartbeat}) must be less than group.{session_key} ({session})");
        Err(ConfigError::Conflict(text))
    };
    effective(
        CONSUMER_ASSIGNMENT_INTERVAL_MS,
        GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
        GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
    )?;
    effective(
        STREAMS_ASSIGNMENT_INTERVAL_MS,
        GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS,
        GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS,
    )?;
    let max_standbys = layers.get(GROUP_STREAMS_MAX_STANDBY_REPLICAS);
    if STREAMS_NUM_STANDBY_REPLICAS.set_in(overrides).is_some_and(|standbys| standbys > max_standbys) {
        return Err(ConfigError::Conflict(format!(
            "{STREAMS_NUM_STANDBY_REPLICAS} must be at most {max_standbys} ({GROUP_STREAMS_MAX_STANDBY_REPLICAS})"
        )));
    }
    check_order(
        effective(
            STREAMS_HEARTBEAT_INTERVAL_MS,
            GROUP_STREAMS_MIN_HEARTBEAT_INTERVAL_MS,
            GROUP_STREAMS_MAX_HEARTBEAT_INTERVAL_MS,
        )?,
        effective(
            STREAMS_SESSION_TIMEOUT_MS,
            GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS,
            GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS,
        )?,
    )?;
    effective(SHARE_DELIVERY_COUNT_LIMIT, GROUP_SHARE_MIN_DELIVERY_COUNT_LIMIT, GROUP_SHARE_MAX_DELIVERY_COUNT_LIMIT)?;
    effective(
        SHARE_PARTITION_MAX_RECORD_LOCKS,
        GROUP_SHARE_MIN_PARTITION_MAX_RECORD_LOCKS,
        GROUP_SHARE_MAX_PARTITION_MAX_RECORD_LOCKS,
    )?;
    effective(
        SHARE_RECORD_LOCK_DURATION_MS,
        GROUP_SHARE_MIN_RECORD_LOCK_DURATION_MS,
        GROUP_SHARE_MAX_RECORD_LOCK_DURATION_MS,
    )?;
    check_order(
        effective(
            CONSUMER_HEARTBEAT_INTERVAL_MS,
            GROUP_CONSUMER_MIN_HEARTBEAT_INTERVAL_MS,
            GROUP_CONSUMER_MAX_HEARTBEAT_INTERVAL_MS,
        )?,
        effective(
            CONSUMER_SESSION_TIMEOUT_MS,
            GROUP_CONSUMER_MIN_SESSION_TIMEOUT_MS,
            GROUP_CONSUMER_MAX_SESSION_TIMEOUT_MS,
        )?,
    )?;
    check_order(
        effective(
            SHARE_HEARTBEAT_INTERVAL_MS,
            GROUP_SHARE_MIN_HEARTBEAT_INTERVAL_MS,
            GROUP_SHARE_MAX_HEARTBEAT_INTERVAL_MS,
        )?,
        effective(SHARE_SESSION_TIMEOUT_MS, GROUP_SHARE_MIN_SESSION_TIMEOUT_MS, GROUP_SHARE_MAX_SESSION_TIMEOUT_MS)?,
    )
}
