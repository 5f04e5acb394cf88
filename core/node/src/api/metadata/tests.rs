//! Metadata over the wire, at every version.

use kafka_protocol::messages::MetadataResponse;
use millrace_cluster::leaders::Hint;
use millrace_cluster::vitals::{Degradation, Handicap, Symptom};
use millrace_metadata::{CONSUMER_OFFSETS, Command, CreateTopics, NewTopic};
use millrace_types::{BrokerId, ErrorCode, TopicPartition};
use uuid::Uuid;

use super::*;
use crate::api::answer::LARGE_RESPONSE_ITEMS;
use crate::testing::World;
use crate::testing::admin::{Admin, CoreState, topic};

fn named(name: &str) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(Some(topic(name)))
}

fn identified(id: Uuid) -> MetadataRequestTopic {
    MetadataRequestTopic::default().with_name(None).with_topic_id(id)
}

fn request(names: &[&str]) -> MetadataRequest {
    MetadataRequest::default().with_topics(Some(names.iter().map(|name| named(name)).collect()))
}

/// Names and error codes of the topics.
fn shown(response: &MetadataResponse) -> Vec<(Option<&str>, i16)> {
    response.topics.iter().map(|topic| (topic.name.as_ref().map(|name| name.0.as_str()), topic.error_code)).collect()
}

#[test]
fn every_version_tells_what_it_has() {
    let mut admin = Admin::new(&[]);
    let id = admin.world.topic("a", 2, &[]);
    for version in API.min..=API.max {
        let mut wanted = request(&["a"]);
        if version >= 8 {
            wanted = wanted.with_include_topic_authorized_operations(true);
        }
        let response = admin.request(version, &wanted);
        let broker = &response.brokers[0];
        assert_eq!((broker.node_id.0, broker.host.as_str(), broker.port), (1, "broker.test", 9092));
        let topic = &response.topics[0];
        assert_eq!((topic.error_code, topic.partitions.len()), (0, 2));
        for partition in &topic.partitions {
            assert_eq!((partition.error_code, partition.leader_id.0), (0, 1));
            assert_eq!(partition.replica_nodes.iter().map(|id| id.0).collect::<Vec<_>>(), [1]);
            assert_eq!(partition.isr_nodes, partition.replica_nodes);
            assert!(version < 7 || partition.leader_epoch >= 1, "{partition:?}");
        }
        assert!(version < 1 || response.controller_id.0 == 1, "the broker names itself");
        assert!(version < 10 || topic.topic_id == id.0);
        let operations = if version >= 8 { 3576 } else { i32::MIN };
        assert_eq!(topic.topic_authorized_operations, operations);
    }
}

#[test]
fn no_topics_and_all_topics() {
    let mut admin = Admin::new(&[]);
    admin.world.topic("b", 1, &[]);
    admin.world.topic("a", 1, &[]);
    let all = [(Some("a"), 0), (Some("b"), 0)];
    let none = MetadataRequest::default().with_topics(Some(Vec::new()));
    assert_eq!(shown(&admin.request(0, &none)), all, "an empty list means every topic in version 0");
    for version in 1..=API.max {
        assert!(admin.request(version, &none).topics.is_empty());
        assert_eq!(shown(&admin.request(version, &MetadataRequest::default().with_topics(None))), all);
    }
}

#[test]
fn cluster_operations_are_told_when_asked_for() {
    let mut admin = Admin::new(&[]);
    for version in 8..=10 {
        let asked = request(&[]).with_include_cluster_authorized_operations(true);
        assert_eq!(admin.request(version, &asked).cluster_authorized_operations, 8096);
        assert_eq!(admin.request(version, &request(&[])).cluster_authorized_operations, i32::MIN);
    }
}

#[test]
fn a_topic_is_found_by_its_identity() {
    let mut admin = Admin::new(&[]);
    let id = admin.world.topic("a", 1, &[]).0;
    let outsider = Uuid::from_u128(5);
    let by_id =
        MetadataRequest::default().with_topics(Some(vec![identified(outsider), identified(id), identified(id)]));
    let response = admin.request(12, &by_id);
    assert_eq!(shown(&response), [(None, ErrorCode::UnknownTopicId.code()), (Some("a"), 0)]);
    assert_eq!(response.topics[0].topic_id, outsider);
    assert_eq!(admin.commands, 0, "an identity creates nothing");
    for version in 10..=11 {
        let one = MetadataRequest::default().with_topics(Some(vec![named("a").with_topic_id(id)]));
        let response = admin.request(version, &one);
        assert_eq!(shown(&response), [(Some("a"), ErrorCode::InvalidRequest.code())], "not before version 12");
    }
}

