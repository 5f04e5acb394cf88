//! Compares the settings of the source's brokers that clients can notice with ours.

use std::cmp::Ordering::{self, Greater, Less};

use millrace_metadata::Image;
use millrace_metadata::config::*;

use crate::source::Config;

/// The limits, each with the relation of the source's value to ours in which the source is more generous.
const LIMITS: [(BrokerKey<i64>, Ordering); 19] = [
    (CONNECTIONS_MAX_IDLE_MS, Greater),
    (GROUP_CONSUMER_MAX_SIZE, Greater),
    (GROUP_MAX_SESSION_TIMEOUT_MS, Greater),
    (GROUP_MAX_SIZE, Greater),
    (GROUP_MIN_SESSION_TIMEOUT_MS, Less),
    (GROUP_SHARE_MAX_SIZE, Greater),
    (GROUP_STREAMS_MAX_SESSION_TIMEOUT_MS, Greater),
    (GROUP_STREAMS_MAX_SIZE, Greater),
    (GROUP_STREAMS_MAX_STANDBY_REPLICAS, Greater),
    (GROUP_STREAMS_MIN_SESSION_TIMEOUT_MS, Less),
    (LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS, Greater),
    (LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS, Greater),
    (MESSAGE_MAX_BYTES, Greater),
    (OFFSET_METADATA_MAX_BYTES, Greater),
    (OFFSETS_RETENTION_MINUTES, Greater),
    (PRODUCER_ID_EXPIRATION_MS, Greater),
    (SOCKET_REQUEST_MAX_BYTES, Greater),
    (TRANSACTION_MAX_TIMEOUT_MS, Greater),
    (TRANSACTIONAL_ID_EXPIRATION_MS, Greater),
];

/// The keys of which any other value matters. Mirrors have their own settings, so most concern only later topics.
const DEFAULTS: [&Key; 12] = [
    AUTO_CREATE_TOPICS_ENABLE.key,
    DEFAULT_COMPRESSION_TYPE.key,
    DELETE_TOPIC_ENABLE.key,
    GROUP_CONSUMER_SESSION_TIMEOUT_MS.key,
    GROUP_SHARE_DELIVERY_COUNT_LIMIT.key,
    GROUP_SHARE_RECORD_LOCK_DURATION_MS.key,
    GROUP_STREAMS_NUM_STANDBY_REPLICAS.key,
    GROUP_STREAMS_SESSION_TIMEOUT_MS.key,
    LOG_CLEANUP_POLICY.key,
    LOG_MESSAGE_TIMESTAMP_TYPE.key,
    LOG_RETENTION_BYTES.key,
    NUM_PARTITIONS.key,
];

pub(super) fn differences(theirs: &Config, image: &Image) -> Vec<String> {
    let layers = image.layers();
    let limits = LIMITS.iter().filter_map(|&(key, generous)| {
        let there = theirs.number(key.name)?;
        let here = layers.get(key);
        (there.cmp(&here) == generous).then(|| (key.name, there.to_string(), here.to_string()))
    });
    let defaults = DEFAULTS.iter().filter_map(|&key| {
        let there = theirs.values.get(key.name)?;
        let here = layers.broker_value(key)?;
        (!there.trim().eq_ignore_ascii_case(&here)).then(|| (key.name, there.clone(), here))
    });
    let synonyms = RETENTION_MS.key.synonyms;
    let there = synonyms.iter().find_map(|one| Some(theirs.number(one.name)?.saturating_mul(one.factor).max(-1)));
    let here = layers.of_topic(&[].into(), RETENTION_MS);
    let retention =
        there.filter(|there| *there != here).map(|there| (LOG_RETENTION_MS.name, there.to_string(), here.to_string()));
    // One line has them all, since a long list would be cut.
    let all = limits
        .chain(defaults)
        .chain(retention)
        .map(|(key, there, here)| format!("{key} is {there} there and {here} here"));
    Vec::from_iter(all.reduce(|line, next| format!("{line}, {next}")))
}
