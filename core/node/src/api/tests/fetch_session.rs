//! Tests of incremental fetch sessions (KIP-227).

use std::path::Path;

use kafka_protocol::messages::fetch_request::ForgottenTopic;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use millrace_metadata::{Command, DeleteTopics, TopicRef};
use millrace_replica::ConnectionId;
use millrace_storage::{CrashKind, partition_dir};
use millrace_types::{ErrorCode, Offset, TopicPartition};

use crate::testing::{World, batch, fetch, produce, topic_name};

const VERSION: i16 = 12;

fn fixture(partitions: i32) -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", partitions, &[]);
    let connection = world.connect();
    (world, connection)
}

fn write(world: &mut World, partition: i32) {
    let writer = world.connect();
    let response = world.request(writer, 9, &produce(-1, "t", &[(partition, batch(&["a"]))]));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    world.take_log();
}

fn all(partitions: i32) -> Vec<(i32, Offset)> {
    (0..partitions).map(|partition| (partition, 0)).collect()
}

/// Builds a fetch in `session` that sets a new fetch offset for each partition in `changes`.
fn incremental(session: i32, epoch: i32, changes: &[(i32, Offset)]) -> FetchRequest {
    let request = fetch("t", changes).with_session_id(session).with_session_epoch(epoch);
    if changes.is_empty() { request.with_topics(Vec::new()) } else { request }
}

/// Opens a fetch session on the first `partitions` partitions, which have no records yet. Returns the session id.
fn begin(world: &mut World, connection: ConnectionId, partitions: i32) -> i32 {
    let request = incremental(0, 0, &all(partitions)).with_max_wait_ms(0);
    let response = world.request(connection, VERSION, &request);
    assert_eq!(response.error_code, 0);
    assert_eq!(numbers(&response).len(), usize::try_from(partitions).expect("positive"), "a full response");
    assert!(response.session_id > 0);
    response.session_id
}

/// Returns the partitions of a response.
fn numbers(response: &FetchResponse) -> Vec<i32> {
    response.responses.iter().flat_map(|topic| &topic.partitions).map(|data| data.partition_index).collect()
}

fn code(response: &FetchResponse) -> ErrorCode {
    ErrorCode::from_code(response.error_code)
}

#[test]
fn only_changed_partitions_are_sent() {
    let (mut world, connection) = fixture(3);
    let session = begin(&mut world, connection, 3);
    let quiet = world.request(connection, VERSION, &incremental(session, 1, &[]).with_max_wait_ms(0));
    assert_eq!((code(&quiet), numbers(&quiet)), (ErrorCode::None, vec![]));
    assert_eq!(quiet.session_id, session);
    write(&mut world, 1);
    let news = world.request(connection, VERSION, &incremental(session, 2, &[]));
    assert_eq!(numbers(&news), [1]);
    let again = world.request(connection, VERSION, &incremental(session, 3, &[]));
    assert_eq!(numbers(&again), [1], "the client has not moved on");
    let moved = world.request(connection, VERSION, &incremental(session, 4, &[(1, 1)]).with_max_wait_ms(0));
    assert_eq!(numbers(&moved), [0; 0]);
}

#[test]
fn an_idle_partition_costs_a_fetch_nothing() {
    let (mut world, connection) = fixture(50);
    let session = begin(&mut world, connection, 50);
    assert_eq!(world.take_log().len(), 50, "each is registered once");
    for epoch in 1..5 {
        world.send(connection, VERSION, epoch, &incremental(session, epoch, &[]));
        assert!(world.receive_bytes(connection).is_none());
        assert_eq!(world.take_log(), [""; 0], "the watches stay");
        world.advance(500);
        assert!(world.receive_bytes(connection).is_some());
    }
    world.send(connection, VERSION, 5, &incremental(session, 5, &[]));
    write(&mut world, 7);
    let (_, response) = world.receive::<FetchRequest>(connection, VERSION).expect("a response");
    assert_eq!(numbers(&response), [7]);
    world.send(connection, VERSION, 6, &incremental(session, 6, &[(7, 1)]));
    assert_eq!(world.take_log(), ["watch 7"], "only a fired watch is registered again");
}

#[test]
fn a_watch_that_fires_between_two_fetches_is_handled_by_the_second() {
    let (mut world, connection) = fixture(5);
    let session = begin(&mut world, connection, 5);
    write(&mut world, 3);
    write(&mut world, 1);
    let response = world.request(connection, VERSION, &incremental(session, 1, &[]));
    assert_eq!(numbers(&response), [1, 3]);
}

