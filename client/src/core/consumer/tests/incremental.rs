//! Tests of membership by the consumer protocol (KIP-848).

use kafka_protocol::messages::RequestKind;
use kafka_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use uuid::Uuid;

use super::membership::{answer_commit, commit_request, committed, group, next_rebalance};
use super::*;
use crate::config::{Assignor, GroupProtocol};

/// The id that the test network gives the topic "t".
const TOPIC: Uuid = Uuid::from_u128(1);

fn start(instance: Option<&str>) -> (ConsumerCore, Net) {
    let mut config = group(Assignor::Range);
    config.auto_commit = false;
    config.group_instance_id = instance.map(str::to_owned);
    let core = ConsumerCore::with_protocol(config, GroupProtocol::consumer(), Random::new(1)).expect("valid");
    (core, Net::new(&[("t", &[(2, 1), (2, 1)])]))
}

/// Answers the pending heartbeat with an epoch or an error, and returns the request.
fn beat(
    core: &mut ConsumerCore,
    net: &mut Net,
    epoch: std::result::Result<i32, ErrorCode>,
    assigned: Option<&[i32]>,
) -> m::ConsumerGroupHeartbeatRequest {
    let sent = net.next_of(ApiKey::ConsumerGroupHeartbeat).expect("a heartbeat");
    let RequestKind::ConsumerGroupHeartbeat(request) = sent.request.clone() else { panic!() };
    let topic = |partitions: &[i32]| TopicPartitions::default().with_topic_id(TOPIC).with_partitions(partitions.into());
    let response = m::ConsumerGroupHeartbeatResponse::default()
        .with_error_code(epoch.err().map_or(0, ErrorCode::code))
        .with_member_epoch(epoch.unwrap_or(0))
        .with_heartbeat_interval_ms(400)
        .with_assignment(
            assigned.map(|partitions| Assignment::default().with_topic_partitions(vec![topic(partitions)])),
        );
    net.answer(core, &sent, ResponseKind::ConsumerGroupHeartbeat(response));
    net.run(core);
    request
}

fn owned(request: &m::ConsumerGroupHeartbeatRequest) -> Vec<i32> {
    request.topic_partitions.iter().flatten().flat_map(|topic| topic.partitions.clone()).collect()
}

/// A member with epoch 1 that reads both partitions, and has no heartbeat in flight.
fn member(instance: Option<&str>) -> (ConsumerCore, Net) {
    let (mut core, mut net) = start(instance);
    core.subscribe(net.now, &["t"]).expect("there is a group");
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    let join = beat(&mut core, &mut net, Ok(1), Some(&[0, 1]));
    assert!(join.member_epoch == 0 && !join.member_id.is_empty() && join.topic_partitions == Some(Vec::new()));
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0), partition(1)]));
    committed(&mut core, &mut net, Some(3));
    let report = beat(&mut core, &mut net, Ok(1), None);
    assert_eq!((report.member_epoch, owned(&report), report.subscribed_topic_names), (1, vec![0, 1], None));
    (core, net)
}

#[test]
fn a_partition_is_reported_as_owned_until_the_application_has_given_it_up() {
    let (mut core, mut net) = member(None);
    for assigned in [Some(&[0][..]), None] {
        net.pass(&mut core, 400 * MILLI);
        assert_eq!(owned(&beat(&mut core, &mut net, Ok(1), assigned)), [0, 1]);
    }
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Revoked(vec![partition(1)]));
    assert_eq!(owned(&beat(&mut core, &mut net, Ok(2), None)), [0], "reported without waiting for the interval");
    assert_eq!(core.assignment(), [partition(0)]);
}

#[test]
fn a_target_that_is_not_applied_yet_is_reported_as_owned() {
    let (mut core, mut net) = member(None);
    core.records_returned();
    net.pass(&mut core, 400 * MILLI);
    beat(&mut core, &mut net, Ok(2), Some(&[0, 1, 2]));
    net.pass(&mut core, 400 * MILLI);
    assert_eq!(owned(&beat(&mut core, &mut net, Ok(2), None)), [0, 1, 2]);
    assert_eq!(core.assignment().len(), 2, "the application is processing records");
}

#[test]
fn a_new_coordinator_gets_a_full_heartbeat_and_causes_no_rebalance() {
    let (mut core, mut net) = member(None);
    net.pass(&mut core, 400 * MILLI);
    beat(&mut core, &mut net, Err(ErrorCode::NotCoordinator), None);
    net.pass(&mut core, 300 * MILLI);
    let again = beat(&mut core, &mut net, Ok(1), Some(&[0, 1]));
    assert!(again.member_epoch == 1 && again.subscribed_topic_names.is_some() && again.rebalance_timeout_ms > 0);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
}

