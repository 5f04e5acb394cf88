//! Tests of group membership: joins, eager and cooperative rebalances, commits, expulsion and leaving.

use kafka_protocol::messages::RequestKind;

use super::*;
use crate::config::Assignor;
use crate::core::assignor::protocol;

pub(super) fn group(assignor: Assignor) -> ConsumerConfig {
    let mut config = config();
    config.group_id = Some("g".to_owned());
    config.assignors = vec![assignor];
    config
}

pub(super) fn subscribed(config: ConsumerConfig, net: &mut Net) -> ConsumerCore {
    let mut core = ConsumerCore::new(config, Random::new(1)).expect("valid");
    core.subscribe(net.now, &["t"]).expect("there is a group");
    assert_eq!(poll(&mut core, net), Ok(Polled::Nothing));
    net.pass(&mut core, 10 * MILLI);
    core
}

pub(super) fn join_request(net: &mut Net) -> (Sent, m::JoinGroupRequest) {
    let sent = net.next_of(ApiKey::JoinGroup).expect("a join");
    let RequestKind::JoinGroup(request) = sent.request.clone() else { panic!("{sent:?}") };
    (sent, request)
}

/// Answers the pending JoinGroup and SyncGroup, making the consumer a non-leader member that owns `assigned`.
pub(super) fn join(core: &mut ConsumerCore, net: &mut Net, generation: i32, assigned: &[TopicPartition]) {
    let (sent, request) = join_request(net);
    let response = m::JoinGroupResponse::default()
        .with_generation_id(generation)
        .with_protocol_name(Some(request.protocols[0].name.clone()))
        .with_leader(text("leader"))
        .with_member_id(text("me"));
    net.answer(core, &sent, ResponseKind::JoinGroup(response));
    net.run(core);
    let sent = net.next_of(ApiKey::SyncGroup).expect("a sync");
    let response = m::SyncGroupResponse::default().with_assignment(protocol::write_assignment(assigned));
    net.answer(core, &sent, ResponseKind::SyncGroup(response));
    net.run(core);
}

pub(super) fn heartbeat(core: &mut ConsumerCore, net: &mut Net, code: ErrorCode) {
    net.pass(core, Duration::from_secs(3));
    answer_heartbeat(core, net, code);
}

pub(super) fn answer_heartbeat(core: &mut ConsumerCore, net: &mut Net, code: ErrorCode) {
    let sent = net.next_of(ApiKey::Heartbeat).expect("a heartbeat");
    let response = m::HeartbeatResponse::default().with_error_code(code.code());
    net.answer(core, &sent, ResponseKind::Heartbeat(response));
    net.run(core);
}

/// Answers the pending OffsetFetch, if any, with `offset` for partition 0. `None` means that nothing is committed.
pub(super) fn committed(core: &mut ConsumerCore, net: &mut Net, offset: Option<i64>) {
    let Some(sent) = net.next_of(ApiKey::OffsetFetch) else { return };
    let rows = offset
        .map(|offset| m::offset_fetch_response::OffsetFetchResponsePartitions::default().with_committed_offset(offset));
    let topic = m::offset_fetch_response::OffsetFetchResponseTopics::default()
        .with_name(TopicName(text("t")))
        .with_partitions(rows.into_iter().collect());
    let group = m::offset_fetch_response::OffsetFetchResponseGroup::default().with_topics(vec![topic]);
    net.answer(core, &sent, ResponseKind::OffsetFetch(m::OffsetFetchResponse::default().with_groups(vec![group])));
    net.run(core);
    answer_lookups(core, net, 0);
}

pub(super) fn commit_request(net: &mut Net) -> Option<(Sent, m::OffsetCommitRequest)> {
    let sent = net.next_of(ApiKey::OffsetCommit)?;
    let RequestKind::OffsetCommit(request) = sent.request.clone() else { panic!("{sent:?}") };
    Some((sent, request))
}

pub(super) fn answer_commit(core: &mut ConsumerCore, net: &mut Net, sent: &Sent, code: ErrorCode) {
    let row = m::offset_commit_response::OffsetCommitResponsePartition::default().with_error_code(code.code());
    let topic = m::offset_commit_response::OffsetCommitResponseTopic::default()
        .with_name(TopicName(text("t")))
        .with_partitions(vec![row]);
    let response = m::OffsetCommitResponse::default().with_topics(vec![topic]);
    net.answer(core, sent, ResponseKind::OffsetCommit(response));
    net.run(core);
}

