//! The events that a replica or a witness (a voter without a log) receives when its partition's assignment changes.

use millrace_raft::ReplicaKey;
use millrace_replica::{ReplicaEvent, ReplicaKind};
use millrace_types::TopicPartition;

use crate::front_state::FrontState;
use crate::metadata_core::{part, target};

/// Builds the event that tells a replica which voters its partition should have. The host sends this event when the
/// replica starts, and on each [`crate::metadata_core::MetadataEffect::RetargetReplica`]. Returns `None` if the topic
/// has been deleted, since the replica is then about to stop.
#[must_use]
pub(super) fn retarget(node: &FrontState, partition: TopicPartition) -> Option<ReplicaEvent> {
    let image = node.directory.image();
    let topic = image.topic_by_id(partition.topic)?;
    Some(ReplicaEvent::Target(target(topic, partition.partition, &image)))
}

/// Builds the events that tell a replica or witness to retire, which means to stop and be removed once it has left the
/// Raft group. If `retire` is false, the event cancels that request instead.
///
/// A retiring replica must confirm its removal with the leader, so it is also told who the leader is, if known.
#[must_use]
pub(super) fn retire(node: &FrontState, partition: TopicPartition, retire: bool) -> Vec<ReplicaEvent> {
    let mut events = vec![ReplicaEvent::Retire(retire)];
    if retire {
        events.extend(leader_hint(node, partition));
        // A forced metadata log may lack the change that brought the replica here. Its leader must then move it back.
        if node.directory.image().generation() > 0 {
            events.extend(retarget(node, partition));
        }
    }
    events
}

/// If a reassignment is adding this broker's replica, builds the event that tells the new replica who the leader is.
///
/// The leader announces itself too, but that message often arrives before the replica exists. The leader repeats it
/// only after about half a second.
#[must_use]
pub(super) fn introduce(node: &FrontState, partition: TopicPartition) -> Option<ReplicaEvent> {
    let image = node.directory.image();
    let assignment = image.topic_by_id(partition.topic)?.assignment(partition.partition)?;
    assignment.adding().contains(&node.settings.broker_id).then(|| leader_hint(node, partition)).flatten()
}

/// Builds the event that names the partition's leader, if that is known and on another broker.
fn leader_hint(node: &FrontState, partition: TopicPartition) -> Option<ReplicaEvent> {
    let leader = node.directory.leader(&partition).filter(|leader| leader.broker != node.settings.broker_id)?;
    let key = ReplicaKey { broker: leader.broker, directory: node.directory.image().broker(leader.broker)?.directory };
    Some(ReplicaEvent::Hint { leader: key, epoch: leader.epoch })
}

/// Returns the events that retire a replica or witness that has just started. Returns no events if the metadata still
/// gives this broker that role in `partition`.
///
/// `is` is the role in which it has started: replica or witness.
#[must_use]
pub(super) fn retire_unless(node: &FrontState, partition: TopicPartition, is: ReplicaKind) -> Vec<ReplicaEvent> {
    if part(&node.directory.image(), partition, node.settings.broker_id) == Some(is) {
        return Vec::new();
    }
    retire(node, partition, true)
}
