//! The first part of a plan: finds new brokers for replicas that must leave their broker, and for replicas that a
//! partition lacks (membership P7).

use super::layout::{Layout, Load};

/// A partition that must move a replica or its witness, or needs more replicas.
#[derive(Debug)]
pub(super) struct ReplicaNeed {
    pub(super) item: usize,
    /// The brokers that must give their replica up, each with the broker that an operator has named in its place.
    pub(super) going: Vec<(usize, Option<usize>)>,
    /// The number of replicas that the partition should have.
    pub(super) wanted: usize,
    /// The minimum number of replicas. If fewer brokers are available, the partition is left as it is.
    pub(super) least: usize,
}

/// Gives the partition its new brokers. Returns `false` if it cannot get the wanted number.
pub(super) fn refill(layout: &mut Layout, need: &ReplicaNeed) -> bool {
    let before = layout.items[need.item].hosts.clone();
    let mut places: Vec<Option<usize>> = before.iter().copied().map(Some).collect();
    for (rank, host) in before.iter().enumerate() {
        if let Some((_, named)) = need.going.iter().find(|(going, _)| going == host) {
            places[rank] = named.filter(|named| !places.contains(&Some(*named)));
        }
    }
    let needs_leader = places.first() == Some(&None);
    places.resize(places.len().max(need.wanted), None);
    for rank in 0..places.len() {
        if places[rank].is_none() {
            places[rank] = receiver(layout, &places.iter().flatten().copied().collect::<Vec<_>>(), &before, need.item);
        }
    }
    let mut hosts: Vec<usize> = places.into_iter().flatten().collect();
    if hosts.len() < need.least.max(1) {
        return false;
    }
    if needs_leader
        && hosts.first() != before.first()
        && let Some(rank) = least_leading(layout, &hosts)
    {
        hosts.swap(0, rank);
    }
    let is_complete = hosts.len() >= need.wanted;
    layout.assign(need.item, hosts);
    is_complete
}

/// Chooses the broker for a new replica of a partition that is on `hosts`. Prefers the least crowded rack, then a
/// broker with disk space, then the broker that would be least full after adding `item`. If no broker has space, a copy
/// that waits on one of the brokers `before` stays there.
fn receiver(layout: &Layout, hosts: &[usize], before: &[usize], item: usize) -> Option<usize> {
    let load = layout.items[item].load;
    let rank = |host: usize| {
        let crowd = layout.crowd(item, host, hosts.iter().copied());
        let lacks_space = layout.hosts[host].room_after(load).is_none();
        let space = (lacks_space, lacks_space && !before.contains(&host));
        // A witness loses its vote before its broker copies records. That weakens the partition during the move, and
        // leaves a single voter if the other replica is lost.
        let displaces = layout.items[item].witness == Some(host);
        let isolates = displaces && layout.items[item].needs_witness;
        // Floats are not `Ord`, so compare their bits. For non-negative floats this gives the same order.
        (isolates, crowd, space, displaces, layout.fullness(host, load).to_bits(), layout.hosts[host].load.bytes)
    };
    layout.open().filter(|host| !hosts.contains(host)).min_by_key(|host| rank(*host))
}

/// Returns the index in `hosts` of the broker that is the preferred leader of the fewest partitions. Considers only
/// brokers that may get new replicas.
fn least_leading(layout: &Layout, hosts: &[usize]) -> Option<usize> {
    let open = (0..hosts.len()).filter(|rank| layout.hosts[hosts[*rank]].is_open);
    open.min_by_key(|rank| layout.hosts[hosts[*rank]].leads)
}

/// Moves replicas that share a rack with other voters to less crowded racks, as long as there are such racks.
pub(super) fn spread_racks(layout: &mut Layout, item: usize) {
    loop {
        let hosts = &layout.items[item].hosts;
        let crowd = |host: usize| layout.crowd(item, host, hosts.iter().copied().filter(|other| *other != host));
        let urgency = |host: usize| (crowd(host), layout.fullness(host, Load::default()).to_bits());
        let crowded = (0..hosts.len()).filter(|rank| crowd(hosts[*rank]) > (0, false));
        let Some(rank) = crowded.max_by_key(|rank| urgency(hosts[*rank])) else { return };
        let apart = receiver(layout, hosts, &[], item).filter(|host| crowd(*host) < crowd(hosts[rank]));
        let Some(apart) = apart else { return };
        let mut hosts = hosts.clone();
        hosts[rank] = apart;
        layout.assign(item, hosts);
    }
}

/// Makes another replica the preferred leader of partition `item`, if that spreads preferred leaders more evenly over
/// the brokers. Returns whether it did.
pub(super) fn spread_leader(layout: &mut Layout, item: usize) -> bool {
    let hosts = &layout.items[item].hosts;
    let leads = |rank: usize| layout.hosts[hosts[rank]].leads;
    let Some(rank) = least_leading(layout, hosts).filter(|rank| leads(*rank) + 1 < leads(0)) else { return false };
    let mut hosts = hosts.clone();
    hosts.swap(0, rank);
    layout.assign(item, hosts);
    true
}
