//! Decides from the replica assignments whether an operation, such as a decommission, has reached its goal (membership
//! P1).

use millrace_types::BrokerId;

use crate::image::Image;
use crate::membership::{Operation, OperationKind};
use crate::name::holds_state;
use crate::placement::{Witnesses, fatal_rack};
use crate::topic::{Assignment, Topic};

/// Returns the most replicas that a partition can have once the leaving brokers are gone. `replicas` lists the
/// partition's brokers.
///
/// A witness-only broker gets no new replicas. It still counts if it holds a replica of this partition from before its
/// role changed.
pub(crate) fn capacity(image: &Image, replicas: &[BrokerId]) -> usize {
    let stays = |id: &&BrokerId| !image.membership().is_leaving(**id);
    let kept = replicas.iter().filter(stays).filter_map(|id| image.broker(*id)).filter(|one| !one.holds_data());
    image.data_brokers().count() + kept.count()
}

/// Whether an operation of this kind may leave the topic with fewer replicas. A decommission may do so if the operator
/// has allowed it.
///
/// A decommission may always remove replicas of an internal topic, because the operator did not choose that topic's
/// replicas.
pub(crate) fn may_lower(kind: OperationKind, topic: &Topic) -> bool {
    matches!(kind, OperationKind::Decommission { reduce_replicas, .. } if reduce_replicas || holds_state(&topic.name))
}

/// The minimum number of replicas that an operation of this kind gives each partition of the topic; 0 if it adds none.
/// Only a rebalance adds replicas.
pub(super) fn least_replicas(image: &Image, kind: OperationKind, topic: &Topic) -> usize {
    let OperationKind::Rebalance { replicas } = kind else { return 0 };
    let configured = usize::try_from(image.defaults().internal_replication_factor(&topic.name)).unwrap_or(0);
    let wanted = replicas.map_or(0, usize::from).max(configured);
    if wanted == 0 { 0 } else { wanted.min(image.data_brokers().count()) }
}

/// The broker that a replace operation names in place of `old`. `None` if there is no such operation, or if the named
/// broker is leaving too.
pub(crate) fn successor_of(image: &Image, old: BrokerId) -> Option<&crate::Broker> {
    match image.membership().operation_of(old)?.kind {
        OperationKind::Replace { new, .. } if !image.membership().is_leaving(new) => image.broker(new),
        _ => None,
    }
}

/// Whether one rack's loss would stop a partition that is not moving, but not with its witness on another reachable
/// broker.
#[must_use]
pub fn has_safer_witness(image: &Image, known: &Assignment, is_reachable: impl Fn(BrokerId) -> bool) -> bool {
    let Some(witness) = known.witness else { return false };
    if known.reassignment.is_some() || fatal_rack(image, known).is_none() {
        return false;
    }
    let taken: Vec<_> = image.brokers().keys().copied().filter(|id| !is_reachable(*id)).chain(known.hosts()).collect();
    Witnesses::of(image).safer(&known.replicas, witness, &taken, 0).is_some()
}

/// Whether the operation cannot end before this partition has moved.
///
/// A decommission that may reduce the number of replicas also waits for some partitions of *other* leaving brokers:
/// those for which too few brokers remain. They can move only by losing a replica. The permission for that ends with
/// this operation, so they would be stuck if it ended first.
#[must_use]
pub fn concerns(image: &Image, operation: &Operation, topic: &Topic, assignment: &Assignment) -> bool {
    let Some(subject) = operation.kind.leaving() else {
        return assignment.reassignment.as_ref().is_some_and(|one| one.operation == Some(operation.number));
    };
    let target = assignment.target_replicas();
    let must_shrink =
        || target.iter().any(|id| image.membership().is_leaving(*id)) && target.len() > capacity(image, target);
    assignment.involved().any(|id| id == subject) || (may_lower(operation.kind, topic) && must_shrink())
}

/// Describes a partition that keeps the operation from ending; `None` if there is none.
#[must_use]
pub fn obstacle(image: &Image, operation: &Operation) -> Option<String> {
    let least = match operation.kind {
        OperationKind::Rebalance { replicas: Some(count) } => usize::from(count).min(image.data_brokers().count()),
        _ => 0,
    };
    image.unsorted_topics().find_map(|topic| {
        let is_open = |one: &Assignment| one.target_replicas().len() < least || concerns(image, operation, topic, one);
        let number = topic.partitions.iter().position(is_open)?;
        Some(format!("Partition {}-{number} has not moved yet.", topic.name))
    })
}