#[test]
fn partitions_that_were_served_come_last() {
    let (mut world, connection) = fixture(3);
    for partition in 0..3 {
        write(&mut world, partition);
    }
    let full = world.request(connection, VERSION, &incremental(0, 0, &all(3)).with_max_bytes(10));
    let first = |response: &FetchResponse| {
        let mut data = response.responses.iter().flat_map(|topic| &topic.partitions);
        data.find(|data| data.records.as_ref().is_some_and(|records| !records.is_empty()))
            .map(|data| data.partition_index)
    };
    assert_eq!(first(&full), Some(0));
    for (epoch, expected) in [(1, 1), (2, 2), (3, 0)] {
        let next = world.request(connection, VERSION, &incremental(full.session_id, epoch, &[]).with_max_bytes(10));
        assert_eq!(first(&next), Some(expected), "each in its turn");
    }
}

#[test]
fn partitions_join_and_leave() {
    let (mut world, connection) = fixture(3);
    let session = begin(&mut world, connection, 2);
    write(&mut world, 2);
    let joined = world.request(connection, VERSION, &incremental(session, 1, &[(2, 0)]));
    assert_eq!(numbers(&joined), [2]);
    let forgotten = ForgottenTopic::default().with_topic(topic_name("t")).with_partitions(vec![0, 2, 9]);
    let request = incremental(session, 2, &[]).with_forgotten_topics_data(vec![forgotten]).with_max_wait_ms(0);
    let response = world.request(connection, VERSION, &request);
    assert_eq!(numbers(&response), [0; 0]);
    assert!(world.take_log().contains(&"cancel 0".to_owned()));
    write(&mut world, 0);
    let response = world.request(connection, VERSION, &incremental(session, 3, &[]).with_max_wait_ms(0));
    assert_eq!(numbers(&response), [0; 0], "the client no longer fetches it");
}

#[test]
fn a_session_without_partitions_ends() {
    let (mut world, connection) = fixture(1);
    let session = begin(&mut world, connection, 1);
    let forgotten = ForgottenTopic::default().with_topic(topic_name("t")).with_partitions(vec![0]);
    let request = incremental(session, 1, &[]).with_forgotten_topics_data(vec![forgotten]);
    let response = world.request(connection, VERSION, &request);
    assert_eq!((code(&response), response.session_id), (ErrorCode::None, 0));
    assert!(world.shared.fetch_sessions.is_empty());
}

#[test]
fn only_a_session_that_has_read_a_topic_reports_it_as_deleted() {
    let (mut world, connection) = fixture(1);
    let mut request = incremental(0, 0, &all(1)).with_max_wait_ms(0);
    request.topics[0].topic = Default::default();
    request.topics[0].topic_id = world.shared.directory.image().topic("t").expect("the topic").id.0;
    let session = world.request(connection, 13, &request).session_id;
    world.change(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name("t".to_owned())] }));
    for (id, epoch, error) in [(session, 1, ErrorCode::UnknownTopicOrPartition), (0, 0, ErrorCode::UnknownTopicId)] {
        let response = world.request(connection, 13, &request.clone().with_session_id(id).with_session_epoch(epoch));
        assert_eq!(response.responses[0].partitions[0].error_code, error.code());
    }
}

#[test]
fn epochs_and_ids_are_checked() {
    let (mut world, connection) = fixture(1);
    let session = begin(&mut world, connection, 1);
    let mut ask = |session, epoch, version| {
        let response = world.request(connection, version, &incremental(session, epoch, &[]).with_max_wait_ms(0));
        assert!(response.responses.is_empty());
        (code(&response), response.session_id)
    };
    assert_eq!(ask(session, 2, VERSION), (ErrorCode::InvalidFetchSessionEpoch, 0));
    assert_eq!(ask(session ^ 1, 1, VERSION), (ErrorCode::FetchSessionIdNotFound, 0));
    assert_eq!(ask(session, 1, 13), (ErrorCode::FetchSessionTopicIdError, 0));
    assert_eq!(ask(session, 1, VERSION), (ErrorCode::None, session), "the rejected requests changed nothing");
    assert_eq!(ask(session, 1, VERSION), (ErrorCode::InvalidFetchSessionEpoch, 0), "an epoch is used once");
}

