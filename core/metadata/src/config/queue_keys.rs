//! The broker's keys for dead letters (KIP-1191), which keys of groups belong to queues, and the names of queues.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::broker_keys::dynamic;
use super::key::{Key, Kind, Valid};
use super::topic_keys::{CLEANUP_POLICY, QUEUE_NAMES, RETENTION_BYTES, TAKES_DEAD_LETTERS};
use super::typed::keys;
use super::{Layers, SHARE_ORDERING, TOPIC_RULES};

/// The beginning of all keys for dead letters.
pub const DEAD_LETTER_KEYS: &str = "errors.deadletterqueue.";

keys! {
    /// The broker's keys for dead letters, sorted by name.
    QUEUE_KEYS: BrokerKey;

    DEAD_LETTER_AUTO_CREATE: bool = dynamic("errors.deadletterqueue.auto.create.topics.enable", Kind::Boolean(false),
        "Whether a missing dead-letter topic is created at its first dead letter, if the user who has configured the group may create it.");
    DEAD_LETTER_PREFIX: String = dynamic("errors.deadletterqueue.topic.name.prefix", Kind::Text(Some("dlq."), Valid::Any),
        "The name of a dead-letter topic must begin with this; empty allows all names. The default also allows each prefix that has an ACL for topics.");
}

/// Whether `key` is a key of groups that only queues have.
#[must_use]
pub fn is_queue_key(key: &str) -> bool {
    [DEAD_LETTER_KEYS, SHARE_ORDERING.name, "share.retry.", "share.worker."]
        .iter()
        .any(|beginning| key.starts_with(beginning))
}

/// Whether a group with these `overrides` is a queue that Kafka could not have. One with only the keys of dead letters
/// gets no guard and is not bound to its topics, since programs for Kafka expect neither.
#[must_use]
pub fn protects_jobs(overrides: &BTreeMap<String, String>) -> bool {
    overrides.keys().any(|key| is_queue_key(key) && !key.starts_with(DEAD_LETTER_KEYS))
}

/// Returns the group `id` as an element of `queue.names`. A list is split at commas, and its elements are trimmed.
#[must_use]
pub fn escape_queue_name(id: &str) -> String {
    let mut text = String::new();
    for letter in id.chars() {
        if matches!(letter, ',' | '%') || letter.is_whitespace() || letter.is_control() {
            text.extend(letter.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("%{byte:02X}")));
        } else {
            text.push(letter);
        }
    }
    text
}

fn unescape(text: &str) -> Arc<str> {
    let mut parts = text.split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escaped = part.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escaped.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend_from_slice(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into()
}

/// The group ids in a topic's `queue.names`, sorted and distinct.
pub(crate) fn queue_names(overrides: &BTreeMap<String, String>) -> Vec<Arc<str>> {
    let mut names: Vec<_> = QUEUE_NAMES.set_in(overrides).iter().flatten().map(|name| unescape(name)).collect();
    names.sort_unstable();
    names.dedup();
    names
}

/// The value of `key` in a topic for which the brokers' default would drop jobs or dead letters (queues Q15).
pub(super) fn safe_default(
    key: &Key,
    overrides: &BTreeMap<String, String>,
    layers: &Layers<'_>,
) -> Option<&'static str> {
    let inherited = || if overrides.contains_key(key.name) { None } else { layers.topic_value(overrides, key) };
    if key.name == CLEANUP_POLICY.name && !queue_names(overrides).is_empty() {
        inherited()?.contains("compact").then_some("delete")
    } else if key.name == RETENTION_BYTES.name && TAKES_DEAD_LETTERS.is_true_in(overrides) {
        // The operator's rules judge the inherited value, so no topic may escape it.
        (inherited()? != "-1" && !layers.get(TOPIC_RULES).contains(key.name)).then_some("-1")
    } else {
        None
    }
}
