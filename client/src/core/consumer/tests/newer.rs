//! Tests of where a consumer with `OffsetReset::Latest` starts in a partition that was added later.

use kafka_protocol::messages::RequestKind;

use super::membership::{committed, group, join_request, next_rebalance, subscribed};
use super::*;
use crate::config::Assignor;
use crate::core::assignor::protocol;

/// Returns the `(partition, timestamp)` pairs of the next ListOffsets request. Timestamp -2 asks for the earliest
/// offset, -1 for the latest.
fn asked(net: &mut Net) -> Vec<(i32, i64)> {
    let Some(sent) = net.next_of(ApiKey::ListOffsets) else { return Vec::new() };
    let RequestKind::ListOffsets(request) = &sent.request else { panic!("{sent:?}") };
    let rows = request.topics.iter().flat_map(|topic| &topic.partitions);
    rows.map(|row| (row.partition_index, row.timestamp)).collect()
}

fn from_the_end() -> ConsumerConfig {
    let mut config = config();
    config.offset_reset = OffsetReset::Latest;
    config
}

#[test]
fn an_added_partition_is_read_from_its_beginning() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = ConsumerCore::new(from_the_end(), Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("no subscription");
    net.run(&mut core);
    assert_eq!(asked(&mut net), [(0, -1)], "existing records are skipped");
    net.topics = vec![("t", vec![(1, 1), (1, 1)])];
    core.assign(net.now, &[partition(0), partition(1)]).expect("no subscription");
    net.pass(&mut core, Duration::from_secs(1));
    assert_eq!(asked(&mut net), [(1, -2)]);
}

#[test]
fn a_topic_that_is_created_later_is_read_from_its_beginning() {
    let mut net = Net::new(&[("t", &[])]);
    let mut core = ConsumerCore::new(from_the_end(), Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("no subscription");
    net.run(&mut core);
    net.topics = vec![("t", vec![(1, 1)])];
    net.pass(&mut core, Duration::from_secs(1));
    assert_eq!(asked(&mut net), [(0, -2)]);
}

/// Joins a group that began to read the topic when it had `seen` partitions. With `leader`, the consumer leads it.
///
/// Returns the `(partition, timestamp)` pairs of the ListOffsets request that the consumer then sends.
fn join_one_that_saw(seen: usize, leader: bool) -> Vec<(i32, i64)> {
    let mut net = Net::new(&[("t", &[(1, 1), (1, 1)])]);
    let mut config = group(Assignor::Range);
    config.offset_reset = OffsetReset::Latest;
    let mut core = subscribed(config, &mut net);
    let seen = protocol::FirstPartitionCounts::from([(Arc::from("t"), seen)]);
    let (sent, request) = join_request(&mut net);
    let own = request.protocols[0].metadata.clone();
    let older = protocol::Subscription { topics: vec![Arc::from("t")], ..protocol::Subscription::default() };
    let older = protocol::write_subscription_and_seen(&older, false, &seen);
    let member = |id: &str, metadata| {
        m::join_group_response::JoinGroupResponseMember::default().with_member_id(text(id)).with_metadata(metadata)
    };
    let response = m::JoinGroupResponse::default()
        .with_generation_id(2)
        .with_protocol_name(Some(text("range")))
        .with_leader(text(if leader { "me" } else { "older" }))
        .with_member_id(text("me"))
        .with_members(if leader { vec![member("me", own), member("older", older)] } else { Vec::new() });
    net.answer(&mut core, &sent, ResponseKind::JoinGroup(response));
    net.run(&mut core);
    let sent = net.next_of(ApiKey::SyncGroup).expect("a sync");
    let mut assignment = protocol::write_assignment_and_seen(&[partition(1)], &seen);
    if leader {
        // As the group's leader, the consumer must send the initial partition counts to every member. The test then
        // leaves the counts out of the SyncGroup response. So the consumer can know them only from JoinGroup.
        let RequestKind::SyncGroup(sync) = &sent.request else { panic!("{sent:?}") };
        let rows = sync.assignments.iter().map(|row| protocol::read_assignment_and_seen(row.assignment.clone()));
        assert!(rows.into_iter().all(|row| row.expect("readable").1 == seen), "all members get the same counts");
        assignment = protocol::write_assignment(&[partition(1)]);
    }
    let response = m::SyncGroupResponse::default().with_assignment(assignment);
    net.answer(&mut core, &sent, ResponseKind::SyncGroup(response));
    net.run(&mut core);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(1)]));
    let sent = net.next_of(ApiKey::OffsetFetch).expect("a request for committed offsets");
    let group = m::offset_fetch_response::OffsetFetchResponseGroup::default();
    let response = m::OffsetFetchResponse::default().with_groups(vec![group]);
    net.answer(&mut core, &sent, ResponseKind::OffsetFetch(response));
    net.run(&mut core);
    asked(&mut net)
}

#[test]
fn a_new_member_reads_partitions_from_the_beginning_if_its_group_saw_them_added() {
    for leader in [false, true] {
        assert_eq!(join_one_that_saw(1, leader), [(1, -2)], "leader: {leader}");
        assert_eq!(join_one_that_saw(2, leader), [(1, -1)], "leader: {leader}");
    }
}

#[test]
fn a_member_with_an_unreadable_subscription_does_not_stop_the_group() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = subscribed(group(Assignor::Range), &mut net);
    let (sent, request) = join_request(&mut net);
    let member = |id: &str, metadata| {
        m::join_group_response::JoinGroupResponseMember::default().with_member_id(text(id)).with_metadata(metadata)
    };
    let garbage = bytes::Bytes::from_static(&[0, 0, 0, 0, 0, 9, 0xff]);
    let response = m::JoinGroupResponse::default()
        .with_generation_id(1)
        .with_protocol_name(Some(text("range")))
        .with_leader(text("me"))
        .with_member_id(text("me"))
        .with_members(vec![member("me", request.protocols[0].metadata.clone()), member("other", garbage)]);
    net.answer(&mut core, &sent, ResponseKind::JoinGroup(response));
    net.run(&mut core);
    let sent = net.next_of(ApiKey::SyncGroup).expect("an assignment");
    let response = m::SyncGroupResponse::default().with_assignment(protocol::write_assignment(&[partition(0)]));
    net.answer(&mut core, &sent, ResponseKind::SyncGroup(response));
    net.run(&mut core);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0)]));
    committed(&mut core, &mut net, Some(3));
}
