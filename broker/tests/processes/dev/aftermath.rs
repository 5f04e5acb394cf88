//! Walks every error that a test can inject. A client must afterwards find what it finds after the real error.

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::leave_group_request::MemberIdentity;
use kafka_protocol::messages::share_acknowledge_request::{
    AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch,
};
use kafka_protocol::messages::share_fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::{self as m, GroupId, TopicName, TransactionalId};
use millrace_kit::{Client, produce_request, text};
use millrace_types::ErrorCode as E;
use serde_json::json;

use super::*;

/// Three brokers. Broker 1 leads the topic `t`, and coordinates every group and transaction.
struct Stage {
    dev: Dev,
    client: Client,
}

/// The cause of an error. It is `None` if the request shall succeed.
#[derive(Clone, Copy)]
enum Cause {
    None,
    Injected(E),
    Real(E),
}

/// Sends a request about something called `name`. Returns the error, and what the client finds afterwards.
type Scene = fn(&mut Stage, &str, Cause) -> (i16, String);

/// A scene, the errors whose real cause it can bring about, and other errors that have the same cause as one of these.
/// Every further error must leave what the first one leaves, which is a plain refusal.
type Row = (Scene, &'static [E], &'static [(E, E)]);

const SCENES: [Row; 7] = [
    (
        produce,
        &[E::InvalidRequiredAcks, E::NotLeaderOrFollower, E::MessageTooLarge, E::RequestTimedOut, E::None],
        &[
            (E::NotEnoughReplicasAfterAppend, E::RequestTimedOut),
            (E::NetworkException, E::RequestTimedOut),
            (E::DuplicateSequenceNumber, E::None),
        ],
    ),
    (
        heartbeat,
        &[E::NotCoordinator, E::UnknownMemberId, E::RebalanceInProgress],
        &[
            (E::FencedInstanceId, E::UnknownMemberId),
            (E::GroupIdNotFound, E::UnknownMemberId),
            (E::IllegalGeneration, E::RebalanceInProgress),
        ],
    ),
    (
        consumer_heartbeat,
        &[E::NotCoordinator, E::FencedMemberEpoch, E::UnknownMemberId],
        &[(E::FencedInstanceId, E::UnknownMemberId), (E::GroupIdNotFound, E::UnknownMemberId)],
    ),
    (
        commit_transaction,
        &[E::NotCoordinator, E::ProducerFenced, E::None],
        &[
            (E::InvalidProducerEpoch, E::ProducerFenced),
            (E::InvalidProducerIdMapping, E::ProducerFenced),
            (E::InvalidTxnState, E::ProducerFenced),
            (E::RequestTimedOut, E::None),
            (E::NetworkException, E::None),
        ],
    ),
    (
        create_topic,
        &[E::InvalidConfig, E::TopicAlreadyExists, E::None],
        &[(E::RequestTimedOut, E::None), (E::NetworkException, E::None)],
    ),
    (
        delete_group,
        &[E::NotCoordinator, E::GroupIdNotFound, E::None],
        &[(E::RequestTimedOut, E::None), (E::NetworkException, E::None)],
    ),
    (accept_job, &[E::InvalidShareSessionEpoch, E::InvalidRecordState], &[]),
];

/// The scene, the error, and the code that a real broker sends instead in that version of the response.
const TRANSLATED: [(usize, E, E); 2] =
    [(0, E::TransactionAbortable, E::InvalidTxnState), (1, E::CoordinatorLoadInProgress, E::None)];

