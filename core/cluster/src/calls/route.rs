//! Finds the broker that must handle a routed call.

use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_types::{BrokerId, LeaderEpoch, TopicPartition};

use super::RoutedCall;
use crate::directory::Directory;

/// The partition whose leader handles a call, and the leader epoch that the call is meant for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Destination {
    /// The partition that the call is about, or the partition that stores the coordinator's state.
    pub partition: TopicPartition,
    /// The epoch of the leader that the caller's broker knew when it sent the call.
    pub leader_epoch: LeaderEpoch,
}

/// The result of looking up the receiver of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// The named broker leads the partition, as far as is known here.
    To(BrokerId, Destination),
    /// The receiver cannot be reached now, usually because its partition has no known leader.
    Unavailable,
    /// A marker's partition is missing in this broker's metadata. Its topic was deleted, or the metadata is behind.
    UnknownPartition,
}

/// Looks up the receiver of `call` in this broker's metadata and table of leaders.
#[must_use]
pub fn route(directory: &Directory, call: &RoutedCall) -> Route {
    let image = directory.image();
    let partition = match call {
        RoutedCall::WriteMarker { topic, partition, .. } => {
            // A mirror has none of our transactions. A recopy has deleted the topic that had this one (adoption E7).
            match image.topic(topic).filter(|topic| topic.assignment(*partition).is_some() && !topic.is_mirror()) {
                Some(topic) => Some(TopicPartition::new(topic.id, *partition)),
                None => return Route::UnknownPartition,
            }
        }
        RoutedCall::Verify { transactional_id, .. } => image.topic(TRANSACTION_STATE).and_then(|topic| {
            Some(TopicPartition::new(topic.id, coordinator_partition(transactional_id, topic.partition_count())?))
        }),
        RoutedCall::Share { group, .. } | RoutedCall::Import { group, .. } => {
            image.topic(CONSUMER_OFFSETS).and_then(|topic| {
                Some(TopicPartition::new(topic.id, coordinator_partition(group, topic.partition_count())?))
            })
        }
        RoutedCall::ListImports { coordinator, .. } | RoutedCall::Fence { coordinator, .. } => {
            image.topic(CONSUMER_OFFSETS).map(|topic| TopicPartition::new(topic.id, *coordinator))
        }
        RoutedCall::HighWatermark(partition)
        | RoutedCall::Point(partition, _)
        | RoutedCall::ImportTransactions(partition, _)
        | RoutedCall::DeadLetters(partition, _) => Some(*partition),
        RoutedCall::FindTransaction { coordinator, .. } => {
            image.topic(TRANSACTION_STATE).map(|topic| TopicPartition::new(topic.id, *coordinator))
        }
    };
    match partition.and_then(|partition| Some((partition, directory.leader(&partition)?))) {
        Some((partition, leader)) => Route::To(leader.broker, Destination { partition, leader_epoch: leader.epoch }),
        None => Route::Unavailable,
    }
}

/// Maps a group id or a transactional id to its coordinator's partition with Kafka's formula,
/// `abs(id.hashCode()) % partitions`. Returns `None` if `partitions` is 0.
#[must_use]
pub fn coordinator_partition(id: &str, partitions: i32) -> Option<i32> {
    // Match Kafka exactly: Java hashes UTF-16 code units, and Kafka's `Utils.abs` maps `i32::MIN` to 0.
    let hash = id.encode_utf16().fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    hash.checked_abs().unwrap_or(0).checked_rem(partitions)
}
