//! Per-group configuration keys (KIP-848, KIP-932, KIP-1071).
//!
//! The `consumer.*` keys apply to groups with the consumer protocol. In a classic group, the members choose the
//! timeouts, as in Kafka. The `share.*` keys apply to share groups. The `streams.*` keys are only stored, because
//! streams groups are not supported.

use std::collections::BTreeMap;

use super::key::{ConfigError, Key, Kind, Scope, Synonym, Unit, Valid, range};
use super::queue_keys::{LETTER_COPY, LETTER_TOPIC, LETTER_USER};

const STREAMS: &str = "Only stored, since Millrace has no streams groups.";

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

const fn of(key: &'static str) -> Synonym {
    Synonym { key, factor: 1 }
}

const INT: i64 = i32::MAX as i64;
const ASSIGNMENT: [i64; 3] = [1_000, 0, 15_000];
const HEARTBEAT: [i64; 3] = [5_000, 5_000, 15_000];
const SESSION: [i64; 3] = [45_000, 45_000, 60_000];

/// Every key of a group, sorted by name.
pub const GROUP_KEYS: &[Key] = &[
    millis(
        "consumer.assignment.interval.ms",
        [1_000, 0, INT],
        &[of("group.consumer.assignment.interval.ms")],
        "Shortest time between two assignments of a consumer group.",
    ),
    millis(
        "consumer.heartbeat.interval.ms",
        [5_000, 1, INT],
        &[of("group.consumer.heartbeat.interval.ms")],
        "Interval at which members of a consumer group send heartbeats.",
    ),
    millis(
        "consumer.session.timeout.ms",
        [45_000, 1, INT],
        &[of("group.consumer.session.timeout.ms")],
        "Time without a heartbeat after which a member is removed from a consumer group.",
    ),
    key(
        LETTER_USER,
        Kind::Text(Some(""), Valid::Any),
        "The user and the address whose ACLs apply to the group's dead letters. The broker sets it with each change of \
         their keys, and only a super user can name somebody else.",
    ),
    key(
        LETTER_COPY,
        Kind::Boolean(false),
        "Whether a dead letter has the key, the value and the headers of its record.",
    ),
    key(
        LETTER_TOPIC,
        Kind::Text(Some(""), Valid::Any),
        "The topic that gets a letter for each record that a share group rejects or gives up; empty for none.",
    ),
    millis(
        "share.assignment.interval.ms",
        ASSIGNMENT,
        &[of("group.share.assignment.interval.ms")],
        "Has no effect: a share group is assigned as soon as it changes.",
    ),
    key(
        "share.auto.offset.reset",
        Kind::Text(Some("latest"), Valid::OneOfOrDuration(&["earliest", "latest"])),
        "Where a share group begins to read a partition.",
    ),
    count(
        "share.delivery.count.limit",
        [5, 2, 25],
        &[of("group.share.delivery.count.limit")],
        "How many times a record may be delivered to a share group.",
    ),
    millis(
        "share.heartbeat.interval.ms",
        [5_000, 1, INT],
        &[of("group.share.heartbeat.interval.ms")],
        "Interval at which members of a share group send heartbeats.",
    ),
    key(
        "share.isolation.level",
        Kind::Text(Some("read_uncommitted"), Valid::OneOf(&["read_committed", "read_uncommitted"])),
        "Which records a share group reads.",
    ),
    key(
        "share.ordering",
        Kind::Text(Some("none"), Valid::OneOf(&["none", "key"])),
        "With key, a share group gets a record only when all earlier ones of its key in the partition are finished.",
    ),
    count(
        "share.partition.max.record.locks",
        [2_000, 100, 10_000],
        &[of("group.share.partition.max.record.locks")],
        "The most records of a partition that a share group may lock.",
    ),
    millis(
        "share.record.lock.duration.ms",
        [30_000, 1_000, 3_600_000],
        &[of("group.share.record.lock.duration.ms")],
        "How long a member of a share group may lock a record.",
    ),
    key(
        "share.renew.acknowledge.enable",
        Kind::Boolean(true),
        "Whether a member of a share group may renew the lock of a record.",
    ),
    millis(
        "share.retry.backoff.max.ms",
        [300_000, 0, INT],
        &[],
        "The pause between two deliveries of a record stops doubling here.",
    ),
    millis(
        "share.retry.backoff.ms",
        [0, 0, INT],
        &[],
        "The pause after a record's first failed delivery to a share group. It doubles with each further one.",
    ),
    millis(
        "share.session.timeout.ms",
        [45_000, 1, INT],
        &[of("group.share.session.timeout.ms")],
        "Time without a heartbeat after which a member is removed from a share group.",
    ),
    millis("streams.assignment.interval.ms", ASSIGNMENT, &[of("group.streams.assignment.interval.ms")], STREAMS),
    millis("streams.heartbeat.interval.ms", HEARTBEAT, &[of("group.streams.heartbeat.interval.ms")], STREAMS),
    millis(
        "streams.initial.rebalance.delay.ms",
        [3_000, 0, INT],
        &[of("group.streams.initial.rebalance.delay.ms")],
        STREAMS,
    ),
    count("streams.num.standby.replicas", [0, 0, 2], &[of("group.streams.num.standby.replicas")], STREAMS),
    millis("streams.session.timeout.ms", SESSION, &[of("group.streams.session.timeout.ms")], STREAMS),
];

/// Looks up a group configuration key by name.
#[must_use]
pub fn group_key(name: &str) -> Option<&'static Key> {
    GROUP_KEYS.iter().find(|key| key.name == name)
}

/// Checks the `consumer.*` and `share.*` keys in `overrides` against the broker's limits for them. Also checks that
/// heartbeats are more frequent than the session timeout. `broker` returns the value of a numeric broker key.
pub(crate) fn check_group_limits(
    overrides: &BTreeMap<String, String>,
    broker: impl Fn(&str) -> i64,
) -> Result<(), ConfigError> {
    let effective = |kind: &str, name: &str| {
        let Some(value) = overrides.get(&format!("{kind}.{name}")).and_then(|value| value.parse().ok()) else {
            return Ok(broker(&format!("group.{kind}.{name}")));
        };
        let (lowest, highest) = (format!("group.{kind}.min.{name}"), format!("group.{kind}.max.{name}"));
        let (min, max) = (broker(&lowest), broker(&highest));
        if (min..=max).contains(&value) {
            return Ok(value);
        }
        Err(ConfigError::Conflict(format!("{kind}.{name} must be between {min} ({lowest}) and {max} ({highest})")))
    };
    effective("consumer", "assignment.interval.ms")?;
    for name in ["delivery.count.limit", "partition.max.record.locks", "record.lock.duration.ms"] {
        effective("share", name)?;
    }
    for kind in ["consumer", "share"] {
        let (heartbeat, session) = (effective(kind, "heartbeat.interval.ms")?, effective(kind, "session.timeout.ms")?);
        if heartbeat >= session {
            return Err(ConfigError::Conflict(format!(
                "group.{kind}.heartbeat.interval.ms ({heartbeat}) must be less than \
                 group.{kind}.session.timeout.ms ({session})"
            )));
        }
    }
    Ok(())
}
