//! Tests of Fetch outside sessions: the returned records, the limits, and the wait.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{BrokerId, FetchRequest};
use millrace_protocol::{BatchBuilder, BatchHeader, Codec};
use millrace_replica::ConnectionId;
use millrace_types::{ErrorCode, Offset, TopicId, TopicPartition};

use crate::testing::{World, batch, fetch, produce};

fn fixture(partitions: i32) -> (World, ConnectionId, TopicId) {
    let mut world = World::new(1);
    let topic = world.topic("t", partitions, &[]);
    let connection = world.connect();
    (world, connection, topic)
}

fn write(world: &mut World, partition: i32, values: &[&str]) {
    let writer = world.connect();
    let response = world.request(writer, 9, &produce(-1, "t", &[(partition, batch(values))]));
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

/// Takes the next response, which must have arrived, and returns its partitions.
fn received(world: &mut World, connection: ConnectionId, version: i16) -> Vec<PartitionData> {
    let (_, response) = world.receive::<FetchRequest>(connection, version).expect("a response");
    assert_eq!(response.error_code, 0);
    response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
}

/// Returns the base offsets of the batches.
fn bases(data: &PartitionData) -> Vec<Offset> {
    let mut rest = data.records.clone().expect("never null");
    let mut bases = Vec::new();
    while !rest.is_empty() {
        let header = BatchHeader::parse(&rest).expect("a batch");
        bases.push(header.base_offset);
        drop(rest.split_to(header.size()));
    }
    bases
}

/// Converts a request for versions that name topics by id.
fn by_id(mut request: FetchRequest, topic: TopicId) -> FetchRequest {
    for wanted in &mut request.topics {
        wanted.topic = Default::default();
        wanted.topic_id = topic.0;
    }
    request
}

#[test]
fn every_version_reads() {
    let (mut world, connection, topic) = fixture(1);
    write(&mut world, 0, &["a", "b"]);
    write(&mut world, 0, &["c"]);
    for version in 4..=18 {
        let request = fetch("t", &[(0, 0)]);
        let request = if version >= 13 { by_id(request, topic) } else { request };
        let response = world.request(connection, version, &request);
        assert_eq!(response.session_id, 0);
        let data = &response.responses[0].partitions[0];
        assert_eq!((data.error_code, data.high_watermark, data.last_stable_offset), (0, 3, 3), "version {version}");
        assert_eq!(bases(data), [0, 2]);
        assert_eq!(data.log_start_offset, if version >= 5 { 0 } else { -1 });
        assert_eq!(data.aborted_transactions, None);
    }
}

#[test]
fn a_compacted_topic_returns_no_run_of_empty_batches() {
    let mut world = World::new(1);
    world.finalize();
    world.topic("t", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1000")]);
    let connection = world.connect();
    for (sequence, key) in (0..).zip(*b"ahhhhhhh") {
        let batch = BatchBuilder::new(world.now.wall, Codec::None).producer(0, 0, sequence);
        let batch = batch.push(Some(&[key]), Some(b"x")).build().unwrap();
        world.request(connection, 9, &produce(-1, "t", &[(0, batch)]));
    }
    for _ in 0..15 {
        world.advance(4_000);
    }
    for isolation_level in [0, 1] {
        let response = world.request(connection, 10, &fetch("t", &[(0, 0)]).with_isolation_level(isolation_level));
        assert_eq!(bases(&response.responses[0].partitions[0]), [0, 7]);
    }
}

#[test]
fn batches_are_returned_unchanged_except_for_offset_and_epoch() {
    let (mut world, connection, _) = fixture(1);
    write(&mut world, 0, &["a"]);
    write(&mut world, 0, &["b"]);
    let sent = batch(&["b"]);
    let response = world.request(connection, 12, &fetch("t", &[(0, 1)]));
    let got = response.responses[0].partitions[0].records.clone().expect("records");
    assert_eq!(&got[..8], 1i64.to_be_bytes(), "base offset");
    assert_eq!(&got[8..12], &sent[8..12]);
    assert_eq!(&got[12..16], 1i32.to_be_bytes(), "leader epoch");
    assert_eq!(&got[16..], &sent[16..]);
}

#[test]
fn the_middle_of_a_batch_returns_the_whole_batch() {
    let (mut world, connection, _) = fixture(1);
    write(&mut world, 0, &["a", "b", "c"]);
    let response = world.request(connection, 12, &fetch("t", &[(0, 1)]));
    assert_eq!(bases(&response.responses[0].partitions[0]), [0]);
}

#[test]
fn uncommitted_records_are_not_returned() {
    let (mut world, connection, _) = fixture(1);
    write(&mut world, 0, &["a"]);
    let writer = world.connect();
    world.hold = true;
    world.send(writer, 9, 1, &produce(-1, "t", &[(0, batch(&["b"]))]));
    let response = world.request(connection, 12, &fetch("t", &[(0, 0)]));
    assert_eq!(bases(&response.responses[0].partitions[0]), [0]);
    world.send(connection, 12, 2, &fetch("t", &[(0, 1)]));
    assert!(world.receive_bytes(connection).is_none());
    world.hold = false;
    world.run();
    assert_eq!(bases(&received(&mut world, connection, 12)[0]), [1]);
}

#[test]
fn refusals_have_kafkas_codes() {
    let (mut world, connection, topic) = fixture(2);
    write(&mut world, 0, &["a"]);
    let mut code = |version, request: &FetchRequest| {
        let response = world.request(connection, version, request);
        let data = &response.responses[0].partitions[0];
        assert_eq!(data.records, Some(Bytes::new()), "empty, never null");
        ErrorCode::from_code(data.error_code)
    };
    assert_eq!(code(12, &fetch("t", &[(0, 2)])), ErrorCode::OffsetOutOfRange);
    assert_eq!(code(12, &fetch("t", &[(0, -1)])), ErrorCode::OffsetOutOfRange);
    assert_eq!(code(12, &fetch("t", &[(0, i64::MAX)])), ErrorCode::OffsetOutOfRange);
    assert_eq!(code(12, &fetch("t", &[(5, 0)])), ErrorCode::UnknownTopicOrPartition);
    assert_eq!(code(12, &fetch("none", &[(0, 0)])), ErrorCode::UnknownTopicOrPartition);
    let longer = fetch(&"x".repeat(250), &[(0, 0)]).with_session_epoch(0);
    assert_eq!(code(12, &longer), ErrorCode::UnknownTopicOrPartition, "longer than any name");
    let unknown = TopicId(uuid::Uuid::from_u128(99));
    assert_eq!(code(13, &by_id(fetch("t", &[(0, 0)]), unknown)), ErrorCode::UnknownTopicId);
    assert_eq!(code(13, &by_id(fetch("t", &[(5, 0)]), topic)), ErrorCode::UnknownTopicOrPartition);
    let mut epoch = fetch("t", &[(0, 0)]);
    epoch.topics[0].partitions[0].current_leader_epoch = 2;
    assert_eq!(code(12, &epoch), ErrorCode::UnknownLeaderEpoch);
    assert_eq!(code(12, &fetch("t", &[(0, 0)]).with_replica_id(BrokerId(2))), ErrorCode::InvalidRequest);
}

#[test]
fn a_client_may_call_the_first_epoch_0() {
    let (mut world, connection, _) = fixture(1);
    write(&mut world, 0, &["a"]);
    let mut request = fetch("t", &[(0, 0)]);
    request.topics[0].partitions[0].current_leader_epoch = 0;
    let response = world.request(connection, 12, &request);
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.error_code, 0);
    assert!(data.records.as_ref().is_some_and(|records| !records.is_empty()));
}

#[test]
fn a_fenced_client_gets_the_current_leader() {
    let (world, _, topic) = fixture(1);
    let mut world = world.crash(millrace_storage::CrashKind::Process);
    let connection = world.connect();
    let mut request = by_id(fetch("t", &[(0, 0)]), topic);
    request.topics[0].partitions[0].current_leader_epoch = 1;
    let response = world.request(connection, 16, &request);
    assert_eq!(response.responses[0].partitions[0].error_code, ErrorCode::FencedLeaderEpoch.code());
    let leader = &response.responses[0].partitions[0].current_leader;
    assert_eq!((leader.leader_id.0, leader.leader_epoch), (1, 2));
    let node = &response.node_endpoints[0];
    assert_eq!((node.node_id.0, &node.host[..], node.port), (1, "broker.test", 9092));
    let older = world.request(connection, 15, &request);
    assert!(older.node_endpoints.is_empty());
}

#[test]
fn a_read_committed_fetch_gets_a_list_of_aborted_transactions() {
    let (mut world, connection, _) = fixture(1);
    write(&mut world, 0, &["a"]);
    let response = world.request(connection, 12, &fetch("t", &[(0, 0)]).with_isolation_level(1));
    let data = &response.responses[0].partitions[0];
    assert_eq!(data.aborted_transactions, Some(Vec::new()), "an empty list, unlike the null of other fetches");
    assert_eq!(bases(data), [0]);
}

#[test]
fn only_the_first_batch_may_exceed_the_limits() {
    let (mut world, connection, _) = fixture(3);
    let value = "x".repeat(1_000);
    for partition in 0..3 {
        write(&mut world, partition, &[&value]);
        write(&mut world, partition, &[&value]);
    }
    let sizes =
        |response: Vec<PartitionData>| -> Vec<usize> { response.iter().map(|data| bases(data).len()).collect() };
    let mut request = fetch("t", &[(0, 0), (1, 0), (2, 0)]);
    request.max_bytes = 10;
    world.send(connection, 12, 1, &request);
    assert_eq!(sizes(received(&mut world, connection, 12)), [1, 0, 0], "one batch, then nothing");
    request.max_bytes = 3_500;
    world.send(connection, 12, 1, &request);
    assert_eq!(sizes(received(&mut world, connection, 12)), [2, 1, 0]);
    request.max_bytes = 1 << 20;
    for partition in &mut request.topics[0].partitions {
        partition.partition_max_bytes = 1_500;
    }
    world.send(connection, 12, 1, &request);
    assert_eq!(sizes(received(&mut world, connection, 12)), [1, 1, 1]);
    for partition in &mut request.topics[0].partitions {
        partition.partition_max_bytes = 5;
    }
    world.send(connection, 12, 1, &request);
    assert_eq!(sizes(received(&mut world, connection, 12)), [1, 0, 0], "only the first batch may exceed a limit");
}

#[test]
fn an_empty_fetch_waits_for_a_record() {
    let (mut world, connection, _) = fixture(2);
    world.send(connection, 12, 1, &fetch("t", &[(0, 0), (1, 0)]));
    assert!(world.receive_bytes(connection).is_none());
    assert_eq!(world.take_log(), ["watch 0", "watch 1"]);
    world.advance(200);
    write(&mut world, 1, &["a"]);
    let data = received(&mut world, connection, 12);
    assert_eq!(bases(&data[1]), [0]);
    assert_eq!((data[0].partition_index, bases(&data[0]).len()), (0, 0));
}

#[test]
fn an_empty_fetch_waits_for_max_wait_ms() {
    let (mut world, connection, _) = fixture(1);
    world.send(connection, 12, 1, &fetch("t", &[(0, 0)]));
    world.advance(499);
    assert!(world.receive_bytes(connection).is_none());
    world.advance(1);
    let data = received(&mut world, connection, 12);
    assert_eq!((data[0].error_code, bases(&data[0]).len()), (0, 0));
    let at_once = world.request(connection, 12, &fetch("t", &[(0, 0)]).with_max_wait_ms(0));
    assert_eq!(at_once.responses[0].partitions[0].error_code, 0);
    let negative = world.request(connection, 12, &fetch("t", &[(0, 0)]).with_max_wait_ms(-1));
    assert_eq!(negative.responses[0].partitions[0].error_code, 0);
}

#[test]
fn a_fetch_waits_for_min_bytes() {
    let (mut world, connection, _) = fixture(2);
    let size = i32::try_from(batch(&["a"]).len()).expect("small");
    write(&mut world, 0, &["a"]);
    world.send(connection, 12, 1, &fetch("t", &[(0, 0), (1, 0)]).with_min_bytes(3 * size));
    assert!(world.receive_bytes(connection).is_none());
    write(&mut world, 1, &["a"]);
    assert!(world.receive_bytes(connection).is_none());
    write(&mut world, 0, &["a"]);
    let data = received(&mut world, connection, 12);
    assert_eq!((bases(&data[0]), bases(&data[1])), (vec![0, 1], vec![0]));
    world.send(connection, 12, 2, &fetch("t", &[(0, 0)]).with_min_bytes(i32::MAX));
    world.advance(500);
    assert_eq!(bases(&received(&mut world, connection, 12)[0]), [0, 1], "the available records after the wait");
}

#[test]
fn a_backlog_is_returned_without_a_wait() {
    let (mut world, connection, _) = fixture(2);
    let value = "x".repeat(1_000);
    for partition in [0, 0, 0, 1] {
        write(&mut world, partition, &[&value]);
    }
    let behind = |offset| fetch("t", &[(0, offset), (1, 0)]).with_min_bytes(1 << 20);
    let by_partition = |mut request: FetchRequest| {
        for partition in &mut request.topics[0].partitions {
            partition.partition_max_bytes = 2_500;
        }
        request
    };
    for (request, offsets, why) in [
        (by_partition(behind(0)), [vec![0, 1], vec![0]], "the limit of a partition"),
        (by_partition(behind(0)).with_isolation_level(1), [vec![0, 1], vec![0]], "of committed records"),
        (by_partition(behind(0)).with_session_epoch(0), [vec![0, 1], vec![0]], "in a session"),
        (behind(0).with_max_bytes(2_500), [vec![0, 1], vec![]], "the limit of the request"),
        (behind(1).with_max_bytes(10), [vec![1], vec![]], "one batch"),
    ] {
        world.send(connection, 12, 1, &request);
        assert_eq!(received(&mut world, connection, 12).iter().map(bases).collect::<Vec<_>>(), offsets, "{why}");
    }
    world.send(connection, 12, 2, &by_partition(behind(1)));
    assert!(
        world.receive_bytes(connection).is_none(),
        "the partitions have no further records, and less than min_bytes"
    );
    world.advance(500);
    assert_eq!(bases(&received(&mut world, connection, 12)[0]), [1, 2]);
}

#[test]
fn an_error_does_not_wait() {
    let (mut world, connection, _) = fixture(1);
    let response = world.request(connection, 12, &fetch("t", &[(0, 0), (9, 0)]));
    assert_eq!(response.responses[0].partitions[1].error_code, ErrorCode::UnknownTopicOrPartition.code());
    let nothing = world.request(connection, 12, &fetch("t", &[]).with_topics(Vec::new()));
    assert!(nothing.responses.is_empty());
}

#[test]
fn a_partition_that_stops_ends_the_wait() {
    let (mut world, connection, topic) = fixture(1);
    world.send(connection, 12, 1, &fetch("t", &[(0, 0)]));
    let partition = TopicPartition::new(topic, 0);
    world.shared.directory.withdraw(&partition);
    world.event(partition, millrace_replica::ReplicaEvent::Stop);
    assert_eq!(received(&mut world, connection, 12)[0].error_code, ErrorCode::NotLeaderOrFollower.code());
}

#[test]
fn watches_outlive_a_fetch_and_are_reused_by_the_next() {
    let (mut world, connection, _) = fixture(3);
    world.send(connection, 12, 1, &fetch("t", &[(0, 0), (1, 0)]));
    world.advance(500);
    assert_eq!(world.take_log(), ["watch 0", "watch 1"]);
    world.send(connection, 12, 2, &fetch("t", &[(1, 0), (2, 0)]));
    assert_eq!(
        world.take_log(),
        ["cancel 0", "watch 2"],
        "partition 1 is still watched, partition 0 is no longer needed"
    );
}

/// Sets up a broker whose sealed segments are not in the page cache. Unless `keeps` is set, pages are evicted again
/// right after they are loaded.
fn cold(keeps: bool) -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", 2, &[("segment.bytes", "1048576")]);
    let connection = world.connect();
    let value = "x".repeat(700_000);
    for partition in 0..2 {
        for _ in 0..3 {
            write(&mut world, partition, &[&value]);
        }
    }
    world.storage.memory.cold.store(true, Ordering::Relaxed);
    world.storage.memory.keeps.store(keeps, Ordering::Relaxed);
    (world, connection)
}

