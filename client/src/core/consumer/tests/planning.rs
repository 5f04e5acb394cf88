//! Tests of the group's leader when partitions or topics are added.

use kafka_protocol::messages::RequestKind;

use super::membership::{answer_commit, commit_request, committed, group, join_request, next_rebalance, subscribed};
use super::*;
use crate::config::Assignor;
use crate::core::assignor::protocol;

/// Makes the consumer the leader of a group without other members. Returns its SyncGroup request.
fn lead(core: &mut ConsumerCore, net: &mut Net, skip_assignment: bool) -> Sent {
    lead_with(core, net, skip_assignment, Vec::new())
}

/// Makes the consumer the group's leader and returns its SyncGroup request. If `others` is not empty, the group has a
/// second member that subscribes to these topics.
fn lead_with(core: &mut ConsumerCore, net: &mut Net, skip_assignment: bool, others: Vec<Arc<str>>) -> Sent {
    let (sent, request) = join_request(net);
    let member = |id: &str, metadata| {
        m::join_group_response::JoinGroupResponseMember::default().with_member_id(text(id)).with_metadata(metadata)
    };
    let mut members = vec![member("me", request.protocols[0].metadata.clone())];
    if !others.is_empty() {
        let subscription = protocol::Subscription { topics: others, owned: Vec::new(), generation: -1 };
        members.push(member("other", protocol::write_subscription(&subscription, false)));
    }
    let response = m::JoinGroupResponse::default()
        .with_generation_id(1)
        .with_protocol_name(Some(text("range")))
        .with_leader(text("me"))
        .with_member_id(text("me"))
        .with_skip_assignment(skip_assignment)
        .with_members(members);
    net.answer(core, &sent, ResponseKind::JoinGroup(response));
    net.run(core);
    net.next_of(ApiKey::SyncGroup).expect("a sync")
}

/// Assigns partition 0 to the consumer, which reads from the committed offset.
fn assign_first(core: &mut ConsumerCore, net: &mut Net, sync: &Sent) {
    let response = m::SyncGroupResponse::default().with_assignment(protocol::write_assignment(&[partition(0)]));
    net.answer(core, sync, ResponseKind::SyncGroup(response));
    assert_eq!(next_rebalance(core, net), Rebalance::Assigned(vec![partition(0)]));
    committed(core, net, Some(3));
}

/// Checks that the consumer commits and revokes partition 0, so that the group can rebalance.
fn expect_rebalance(core: &mut ConsumerCore, net: &mut Net) {
    poll(core, net).expect("no error");
    if let Some((sent, _)) = commit_request(net) {
        answer_commit(core, net, &sent, ErrorCode::None);
    }
    assert_eq!(next_rebalance(core, net), Rebalance::Revoked(vec![partition(0)]), "the group rebalances");
}

#[test]
fn partitions_added_during_a_rebalance_start_another_one() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = subscribed(group(Assignor::Range), &mut net);
    let sent = lead(&mut core, &mut net, false);
    net.topics = vec![("t", vec![(1, 1), (1, 1)])];
    core.cluster().metadata.invalidate();
    net.pass(&mut core, 200 * MILLI);
    assign_first(&mut core, &mut net, &sent);
    expect_rebalance(&mut core, &mut net);
}

#[test]
fn a_static_leader_that_has_returned_notices_new_partitions() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = group(Assignor::Range);
    config.group_instance_id = Some("i".to_owned());
    let mut core = subscribed(config, &mut net);
    let sent = lead(&mut core, &mut net, true);
    let RequestKind::SyncGroup(sync) = &sent.request else { panic!("{sent:?}") };
    assert!(sync.assignments.is_empty(), "the group keeps its assignment");
    assign_first(&mut core, &mut net, &sent);
    net.topics = vec![("t", vec![(1, 1), (1, 1)])];
    net.pass(&mut core, Duration::from_secs(16));
    let _heartbeat = net.next_of(ApiKey::Heartbeat);
    expect_rebalance(&mut core, &mut net);
}

#[test]
fn the_leader_notices_a_new_topic_that_only_another_member_subscribes_to() {
    let mut net = Net::new(&[("t", &[(1, 1)]), ("later", &[])]);
    let mut core = subscribed(group(Assignor::Range), &mut net);
    let sent = lead_with(&mut core, &mut net, false, vec![Arc::from("later")]);
    // The leader gets no partitions, so it has none to revoke before the next join.
    let response = m::SyncGroupResponse::default().with_assignment(protocol::write_assignment(&[]));
    net.answer(&mut core, &sent, ResponseKind::SyncGroup(response));
    net.run(&mut core);
    assert!(net.next_of(ApiKey::JoinGroup).is_none());
    net.topics[1].1.push((1, 1));
    core.cluster().metadata.invalidate();
    net.pass(&mut core, 200 * MILLI);
    assert!(net.next_of(ApiKey::JoinGroup).is_some(), "the group rebalances");
}

#[test]
fn a_leader_without_partitions_notices_partitions_added_during_the_rebalance() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = subscribed(group(Assignor::Range), &mut net);
    let sent = lead(&mut core, &mut net, false);
    net.topics = vec![("t", vec![(1, 1), (1, 1)])];
    core.cluster().metadata.invalidate();
    net.pass(&mut core, 200 * MILLI);
    let response = m::SyncGroupResponse::default().with_assignment(protocol::write_assignment(&[]));
    net.answer(&mut core, &sent, ResponseKind::SyncGroup(response));
    net.run(&mut core);
    poll(&mut core, &mut net).expect("no error");
    assert!(net.next_of(ApiKey::JoinGroup).is_some(), "the group rebalances");
}
