//! Invariant I15: brokers that have applied the same entries have the same state.
//!
//! Comparing the hashes of the entries is not enough. A broker that loads a snapshot takes the hash from it, so the
//! hashes would match even if the snapshot had lost a field.

use millrace_metadata::Image;
use millrace_types::BrokerId;

use super::violation;
use crate::observed::Violation;

/// Compares the metadata of two brokers that have the same epoch and the same hash.
///
/// # Errors
/// Names the part in which the images differ.
pub fn check(first: BrokerId, one: &Image, second: BrokerId, other: &Image) -> Result<(), Violation> {
    let has_topics = one.topics().all(|topic| {
        other.topic(&topic.name).is_some_and(|same| same.id == topic.id && same.partitions == topic.partitions)
    });
    let parts = [
        ("brokers", one.brokers() == other.brokers()),
        ("counters of starts", one.brokers().keys().all(|id| one.start_of(*id) == other.start_of(*id))),
        ("acceptors", one.acceptors() == other.acceptors()),
        ("memberships", one.membership() == other.membership()),
        ("topics", has_topics && one.topic_count() == other.topic_count()),
    ];
    match parts.into_iter().find(|(_, is_equal)| !is_equal) {
        Some((part, _)) => violation(
            "replayed",
            format!("brokers {first} and {second} have different {part} at epoch {}", one.epoch()),
        ),
        None => Ok(()),
    }
}
