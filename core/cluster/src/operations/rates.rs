//! Divides the byte rate of each operation among the pairs of brokers that copy for it (membership P4).
//!
//! The sessions enforce one rate limit per pair of sending and receiving broker. Every broker knows the moving
//! partitions and their leaders, so each computes its own limits without exchanging messages.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::BrokerId;

use super::scene::Scene;

/// The lowest rate limit, in bytes per second. A session sends a whole frame, and then pauses until the rate allows the
/// next one.
///
/// With a lower limit, that pause would stop all catch-up traffic to the peer for minutes.
const MIN_RATE: u64 = 65_536;

/// Returns the bytes per second that this broker may send to each broker which receives a replica from it.
pub(super) fn limits(scene: Scene<'_>) -> BTreeMap<BrokerId, u64> {
    let mut pairs: BTreeMap<u64, BTreeSet<(BrokerId, BrokerId)>> = BTreeMap::new();
    for (partition, _, known) in scene.moving() {
        let Some(number) = known.reassignment.as_ref().and_then(|target| target.operation) else { continue };
        let Some(leader) = scene.directory.leader(&partition) else { continue };
        let copying = known.adding().into_iter().filter(|id| scene.is_reachable(*id) && !leader.in_sync.contains(id));
        pairs.entry(number).or_default().extend(copying.map(|receiver| (leader.broker, receiver)));
    }
    let mut limits = BTreeMap::new();
    for (number, pairs) in pairs {
        let Some(operation) = scene.image.membership().operations.get(&number) else { continue };
        let share = (scene.rate_of(operation) / pairs.len().max(1) as u64).max(MIN_RATE);
        for (_, receiver) in pairs.into_iter().filter(|(sender, _)| *sender == scene.me) {
            limits.entry(receiver).and_modify(|limit: &mut u64| *limit = limit.saturating_add(share)).or_insert(share);
        }
    }
    limits
}
