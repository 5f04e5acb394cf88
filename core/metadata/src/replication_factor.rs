//! Chooses the replicas of a topic whose replication factor changes.

use std::collections::BTreeMap;

use millrace_types::BrokerId;

use crate::image::Image;
use crate::placement::{count_in, rack_of};
use crate::topic::Topic;

/// Returns the new replicas of each partition of `topic` that does not have `factor` of them.
///
/// A partition keeps as many of its replicas as it can. A new one goes to a reachable broker, in the rack with the
/// fewest of the partition's replicas, and there to the broker with the fewest of the topic's. A partition gives up
/// first the replicas that `is_in_sync` denies, and last its preferred leader. It gets fewer than `factor` replicas if
/// too few brokers can hold them.
#[must_use]
pub fn with_replication_factor(
    image: &Image,
    topic: &Topic,
    factor: usize,
    is_in_sync: impl Fn(i32, BrokerId) -> bool,
) -> Vec<(i32, Vec<BrokerId>)> {
    let mut held = BTreeMap::<BrokerId, usize>::new();
    for id in topic.partitions.iter().flat_map(|known| known.target_replicas()) {
        *held.entry(*id).or_default() += 1;
    }
    let in_rack = |id: BrokerId, replicas: &[BrokerId]| {
        rack_of(image, id).map_or(0, |rack| count_in(image, rack, replicas.iter().copied()))
    };
    let mut changed = Vec::new();
    for (number, known) in (0..).zip(&topic.partitions).filter(|(_, known)| known.target_replicas().len() != factor) {
        let mut replicas = known.target_replicas().to_vec();
        while replicas.len() < factor {
            let free = image.staying_brokers().filter(|broker| broker.holds_data() && !replicas.contains(&broker.id));
            let rank = |id: &BrokerId| (image.is_unreachable(*id), in_rack(*id, &replicas), held.get(id).copied());
            let Some(new) = free.map(|broker| broker.id).min_by_key(rank) else { break };
            *held.entry(new).or_default() += 1;
            replicas.push(new);
        }
        while replicas.len() > factor {
            let rank = |id: &BrokerId| {
                let is_follower = replicas.first() != Some(id);
                (!is_in_sync(number, *id), is_follower, in_rack(*id, &replicas), held.get(id).copied())
            };
            let Some(old) = replicas.iter().copied().max_by_key(rank) else { break };
            held.entry(old).and_modify(|count| *count -= 1);
            replicas.retain(|id| *id != old);
        }
        changed.push((number, replicas));
    }
    changed
}
