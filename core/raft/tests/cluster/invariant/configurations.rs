//! I19: if two configurations can both still elect a leader, any majority of one overlaps any majority of the other.
//!
//! A configuration can still elect a leader if the voters that have stored no newer configuration form a majority of
//! it.

use millrace_raft::Configuration;

use super::Checked;
use crate::world::World;

pub(super) fn check(world: &World) -> Checked {
    let held: Vec<&Configuration> =
        world.hosts.iter().filter_map(|host| Some(host.raft.as_ref()?.configuration())).collect();
    let elects = |configuration: &&&Configuration| {
        let willing = configuration.voters.iter().filter(|voter| {
            let host = &world.hosts[world.index(voter.key)];
            host.key == voter.key && host.store.configuration.id <= configuration.id
        });
        willing.count() >= configuration.majority()
    };
    let active: Vec<&&Configuration> = held.iter().filter(elects).collect();
    for (a, b) in active.iter().flat_map(|a| active.iter().map(move |b| (a, b))) {
        let common = a.voters.iter().filter(|voter| b.voter(voter.key).is_some()).count();
        let apart = a.voters.len() + b.voters.len() - common;
        // Two majorities always share a voter if their sizes add up to more than the number of distinct voters in both
        // configurations.
        if a.id.generation == b.id.generation && a.majority() + b.majority() <= apart {
            return Err(format!("{:?} and {:?} can both elect", a.id, b.id));
        }
    }
    Ok(())
}