#[test]
fn a_heartbeat_that_is_abandoned_after_the_session_timeout_is_followed_by_a_full_one() {
    let (mut core, mut net) = member(None);
    core.config.session_timeout = 5_000 * MILLI;
    net.pass(&mut core, 400 * MILLI);
    net.next_of(ApiKey::ConsumerGroupHeartbeat).expect("a heartbeat, which stays unanswered");
    // The session ends before the request itself times out.
    net.pass(&mut core, 4_800 * MILLI);
    let sent = net.next_of(ApiKey::ConsumerGroupHeartbeat).expect("another heartbeat");
    let RequestKind::ConsumerGroupHeartbeat(again) = sent.request else { panic!() };
    assert!(again.member_epoch == 1 && again.subscribed_topic_names.is_some() && again.rebalance_timeout_ms > 0);
}

#[test]
fn a_fenced_member_loses_its_partitions_and_cannot_commit_in_a_transaction() {
    let (mut core, mut net) = member(None);
    assert_eq!(core.group_offsets().map(|offsets| offsets.generation), Ok(1));
    net.pass(&mut core, 400 * MILLI);
    let fenced = beat(&mut core, &mut net, Err(ErrorCode::FencedMemberEpoch), None);
    assert!(core.group_offsets().is_err_and(|error| error.is_abortable()));
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0), partition(1)]));
    let join = beat(&mut core, &mut net, Ok(5), None);
    assert_eq!((join.member_epoch, owned(&join), join.member_id), (0, Vec::new(), fenced.member_id));
}

#[test]
fn a_commit_with_a_stale_epoch_is_repeated_after_the_next_heartbeat() {
    let (mut core, mut net) = member(None);
    core.commit(net.now, &core.positions()).expect("a member");
    net.run(&mut core);
    let (sent, _) = commit_request(&mut net).expect("a commit");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::StaleMemberEpoch);
    assert!(commit_request(&mut net).is_none());
    beat(&mut core, &mut net, Ok(2), None);
    assert_eq!(commit_request(&mut net).expect("repeated").1.generation_id_or_member_epoch, 2);
}

#[test]
fn a_member_leaves_with_a_negative_epoch() {
    for (instance, epoch) in [(None, -1), (Some("static"), -2)] {
        let (mut core, mut net) = member(instance);
        core.leave(net.now);
        net.run(&mut core);
        assert_eq!(beat(&mut core, &mut net, Ok(epoch), None).member_epoch, epoch);
        assert!(std::iter::from_fn(|| core.poll_event()).any(|event| matches!(event, ConsumerEvent::Left)));
    }
}

#[test]
fn the_topics_of_a_pattern_are_looked_up_by_id_and_a_list_replaces_the_pattern() {
    let (mut core, mut net) = start(None);
    core.subscribe_pattern(net.now, "t.*").expect("the protocol has patterns");
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert_eq!(beat(&mut core, &mut net, Ok(1), Some(&[0])).subscribed_topic_regex.as_deref(), Some("t.*"));
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0)]));
    // One heartbeat was sent before the topic's name was known, and another follows the assignment.
    beat(&mut core, &mut net, Ok(1), None);
    committed(&mut core, &mut net, Some(3));
    beat(&mut core, &mut net, Ok(1), None);
    core.subscribe(net.now, &["t"]).expect("there is a group");
    net.run(&mut core);
    assert_eq!(beat(&mut core, &mut net, Ok(1), None).subscribed_topic_regex.as_deref(), Some(""));
}

#[test]
fn an_instance_id_that_is_still_in_use_is_a_fatal_error() {
    let (mut core, mut net) = start(None);
    core.subscribe_pattern(net.now, ".*").expect("the consumer has a group");
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    beat(&mut core, &mut net, Err(ErrorCode::UnreleasedInstanceId), None);
    assert!(poll(&mut core, &mut net).is_err_and(|error| error.is_fatal()), "the consumer never joins again");
}

#[test]
fn an_invalid_pattern_ends_the_membership() {
    let (mut core, mut net) = start(None);
    core.subscribe_pattern(net.now, "(").expect("only the broker checks it");
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    beat(&mut core, &mut net, Err(ErrorCode::InvalidRegularExpression), None);
    assert_eq!(poll(&mut core, &mut net).map_err(|error| error.code()), Err(Some(ErrorCode::InvalidRegularExpression)));
}
