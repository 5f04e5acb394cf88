//! Kafka's rules for topic names, and the names with a special meaning.

pub(crate) mod apps;

/// The topic in which consumer groups keep their offsets.
pub const CONSUMER_OFFSETS: &str = "__consumer_offsets";

/// The internal topic that stores the state of transactions.
pub const TRANSACTION_STATE: &str = "__transaction_state";

/// The topic in which Kafka keeps share groups. Millrace stores nothing in it. It still counts as internal, because
/// clients omit it from topic lists and pattern subscriptions.
const SHARE_GROUP_STATE: &str = "__share_group_state";

/// The name of Kafka's KRaft metadata topic. Millrace has no such topic, but reserves the name so that clients do not
/// mistake a user's topic for it.
const CLUSTER_METADATA: &str = "__cluster_metadata";

/// The longest topic name, in characters.
const MAX_NAME_LENGTH: usize = 249;

/// Whether clients treat the topic as internal: they do not write to it or delete its records.
#[must_use]
pub fn is_internal(name: &str) -> bool {
    holds_state(name) || name == SHARE_GROUP_STATE
}

/// Whether the cluster keeps its own state in the topic. Such a topic cannot be deleted, and is created with special
/// configuration defaults.
#[must_use]
pub(crate) fn holds_state(name: &str) -> bool {
    name == CONSUMER_OFFSETS || name == TRANSACTION_STATE
}

/// Whether the name is valid but reserved, so that no topic may have it.
#[must_use]
pub fn is_reserved(name: &str) -> bool {
    name == CLUSTER_METADATA
}

/// Validates a topic name. The error messages match those of Kafka's `Topic.validate`.
///
/// # Errors
/// Describes what is wrong with the name.
pub fn check_topic_name(name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("Topic name is invalid: the empty string is not allowed".to_owned());
    }
    if name == "." {
        return Err("Topic name is invalid: '.' is not allowed".to_owned());
    }
    if name == ".." {
        return Err("Topic name is invalid: '..' is not allowed".to_owned());
    }
    if name.chars().count() > MAX_NAME_LENGTH {
        return Err(format!(
            "Topic name is invalid: the length of '{name}' is longer than the max allowed length {MAX_NAME_LENGTH}"
        ));
    }
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-')) {
        return Err(format!(
            "Topic name is invalid: '{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' \
             and '-'"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn internal_names_are_those_of_kafka() {
        for name in [CONSUMER_OFFSETS, "__transaction_state", "__share_group_state"] {
            assert!(is_internal(name), "{name}");
        }
        for name in ["__cluster_metadata", "__other", "consumer_offsets"] {
            assert!(!is_internal(name), "{name}");
        }
    }

    #[test]
    fn names_follow_kafkas_rules() {
        for good in ["a", "a.b", "a_b-C9", "...", &"x".repeat(249)] {
            assert_eq!(check_topic_name(good), Ok(()), "{good}");
        }
        for bad in ["", ".", "..", "a b", "a/b", "ä", "a\0", &"x".repeat(250)] {
            assert!(check_topic_name(bad).is_err(), "{bad}");
        }
    }
}
