//! Tests the probes of a leader that needs the answer of the only other voter (rule C4).

use super::compaction::{NOW, instance, step};
use crate::mutation::{Mutation, assert_noticed};
use crate::{
    Configuration, Effect, Envelope, Event, FetchRequest, Message, Probe, Raft, ReplicaInstance, Restored, RoleKind,
    Settings, Voter, VoterRole,
};

/// Delivers the `messages`, and returns the replies.
fn deliver(raft: &mut Raft, from: ReplicaInstance, messages: Vec<Message>) -> Vec<Message> {
    let to = raft.me().key;
    messages.into_iter().flat_map(|message| step(raft, Event::Receive(Envelope { from, to, message }))).collect()
}

/// Fires the next timer, and returns the messages.
fn fire(raft: &mut Raft) -> Vec<Message> {
    let mut effects = Vec::new();
    raft.step(raft.deadline(), Event::Timer, &mut effects);
    let message = |effect| if let Effect::Send { message, .. } = effect { Some(message) } else { None };
    effects.into_iter().filter_map(message).collect()
}

/// Returns the leader and its follower.
fn elected() -> (Raft, Raft) {
    let voters = [1, 2].map(|id| Voter { key: instance(id).key, role: VoterRole::Data });
    let [(mut sent, mut leader), (_, mut follower)] = [1, 2].map(|id| {
        let found = Restored { configuration: Configuration::first(voters.to_vec()), ..Restored::default() };
        let mut raft = Raft::new(instance(id), found, Settings::default(), 1);
        step(&mut raft, Event::SessionUp(instance(3 - id)));
        (step(&mut raft, Event::Start), raft)
    });
    if sent.is_empty() {
        sent = fire(&mut leader);
    }
    while !sent.is_empty() {
        sent = deliver(&mut leader, instance(2), deliver(&mut follower, instance(1), sent));
    }
    assert_eq!(leader.latest(), Some(0));
    (leader, follower)
}

#[test]
fn requests_during_a_probe_share_the_next_one() {
    let (mut leader, mut follower) = elected();
    let first = leader.next_probe();
    let answer = deliver(&mut follower, instance(1), step(&mut leader, Event::Probe));
    let second = leader.next_probe();
    assert!((0..2).all(|_| step(&mut leader, Event::Probe).is_empty()) && !leader.is_confirmed(first));
    let next = deliver(&mut leader, instance(2), [answer.clone(), answer].concat());
    assert_eq!((leader.is_confirmed(first), leader.is_confirmed(second), next.len()), (true, false, 1));
    assert_eq!(deliver(&mut leader, instance(2), deliver(&mut follower, instance(1), next)), []);
    assert!(leader.is_confirmed(second));
}

#[test]
fn a_voter_counts_only_after_its_recovery() {
    let (mut leader, mut follower) = elected();
    let restarted = ReplicaInstance { incarnation: 2, ..instance(2) };
    let (_, fetch) = follower.fetch().unwrap();
    deliver(&mut leader, restarted, vec![Message::Fetch(FetchRequest { recovering: true, ..fetch })]);
    let answer = deliver(&mut follower, instance(1), step(&mut leader, Event::Probe));
    deliver(&mut leader, restarted, answer);
    assert!(!leader.is_confirmed(1));
    deliver(&mut leader, restarted, vec![Message::Fetch(fetch)]);
    assert!(leader.is_confirmed(1));
}

#[test]
fn a_lost_probe_is_sent_again_and_other_epochs_confirm_nothing() {
    let (mut leader, mut follower) = elected();
    let epoch = leader.epoch();
    let probe = step(&mut leader, Event::Probe);
    assert_eq!(leader.deadline(), NOW.after(Settings::default().answer_timeout() / 4));
    assert_eq!(fire(&mut leader), probe);
    let answer = |epoch| vec![Message::Probe(Probe { epoch, number: 1, is_answer: true })];
    deliver(&mut leader, instance(2), answer(epoch - 1));
    assert!(!leader.is_confirmed(1));
    deliver(&mut follower, instance(1), answer(epoch + 1));
    deliver(&mut leader, instance(2), deliver(&mut follower, instance(1), probe));
    assert_ne!(leader.role(), RoleKind::Leader);
}

#[test]
fn broken_rules_of_probes_are_noticed() {
    assert_noticed(
        "broken_rules_of_probes_are_noticed",
        &[
            (Mutation::TrustEarlierProbe, requests_during_a_probe_share_the_next_one),
            (Mutation::ProbeCountsRecovering, a_voter_counts_only_after_its_recovery),
        ],
    );
}
