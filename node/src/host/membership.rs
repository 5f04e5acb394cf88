//! The events that a replica or a witness receives when the metadata change the assignment of its partition.

use millrace_raft::ReplicaKey;
use millrace_replica::{Part, ReplicaEvent};
use millrace_types::TopicPartition;

use crate::front_state::FrontState;
use crate::metadata_store::{part, target};

/// Returns the event that gives a replica the target voters of its partition. `None` when the topic is deleted, since
/// the replica is then about to stop. The host delivers it when the replica starts, and at each
/// [`crate::metadata_store::MetadataEffect::RetargetReplica`].
#[must_use]
pub(super) fn retarget(node: &FrontState, partition: TopicPartition) -> Option<ReplicaEvent> {
    let image = node.directory.image();
    let topic = image.topic_by_id(partition.topic)?;
    Some(ReplicaEvent::Target(target(topic, partition.partition, &image)))
}

/// Returns the events that tell a replica or a witness whether to retire once it is no longer a Raft member. A request
/// to retire comes with a hint naming the current leader, because the replica must ask the leader whether it is still a
/// member.
#[must_use]
pub(super) fn retire(node: &FrontState, partition: TopicPartition, retire: bool) -> Vec<ReplicaEvent> {
    let mut events = vec![ReplicaEvent::Retire(retire)];
    let (directory, me) = (&node.directory, node.settings.broker_id);
    let leader = directory.leader(&partition).filter(|leader| retire && leader.broker != me);
    if let Some(leader) = leader
        && let Some(registered) = directory.image().broker(leader.broker)
    {
        let key = ReplicaKey { broker: leader.broker, directory: registered.directory };
        events.push(ReplicaEvent::Hint { leader: key, epoch: leader.epoch });
    }
    events
}

/// Returns the events that retire a replica or witness that is starting, unless the metadata assign it to this broker.
#[must_use]
pub(super) fn retire_unless(node: &FrontState, partition: TopicPartition, is: Part) -> Vec<ReplicaEvent> {
    if part(&node.directory.image(), partition, node.settings.broker_id) == Some(is) {
        return Vec::new();
    }
    retire(node, partition, true)
}
