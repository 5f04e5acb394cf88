//! The broker's keys for dead letters (KIP-1191), and which keys of groups belong to queues.

use super::SHARE_ORDERING;
use super::broker_keys::dynamic;
use super::key::{Kind, Valid};
use super::typed::keys;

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
    [DEAD_LETTER_KEYS, SHARE_ORDERING.name, "share.retry."].iter().any(|beginning| key.starts_with(beginning))
}
