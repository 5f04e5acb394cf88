//! Lookups shared by the request handlers: topics, partitions, leader epochs, in-sync replicas and unreachable brokers.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_cluster::{Directory, Leader};
use millrace_metadata::{Image, Topic};
use millrace_replica::PartitionView;
use millrace_types::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use uuid::Uuid;

/// Kafka's first leader epoch, which is also the zero value of Go's clients. Raft's first term is 1.
const EPOCH_ZERO: LeaderEpoch = 0;

/// The replica id by which a tool asks a follower for its own offsets and records.
pub(super) const DEBUGGING_REPLICA: i32 = -2;

/// Returns the topic with this name.
pub(super) fn topic_by_name<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, ErrorCode> {
    image.topic(name).map(AsRef::as_ref).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Returns the topic that clients know by this id: see [`Topic::public_id`].
pub(super) fn topic_by_id(image: &Image, id: Uuid) -> Result<&Topic, ErrorCode> {
    image.topic_by_public_id(TopicId(id)).map(AsRef::as_ref).ok_or(ErrorCode::UnknownTopicId)
}

/// Returns the view of this broker's replica of a partition. Fails with `UNKNOWN_TOPIC_OR_PARTITION` if the topic has
/// no such partition, and with `NOT_LEADER_OR_FOLLOWER` if no replica of it is running here.
pub(super) fn hosted(directory: &Directory, topic: &Topic, partition: i32) -> Result<Arc<PartitionView>, ErrorCode> {
    topic.assignment(partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    directory.partition(&TopicPartition::new(topic.id, partition)).ok_or(ErrorCode::NotLeaderOrFollower)
}

/// Returns this replica's leader epoch. Fails if [`known`] rejects the client's `epoch`, or if the replica does not
/// lead.
pub(super) fn led(view: &PartitionView, epoch: LeaderEpoch) -> Result<LeaderEpoch, ErrorCode> {
    known(view, epoch)?;
    view.leader_epoch().ok_or(ErrorCode::NotLeaderOrFollower)
}

/// Checks that the client's leader `epoch` equals the replica's epoch, on leaders and followers alike (KIP-320). An
/// `epoch` of `-1` skips the comparison. Always fails with `NOT_LEADER_OR_FOLLOWER` if the replica has seen no election
/// yet (epoch 0).
pub(super) fn known(view: &PartitionView, epoch: LeaderEpoch) -> Result<(), ErrorCode> {
    match view.epoch() {
        0 => Err(ErrorCode::NotLeaderOrFollower),
        _ if epoch == -1 => Ok(()),
        current if own_epoch(epoch) < current => Err(ErrorCode::FencedLeaderEpoch),
        current if epoch > current => Err(ErrorCode::UnknownLeaderEpoch),
        _ => Ok(()),
    }
}

/// Returns the leader epoch that a client means by `epoch`. It may call the first epoch 0, as on Kafka.
pub(super) const fn own_epoch(epoch: LeaderEpoch) -> LeaderEpoch {
    if epoch == EPOCH_ZERO { 1 } else { epoch }
}

/// Returns the log's last epoch that is not above a client's `epoch`, and that epoch's end offset; see
/// [`millrace_storage::EpochCache::end_offset`].
///
/// A client has epoch 0 from no record of ours, so it shows no truncation. If it ended at the log's start, a group that
/// has committed with it would read everything again.
pub(super) fn epoch_end(view: &PartitionView, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
    if epoch == EPOCH_ZERO { (epoch, view.log.log_end()) } else { view.log.epoch_end_offset(epoch) }
}

/// Returns the in-sync members of `replicas`, in the same order.
///
/// If there is no `leader`, returns the reachable members of the last reported ISR, or all reachable replicas if no ISR
/// was ever reported.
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

/// Returns the unreachable brokers that responses should omit.
///
/// Unreachable brokers are omitted because clients send some requests, such as `ListGroups`, to every broker they know.
/// Such a request fails if any of those brokers is down.
///
/// Returns an empty set if this broker cannot reach a majority, or is one end of a cut link (rule V8). Its clients
/// may then need the other brokers' addresses to move there.
pub(super) fn silent(directory: &Directory, image: &Image) -> BTreeSet<BrokerId> {
    let registered = image.brokers();
    let silent: BTreeSet<BrokerId> = registered.keys().copied().filter(|id| !directory.is_reachable(*id)).collect();
    if silent.len() * 2 >= registered.len() || directory.vitals().is_cut_off() {
        return BTreeSet::new();
    }
    silent
}