pub(super) fn next_rebalance(core: &mut ConsumerCore, net: &mut Net) -> Rebalance {
    let Ok(Polled::Rebalance(rebalance)) = poll(core, net) else { panic!("no rebalance") };
    core.rebalanced(net.now, &rebalance);
    net.run(core);
    rebalance
}

/// Returns a group member that owns partition 0 and reads it from offset 3.
pub(super) fn member(assignor: Assignor, net: &mut Net) -> ConsumerCore {
    let mut core = subscribed(group(assignor), net);
    join(&mut core, net, 1, &[partition(0)]);
    assert_eq!(next_rebalance(&mut core, net), Rebalance::Assigned(vec![partition(0)]));
    committed(&mut core, net, Some(3));
    core
}

#[test]
fn a_member_joins_with_the_id_it_got_and_reads_from_the_committed_offset() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = subscribed(group(Assignor::Range), &mut net);
    let (sent, request) = join_request(&mut net);
    assert!(request.member_id.is_empty());
    let response = m::JoinGroupResponse::default()
        .with_error_code(ErrorCode::MemberIdRequired.code())
        .with_member_id(text("given"));
    net.answer(&mut core, &sent, ResponseKind::JoinGroup(response));
    net.run(&mut core);
    let (sent, request) = join_request(&mut net);
    assert_eq!(&*request.member_id, "given");
    net.sent.push_front(sent);
    join(&mut core, &mut net, 1, &[partition(0)]);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0)]));
    committed(&mut core, &mut net, Some(3));
    assert_eq!(fetch_offsets(&net.next_of(ApiKey::Fetch).expect("a fetch")), [(0, 3)]);
}

#[test]
fn the_leader_assigns_partitions_to_all_members() {
    let mut net = Net::new(&[("t", &[(1, 1), (1, 1)])]);
    let mut core = subscribed(group(Assignor::Range), &mut net);
    let (sent, request) = join_request(&mut net);
    let member = |id: &str| {
        m::join_group_response::JoinGroupResponseMember::default()
            .with_member_id(text(id))
            .with_metadata(request.protocols[0].metadata.clone())
    };
    let response = m::JoinGroupResponse::default()
        .with_generation_id(1)
        .with_protocol_name(Some(text("range")))
        .with_leader(text("me"))
        .with_member_id(text("me"))
        .with_members(vec![member("me"), member("other")]);
    net.answer(&mut core, &sent, ResponseKind::JoinGroup(response));
    net.run(&mut core);
    let sent = net.next_of(ApiKey::SyncGroup).expect("a sync");
    let RequestKind::SyncGroup(sync) = &sent.request else { panic!("{sent:?}") };
    let plan: Vec<(String, Vec<TopicPartition>)> = sync
        .assignments
        .iter()
        .map(|row| (row.member_id.to_string(), protocol::read_assignment(row.assignment.clone()).expect("read")))
        .collect();
    assert_eq!(plan, [("me".to_owned(), vec![partition(0)]), ("other".to_owned(), vec![partition(1)])]);
}

#[test]
fn an_eager_rebalance_waits_for_a_poll_commits_and_revokes_all_partitions() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    let fetch = net.next_of(ApiKey::Fetch).expect("a fetch");
    net.answer(&mut core, &fetch, fetched(1, 0, ErrorCode::None, batch(3, &["a"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("records")), [(3, "a".to_owned())]);
    heartbeat(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    assert!(commit_request(&mut net).is_none(), "the application may still process the record");
    assert!(net.next_of(ApiKey::JoinGroup).is_none());
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    net.pass(&mut core, 10 * MILLI);
    let (sent, request) = commit_request(&mut net).expect("the poll marks the record as processed");
    assert_eq!(request.topics[0].partitions[0].committed_offset, 4);
    assert_eq!((request.generation_id_or_member_epoch, &*request.member_id), (1, "me"));
    answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Revoked(vec![partition(0)]));
    assert!(core.assignment().is_empty());
    join(&mut core, &mut net, 2, &[partition(0)]);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0)]));
}

#[test]
fn partitions_are_revoked_after_the_commits_of_the_application() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    core.config.auto_commit = false;
    net.pass(&mut core, Duration::from_secs(3));
    for offset in [10, 20] {
        core.commit(net.now, &[(partition(0), OffsetAndMetadata::from(offset))].into()).expect("a member");
        net.run(&mut core);
    }
    answer_heartbeat(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    for offset in [10, 20] {
        assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
        let (sent, request) = commit_request(&mut net).expect("the next commit");
        assert_eq!(request.topics[0].partitions[0].committed_offset, offset);
        answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    }
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Revoked(vec![partition(0)]));
    assert!(net.next_of(ApiKey::JoinGroup).is_some());
}

