//! The steps from a membership to its target.

use super::*;
use crate::mutation::{Mutation, assert_noticed};
use millrace_types::{BrokerId, DirectoryId};

fn key(broker: i32, directory: u128) -> ReplicaKey {
    ReplicaKey { broker: BrokerId(broker), directory: DirectoryId::from_u128(directory) }
}

fn voters(data: &[(i32, u128)], witness: Option<(i32, u128)>) -> Vec<Voter> {
    let voter = |(broker, directory), role| Voter { key: key(broker, directory), role };
    let data = data.iter().map(|one| voter(*one, VoterRole::Data));
    data.chain(witness.map(|one| voter(one, VoterRole::Witness))).collect()
}

/// The changes that turn the voters `from` into `to`, each with the number of voters after it.
fn steps(from: Vec<Voter>, to: Vec<Voter>) -> Vec<(Change, usize)> {
    walk(from, to, 1, &[])
}

/// Like `steps`, but broker `leader` leads at first, and the brokers in `unreachable` are down.
fn walk(from: Vec<Voter>, to: Vec<Voter>, leader: i32, unreachable: &[i32]) -> Vec<(Change, usize)> {
    walk_with(1, from, to, leader, unreachable)
}

fn walk_with(
    min_in_sync: usize,
    from: Vec<Voter>,
    to: Vec<Voter>,
    leader: i32,
    unreachable: &[i32],
) -> Vec<(Change, usize)> {
    let mut subject = Members::default();
    subject.set_target(TargetVoters { voters: to, kept_copies: 2, ..TargetVoters::default() });
    let mut members = Configuration::first(from);
    let mut steps = Vec::new();
    let mut me = members.data_voters().find(|key| key.broker == BrokerId(leader)).expect("a voter");
    let is_reachable = |key: ReplicaKey| !unreachable.contains(&key.broker.0);
    loop {
        let successors = members.data_voters().filter(|key| *key != me && is_reachable(*key)).collect();
        let known = MemberView {
            members: &members,
            me,
            min_in_sync,
            successors,
            is_reachable: &is_reachable,
            has_caught_up: &|key| is_reachable(key),
            is_long_absent: &|key| !is_reachable(key),
        };
        match subject.step(&known) {
            Step::Take(step) => {
                assert_ne!(step, Change::RemoveVoter(me), "a leader cannot take its own vote");
                members = members.after(step).expect("a step that applies");
                steps.push((step, members.voters.len()));
                assert!(steps.len() < 20, "{steps:?}");
            }
            Step::HandOver(to) => me = to,
            Step::Wait => {
                assert!(!unreachable.is_empty(), "no replica to wait for: {steps:?}");
                return steps;
            }
            Step::None => break,
        }
    }
    let sorted = |mut voters: Vec<Voter>| {
        voters.sort_unstable();
        voters
    };
    assert_eq!(sorted(members.voters), sorted(subject.target.voters));
    assert!(members.learners.is_empty());
    steps
}

/// Formats the steps by broker id: `+l4` and `-l4` add and remove a learner, `+4` and `-4` a voter.
fn shown(steps: &[(Change, usize)]) -> String {
    let one = |(step, _): &(Change, usize)| match step {
        Change::AddLearner(key) => format!("+l{}", key.broker),
        Change::RemoveLearner(key) => format!("-l{}", key.broker),
        Change::AddVoter(voter) => format!("+{}", voter.key.broker),
        Change::RemoveVoter(key) => format!("-{}", key.broker),
    };
    steps.iter().map(one).collect::<Vec<_>>().join(" ")
}

fn on(brokers: &[i32]) -> Vec<Voter> {
    voters(&brokers.iter().map(|id| (*id, 1)).collect::<Vec<_>>(), None)
}

#[test]
fn one_replica_after_the_other_and_the_leader_last() {
    let moved = walk(on(&[1, 2, 3]), on(&[4, 5, 6]), 1, &[]);
    assert_eq!(shown(&moved), "+l4 +4 -3 +l5 +5 -2 +l6 +6 -1");
    assert!(moved.iter().all(|(_, voters)| (3..=4).contains(voters)));
    assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[2, 3, 4]), 2, &[])), "+l4 +4 -1");
    assert_eq!(shown(&walk(on(&[1]), on(&[2]), 1, &[])), "+l2 +2 -1");
    assert_eq!(shown(&walk(on(&[1]), on(&[3, 1, 2]), 1, &[])), "+l3 +3 +l2 +2");
    assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[3]), 1, &[])), "-2 -1");
}

#[test]
fn an_unreachable_voter_keeps_its_vote_until_another_has_one_and_delays_no_other_replica() {
    assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[1, 2, 4]), 1, &[3])), "+l4 +4 -3");
    assert_eq!(shown(&walk(on(&[1, 2, 3]), on(&[4, 5, 6]), 1, &[4])), "+l5 +5 -3 +l6 +6 -2 +l4");
}

#[test]
fn a_witness_gets_a_replica_as_a_learner_and_another_takes_its_place() {
    let from = voters(&[(1, 1), (2, 1)], Some((3, 1)));
    let to = voters(&[(1, 1), (3, 1)], Some((4, 1)));
    assert_eq!(shown(&walk(from, to, 1, &[])), "-3 +l3 +3 -2 +4");
}