#[test]
fn a_topic_without_name_and_identity_is_refused_with_all_others() {
    let mut admin = Admin::new(&[]);
    let id = admin.world.topic("a", 1, &[]).0;
    let invalid = ErrorCode::InvalidRequest.code();
    let nameless = || identified(Uuid::nil());
    for version in 10..=11 {
        let response =
            admin.request(version, &MetadataRequest::default().with_topics(Some(vec![nameless(), named("a")])));
        assert_eq!(shown(&response), [(Some(""), invalid), (Some("a"), invalid)], "version {version}");
    }
    let response = admin.request(12, &MetadataRequest::default().with_topics(Some(vec![nameless(), named("n")])));
    assert_eq!(shown(&response), [(None, invalid), (Some("n"), invalid)]);
    let response = admin.request(12, &MetadataRequest::default().with_topics(Some(vec![nameless(), identified(id)])));
    assert_eq!(shown(&response), [(None, invalid), (None, invalid)]);
    assert_eq!(response.topics[1].topic_id, id);
    assert_eq!(admin.commands, 0, "nothing is created by a request that is refused");
}

#[test]
fn the_log_of_kafkas_controllers_is_not_created_by_asking_for_it() {
    let mut admin = Admin::new(&[]);
    let response = admin.request(12, &request(&["__cluster_metadata"]));
    assert_eq!(shown(&response), [(Some("__cluster_metadata"), ErrorCode::UnknownTopicOrPartition.code())]);
    assert_eq!(admin.commands, 0);
}

#[test]
fn an_unknown_topic_is_created_if_it_may() {
    let mut admin = Admin::new(&[("num.partitions", "3")]);
    let unknown = ErrorCode::UnknownTopicOrPartition.code();
    let forbidden = request(&["n"]).with_allow_auto_topic_creation(false);
    assert_eq!(shown(&admin.request(4, &forbidden)), [(Some("n"), unknown)]);
    assert!(admin.image().topic("n").is_none());
    let response = admin.request(4, &request(&["n", "bad name", "n"]));
    assert_eq!(shown(&response), [(Some("n"), 0), (Some("bad name"), ErrorCode::InvalidTopicException.code())]);
    assert_eq!(response.topics[0].partitions.len(), 3);
    let no_leader = ErrorCode::LeaderNotAvailable.code();
    assert!(response.topics[0].partitions.iter().all(|one| one.error_code == no_leader && one.leader_id.0 == -1));
    assert_eq!(admin.commands, 1);
    admin.request(4, &request(&["n"]));
    assert_eq!(admin.commands, 1, "an existing topic is not created again");
    let old = admin.request(0, &request(&["old"]));
    assert_eq!(shown(&old), [(Some("old"), 0)], "old versions cannot forbid it");
    let mut closed = Admin::new(&[("auto.create.topics.enable", "false")]);
    assert_eq!(shown(&closed.request(12, &request(&["n"]))), [(Some("n"), unknown)]);
}

#[test]
fn an_initial_topic_is_created_as_it_is_declared() {
    let mut admin = Admin::new(&[("initial.topics", "n:4")]);
    assert_eq!(admin.request(4, &request(&["n"])).topics[0].partitions.len(), 4);
}

#[test]
fn creation_that_fails_says_so() {
    let mut admin = Admin::new(&[("default.replication.factor", "3")]);
    assert_eq!(shown(&admin.request(12, &request(&["n"]))), [(Some("n"), ErrorCode::UnknownTopicOrPartition.code())]);
    let mut admin = Admin::new(&[]);
    admin.world.topic("there.is", 1, &[]);
    assert_eq!(
        shown(&admin.request(12, &request(&["there_is"]))),
        [(Some("there_is"), ErrorCode::InvalidTopicException.code())]
    );
    let later = ErrorCode::LeaderNotAvailable.code();
    for core in [CoreState::Silent, CoreState::Gone(ErrorCode::KafkaStorageError)] {
        admin.core = core;
        let response = admin.request(12, &request(&["n", "there.is", CONSUMER_OFFSETS]));
        let expected = [(Some("n"), later), (Some("there.is"), 0), (Some(CONSUMER_OFFSETS), later)];
        assert_eq!(shown(&response), expected, "{core:?}");
    }
}

#[test]
fn an_internal_topic_is_created_as_one() {
    let mut admin = Admin::new(&[("offsets.topic.num.partitions", "4")]);
    let response = admin.request(12, &request(&[CONSUMER_OFFSETS, "n"]));
    assert_eq!(shown(&response), [(Some(CONSUMER_OFFSETS), 0), (Some("n"), 0)]);
    assert!(response.topics[0].is_internal && !response.topics[1].is_internal);
    assert_eq!(response.topics[0].partitions.len(), 4);
    assert!(admin.image().topic(CONSUMER_OFFSETS).unwrap().settings.compact);
}