#[test]
fn a_full_fetch_closes_the_session_it_names() {
    let (mut world, connection) = fixture(2);
    let session = begin(&mut world, connection, 2);
    let closing = incremental(session, -1, &all(2)).with_max_wait_ms(0);
    let response = world.request(connection, VERSION, &closing);
    assert_eq!((response.session_id, numbers(&response)), (0, vec![0, 1]));
    assert!(world.shared.fetch_sessions.is_empty());
    let session = begin(&mut world, connection, 2);
    let renewed = world.request(connection, VERSION, &incremental(session, 0, &all(2)).with_max_wait_ms(0));
    assert!(renewed.session_id > 0 && renewed.session_id != session);
    assert_eq!(world.shared.fetch_sessions.len(), 1);
}

#[test]
fn a_session_may_move_to_another_connection() {
    let (mut world, connection) = fixture(2);
    let session = begin(&mut world, connection, 2);
    let other = world.connect();
    world.take_log();
    world.send(other, VERSION, 1, &incremental(session, 1, &[]));
    assert_eq!(world.take_log(), ["watch 0", "watch 1"], "registrations belong to a connection");
    write(&mut world, 1);
    let (_, response) = world.receive::<FetchRequest>(other, VERSION).expect("a response");
    assert_eq!(numbers(&response), [1]);
    let back = world.request(connection, VERSION, &incremental(session, 2, &[]));
    assert_eq!(numbers(&back), [1]);
}

#[test]
fn a_fetch_with_an_outdated_epoch_ends_with_an_error() {
    let (mut world, connection) = fixture(1);
    let session = begin(&mut world, connection, 1);
    world.send(connection, VERSION, 1, &incremental(session, 1, &[]));
    let other = world.connect();
    world.request(other, VERSION, &incremental(session, 2, &[]).with_max_wait_ms(0));
    world.advance(500);
    let (_, response) = world.receive::<FetchRequest>(connection, VERSION).expect("a response");
    assert_eq!(code(&response), ErrorCode::InvalidFetchSessionEpoch);
}

#[test]
fn a_client_is_served_without_a_session_when_the_cache_is_full() {
    let mut world = World::with_config(1, &[("max.incremental.fetch.session.cache.slots", "1")]);
    world.topic("t", 1, &[]);
    let first = world.connect();
    begin(&mut world, first, 1);
    let second = world.connect();
    let response = world.request(second, VERSION, &incremental(0, 0, &all(1)).with_max_wait_ms(0));
    assert_eq!((code(&response), response.session_id, numbers(&response)), (ErrorCode::None, 0, vec![0]));
}

#[test]
fn a_replica_that_refuses_watches_is_read_by_every_fetch() {
    let (mut world, connection) = fixture(1);
    world.refuse_calls = true;
    let session = begin(&mut world, connection, 1);
    world.send(connection, VERSION, 1, &incremental(session, 1, &[]));
    assert!(world.take_log().len() <= 2, "at most one call per fetch");
    world.refuse_calls = false;
    write(&mut world, 0);
    world.advance(500);
    let (_, response) = world.receive::<FetchRequest>(connection, VERSION).expect("a response");
    assert_eq!(numbers(&response), [0], "the record is found after the wait");
}

#[test]
fn corrupt_records_are_an_error_in_every_fetch_without_a_busy_loop() {
    let mut world = World::new(1);
    let topic = world.topic("t", 2, &[("segment.bytes", "1048576")]);
    let writer = world.connect();
    for _ in 0..2 {
        let large = batch(&[&"x".repeat(700_000)]);
        world.request(writer, 9, &produce(-1, "t", &[(0, large)]));
    }
    let sealed = partition_dir(TopicPartition::new(topic, 0)).join(format!("{:020}.log", 0));
    let mut world = world.crash_after(CrashKind::Process, |disk| {
        disk.flip_bit(Path::new(&sealed), 9, 0).expect("the file is there");
    });
    let connection = world.connect();
    let last = world.request(connection, VERSION, &fetch("t", &[(0, 1)]));
    assert_eq!(last.responses[0].partitions[0].error_code, 0, "the records after the corruption are served");

    world.take_log();
    world.send(connection, VERSION, 1, &incremental(0, 0, &[(0, 0), (1, 0)]));
    world.advance(1_000);
    assert_eq!(world.take_log(), ["watch 0", "watch 1"]);
    let (_, first) = world.receive::<FetchRequest>(connection, VERSION).expect("a response");
    for epoch in 1..3 {
        let request = incremental(first.session_id, epoch, &[]).with_max_wait_ms(0);
        let response = world.request(connection, VERSION, &request);
        let rows: Vec<_> = response.responses.iter().flat_map(|topic| &topic.partitions).collect();
        assert_eq!(rows.len(), 1, "the other partition has not changed");
        assert_eq!(ErrorCode::from_code(rows[0].error_code), ErrorCode::KafkaStorageError);
    }
}