#[test]
fn a_witness_keeps_its_vote_while_the_majority_needs_it() {
    let moved = |to: &[i32], down: &[i32]| shown(&walk(voters(&[(1, 1), (2, 1)], Some((3, 1))), on(to), 1, down));
    assert_eq!(moved(&[1, 2, 3], &[]), "-3 +l3 +3");
    assert_eq!(moved(&[1, 2, 3], &[2]), "", "a replica that stays is awaited");
    assert_eq!(moved(&[1, 3], &[2]), "-2 -3 +l3 +3");
    assert_eq!(moved(&[1, 3, 4], &[2]), "+l4 +4 -3 +l3 +3 -2", "another broker copies first");
    assert_eq!(moved(&[3, 4], &[2]), "+l4 +4 -3 -2 +l3 +3 -1");
    assert_eq!(moved(&[1, 4], &[2, 4]), "+l4", "the lost replica is not in the way");
}

#[test]
fn no_replica_is_left_alone_with_a_witness() {
    let from = || voters(&[(1, 1), (2, 1)], Some((3, 1)));
    assert_eq!(shown(&walk(from(), on(&[1]), 1, &[])), "-3 -2");
    assert_eq!(shown(&walk(from(), on(&[1]), 1, &[2])), "-2 -3", "without 2 the witness is needed for a majority");
}

#[test]
fn a_new_directory_replaces_the_lost_one() {
    let new = Voter { key: key(3, 9), role: VoterRole::Data };
    assert_eq!(
        steps(voters(&[(1, 1), (2, 2), (3, 3)], None), voters(&[(1, 1), (2, 2), (3, 9)], None)),
        [(Change::AddLearner(new.key), 3), (Change::RemoveVoter(key(3, 3)), 2), (Change::AddVoter(new), 3)]
    );
}

#[test]
fn the_data_voters_never_fall_below_the_minimum_of_copies() {
    let exchange = |minimum, old: &[(i32, u128)], new: &[(i32, u128)], witness| {
        shown(&walk_with(minimum, voters(old, witness), voters(new, witness), 1, &[]))
    };
    let old = [(1, 1), (2, 1), (3, 1)];
    let new = [(1, 1), (2, 9), (3, 1)];
    assert_eq!(exchange(2, &old, &new, None), "+l2 -2 +2");
    assert_eq!(exchange(3, &old, &new, None), "+l2 +2 -2");
    assert_eq!(exchange(2, &old[..2], &new[..2], Some((3, 1))), "+l2 +2 -2");
}

#[test]
fn a_replaced_directory_loses_its_vote_before_an_unreachable_replica() {
    let from = voters(&[(1, 1), (2, 1), (3, 1)], None);
    let to = voters(&[(1, 1), (3, 9), (4, 1)], None);
    assert_eq!(shown(&walk(from, to, 1, &[2, 3])), "+l4 -3 +4 +l3", "2 may come back with all its records");
}

#[test]
fn there_are_never_two_witnesses_and_never_two_steps_in_one() {
    let witness = Voter { key: key(3, 9), role: VoterRole::Witness };
    assert_eq!(
        steps(voters(&[(1, 1), (2, 2)], Some((3, 3))), voters(&[(1, 1), (2, 2)], Some((3, 9)))),
        [(Change::RemoveVoter(key(3, 3)), 2), (Change::AddVoter(witness), 3)]
    );
    let several = steps(voters(&[(1, 1), (2, 2), (3, 3)], None), voters(&[(1, 7), (2, 8), (3, 3)], None));
    assert_eq!(several.len(), 6);
}

#[test]
fn a_learner_outside_the_target_goes_first() {
    let mut subject = Members::default();
    let mut members = Configuration::first(on(&[1]));
    let step = |subject: &Members, members: &Configuration| {
        let is_reachable = &|_| true;
        let has_caught_up = &|_| false;
        subject.step(&MemberView {
            members,
            me: key(1, 1),
            min_in_sync: 1,
            successors: Vec::new(),
            is_reachable,
            has_caught_up,
            is_long_absent: &|_| false,
        })
    };
    assert_eq!(step(&subject, &members), Step::None, "the target is not known");
    subject.set_target(on(&[1]).into());
    members.learners.push(key(2, 1));
    assert_eq!(step(&subject, &members), Step::Take(Change::RemoveLearner(key(2, 1))));
    subject.set_target(on(&[1, 2]).into());
    assert_eq!(step(&subject, &members), Step::Wait, "it has not caught up");
}

#[test]
fn a_broken_rule_of_members_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_members_is_noticed",
        &[
            (Mutation::KeepStrayLearner, a_learner_outside_the_target_goes_first),
            (Mutation::VacateEarly, a_learner_outside_the_target_goes_first),
            (Mutation::GrowFirst, a_new_directory_replaces_the_lost_one),
            (
                Mutation::UnreachableFirst,
                an_unreachable_voter_keeps_its_vote_until_another_has_one_and_delays_no_other_replica,
            ),
            (Mutation::DipBelowMinimum, the_data_voters_never_fall_below_the_minimum_of_copies),
            (Mutation::TwoWitnesses, there_are_never_two_witnesses_and_never_two_steps_in_one),
        ],
    );
}