#[test]
fn a_listener_the_leader_lacks_is_an_error() {
    let mut admin = Admin::new(&[]);
    admin.world.topic("a", 1, &[]);
    admin.listener = "OTHER";
    let mut code = |version| {
        let response = admin.request(version, &request(&["a"]));
        assert!(response.brokers.is_empty());
        response.topics[0].partitions[0].error_code
    };
    assert_eq!(code(5), ErrorCode::LeaderNotAvailable.code());
    assert_eq!(code(6), ErrorCode::ListenerNotFound.code());
}

#[test]
fn version_0_omits_a_replica_that_is_down() {
    let mut world = World::new(1);
    world.neighbour(2, None);
    world.neighbour(3, None);
    let id = world.placed("t", &[&[1, 2, 3]]);
    world.set_reachable(3, false);
    let client = world.connect();
    for (version, error, replicas) in [(0, ErrorCode::ReplicaNotAvailable, 2), (1, ErrorCode::None, 3)] {
        world.lead(TopicPartition::new(id, 0), 4, &[1, 2]);
        let response = world.request(client, version, &request(&["t"]));
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.replica_nodes.len()), (error.code(), replicas));
    }
}

/// Creates a topic with `LARGE_RESPONSE_ITEMS` partitions, so that a worker thread builds its Metadata response. No
/// replicas are started for it.
fn large_topic(world: &mut World, name: &str) -> TopicId {
    let mut topic = NewTopic::with_defaults(name);
    topic.partitions = i32::try_from(LARGE_RESPONSE_ITEMS).expect("small");
    world.change(Command::CreateTopics(CreateTopics { topics: vec![topic], validate_only: false }));
    world.shared.directory.image().topic(name).expect("created").id
}

fn leads(world: &World, partition: TopicPartition, epoch: i32) {
    let hint = Hint { leader: BrokerId(1), epoch, in_sync: [BrokerId(1)].into() };
    assert!(world.shared.directory.hints().put(partition, Some(hint)));
}

#[test]
fn a_crowd_that_asks_for_thousands_of_partitions_does_not_hold_up_the_arbiter() {
    let mut world = World::new(1);
    let topics = ["a", "b"].map(|name| large_topic(&mut world, name));
    let many: Vec<_> = (0..30).map(|_| world.connect()).collect();
    world.hold = true;
    for (at, client) in many.iter().enumerate() {
        let names = if at % 2 == 0 { ["a", "b"] } else { ["b", "a"] };
        world.send(*client, 12, 7, &request(&names));
        assert!(world.receive::<MetadataRequest>(*client, 12).is_none(), "the response is built elsewhere");
    }
    // `world.hold` keeps the worker jobs that build the responses from running. Meanwhile, move partition 3 of topic
    // `b` to leader epoch 9. The jobs run afterwards, so every response must show epoch 9.
    leads(&world, TopicPartition::new(topics[1], 3), 9);
    world.hold = false;
    world.run();
    for client in many {
        let (_, response) = world.receive::<MetadataRequest>(client, 12).expect("an answer");
        assert_eq!(shown(&response), [(Some("a"), 0), (Some("b"), 0)]);
        assert_eq!(response.topics[1].partitions.len(), LARGE_RESPONSE_ITEMS);
        assert_eq!(response.topics[1].partitions[3].leader_epoch, 9);
    }
}

#[test]
fn a_large_response_tells_each_change_at_once() {
    let mut world = World::new(1);
    let id = large_topic(&mut world, "a");
    let client = world.connect();
    let all = MetadataRequest::default().with_topics(None);
    for epoch in 1..5 {
        leads(&world, TopicPartition::new(id, 7), epoch);
        for request in [&all, &request(&["a"])] {
            let response = world.request(client, 12, request);
            assert_eq!(response.topics[0].partitions[7].leader_epoch, epoch);
            assert_eq!(response.topics[0].topic_authorized_operations, i32::MIN);
        }
    }
    let asked = request(&["a"]).with_include_topic_authorized_operations(true);
    assert_eq!(world.request(client, 12, &asked).topics[0].topic_authorized_operations, 3576);
    assert_eq!(world.request(client, 9, &asked).topics[0].topic_id, Uuid::nil(), "each version has its own");
    large_topic(&mut world, "b");
    assert_eq!(world.request(client, 12, &all).topics.len(), 2);
    let unheard = |world: &World, is_reachable| world.shared.directory.hints().set_reachable(BrokerId(2), is_reachable);
    unheard(&world, true);
    let hint = Hint { leader: BrokerId(2), epoch: 9, in_sync: [BrokerId(2)].into() };
    world.shared.directory.hints().put(TopicPartition::new(id, 7), Some(hint));
    unheard(&world, false);
    let error = world.request(client, 12, &all).topics[0].partitions[7].error_code;
    assert_eq!(error, ErrorCode::LeaderNotAvailable.code(), "a leader that is silent is not named");
}