#[test]
fn a_cooperative_rebalance_revokes_only_lost_partitions_and_joins_again() {
    let mut net = Net::new(&[("t", &[(1, 1), (1, 1)])]);
    let mut core = subscribed(group(Assignor::CooperativeSticky), &mut net);
    join(&mut core, &mut net, 1, &[partition(0), partition(1)]);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0), partition(1)]));
    committed(&mut core, &mut net, None);
    heartbeat(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    net.run(&mut core);
    let (sent, request) = join_request(&mut net);
    let subscription = protocol::read_subscription(request.protocols[0].metadata.clone()).expect("read");
    assert_eq!(subscription.owned, [partition(0), partition(1)], "the member keeps its partitions during the join");
    assert_eq!(subscription.generation, 1);
    assert_eq!(core.assignment().len(), 2);
    net.sent.push_front(sent);
    join(&mut core, &mut net, 2, &[partition(0)]);
    if let Some((sent, _)) = commit_request(&mut net) {
        answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    }
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Revoked(vec![partition(1)]));
    assert_eq!(core.assignment(), [partition(0)]);
    let (_, request) = join_request(&mut net);
    let subscription = protocol::read_subscription(request.protocols[0].metadata.clone()).expect("read");
    assert_eq!(subscription.owned, [partition(0)], "the second join");
}

#[test]
fn an_expelled_member_loses_its_partitions_and_joins_as_a_new_one() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    heartbeat(&mut core, &mut net, ErrorCode::UnknownMemberId);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0)]));
    assert!(commit_request(&mut net).is_none(), "too late to commit");
    let (_, request) = join_request(&mut net);
    assert!(request.member_id.is_empty());
}

#[test]
fn a_fenced_static_member_fails_for_good() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = group(Assignor::Range);
    config.group_instance_id = Some("i".to_owned());
    let mut core = subscribed(config, &mut net);
    let (sent, request) = join_request(&mut net);
    assert_eq!(request.group_instance_id.as_deref(), Some("i"));
    let response = m::JoinGroupResponse::default().with_error_code(ErrorCode::FencedInstanceId.code());
    net.answer(&mut core, &sent, ResponseKind::JoinGroup(response));
    for _ in 0..2 {
        assert!(poll(&mut core, &mut net).expect_err("fenced").is_fatal());
    }
}

#[test]
fn a_consumer_that_does_not_poll_leaves_the_group() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = group(Assignor::Range);
    config.max_poll_interval = Duration::from_secs(2);
    let mut core = subscribed(config, &mut net);
    join(&mut core, &mut net, 1, &[partition(0)]);
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Assigned(vec![partition(0)]));
    committed(&mut core, &mut net, Some(3));
    net.pass(&mut core, Duration::from_secs(2));
    let sent = net.next_of(ApiKey::LeaveGroup).expect("a request to leave");
    net.answer(&mut core, &sent, ResponseKind::LeaveGroup(m::LeaveGroupResponse::default()));
    assert_eq!(next_rebalance(&mut core, &mut net), Rebalance::Lost(vec![partition(0)]));
    assert!(net.next_of(ApiKey::JoinGroup).is_some(), "the next poll joins again");
}

#[test]
fn offsets_are_committed_at_an_interval_and_on_request() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    let fetch = net.next_of(ApiKey::Fetch).expect("a fetch");
    net.answer(&mut core, &fetch, fetched(1, 0, ErrorCode::None, batch(3, &["a"])));
    poll(&mut core, &mut net).expect("records");
    let id = core.commit(net.now, &core.positions()).expect("a member");
    net.run(&mut core);
    let (sent, request) = commit_request(&mut net).expect("the requested commit");
    assert_eq!(request.topics[0].partitions[0].committed_offset, 4);
    assert_eq!(request.topics[0].partitions[0].committed_leader_epoch, 1);
    answer_commit(&mut core, &mut net, &sent, ErrorCode::RebalanceInProgress);
    let ended = std::iter::from_fn(|| core.poll_event())
        .find_map(|event| if let ConsumerEvent::Committed(call, result) = event { Some((call, result)) } else { None });
    let (call, result) = ended.expect("the end of the commit");
    assert_eq!((call, result.expect_err("refused").code()), (id, Some(ErrorCode::RebalanceInProgress)));
    net.now.instant = net.now.instant.after(Duration::from_secs(5));
    core.poll_begun(net.now);
    net.run(&mut core);
    assert!(commit_request(&mut net).is_some(), "the automatic commit");
}

