//! Finds the topics and partitions that a request names, and the brokers and replicas that a response shows.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_cluster::{Directory, Leader};
use millrace_metadata::{Image, Topic};
use millrace_replica::PartitionView;
use millrace_types::{BrokerId, ErrorCode, LeaderEpoch, TopicId, TopicPartition};
use uuid::Uuid;

/// Returns the topic with this name.
pub(super) fn topic_by_name<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, ErrorCode> {
    image.topic(name).map(AsRef::as_ref).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Returns the topic with this id.
pub(super) fn topic_by_id(image: &Image, id: Uuid) -> Result<&Topic, ErrorCode> {
    image.topic_by_id(TopicId(id)).map(AsRef::as_ref).ok_or(ErrorCode::UnknownTopicId)
}

/// Returns the view of a topic's partition. `UNKNOWN_TOPIC_OR_PARTITION` when the topic has no such partition,
/// `NOT_LEADER_OR_FOLLOWER` when it is not hosted here, or not yet.
pub(super) fn hosted(directory: &Directory, topic: &Topic, partition: i32) -> Result<Arc<PartitionView>, ErrorCode> {
    topic.assignment(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    directory.partition(&TopicPartition::new(topic.id, partition)).ok_or(ErrorCode::NotLeaderOrFollower)
}

/// Checks the client's leader epoch by [`known`], and returns the epoch in which the replica leads.
pub(super) fn led(view: &PartitionView, epoch: LeaderEpoch) -> Result<LeaderEpoch, ErrorCode> {
    known(view, epoch)?;
    view.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)
}

/// Compares the client's leader epoch with the replica's, whether the replica leads or not (KIP-320). An `epoch` of
/// `-1` skips the comparison. A replica that is still at epoch 0 has seen no election, and yields
/// `NOT_LEADER_OR_FOLLOWER`.
pub(super) fn known(view: &PartitionView, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    match view.epoch() {
        0 => Err(ErrorCode::NotLeaderOrFollower),
        _ if epoch == -1 => Ok(()),
        current if epoch < current => Err(ErrorCode::FencedLeaderEpoch),
        current if epoch > current => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// Returns the in-sync replicas of an assignment, in the assignment's order. Without a leader, returns the reachable
/// members of the last reported ISR, or all reachable replicas if no ISR was ever reported.
pub(super) fn in_sync(
    directory: &Directory,
    at: &TopicPartition,
    leader: Option<&Leader>,
    replicas: &[BrokerId],
) -> Vec<BrokerId> {
    let of = |brokers: &[BrokerId]| replicas.iter().copied().filter(|id| brokers.contains(id)).collect();
    if let Some(leader) = leader {
        return of(&leader.in_sync);
    }
    let last = directory.last_in_sync(at);
    let last = last.as_deref().map_or_else(|| replicas.to_vec(), of);
    last.into_iter().filter(|id| directory.is_reachable(*id)).collect()
}

/// Returns the registered brokers that are hidden from clients: those that have been unreachable for more than a
/// moment. Clients send some requests to every broker that they know, for example to list groups, and an unreachable
/// one would fail them.
///
/// Empty while this broker cannot reach a majority. Then this broker itself is isolated, and a client that knew only
/// this one would never find the others.
pub(super) fn silent(directory: &Directory, image: &Image) -> BTreeSet<BrokerId> {
    let registered = image.brokers();
    let mut silent: BTreeSet<BrokerId> = registered.keys().copied().filter(|id| !directory.is_reachable(*id)).collect();
    if silent.len() * 2 >= registered.len() {
        return BTreeSet::new();
    }
    silent.retain(|id| !directory.hints().has_just_lost(*id));
    silent
}
