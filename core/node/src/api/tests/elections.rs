//! Tests of requests that wait for an election in progress.

use kafka_protocol::messages::describe_topic_partitions_request::TopicRequest;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeTopicPartitionsRequest, FetchRequest, FindCoordinatorRequest, ListGroupsRequest,
    ListTransactionsRequest, MetadataRequest, MetadataResponse, ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::vitals::Handicap;
use millrace_metadata::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use millrace_raft::Conditions;
use millrace_replica::ConnectionId;
use millrace_types::{ErrorCode, TopicPartition};

use crate::testing::{BROKER, World, batch, fetch, produce, topic_name};

const UNAVAILABLE: i16 = ErrorCode::LeaderNotAvailable.code();

/// Sets up three partitions. Partitions 0 and 1 have just lost their leader, broker 2. The broker under test leads
/// partition 2.
fn fixture() -> (World, ConnectionId, [TopicPartition; 3]) {
    let mut world = World::new(1);
    for id in 2..=4 {
        world.neighbour(id, None);
    }
    let id = world.placed("t", &[&[1, 2, 3], &[2, 3, 4], &[1, 2, 3]]);
    let at = [0, 1, 2].map(|number| TopicPartition::new(id, number));
    world.follow(at[0], 5, Some(2));
    world.hint(at[1], 5, 2, &[2, 3]);
    world.lead(at[2], 7, &[1, 3]);
    world.set_reachable(2, false);
    for partition in at.iter() {
        world.settle(*partition);
    }
    let connection = world.connect();
    (world, connection, at)
}

fn elect(world: &mut World, partition: TopicPartition, leader: i32) {
    world.hint(partition, 6, leader, &[leader]);
    world.settle(partition);
}

fn all() -> MetadataRequest {
    MetadataRequest::default().with_topics(None)
}

fn named(world: &World, version: i16) -> MetadataRequest {
    let topic = kafka_protocol::messages::metadata_request::MetadataRequestTopic::default();
    let id = world.shared.directory.image().topic("t").expect("it exists").id.0;
    let topic =
        if version >= 12 { topic.with_name(None).with_topic_id(id) } else { topic.with_name(Some(topic_name("t"))) };
    MetadataRequest::default().with_topics(Some(vec![topic]))
}

fn leaders(response: &MetadataResponse) -> Vec<(i16, i32)> {
    response.topics[0].partitions.iter().map(|row| (row.error_code, row.leader_id.0)).collect()
}

#[test]
fn metadata_waits_until_every_requested_partition_has_a_leader() {
    for version in 1..=12 {
        let (mut world, connection, at) = fixture();
        let requests = [all(), named(&world, version)];
        for (correlation, request) in (0..).zip(&requests) {
            world.send(connection, version, correlation, request);
        }
        elect(&mut world, at[0], 3);
        assert!(world.receive_bytes(connection).is_none(), "one partition has no leader yet");
        elect(&mut world, at[1], 4);
        for correlation in 0..2 {
            let (got, response) = world.receive::<MetadataRequest>(connection, version).expect("an answer");
            assert_eq!((got, leaders(&response)), (correlation, vec![(0, 3), (0, 4), (0, 1)]), "version {version}");
        }
    }
}

#[test]
fn the_wait_for_a_partition_without_a_leader_is_limited() {
    let (mut world, connection, at) = fixture();
    world.advance(300);
    world.send(connection, 9, 1, &all());
    elect(&mut world, at[0], 3);
    world.advance(699);
    assert!(world.receive_bytes(connection).is_none());
    world.advance(1);
    let (_, response) = world.receive::<MetadataRequest>(connection, 9).expect("a second after the loss");
    assert_eq!(leaders(&response), [(0, 3), (UNAVAILABLE, -1), (0, 1)]);
    // `settle` makes the directory look at partition 1 again, which still has no leader. That must not start another
    // wait of one second, so the next request is answered at once.
    world.settle(at[1]);
    assert_eq!(leaders(&world.request(connection, 9, &all()))[1], (UNAVAILABLE, -1), "at once");
    elect(&mut world, at[1], 4);
    assert_eq!(leaders(&world.request(connection, 9, &all()))[1], (0, 4));
}

