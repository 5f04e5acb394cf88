//! Compares the settings of the source's brokers that clients can notice with ours.

use std::cmp::Ordering::{self, Greater, Less};

use millrace_metadata::Image;

use crate::source::Config;

/// The limits, each with the relation of the source's value to ours in which the source is more generous.
const LIMITS: [(&str, Ordering); 15] = [
    ("connections.max.idle.ms", Greater),
    ("group.consumer.max.size", Greater),
    ("group.max.session.timeout.ms", Greater),
    ("group.max.size", Greater),
    ("group.min.session.timeout.ms", Less),
    ("group.share.max.size", Greater),
    ("log.message.timestamp.after.max.ms", Greater),
    ("log.message.timestamp.before.max.ms", Greater),
    ("message.max.bytes", Greater),
    ("offset.metadata.max.bytes", Greater),
    ("offsets.retention.minutes", Greater),
    ("producer.id.expiration.ms", Greater),
    ("socket.request.max.bytes", Greater),
    ("transaction.max.timeout.ms", Greater),
    ("transactional.id.expiration.ms", Greater),
];

/// The keys of which any other value matters. Mirrors have their own settings, so most concern only later topics.
const DEFAULTS: [&str; 10] = [
    "auto.create.topics.enable",
    "compression.type",
    "delete.topic.enable",
    "group.consumer.session.timeout.ms",
    "group.share.delivery.count.limit",
    "group.share.record.lock.duration.ms",
    "log.cleanup.policy",
    "log.message.timestamp.type",
    "log.retention.bytes",
    "num.partitions",
];

/// The keys of the time of retention, by precedence, with their milliseconds.
const RETENTION: [(&str, i64); 3] =
    [("log.retention.ms", 1), ("log.retention.minutes", 60_000), ("log.retention.hours", 3_600_000)];

pub(super) fn differences(theirs: &Config, image: &Image) -> Vec<String> {
    let layers = image.layers();
    let limits = LIMITS.iter().filter_map(|&(key, generous)| {
        let (there, here) = (theirs.number(key)?, layers.broker_number(key));
        (there.cmp(&here) == generous).then(|| (key, there.to_string(), here.to_string()))
    });
    let defaults = DEFAULTS.iter().filter_map(|&key| {
        let (there, here) = (theirs.values.get(key)?, layers.broker_value(key)?);
        (!there.trim().eq_ignore_ascii_case(&here)).then(|| (key, there.clone(), here))
    });
    let there = RETENTION.iter().find_map(|&(key, unit)| Some(theirs.number(key)?.saturating_mul(unit).max(-1)));
    let here = layers.topic_number(&[].into(), "retention.ms");
    let retention =
        there.filter(|there| *there != here).map(|there| (RETENTION[0].0, there.to_string(), here.to_string()));
    // One line has them all, since a long list would be cut.
    let all = limits
        .chain(defaults)
        .chain(retention)
        .map(|(key, there, here)| format!("{key} is {there} there and {here} here"));
    Vec::from_iter(all.reduce(|line, next| format!("{line}, {next}")))
}
