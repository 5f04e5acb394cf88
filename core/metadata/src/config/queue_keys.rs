//! The broker's keys for dead letters (KIP-1191), and the names of the keys of groups and topics that queues use.

use super::broker_keys::dynamic;
use super::key::{Key, Kind, Valid};

/// The beginning of all keys for dead letters.
pub const LETTER_KEYS: &str = "errors.deadletterqueue.";
/// The key of a group that names its dead-letter topic.
pub const LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// The key of a group whose letters have the records' keys, values and headers.
pub const LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
/// The key of a group that names the user whose ACLs apply to its letters, as `PRINCIPAL@ADDRESS`.
pub const LETTER_USER: &str = "errors.deadletterqueue.configured.by";
/// The key of a topic that takes letters.
pub const TAKES_LETTERS: &str = "errors.deadletterqueue.group.enable";
/// The key of the brokers that lets them create dead-letter topics.
pub const LETTER_AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
/// The key of the brokers with the beginning of the names of dead-letter topics.
pub const LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

/// The broker's keys for dead letters, sorted by name.
pub const QUEUE_KEYS: &[Key] = &[
    dynamic(
        LETTER_AUTO_CREATE,
        Kind::Boolean(false),
        "Whether a missing dead-letter topic is created at its first letter, if the user who has configured the group may create it.",
    ),
    dynamic(
        LETTER_PREFIX,
        Kind::Text(Some("dlq."), Valid::Any),
        "The name of a dead-letter topic must begin with this; empty allows all names.",
    ),
];

/// Whether `key` is a key of groups that only queues have.
#[must_use]
pub fn is_queue_key(key: &str) -> bool {
    [LETTER_KEYS, "share.ordering", "share.retry."].iter().any(|beginning| key.starts_with(beginning))
}
