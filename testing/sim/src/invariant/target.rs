//! Invariant L4: after the faults end, every replica's Raft configuration ends up with exactly the intended voters.

use millrace_raft::{Configuration, Voter};

/// Compares a member's `configuration` with `target`, the intended voters.
///
/// # Errors
/// The voters differ, or a learner remains.
pub fn check(configuration: &Configuration, target: &[Voter]) -> Result<(), String> {
    let sorted = |voters: &[Voter]| {
        let mut voters = voters.to_vec();
        voters.sort_unstable();
        voters
    };
    if configuration.learners.is_empty() && sorted(&configuration.voters) == sorted(target) {
        return Ok(());
    }
    Err(format!("the configuration is {configuration:?}, but the target is {target:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_raft::{Change, ReplicaKey, VoterRole};
    use millrace_types::{BrokerId, DirectoryId};

    #[test]
    fn members_are_compared_with_directory_and_role() {
        let voter = |broker, directory, role| Voter {
            key: ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(directory) },
            role,
        };
        let data = VoterRole::Data;
        let members = Configuration::first(vec![voter(1, 1, data), voter(2, 2, data)]);
        assert_eq!(check(&members, &[voter(2, 2, data), voter(1, 1, data)]), Ok(()), "in any order");
        for other in [voter(2, 3, data), voter(3, 2, data), voter(2, 2, VoterRole::Witness)] {
            assert!(check(&members, &[voter(1, 1, data), other]).is_err(), "{other:?}");
        }
        let learns = members.after(Change::AddLearner(voter(3, 3, data).key)).expect("a valid change");
        assert!(check(&learns, &members.voters).is_err());
    }
}