impl Stage {
    fn start() -> Self {
        let mut command = program();
        command.args(["dev", "--brokers=3", "--topic=t:1", "--set=message.max.bytes=10000", "--set=log.level=error"]);
        command.args(["--set=offsets.topic.num.partitions=1", "--set=transaction.state.log.num.partitions=1"]);
        let dev = Dev::start(command.stdin(Stdio::null()));
        let mut client = dev.client(0);
        let find = m::FindCoordinatorRequest::default().with_key(text("x")).with_key_type(1);
        until("a coordinator", || (client.call(&find, 3).error_code == 0).then_some(()));
        for topic in ["t", "__consumer_offsets", "__transaction_state"] {
            let path = format!("/dev/topics/{topic}/partitions/0/leader");
            until(topic, || (dev.http("control", "POST", &path, r#"{"broker": 1}"#).0 == 200).then_some(()));
        }
        Self { dev, client }
    }

    /// Adds the fault for `cause`, and returns the client that gets it.
    fn sender(&mut self, api: &str, cause: Cause) -> Client {
        if let Cause::Injected(error) = cause {
            self.dev.control("faults", &json!({"action": "error", "api": api, "error": error.code()}));
        }
        self.dev.client(usize::from(matches!(cause, Cause::Real(E::NotCoordinator | E::NotLeaderOrFollower))))
    }

    fn group(&mut self, id: &str) -> String {
        let group = self.client.call(&m::DescribeGroupsRequest::default().with_groups(vec![GroupId(text(id))]), 5);
        format!("{} with {} member(s)", group.groups[0].group_state.as_str(), group.groups[0].members.len())
    }

    /// Joins as a member of a classic group, as far as that goes without waiting for others.
    fn join(&mut self, group: &str) -> m::JoinGroupRequest {
        let request = m::JoinGroupRequest::default().with_group_id(GroupId(text(group))).with_protocol_type(text("x"));
        let request = request.with_session_timeout_ms(600_000).with_rebalance_timeout_ms(600_000);
        let request = request.with_protocols(vec![JoinGroupRequestProtocol::default().with_name(text("p"))]);
        let id = until("an id", || Some(self.client.call(&request, 5).member_id).filter(|id| !id.is_empty()));
        request.with_member_id(id)
    }

    fn leave(&mut self, join: &m::JoinGroupRequest) {
        let members = vec![MemberIdentity::default().with_member_id(join.member_id.clone())];
        self.client
            .call(&m::LeaveGroupRequest::default().with_group_id(join.group_id.clone()).with_members(members), 3);
    }
}

fn produce(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    let value = if matches!(cause, Cause::Real(E::MessageTooLarge)) { "x".repeat(20_000) } else { name.to_owned() };
    let acks = if matches!(cause, Cause::Real(E::InvalidRequiredAcks)) { 7 } else { -1 };
    let is_late = matches!(cause, Cause::Real(E::RequestTimedOut));
    let request = produce_request("t", 0, &[&value], acks).with_timeout_ms(if is_late { 20 } else { 60_000 });
    let mut sender = stage.sender("Produce", cause);
    let followers: &[u8] = if is_late { &[2, 3] } else { &[] };
    followers.iter().for_each(|id| drop(stage.dev.control(&format!("brokers/{id}/pause"), &Value::Null)));
    let code = sender.call(&request, 9).responses[0].partition_responses[0].error_code;
    followers.iter().for_each(|id| drop(stage.dev.control(&format!("brokers/{id}/resume"), &Value::Null)));
    until("a later record", || stage.client.produce("t", 0, &["later"]).ok());
    (code, format!("{} copies", stage.client.fetch_all("t", 0).iter().filter(|(_, found)| *found == value).count()))
}

fn heartbeat(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    let join = stage.join(name);
    let generation = stage.client.call(&join, 5).generation_id;
    let sync = m::SyncGroupRequest::default().with_group_id(join.group_id.clone()).with_generation_id(generation);
    assert_eq!(stage.client.call(&sync.with_member_id(join.member_id.clone()), 3).error_code, 0);
    match cause {
        Cause::Real(E::UnknownMemberId) => stage.leave(&join),
        Cause::Real(E::RebalanceInProgress) => {
            let other = stage.join(name);
            let mut newcomer = stage.dev.client(0);
            newcomer.send(&other, 5);
            until("the rebalance", || stage.group(name).starts_with("PreparingRebalance").then_some(()));
            stage.leave(&other);
        }
        _ => {}
    }
    let request = m::HeartbeatRequest::default().with_group_id(join.group_id).with_generation_id(generation);
    let code = stage.sender("Heartbeat", cause).call(&request.with_member_id(join.member_id), 3).error_code;
    (code, found_members(stage, name))
}

/// A group without members and offsets may be gone.
fn found_members(stage: &mut Stage, name: &str) -> String {
    stage.group(name).replace("Dead", "Empty")
}

fn consumer_heartbeat(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    let request = ConsumerGroupHeartbeatRequest::default().with_group_id(GroupId(text(name))).with_member_id(text("m"));
    let join = request.clone().with_rebalance_timeout_ms(600_000).with_topic_partitions(Some(Vec::new()));
    let epoch = stage.client.call(&join.with_subscribed_topic_names(Some(vec![TopicName(text("t"))])), 1).member_epoch;
    if matches!(cause, Cause::Real(E::UnknownMemberId)) {
        stage.client.call(&request.clone().with_member_epoch(-1), 1);
    }
    let epoch = if matches!(cause, Cause::Real(E::FencedMemberEpoch)) { epoch + 5 } else { epoch };
    let code = stage.sender("ConsumerGroupHeartbeat", cause).call(&request.with_member_epoch(epoch), 1).error_code;
    (code, found_members(stage, name))
}

fn commit_transaction(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    let id = TransactionalId(text(name));
    let init = m::InitProducerIdRequest::default().with_transactional_id(Some(id.clone()));
    let init = init.with_transaction_timeout_ms(600_000);
    let begin = |client: &mut Client| until("an epoch", || Some(client.call(&init, 4)).filter(|it| it.error_code == 0));
    let own = begin(&mut stage.client);
    let topic = AddPartitionsToTxnTopic::default().with_name(TopicName(text("t"))).with_partitions(vec![0]);
    let add = m::AddPartitionsToTxnRequest::default().with_v3_and_below_transactional_id(id.clone());
    let add = add.with_v3_and_below_producer_id(own.producer_id).with_v3_and_below_producer_epoch(own.producer_epoch);
    stage.client.call(&add.with_v3_and_below_topics(vec![topic]), 3);
    if matches!(cause, Cause::Real(E::ProducerFenced)) {
        begin(&mut stage.client);
    }
    let end = m::EndTxnRequest::default().with_transactional_id(id.clone()).with_committed(true);
    let end = end.with_producer_id(own.producer_id).with_producer_epoch(own.producer_epoch);
    let code = stage.sender("EndTxn", cause).call(&end, 3).error_code;
    let describe = m::DescribeTransactionsRequest::default().with_transactional_ids(vec![id]);
    let found = stage.client.call(&describe, 0).transaction_states.remove(0);
    let state = found.transaction_state.replace("Prepare", "Complete");
    (code, format!("{state}, fenced: {}", found.producer_epoch > own.producer_epoch))
}

fn create_topic(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    if matches!(cause, Cause::Real(E::TopicAlreadyExists)) {
        stage.client.create_topic(name, 1, &[]);
    }
    let configs: &[_] = if matches!(cause, Cause::Real(E::InvalidConfig)) { &[("x", "y")] } else { &[] };
    let code = stage.sender("CreateTopics", cause).create_topic(name, 1, configs);
    (code, stage.dev.http("admin", "GET", &format!("/api/v1/topics/{name}"), "").0.to_string())
}

fn delete_group(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    if !matches!(cause, Cause::Real(E::GroupIdNotFound)) {
        millrace_kit::commit(&mut stage.client, name, "t", 0, 0);
    }
    let request = m::DeleteGroupsRequest::default().with_groups_names(vec![GroupId(text(name))]);
    (stage.sender("DeleteGroups", cause).call(&request, 2).results[0].error_code, stage.group(name))
}

fn accept_job(stage: &mut Stage, name: &str, cause: Cause) -> (i16, String) {
    let start = json!({"to": "latest", "topics": ["t"], "share": true}).to_string();
    let path = format!("/api/v1/groups/{name}/offsets");
    until("the group", || (stage.dev.http("admin", "PATCH", &path, &start).0 == 200).then_some(()));
    for member in ["a", "b"] {
        let join =
            m::ShareGroupHeartbeatRequest::default().with_group_id(GroupId(text(name))).with_member_id(text(member));
        assert_eq!(
            stage.client.call(&join.with_subscribed_topic_names(Some(vec![TopicName(text("t"))])), 1).error_code,
            0
        );
    }
    let offset = stage.client.produce("t", 0, &["job"]).expect("a leader");
    let topic = stage.client.metadata("t").topic_id;
    let group = Some(GroupId(text(name)));
    let take = |client: &mut Client, member: &str, wait_ms: i32| {
        let wanted = FetchTopic::default().with_topic_id(topic).with_partitions(vec![FetchPartition::default()]);
        let request = m::ShareFetchRequest::default().with_group_id(group.clone()).with_member_id(Some(text(member)));
        let response = client.call(&request.with_topics(vec![wanted]).with_max_records(1).with_max_wait_ms(wait_ms), 1);
        response.responses.first().is_some_and(|topic| !topic.partitions[0].acquired_records.is_empty())
    };
    let acknowledge = |client: &mut Client, epoch: i32, kind: i8| {
        let batch = AcknowledgementBatch::default().with_first_offset(offset).with_last_offset(offset);
        let batches = vec![batch.with_acknowledge_types(vec![kind])];
        let partitions = vec![AcknowledgePartition::default().with_acknowledgement_batches(batches)];
        let request =
            m::ShareAcknowledgeRequest::default().with_group_id(group.clone()).with_member_id(Some(text("a")));
        let topics = vec![AcknowledgeTopic::default().with_topic_id(topic).with_partitions(partitions)];
        let response = client.call(&request.with_share_session_epoch(epoch).with_topics(topics), 1);
        response.responses.first().map_or(response.error_code, |topic| topic.partitions[0].error_code)
    };
    let mut worker = stage.sender("ShareAcknowledge", cause);
    assert!(take(&mut worker, "a", 30_000), "{name} has no job");
    let epoch = match cause {
        Cause::Real(E::InvalidShareSessionEpoch) => 9,
        // A release ends the lock as its timeout does.
        Cause::Real(E::InvalidRecordState) => i32::from(acknowledge(&mut worker, 1, 2)) + 2,
        _ => 1,
    };
    let code = acknowledge(&mut worker, epoch, 1);
    // Only the wait for a record that must not come is cut short.
    let wait_ms = if code == E::InvalidRecordState.code() { 10_000 } else { 20 };
    (code, format!("delivered again: {}", take(&mut stage.dev.client(0), "b", wait_ms)))
}

#[test]
fn an_injected_fencing_fences_a_producer_whose_transaction_has_not_begun() {
    let mut stage = Stage::start();
    let id = TransactionalId(text("early"));
    let init = m::InitProducerIdRequest::default().with_transactional_id(Some(id.clone()));
    let init = init.with_transaction_timeout_ms(600_000);
    let own = until("an epoch", || Some(stage.client.call(&init, 4)).filter(|it| it.error_code == 0));
    let add = m::AddOffsetsToTxnRequest::default().with_transactional_id(id).with_group_id(GroupId(text("g")));
    let add = add.with_producer_id(own.producer_id).with_producer_epoch(own.producer_epoch);
    let mut producer = stage.sender("AddOffsetsToTxn", Cause::Injected(E::ProducerFenced));
    for _ in 0..2 {
        assert_eq!(producer.call(&add, 3).error_code, E::ProducerFenced.code());
    }
}

#[test]
fn every_injected_error_leaves_what_the_real_error_leaves() {
    let mut stage = Stage::start();
    let every = (-1..=255).map(E::from_code).zip(-1..).filter(|(error, code)| error.code() == *code && *code != 0);
    let every: Vec<E> = every.map(|(error, _)| error).collect();
    let mut wrong = Vec::new();
    for (at, (scene, real, alike)) in SCENES.into_iter().enumerate() {
        let mut left = Vec::new();
        for error in real {
            let cause = if *error == E::None { Cause::None } else { Cause::Real(*error) };
            let (code, found) = scene(&mut stage, &format!("real-{at}-{}", error.code()), cause);
            assert_eq!(code, error.code(), "scene {at} has not caused {error:?}");
            left.push((*error, found));
        }
        assert!(left.iter().any(|(_, found)| *found != left[0].1), "scene {at} sees no difference: {left:?}");
        for error in &every {
            let model = alike.iter().find(|(other, _)| other == error).map_or(*error, |(_, model)| *model);
            let (_, expected) = left.iter().find(|(real, _)| *real == model).unwrap_or(&left[0]);
            let found = scene(&mut stage, &format!("injected-{at}-{}", error.code()), Cause::Injected(*error));
            let translated = TRANSLATED.iter().find(|(scene, from, _)| *scene == at && from == error);
            if found != (translated.map_or(*error, |(_, _, to)| *to).code(), expected.clone()) {
                wrong.push(format!("scene {at}, {error:?}: {found:?} instead of {expected}"));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