#[test]
fn a_leader_that_is_reachable_again_is_named_at_once() {
    let (mut world, connection, at) = fixture();
    world.send(connection, 9, 1, &all());
    world.set_reachable(2, true);
    for partition in at.iter() {
        world.settle(*partition);
    }
    let (_, response) = world.receive::<MetadataRequest>(connection, 9).expect("an answer");
    assert_eq!(leaders(&response), [(0, 2), (0, 2), (0, 1)]);
}

#[test]
fn requests_behind_a_waiting_metadata_request_are_hardly_delayed() {
    let (mut world, connection, _) = fixture();
    world.take_log();
    world.send(connection, 9, 1, &all());
    world.send(connection, 9, 2, &produce(-1, "t", &[(2, batch(&["a"]))]));
    world.send(connection, 9, 3, &produce(-1, "t", &[(2, batch(&["b"]))]));
    world.send(connection, 11, 4, &fetch("t", &[(2, 0)]));
    assert_eq!(world.take_log(), ["produce 2"; 2], "the produce requests do not wait for the election");
    assert!(world.receive_bytes(connection).is_none(), "answers leave in the order of the requests");
    world.advance(50);
    assert_eq!(world.receive::<MetadataRequest>(connection, 9).expect("the wait is shortened").0, 1);
    for correlation in 2..=3 {
        let (got, response) = world.receive::<ProduceRequest>(connection, 9).expect("it was done");
        assert_eq!((got, response.responses[0].partition_responses[0].error_code), (correlation, 0));
    }
    let (correlation, response) = world.receive::<FetchRequest>(connection, 11).expect("it was done");
    assert_eq!((correlation, response.responses[0].partitions[0].high_watermark), (4, 2));
}

#[test]
fn a_fetch_behind_a_waiting_metadata_request_receives_new_records() {
    let (mut world, connection, at) = fixture();
    world.send(connection, 9, 1, &all());
    world.send(connection, 11, 2, &fetch("t", &[(2, 0)]));
    let producer = world.connect();
    world.request(producer, 9, &produce(-1, "t", &[(2, batch(&["a"]))]));
    elect(&mut world, at[0], 3);
    elect(&mut world, at[1], 3);
    assert_eq!(world.receive::<MetadataRequest>(connection, 9).expect("an answer").0, 1);
    let (_, response) = world.receive::<FetchRequest>(connection, 11).expect("records");
    assert!(!response.responses[0].partitions[0].records.as_ref().expect("records").is_empty());
}

#[test]
fn a_description_of_partitions_waits_for_their_leaders() {
    let (mut world, connection, at) = fixture();
    let topic = TopicRequest::default().with_name(topic_name("t"));
    let request = DescribeTopicPartitionsRequest::default().with_topics(vec![topic]);
    world.send(connection, 0, 1, &request.with_response_partition_limit(10));
    elect(&mut world, at[0], 3);
    assert!(world.receive_bytes(connection).is_none());
    elect(&mut world, at[1], 4);
    let (_, response) = world.receive::<DescribeTopicPartitionsRequest>(connection, 0).expect("an answer");
    assert_eq!(response.topics[0].partitions.iter().map(|row| row.leader_id.0).collect::<Vec<_>>(), [3, 4, 1]);
}

#[test]
fn a_broker_that_has_just_stopped_is_not_listed_for_java() {
    let (mut world, _, _) = fixture();
    world.shared.directory.hints().set_just_lost(millrace_types::BrokerId(2), true);
    for (software, is_listed) in [("librdkafka", true), ("apache-kafka-java", false)] {
        let connection = world.connect();
        let hello = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str(software))
            .with_client_software_version(StrBytes::from_static_str("1"));
        world.request(connection, 3, &hello);
        let brokers = world.request(connection, 12, &MetadataRequest::default().with_topics(Some(Vec::new()))).brokers;
        assert_eq!(brokers.iter().any(|broker| broker.node_id.0 == 2), is_listed, "{software}");
    }
}

