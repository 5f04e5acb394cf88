//! Tests of members that the coordinator has removed from the group.

use super::membership::{answer_commit, answer_heartbeat, commit_request, heartbeat, join, member, next_rebalance};
use super::*;
use crate::config::Assignor;

fn commit(core: &mut ConsumerCore, net: &mut Net, offset: i64) -> CallId {
    let id = core.commit(net.now, &[(partition(0), OffsetAndMetadata::from(offset))].into()).expect("a member");
    net.run(core);
    id
}

#[test]
fn commits_of_an_expelled_member_are_not_sent_in_the_next_membership() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    net.pass(&mut core, Duration::from_secs(3));
    let asked = [commit(&mut core, &mut net, 100), commit(&mut core, &mut net, 110)];
    answer_heartbeat(&mut core, &mut net, ErrorCode::UnknownMemberId);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0)]));
    let (sent, _) = commit_request(&mut net).expect("sent with the heartbeat");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::UnknownMemberId);
    join(&mut core, &mut net, 2, &[partition(0)]);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0)]));
    assert!(commit_request(&mut net).is_none(), "another member may have committed a later offset");
    let mut refused = Vec::new();
    while let Some(event) = core.poll_event() {
        if let ConsumerEvent::Committed(id, Err(error)) = event {
            assert_eq!(error.code(), Some(ErrorCode::UnknownMemberId));
            refused.push(id);
        }
    }
    assert_eq!(refused, asked);
}

#[test]
fn a_heartbeat_error_of_an_earlier_membership_does_not_end_the_next() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    commit(&mut core, &mut net, 100);
    net.pass(&mut core, Duration::from_secs(3));
    let (sent, _) = commit_request(&mut net).expect("sent");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::UnknownMemberId);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0)]));
    answer_heartbeat(&mut core, &mut net, ErrorCode::UnknownMemberId);
    assert!(net.next_of(ApiKey::JoinGroup).is_some());
    assert!(net.next_of(ApiKey::JoinGroup).is_none(), "only one join");
}

#[test]
fn an_expulsion_during_a_revocation_is_reported_afterwards() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    core.config.auto_commit = false;
    heartbeat(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    let Ok(Polled::Rebalance(revoked)) = poll(&mut core, &mut net) else { panic!("no rebalance") };
    assert_eq!(revoked, Rebalance::Revoked(vec![partition(0)]));
    // The coordinator removes the member while the application is still handling the revocation.
    heartbeat(&mut core, &mut net, ErrorCode::UnknownMemberId);
    core.rebalanced(net.now, &revoked);
    net.run(&mut core);
    assert!(net.next_of(ApiKey::JoinGroup).is_none());
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0)]));
    assert!(net.next_of(ApiKey::JoinGroup).is_some());
}