#[test]
fn a_long_list_of_topics_is_sorted_on_a_worker_thread() {
    let mut world = World::new(1);
    for name in ["a", "b"] {
        world.topic(name, 1, &[]);
    }
    let client = world.connect();
    world.hold = true;
    world.send(client, 12, 7, &request(&["b", "a"].repeat(LARGE_RESPONSE_ITEMS)));
    assert!(world.receive::<MetadataRequest>(client, 12).is_none(), "the arbiter has not compared the names");
    world.hold = false;
    world.run();
    let (_, response) = world.receive::<MetadataRequest>(client, 12).expect("an answer");
    assert_eq!(shown(&response), [(Some("a"), 0), (Some("b"), 0)]);
}

#[test]
fn a_degraded_broker_sends_away_only_the_clients_that_it_cannot_help() {
    for (is_drained_slow, name, is_closed) in [(true, "missing", true), (true, "a", false), (false, "missing", false)] {
        let mut world = World::new(1);
        world.topic("a", 1, &[]);
        let conditions =
            millrace_raft::Conditions { drained: Some(BrokerId(1)), is_drained_slow, ..Default::default() };
        world.shared.directory.vitals().set_conditions(conditions.into());
        let connection = world.connect();
        let request = request(&[name]).with_allow_auto_topic_creation(false);
        assert_eq!(world.request(connection, 12, &request).brokers.len(), 1);
        world.advance(2_000);
        world.send(connection, 12, 2, &request);
        world.run();
        assert_eq!(world.closed(connection).is_some(), is_closed, "{name}");
    }
}

#[test]
fn a_broker_with_stale_metadata_tells_a_new_client_only_the_brokers() {
    let mut world = World::new(1);
    world.topic("a", 1, &[]);
    world.shared.directory.vitals().set_handicap(Some(Handicap::Stale));
    let connection = world.connect();
    let withheld = ErrorCode::LeaderNotAvailable;
    let told = ErrorCode::None;
    for (pause, may_create, error) in [(0, false, withheld), (0, true, withheld), (2_000, false, told)] {
        world.advance(pause);
        let response = world.request(connection, 12, &request(&["a"]).with_allow_auto_topic_creation(may_create));
        assert_eq!(shown(&response), [(Some("a"), error.code())]);
        assert_eq!(response.unknown_tagged_fields[&10_006][..], [0, 0, 0, 1]);
    }
    world.send(connection, 12, 9, &request(&["a"]).with_allow_auto_topic_creation(true));
    world.run();
    assert!(world.closed(connection).is_some());
}

#[test]
fn a_stuck_broker_answers_that_it_is_not_the_controller_and_then_closes_the_connection() {
    let mut world = World::new(1);
    world.topic("a", 1, &[]);
    world.shared.directory.vitals().set_handicap(Some(Handicap::Stuck));
    let connection = world.connect();
    let deletion = kafka_protocol::messages::DeleteTopicsRequest::default()
        .with_topic_names(vec![crate::testing::topic_name("a")]);
    assert_eq!(world.request(connection, 5, &deletion).responses[0].error_code, ErrorCode::NotController.code());
    world.send(connection, 5, 2, &deletion);
    world.run();
    assert!(world.closed(connection).is_some() && world.shared.directory.image().topic("a").is_some());
}

#[test]
fn commands_and_the_work_in_the_store_avoid_a_wrong_clock() {
    let mut admin = Admin::new(&[]);
    admin.broker(2);
    admin.world.finalize();
    let cases = [(1_u8, false, true, 2), (1, true, true, 1), (2, false, true, 1), (1, false, false, 1)];
    for (wrong, is_over, has_peer, executor) in cases {
        admin.world.set_reachable(2, has_peer);
        let broker = BrokerId(i32::from(wrong));
        let symptom = Symptom::Clock(3_600_000);
        let directory = &admin.world.shared.directory;
        directory.vitals().set_degraded(vec![Degradation { is_over, ..Degradation::new(broker, symptom, true) }]);
        assert_eq!(crate::host::executor(directory), Some(BrokerId(executor)));
        let response = admin.request(12, &request(&[]));
        assert_eq!(response.unknown_tagged_fields.get(&10_006).map(|id| id[3]), (!is_over).then_some(wrong));
    }
}

#[test]
fn keeping_the_clients_is_noticed() {
    let broken = crate::mutation::Mutation::KeepClientsWhenCutOff;
    let test = a_degraded_broker_sends_away_only_the_clients_that_it_cannot_help;
    crate::mutation::assert_noticed("api/metadata/tests.rs", &[(broken, test)]);
}