#[test]
fn find_coordinator_waits_for_the_election_of_a_coordinator() {
    let (mut world, connection, _) = fixture();
    let name = millrace_metadata::CONSUMER_OFFSETS.to_owned();
    world.change(millrace_metadata::Command::EnsureInternalTopic { name: name.clone() });
    let topic = std::sync::Arc::clone(world.shared.directory.image().topic(&name).expect("it is created"));
    let all: Vec<_> = (0..topic.partition_count()).map(|number| TopicPartition::new(topic.id, number)).collect();
    for partition in all.iter() {
        world.settle(*partition);
    }
    let key = || StrBytes::from_static_str("group");
    world.send(connection, 3, 1, &FindCoordinatorRequest::default().with_key(key()));
    world.send(connection, 4, 2, &FindCoordinatorRequest::default().with_coordinator_keys(vec![key()]));
    assert!(world.receive_bytes(connection).is_none());
    for partition in all.iter() {
        elect(&mut world, *partition, 4);
    }
    let (_, response) = world.receive::<FindCoordinatorRequest>(connection, 3).expect("an answer");
    assert_eq!((response.error_code, response.node_id.0), (0, 4));
    let (_, response) = world.receive::<FindCoordinatorRequest>(connection, 4).expect("an answer");
    assert_eq!((response.coordinators[0].error_code, response.coordinators[0].node_id.0), (0, 4));
}

#[test]
fn a_slow_broker_closes_the_connection_at_the_first_request_for_a_missing_coordinator() {
    for (is_drained_slow, is_led, is_closed) in [(true, false, true), (true, true, false), (false, false, false)] {
        let (mut world, connection, _) = fixture();
        let name = millrace_metadata::CONSUMER_OFFSETS;
        world.change(millrace_metadata::Command::EnsureInternalTopic { name: name.to_owned() });
        let topic = std::sync::Arc::clone(world.shared.directory.image().topic(name).expect("it is created"));
        let led = if is_led { topic.partition_count() } else { 0 };
        for number in 0..led {
            elect(&mut world, TopicPartition::new(topic.id, number), 4);
        }
        let conditions = Conditions { drained: Some(BROKER), is_drained_slow, ..Conditions::default() };
        world.shared.directory.vitals().set_conditions(conditions.into());
        world.send(connection, 3, 1, &FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("group")));
        world.run();
        assert_eq!(world.closed(connection).is_some(), is_closed, "slow: {is_drained_slow}, led: {is_led}");
    }
}

#[test]
fn a_broker_with_a_handicap_names_a_controller_that_may_run() {
    let silent = Some(millrace_types::BrokerId(2));
    for (handicap, controller) in [(Handicap::Stuck, 3), (Handicap::Isolated(silent), 2), (Handicap::Isolated(None), 1)]
    {
        let (mut world, connection, _) = fixture();
        world.shared.directory.vitals().set_handicap(Some(handicap));
        assert_eq!(world.request(connection, 12, &all().with_topics(Some(Vec::new()))).controller_id.0, controller);
    }
}

fn row(world: &mut World, connection: ConnectionId, version: i16) -> Option<PartitionProduceResponse> {
    let (_, response) = world.receive::<ProduceRequest>(connection, version)?;
    Some(response.responses[0].partition_responses[0].clone())
}

#[test]
fn a_producer_is_redirected_when_the_new_leader_is_known() {
    for version in [9, 10] {
        let (mut world, connection, at) = fixture();
        world.send(connection, version, 1, &produce(-1, "t", &[(1, batch(&["a"]))]));
        assert_eq!(row(&mut world, connection, version), None);
        elect(&mut world, at[0], 4);
        assert_eq!(row(&mut world, connection, version), None, "another partition");
        elect(&mut world, at[1], 4);
        let row = row(&mut world, connection, version).expect("an answer");
        assert_eq!(row.error_code, ErrorCode::NotLeaderOrFollower.code());
        assert_eq!(row.current_leader.leader_id.0, if version == 10 { 4 } else { -1 });
    }
    let (mut world, connection, _) = fixture();
    world.send(connection, 10, 1, &produce(-1, "t", &[(1, batch(&["a"]))]));
    world.advance(1_000);
    let row = row(&mut world, connection, 10).expect("no leader is elected");
    assert_eq!((row.error_code, row.current_leader.leader_id.0), (ErrorCode::NotLeaderOrFollower.code(), -1));
}