#[test]
fn cold_batches_are_warmed_before_they_are_sent() {
    let (mut world, connection) = cold(true);
    world.hold = true;
    world.send(connection, 12, 1, &fetch("t", &[(0, 0), (1, 0)]));
    world.advance(10_000);
    assert!(world.receive_bytes(connection).is_none(), "the client's max_wait_ms does not end a warm-up");
    assert!(world.work_once());
    assert!(world.receive_bytes(connection).is_none(), "the other partition is still being warmed");
    assert!(world.work_once());
    let data = received(&mut world, connection, 12);
    assert_eq!((bases(&data[0]), bases(&data[1])), (vec![0], vec![0]));
}

#[test]
fn a_fetch_ends_even_if_warmed_pages_are_evicted_at_once() {
    let (mut world, connection) = cold(false);
    world.send(connection, 12, 1, &fetch("t", &[(0, 0)]));
    let data = received(&mut world, connection, 12);
    assert_eq!((data[0].error_code, bases(&data[0]).len()), (0, 0), "the client retries");
    assert_eq!(world.storage.memory.warmed.load(Ordering::Relaxed), 3);
}

#[test]
fn a_cold_partition_stays_pending_in_its_session() {
    let (mut world, connection) = cold(false);
    let full = fetch("t", &[(0, 0), (1, 3)]).with_session_epoch(0);
    let session = world.request(connection, 12, &full).session_id;
    world.storage.memory.cold.store(false, Ordering::Relaxed);
    let request = fetch("t", &[]).with_topics(Vec::new()).with_session_id(session).with_session_epoch(1);
    let response = world.request(connection, 12, &request);
    assert_eq!(bases(&response.responses[0].partitions[0]), [0]);
}
