//! Invariant I20: a replica's data is not deleted while the replica is in the newest configuration, unless its topic is
//! deleted.
//!
//! There is one exception. Suppose that a replica is removed, and later added again as a learner or as a witness (a
//! voter without records). If the replica has so far learned only of its removal, its data may be deleted. That is
//! safe, because the leader counts the replica only after the replica reports the new configuration. (The mutation
//! `CountBeforeJoining` makes the leader count it earlier.) The exception does not apply to a data voter, which always
//! knows that it is a member.
//!
//! A replica is also deleted when it learns that its broker is now the partition's witness. The witness inherits the
//! replica's vote and needs no records.

use millrace_raft::{Configuration, ReplicaKey};
use millrace_replica::ReplicaKind;

use crate::ghost::Ghost;

/// Checks that the replica or witness `key` may be deleted from its disk while the topic still exists.
///
/// # Errors
/// `key` is still a member.
pub fn check(ghost: &Ghost, key: ReplicaKey, part: ReplicaKind) -> Result<(), String> {
    let Some(newest) = &ghost.newest else { return Ok(()) };
    let names = |known: &Configuration| match part {
        ReplicaKind::Witness => known.is_witness(key),
        ReplicaKind::Replica => known.is_member(key) && !known.is_witness(key),
    };
    let is_unaware = || ghost.held.get(&key).is_some_and(|held| held.id < newest.id && !names(held));
    let votes = matches!(part, ReplicaKind::Replica) && newest.is_data_voter(key);
    if votes || (names(newest) && !is_unaware()) {
        let held = ghost.held.get(&key);
        return Err(format!("the {part:?} on {key} was deleted, but is a member of {newest:?}; it held {held:?}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_raft::{Change, Configuration, Voter, VoterRole};
    use millrace_types::{BrokerId, DirectoryId};

    #[test]
    fn deleting_a_member_is_a_violation() {
        let key = |broker| ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(1) };
        let first = Configuration::first((1..=2).map(|one| Voter { key: key(one), role: VoterRole::Data }).collect());
        let mut ghost = Ghost::default();
        let check = |ghost: &Ghost, key| check(ghost, key, ReplicaKind::Replica);
        assert_eq!(check(&ghost, key(2)), Ok(()), "no configuration is known");
        ghost.holds(key(1), &first);
        assert!(check(&ghost, key(2)).is_err());
        let without = first.after(Change::RemoveVoter(key(2))).expect("a valid change");
        ghost.holds(key(1), &without);
        ghost.holds(key(2), &first);
        assert_eq!(check(&ghost, key(2)), Ok(()), "a removed replica need not know of its removal");
        let learns = without.after(Change::AddLearner(key(2))).expect("a valid change");
        ghost.holds(key(1), &learns);
        assert!(check(&ghost, key(2)).is_err(), "a learner is a member");
        ghost.holds(key(2), &without);
        assert_eq!(check(&ghost, key(2)), Ok(()), "the replica does not know yet that it is a learner");
        ghost.holds(key(2), &learns);
        assert!(check(&ghost, key(2)).is_err(), "the replica knows that it is a learner");
        let given_up = learns.after(Change::RemoveLearner(key(2))).expect("a valid change");
        let witness = Voter { key: key(2), role: VoterRole::Witness };
        let witnesses = given_up.after(Change::AddVoter(witness)).expect("a valid change");
        ghost.holds(key(2), &witnesses);
        assert_eq!(check(&ghost, key(2)), Ok(()), "the witness replaces the replica");
        assert!(super::check(&ghost, key(2), ReplicaKind::Witness).is_err(), "the witness is a member");
        let promoted = Voter { key: key(2), role: VoterRole::Data };
        let steps = [Change::RemoveVoter(key(2)), Change::AddLearner(key(2)), Change::AddVoter(promoted)];
        let votes = steps.into_iter().fold(witnesses, |known, step| known.after(step).expect("a valid change"));
        ghost.holds(key(1), &votes);
        assert_eq!(super::check(&ghost, key(2), ReplicaKind::Witness), Ok(()), "a data voter has replaced the witness");
    }
}