#[test]
fn leaving_sends_one_request_to_the_coordinator() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    core.leave(net.now);
    net.run(&mut core);
    let sent = net.next_of(ApiKey::LeaveGroup).expect("a request to leave");
    net.answer(&mut core, &sent, ResponseKind::LeaveGroup(m::LeaveGroupResponse::default()));
    net.run(&mut core);
    assert!(std::iter::from_fn(|| core.poll_event()).any(|event| matches!(event, ConsumerEvent::Left)));
    net.pass(&mut core, Duration::from_secs(10));
    assert!(net.next_of(ApiKey::JoinGroup).is_none() && net.next_of(ApiKey::Heartbeat).is_none());
}

#[test]
fn a_member_finds_the_new_coordinator_and_keeps_its_partitions() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    heartbeat(&mut core, &mut net, ErrorCode::NotCoordinator);
    heartbeat(&mut core, &mut net, ErrorCode::None);
    assert_eq!(core.assignment(), [partition(0)]);
    assert!(net.next_of(ApiKey::JoinGroup).is_none());
}

#[test]
fn a_commit_during_a_rebalance_waits_for_the_next_generation() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::CooperativeSticky, &mut net);
    // The group rebalances. The member joins again and continues to read.
    heartbeat(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    let fetch = net.next_of(ApiKey::Fetch).expect("a fetch");
    net.answer(&mut core, &fetch, fetched(1, 0, ErrorCode::None, batch(3, &["a"])));
    assert_eq!(values(poll(&mut core, &mut net).expect("records")), [(3, "a".to_owned())]);
    core.commit(net.now, &core.positions()).expect("a member");
    net.run(&mut core);
    assert!(commit_request(&mut net).is_none(), "the coordinator answers the join first");
    join(&mut core, &mut net, 2, &[partition(0)]);
    let (sent, request) = commit_request(&mut net).expect("the next commit");
    assert_eq!((request.generation_id_or_member_epoch, request.topics[0].partitions[0].committed_offset), (2, 4));
    answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    assert!(matches!(poll(&mut core, &mut net), Ok(Polled::Nothing)));
    assert_eq!(core.assignment(), [partition(0)]);
}

#[test]
fn a_commit_refused_during_a_rebalance_is_not_retried_until_the_join_is_done() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::CooperativeSticky, &mut net);
    net.pass(&mut core, Duration::from_secs(3));
    core.commit(net.now, &core.positions()).expect("a member");
    net.run(&mut core);
    answer_heartbeat(&mut core, &mut net, ErrorCode::RebalanceInProgress);
    let (sent, _) = commit_request(&mut net).expect("sent before the join");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::CoordinatorLoadInProgress);
    net.pass(&mut core, Duration::from_secs(1));
    assert!(
        commit_request(&mut net).is_none(),
        "its generation would have ended, and its error would look like an expulsion"
    );
    join(&mut core, &mut net, 2, &[partition(0)]);
    let (_, request) = commit_request(&mut net).expect("sent again");
    assert_eq!(request.generation_id_or_member_epoch, 2);
    assert_eq!(core.assignment(), [partition(0)]);
}

#[test]
fn closing_ends_all_commits() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    for _ in 0..2 {
        core.commit(net.now, &core.positions()).expect("a member");
        net.run(&mut core);
    }
    core.close(net.now);
    net.run(&mut core);
    let is_closed = |event: &ConsumerEvent| matches!(event, ConsumerEvent::Committed(_, Err(ClientError::Closed)));
    assert_eq!(std::iter::from_fn(|| core.poll_event()).filter(is_closed).count(), 2, "under way and waiting");
    assert_eq!(core.commit(net.now, &BTreeMap::new()), Err(ClientError::Closed));
}

