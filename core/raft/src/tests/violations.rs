//! Tests that the consensus stops at a violated invariant, and drops the effects of that event (rule R27).

use super::compaction::{NOW, Pair, instance};
use crate::{
    Compacted, Effect, Envelope, Event, FetchBody, FetchResponse, Invariant, InvariantViolation, Message, Raft,
    Restored, RoleKind, Settings,
};

fn effects(raft: &mut Raft, event: Event) -> Vec<Effect> {
    let mut out = Vec::new();
    raft.step(NOW, event, &mut out);
    out
}

/// Returns a follower that has fetched 30 committed records, and its leader's next response.
fn following() -> (Raft, FetchResponse) {
    let mut pair = Pair::new(Compacted::default(), 0, 20, Compacted::default());
    let response = pair.fetch().expect("records");
    pair.deliver(Message::FetchResponse(response));
    assert_eq!(pair.follower.high_watermark(), 30);
    let next = pair.fetch().expect("records");
    (pair.follower, next)
}

fn receive(response: FetchResponse) -> Event {
    Event::Receive(Envelope { from: instance(1), to: instance(2).key, message: Message::FetchResponse(response) })
}

#[test]
fn a_leader_that_takes_back_its_commit_stops_the_follower() {
    let (mut follower, next) = following();
    let diverging = FetchResponse { body: FetchBody::Diverging { epoch: 1, end: 29 }, ..next.clone() };
    assert_eq!(effects(&mut follower, receive(diverging)), []);
    let violation = InvariantViolation { invariant: Invariant::LeaderKeepsCommit, left: 30, right: 29 };
    assert_eq!((follower.violation(), follower.log_end()), (Some(violation), 30));
    assert_eq!(effects(&mut follower, receive(next)), []);
    assert!(follower.check().is_err(), "seeded tests and the simulator notice it");
}

#[test]
fn a_leader_of_a_later_epoch_may_lack_committed_records() {
    let (mut follower, next) = following();
    let response = FetchResponse { epoch: next.epoch + 1, body: FetchBody::Diverging { epoch: 1, end: 29 }, ..next };
    effects(&mut follower, receive(response.clone()));
    effects(&mut follower, receive(response));
    assert_eq!((follower.violation(), follower.diverged_at()), (None, Some(29)));
}

#[test]
fn a_leader_that_has_deleted_the_common_epochs_proves_nothing() {
    let (mut follower, next) = following();
    let response = FetchResponse { log_start: 31, body: FetchBody::Diverging { epoch: 0, end: 31 }, ..next };
    effects(&mut follower, receive(response));
    assert_eq!((follower.violation(), follower.log_end()), (None, 0));
}

#[test]
fn a_leader_resigns_at_an_append_below_its_end() {
    let mut leader = Pair::new(Compacted::default(), 0, 20, Compacted::default()).leader;
    let out = effects(&mut leader, Event::Appended { end: 99 });
    assert!(matches!(out[..], [Effect::Send { message: Message::EndEpoch(_), .. }]), "{out:?}");
    assert_eq!(leader.violation().map(|found| found.invariant), Some(Invariant::EndNeverFalls));
    assert_eq!(leader.role(), RoleKind::Resigned);
}

#[test]
fn a_violation_in_the_restored_state_is_no_panic() {
    let found = Restored { log_start: 5, log_end: 4, recovering: true, ..Restored::default() };
    let mut raft = Raft::new(instance(1), found, Settings::default(), 1);
    assert_eq!(effects(&mut raft, Event::Start), []);
    assert_eq!(raft.violation().map(|found| found.invariant), Some(Invariant::HighWatermarkBelowEnd));
}