#[test]
fn a_consumer_is_redirected_when_the_new_leader_is_known() {
    let (mut world, connection, at) = fixture();
    let by_id = |offset| {
        let mut request = fetch("t", &[(1, offset), (2, offset)]);
        request.topics[0].topic = Default::default();
        request.topics[0].topic_id = at[1].topic.0;
        request
    };
    world.send(connection, 16, 1, &by_id(0));
    assert!(world.receive_bytes(connection).is_none());
    elect(&mut world, at[1], 4);
    let (_, response) = world.receive::<FetchRequest>(connection, 16).expect("an answer");
    let row = &response.responses[0].partitions[0];
    assert_eq!((row.error_code, row.current_leader.leader_id.0), (ErrorCode::NotLeaderOrFollower.code(), 4));
    assert_eq!(response.node_endpoints.len(), 1);

    // The fetch stops waiting for the election of partition 1 as soon as partition 2 has records.
    let (mut world, connection, at) = fixture();
    let mut request = fetch("t", &[(1, 0), (2, 0)]);
    request.topics[0].topic = Default::default();
    request.topics[0].topic_id = at[1].topic.0;
    world.send(connection, 16, 1, &request);
    assert!(world.receive_bytes(connection).is_none());
    let producer = world.connect();
    world.request(producer, 9, &produce(-1, "t", &[(2, batch(&["a"]))]));
    let (_, response) = world.receive::<FetchRequest>(connection, 16).expect("an answer");
    assert!(!response.responses[0].partitions[1].records.as_ref().expect("records").is_empty());
}

#[test]
fn a_closed_connection_ends_its_waits() {
    let (mut world, connection, at) = fixture();
    world.send(connection, 9, 1, &all());
    world.disconnect(connection);
    elect(&mut world, at[1], 3);
    elect(&mut world, at[0], 3);
    let other = world.connect();
    assert_eq!(leaders(&world.request(other, 9, &all())), [(0, 3), (0, 3), (0, 1)]);
}

#[test]
fn a_leader_that_may_be_unreachable_is_not_named() {
    let mut world = World::new(1);
    for id in 2..=3 {
        world.neighbour(id, None);
    }
    let id = world.placed("t", &[&[2, 3]]);
    let at = TopicPartition::new(id, 0);
    world.hint(at, 5, 2, &[2, 3]);
    let connection = world.connect();
    // The connection to broker 2 has closed, but the broker has not been reported as unreachable yet.
    world.shared.directory.note_disconnect(world.now.instant, millrace_types::BrokerId(2));
    world.send(connection, 9, 1, &all());
    assert!(world.receive_bytes(connection).is_none());
    world.set_reachable(2, false);
    world.settle(at);
    world.resolve(2);
    assert!(world.receive_bytes(connection).is_none(), "now it waits for the next leader");
    elect(&mut world, at, 3);
    assert_eq!(leaders(&world.receive::<MetadataRequest>(connection, 9).expect("an answer").1), [(0, 3)]);
    // One of several connections to broker 3 closes, but broker 3 stays reachable. The request waits briefly, and the
    // response then names broker 3 as the leader.
    world.shared.directory.note_disconnect(world.now.instant, millrace_types::BrokerId(3));
    world.send(connection, 9, 2, &all());
    world.advance(100);
    assert_eq!(leaders(&world.receive::<MetadataRequest>(connection, 9).expect("an answer").1), [(0, 3)]);
}

#[test]
fn a_list_waits_for_a_coordinator_and_leaves_out_one_that_stays_offline() {
    fn check<R: kafka_protocol::protocol::Request + Default>(
        topic: &str,
        overdue: ErrorCode,
        code: fn(R::Response) -> i16,
    ) {
        for (leader, expected) in [(Some(3), ErrorCode::None), (None, overdue)] {
            let mut world = World::new(1);
            for id in 2..=4 {
                world.neighbour(id, None);
            }
            world.finalize();
            let at = TopicPartition::new(world.placed(topic, &[&[2, 3, 4]]), 0);
            world.hint(at, 5, 2, &[2, 3]);
            world.set_reachable(2, false);
            world.settle(at);
            let connection = world.connect();
            world.send(connection, 0, 1, &R::default());
            assert!(world.receive_bytes(connection).is_none(), "{topic}");
            if let Some(leader) = leader {
                elect(&mut world, at, leader);
            }
            world.advance(1_000);
            assert_eq!(code(world.receive::<R>(connection, 0).expect("an answer").1), expected.code(), "{topic}");
            world.advance(15_000);
            world.settle(at);
            assert_eq!(code(world.request(connection, 0, &R::default())), 0, "{topic}");
        }
    }
    check::<ListGroupsRequest>(CONSUMER_OFFSETS, ErrorCode::None, |response| response.error_code);
    check::<ListTransactionsRequest>(TRANSACTION_STATE, ErrorCode::CoordinatorLoadInProgress, |response| {
        response.error_code
    });
}
