//! Tells which lost brokers the cluster heals, and which of their partitions it cannot move (membership P5, P6). The
//! executor acts on these answers, and the health reports them.

use std::collections::BTreeSet;

use millrace_types::BrokerId;

use super::aim::{capacity, may_lower};
use crate::image::Image;
use crate::membership::OperationKind;
use crate::placement::may_share_data_brokers;
use crate::topic::{Assignment, Topic};

/// The voter of a partition for which no broker is left.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    /// A replica.
    Replica,
    /// A witness that the operator has asked for.
    Witness,
}

/// Returns the voter that cannot leave its broker until another broker joins, or an operator allows fewer voters.
#[must_use]
pub fn shortage(image: &Image, topic: &Topic, known: &Assignment) -> Option<Shortage> {
    let membership = image.membership();
    let is_healed = |id| membership.operation_of(id).is_some_and(|one| matches!(one.kind, OperationKind::Heal { .. }));
    let found = if known.target_replicas().iter().any(|id| membership.is_leaving(*id)) && lacks_receiver(image, known) {
        Shortage::Replica
    } else if known.target_witness().is_some_and(|id| is_healed(id) && lacks_witness_host(image, known, id)) {
        Shortage::Witness
    } else {
        return None;
    };
    (!membership.operations.values().any(|one| may_lower(one.kind, topic))).then_some(found)
}

/// Whether the partition has more replicas than the staying brokers can hold.
pub(crate) fn lacks_receiver(image: &Image, known: &Assignment) -> bool {
    known.target_replicas().len() > capacity(image, known.target_replicas())
}

/// Whether the partition's witness on the broker `leaving` has nowhere to go. A witness that the operator has not asked
/// for is simply dropped.
pub(crate) fn lacks_witness_host(image: &Image, known: &Assignment, leaving: BrokerId) -> bool {
    let is_asked_for =
        image.defaults().witness_placement.is_some() || image.broker(leaving).is_some_and(|one| !one.holds_data());
    let has_spare = image.staying_brokers().any(|broker| !broker.holds_data())
        || (may_share_data_brokers(image) && image.data_brokers().count() > known.target_replicas().len());
    is_asked_for && !has_spare
}

/// Whether `broker` is leaving, and stays registered only for partitions that cannot move without it. These have too
/// few other voters for a majority, or too few other brokers.
#[must_use]
pub fn is_remnant(image: &Image, broker: BrokerId) -> bool {
    let all = image.unsorted_topics().flat_map(|topic| topic.partitions.iter().map(move |known| (topic, known)));
    let mut held = all.filter(|(_, known)| known.involved().any(|id| id == broker)).peekable();
    image.membership().is_leaving(broker)
        && held.peek().is_some()
        && held.all(|(topic, known)| known.hosts().count() <= 2 || shortage(image, topic, known).is_some())
}

/// Describes why the absence of the `unreachable` brokers looks like a network partition; `None` if it does not.
///
/// A [remnant](is_remnant) counts as removed. Otherwise one partition that cannot move would prevent all later heals.
#[must_use]
pub fn sign_of_cut(image: &Image, unreachable: &BTreeSet<BrokerId>) -> Option<&'static str> {
    let brokers = image.brokers();
    let (remnants, gone): (Vec<BrokerId>, Vec<BrokerId>) = unreachable.iter().partition(|id| is_remnant(image, **id));
    let mut racks = gone.iter().filter_map(|id| brokers.get(id)?.rack.as_ref());
    let is_gone =
        |rack: &String| brokers.values().all(|one| one.rack.as_ref() != Some(rack) || unreachable.contains(&one.id));
    if gone.len() * 3 + remnants.len() >= brokers.len() {
        Some("a third of the brokers or more are unreachable")
    } else if racks.any(is_gone) {
        Some("a whole rack is unreachable")
    } else {
        None
    }
}