#[test]
fn a_retried_commit_does_not_overwrite_a_later_one() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    let at = |offset: i64| [(partition(0), OffsetAndMetadata::from(offset))].into_iter().collect::<BTreeMap<_, _>>();
    let next = |net: &mut Net| {
        commit_request(net).map(|(sent, request)| (sent, request.topics[0].partitions[0].committed_offset))
    };
    core.commit(net.now, &at(100)).expect("a member");
    net.run(&mut core);
    let (sent, offset) = next(&mut net).expect("sent");
    assert_eq!(offset, 100);
    core.commit(net.now, &at(150)).expect("a member");
    net.run(&mut core);
    assert!(next(&mut net).is_none(), "the first commit is still under way");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::CoordinatorLoadInProgress);
    core.commit(net.now, &at(200)).expect("a member");
    net.run(&mut core);
    let (sent, offset) = next(&mut net).expect("sent");
    assert_eq!(offset, 150, "it replaces the refused commit");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    let (sent, offset) = next(&mut net).expect("sent");
    assert_eq!(offset, 200);
    answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    net.pass(&mut core, Duration::from_secs(2));
    assert!(next(&mut net).is_none(), "the committed offset never goes back");
    let ended =
        std::iter::from_fn(|| core.poll_event()).filter(|event| matches!(event, ConsumerEvent::Committed(_, Ok(()))));
    assert_eq!(ended.count(), 3, "each call gets its result");
}

#[test]
fn records_that_were_not_returned_are_not_committed() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    let fetch = net.next_of(ApiKey::Fetch).expect("a fetch");
    net.answer(&mut core, &fetch, fetched(1, 0, ErrorCode::None, batch(3, &["a", "b", "c", "d"])));
    net.run(&mut core);
    assert_eq!(values(core.poll_one(100).expect("records")), [(3, "a".to_owned())]);
    assert_eq!(core.next_ahead().map(|record| record.offset), Some(4));
    assert_eq!((core.positions()[&partition(0)].offset, core.position(&partition(0))), (5, Ok(Some(5))));
    net.now.instant = net.now.instant.after(Duration::from_secs(5));
    assert_eq!(values(poll(&mut core, &mut net).expect("the rest")).len(), 2);
    let (_, request) = commit_request(&mut net).expect("the automatic commit");
    assert_eq!(request.topics[0].partitions[0].committed_offset, 5);
    assert_eq!(core.positions()[&partition(0)].offset, 7);
}

#[test]
fn a_member_without_partitions_or_polls_leaves_and_stays_idle() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut config = group(Assignor::Range);
    config.max_poll_interval = Duration::from_secs(2);
    let mut core = subscribed(config, &mut net);
    join(&mut core, &mut net, 1, &[]);
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    // Let more than `max_poll_interval` (2 s) pass. This also checks for a busy loop: `pass` panics if the consumer
    // asks to be woken at a time that has already come.
    net.pass(&mut core, Duration::from_secs(4));
    assert!(net.next_of(ApiKey::LeaveGroup).is_some() && net.next_of(ApiKey::JoinGroup).is_none());
    poll(&mut core, &mut net).expect("no error");
    assert!(net.next_of(ApiKey::JoinGroup).is_some(), "the next poll joins again");
}

#[test]
fn processed_records_are_committed_while_a_poll_waits() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    let fetch = net.next_of(ApiKey::Fetch).expect("a fetch");
    net.answer(&mut core, &fetch, fetched(1, 0, ErrorCode::None, batch(3, &["a"])));
    poll(&mut core, &mut net).expect("a record");
    heartbeat(&mut core, &mut net, ErrorCode::None);
    heartbeat(&mut core, &mut net, ErrorCode::None);
    assert!(commit_request(&mut net).is_none(), "the application may still process the record");
    assert_eq!(poll(&mut core, &mut net), Ok(Polled::Nothing));
    let (sent, _) = commit_request(&mut net).expect("the application has polled again");
    answer_commit(&mut core, &mut net, &sent, ErrorCode::None);
    core.seek(&partition(0), 9).expect("assigned");
    heartbeat(&mut core, &mut net, ErrorCode::None);
    net.pass(&mut core, Duration::from_millis(2_100));
    let (_, request) = commit_request(&mut net).expect("the automatic commit");
    assert_eq!(request.topics[0].partitions[0].committed_offset, 9);
}

#[test]
fn refused_commits_do_not_postpone_the_heartbeat() {
    let mut net = Net::new(&[("t", &[(1, 1)])]);
    let mut core = member(Assignor::Range, &mut net);
    // The commits follow each other faster than the retry backoff, for longer than the heartbeat interval.
    let has_beaten = (0..110).any(|_| {
        core.commit(net.now, &core.positions()).expect("a member");
        net.run(&mut core);
        let (sent, _) = commit_request(&mut net).expect("sent at once");
        answer_commit(&mut core, &mut net, &sent, ErrorCode::OffsetMetadataTooLarge);
        net.pass(&mut core, Duration::from_millis(30));
        net.next_of(ApiKey::Heartbeat).is_some()
    });
    assert!(has_beaten);
}
