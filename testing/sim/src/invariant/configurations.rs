//! Invariant I19: if two configurations of one generation can both elect a leader, their majorities overlap (Raft
//! thesis 4.1).
//!
//! A configuration can elect a leader as long as a majority of its voters knows no newer configuration.

use std::collections::BTreeSet;

use millrace_raft::{Configuration, ReplicaKey};

use crate::ghost::Ghost;

/// Checks all configurations after a replica has stored a new one. `gone` lists the replicas whose disks are lost.
///
/// # Errors
/// Two disjoint groups of voters can each elect a leader.
pub fn check(ghost: &Ghost, gone: &BTreeSet<ReplicaKey>) -> Result<(), String> {
    let active: BTreeSet<_> =
        ghost.held.values().filter(|held| elects(ghost, gone, held)).map(|held| held.id).collect();
    let active: Vec<&Configuration> =
        active.iter().filter_map(|id| ghost.held.values().find(|held| held.id == *id)).collect();
    for (a, b) in active.iter().flat_map(|a| active.iter().map(move |b| (*a, *b))) {
        let common = a.voters.iter().filter(|voter| b.voter(voter.key).is_some()).count();
        let all = a.voters.len() + b.voters.len() - common;
        // Two majorities always overlap if, and only if, the sum of their sizes exceeds the number of distinct voters.
        if a.id.generation == b.id.generation && a.majority() + b.majority() <= all {
            return Err(format!("{a:?} and {b:?} can each elect a leader with disjoint majorities"));
        }
    }
    Ok(())
}

/// Whether a majority of the voters can still vote under `configuration`. A voter cannot if it knows a newer
/// configuration, or if its disk was replaced (`gone`). A voter not seen yet is assumed to have the initial
/// configuration.
fn elects(ghost: &Ghost, gone: &BTreeSet<ReplicaKey>, configuration: &Configuration) -> bool {
    let knows_newer = |key: &ReplicaKey| ghost.held.get(key).is_some_and(|held| held.id > configuration.id);
    let keys = configuration.voters.iter().map(|voter| voter.key);
    keys.filter(|key| !gone.contains(key) && !knows_newer(key)).count() >= configuration.majority()
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_raft::{Change, Voter, VoterRole};
    use millrace_types::{BrokerId, DirectoryId};

    fn key(broker: i32) -> ReplicaKey {
        ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(1) }
    }

    fn voter(broker: i32) -> Voter {
        Voter { key: key(broker), role: VoterRole::Data }
    }

    #[test]
    fn disjoint_majorities_are_a_violation() {
        let first = Configuration::first((1..=3).map(voter).collect());
        let after = |from: &Configuration, change| from.after(change).expect("a valid change");
        let two = after(&first, Change::RemoveVoter(key(3)));
        let one = after(&two, Change::RemoveVoter(key(2)));
        let mut ghost = Ghost::default();
        ghost.held.extend([(key(1), two.clone()), (key(2), first.clone()), (key(3), first.clone())]);
        assert_eq!(check(&ghost, &BTreeSet::new()), Ok(()), "the majorities overlap");
        ghost.held.insert(key(1), one.clone());
        assert!(check(&ghost, &BTreeSet::new()).is_err(), "two changes at once allow disjoint majorities");
        assert_eq!(check(&ghost, &BTreeSet::from([key(3)])), Ok(()), "a voter of the old majority lost its disk");
        ghost.held.insert(key(2), one);
        assert_eq!(check(&ghost, &BTreeSet::new()), Ok(()), "a voter of the old majority has the new configuration");
    }
}
