//! Chooses the acceptors of the metadata log by the size of the cluster and its racks (membership J11).

use std::collections::BTreeSet;

use millrace_types::BrokerId;

use crate::broker::Broker;
use crate::identity::Acceptor;
use crate::image::Image;

/// The number of acceptors in a cluster of `brokers`. The number is odd, because an even number tolerates no more
/// failures than the odd number below it.
#[must_use]
pub const fn acceptor_count(brokers: usize) -> usize {
    match brokers {
        0..3 => 1,
        3..7 => 3,
        _ => 5,
    }
}

/// The state of the brokers as the choosing broker sees it.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// The brokers that are reachable and have applied the log.
    pub(crate) current: BTreeSet<BrokerId>,
    /// The acceptors that have been unreachable long enough to be replaced.
    pub(crate) dead: BTreeSet<BrokerId>,
    /// The number of brokers that are expected and have never registered: those of the cluster file, or the founders of
    /// a cluster that is not open yet.
    pub(crate) awaited: usize,
}

/// Returns the acceptors that the cluster should have, sorted. Returns `None` while too few brokers are eligible.
///
/// The number of acceptors depends on how many brokers are registered, reachable or not. Otherwise a network partition
/// would look like a smaller cluster, and the number would shrink.
pub(crate) fn choose(image: &Image, health: &Health) -> Option<Vec<Acceptor>> {
    let count = acceptor_count(image.staying_brokers().count() + health.awaited);
    let is_acceptor = |id: BrokerId| image.acceptors().iter().any(|acceptor| acceptor.broker == id);
    let mut eligible: Vec<&Broker> = image
        .staying_brokers()
        .filter(|broker| is_acceptor(broker.id) || health.current.contains(&broker.id))
        .collect();
    let mut chosen: Vec<&Broker> = Vec::new();
    while chosen.len() < count {
        let rank = |broker: &Broker| {
            let in_rack = chosen.iter().filter(|other| other.rack.is_some() && other.rack == broker.rack).count();
            let id = broker.id;
            let is_current = health.current.contains(&broker.id);
            (health.dead.contains(&id), in_rack, !is_acceptor(id), !is_current, id)
        };
        let (best, _) = eligible.iter().enumerate().min_by_key(|(_, broker)| rank(broker))?;
        chosen.push(eligible.remove(best));
    }
    let mut acceptors: Vec<Acceptor> =
        chosen.iter().map(|broker| Acceptor { broker: broker.id, directory: broker.directory }).collect();
    acceptors.sort_unstable();
    Some(acceptors)
}
