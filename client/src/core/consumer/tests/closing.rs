//! Tests of leaving a group and closing the consumer while calls wait for a response.

use super::membership::{answer_commit, commit_request, committed, group, member};
use super::*;
use crate::config::Assignor;
use crate::model::OffsetSpec;

#[test]
fn closing_ends_all_lookups() {
    let mut net = Net::new(&[("t", &[(-1, 1)])]);
    let mut config = config();
    config.group_id = Some("g".to_owned());
    let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
    let lookup = core.look_up_offsets(net.now, &[(partition(0), OffsetSpec::Latest)].into_iter().collect());
    let asked = core.committed(net.now, &[partition(0)]).expect("there is a group");
    net.run(&mut core);
    let sent = net.next_of(ApiKey::OffsetFetch).expect("asked");
    let loading = m::offset_fetch_response::OffsetFetchResponseGroup::default()
        .with_error_code(ErrorCode::CoordinatorLoadInProgress.code());
    net.answer(
        &mut core,
        &sent,
        ResponseKind::OffsetFetch(m::OffsetFetchResponse::default().with_groups(vec![loading])),
    );
    net.run(&mut core);
    // Close with two calls pending: the offset lookup waits for a leader, and the OffsetFetch for its retry.
    core.close(net.now);
    core.advance(net.now);
    let mut offsets = None;
    let mut found = None;
    while let Some(event) = core.poll_event() {
        match event {
            ConsumerEvent::Offsets(id, result) if id == asked => offsets = Some(result),
            ConsumerEvent::Found(id, mut told) if id == lookup => found = told.remove(&partition(0)),
            _ => {}
        }
    }
    assert_eq!((offsets, found), (Some(Err(ClientError::Closed)), Some(Err(ClientError::Closed))));
}

fn commit(core: &mut ConsumerCore, net: &mut Net, offset: i64) {
    core.commit(net.now, &[(partition(0), OffsetAndMetadata::from(offset))].into()).expect("allowed");
    net.run(core);
}

/// Answers the commit that is in flight and returns its offset.
fn committed_offset(core: &mut ConsumerCore, net: &mut Net) -> Option<i64> {
    let (sent, request) = commit_request(net)?;
    answer_commit(core, net, &sent, ErrorCode::None);
    Some(request.topics[0].partitions[0].committed_offset)
}

fn has_left(core: &mut ConsumerCore) -> bool {
    std::iter::from_fn(|| core.poll_event()).any(|event| matches!(event, ConsumerEvent::Left))
}

#[test]
fn the_consumer_leaves_after_its_pending_commits() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    commit(&mut core, &mut net, 100);
    commit(&mut core, &mut net, 150);
    core.leave(net.now);
    net.run(&mut core);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    assert!(net.next_of(ApiKey::LeaveGroup).is_none());
    assert_eq!(committed_offset(&mut core, &mut net), Some(100));
    assert_eq!(committed_offset(&mut core, &mut net), Some(150), "the waiting commit");
    assert!(net.next_of(ApiKey::LeaveGroup).is_some() && core.assignment().is_empty());
}

#[test]
fn a_consumer_without_subscription_leaves_after_its_pending_commits() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = ConsumerCore::new(group(Assignor::Range), Random::new(1)).expect("valid");
    core.assign(net.now, &[partition(0)]).expect("no subscription");
    net.run(&mut core);
    committed(&mut core, &mut net, Some(3));
    commit(&mut core, &mut net, 100);
    core.leave(net.now);
    net.run(&mut core);
    assert!(!has_left(&mut core), "the host would close the connections before the commit");
    assert_eq!(committed_offset(&mut core, &mut net), Some(100));
    assert!(has_left(&mut core));
}

#[test]
fn a_commit_without_response_delays_leaving_only_for_a_limited_time() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    commit(&mut core, &mut net, 100);
    core.leave(net.now);
    net.stopped = vec![9001, 9002];
    // No broker responds, so the consumer must give up and leave within 64 s. The commit times out after `api_timeout`
    // (60 s), and LeaveGroup after 3 s more.
    net.pass(&mut core, Duration::from_secs(64));
    assert!(has_left(&mut core));
}

#[test]
fn a_new_subscription_cancels_leaving_and_reports_its_end() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    commit(&mut core, &mut net, 100);
    core.leave(net.now);
    core.subscribe(net.now, &["t"]).expect("there is a group");
    net.run(&mut core);
    assert!(has_left(&mut core));
    assert_eq!(committed_offset(&mut core, &mut net), Some(100));
    assert!(net.next_of(ApiKey::LeaveGroup).is_none());
}

#[test]
fn a_new_subscription_ends_leaving_before_the_coordinator_answers() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    core.leave(net.now);
    net.run(&mut core);
    core.leave(net.now);
    net.run(&mut core);
    assert!(!has_left(&mut core), "the coordinator has not answered");
    // Subscribing again emits `Left` at once, without waiting for the LeaveGroup response.
    core.subscribe(net.now, &["t"]).expect("there is a group");
    assert!(has_left(&mut core));
}
