//! Tests of Produce: the appended records, and the error codes.

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use millrace_metadata::{Broker, Command, SCHEMAS};
use millrace_protocol::{BatchBuilder, BatchHeader, CRC_START, Codec, HEADER_LEN, crc32c};
use millrace_replica::{ConnectionId, MAX_BATCH};
use millrace_types::{BrokerId, ErrorCode, Offset, Principal, TopicPartition};
use uuid::Uuid;

use crate::mutation::{Mutation, assert_noticed};
use crate::testing::{START_WALL, World, batch, fetch, produce, sequenced};

fn fixture(configs: &[(&str, &str)]) -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", 3, configs);
    let connection = world.connect();
    (world, connection)
}

/// Sends a request with one partition and returns the result for it.
fn one(
    world: &mut World,
    connection: ConnectionId,
    version: i16,
    request: &ProduceRequest,
) -> PartitionProduceResponse {
    let mut response = world.request(connection, version, request);
    response.responses.remove(0).partition_responses.remove(0)
}

fn code(response: &PartitionProduceResponse) -> ErrorCode {
    ErrorCode::from_code(response.error_code)
}

#[test]
fn only_a_broker_writes_the_registrys_topic_and_only_at_the_offset_that_it_names() {
    let mut world = World::with_config(1, &[("schema.registry.enable", "true")]);
    world.finalize();
    world.change(Command::EnsureInternalTopic { name: SCHEMAS.to_owned() });
    let id = world.shared.directory.image().topic(SCHEMAS).expect("the topic is created").id;
    world.start_replica(TopicPartition::new(id, 0));
    world.run();
    let client = world.connect();
    let broker = world.connect_as(Principal::broker());
    let mut write = |connection, at: Offset| {
        let record = BatchBuilder::new(START_WALL, Codec::None).push(Some(b"key"), None);
        let mut bytes = record.build().expect("a batch").to_vec();
        bytes[..8].copy_from_slice(&at.to_be_bytes());
        let response = one(&mut world, connection, 9, &produce(-1, SCHEMAS, &[(0, bytes.into())]));
        (code(&response), response.base_offset)
    };
    assert_eq!(write(client, 0), (ErrorCode::InvalidTopicException, -1));
    let conflict = (ErrorCode::OffsetOutOfRange, -1);
    let expected = [conflict, (ErrorCode::None, 0), conflict, (ErrorCode::None, 1)];
    assert_eq!([1, 0, 0, 1].map(|at| write(broker, at)), expected);
}

#[test]
fn the_broker_compresses_with_the_topics_level() {
    let text: String =
        (0..20_000_u32).map(|n| char::from(b'a' + (n.wrapping_mul(2_654_435_761) >> 29) as u8)).collect();
    let stored = |codec: &str, level: &str, value: &str| {
        let (mut world, connection) = fixture(&[("compression.type", codec), (level, value)]);
        let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, batch(&[&text]))]));
        assert_eq!(code(&response), ErrorCode::None);
        let fetched = world.request(connection, 12, &fetch("t", &[(0, 0)]));
        fetched.responses[0].partitions[0].records.as_ref().map_or(0, Bytes::len)
    };
    let zstd = |level: &str| stored("zstd", "compression.zstd.level", level);
    assert!(zstd("19") < zstd("-131072"));
    let gzip = |level: &str| stored("gzip", "compression.gzip.level", level);
    assert!(gzip("9") < gzip("1") && gzip("-1") == gzip("6"));
}

/// The broker compresses batches on a worker thread. Later batches from the same connection must not be appended first.
#[test]
fn records_that_the_broker_compresses_keep_their_order() {
    let (mut world, connection) = fixture(&[("compression.type", "gzip")]);
    let packed = |value: &str| {
        let builder = BatchBuilder::new(START_WALL, Codec::Gzip).push(None, Some(value.as_bytes()));
        builder.build().expect("a batch")
    };
    let first = [(0, batch(&["a"])), (1, batch(&["b"])), (2, packed("c"))];
    world.send(connection, 9, 1, &produce(-1, "t", &first));
    world.send(connection, 9, 2, &produce(-1, "t", &[(0, packed("d"))]));
    world.run();
    let mut offsets = Vec::new();
    for correlation in [1, 2] {
        let (answers, response) = world.receive::<ProduceRequest>(connection, 9).expect("a response");
        assert_eq!(answers, correlation);
        let partitions = &response.responses[0].partition_responses;
        offsets.extend(partitions.iter().map(|partition| (partition.index, code(partition), partition.base_offset)));
    }
    let fine = ErrorCode::None;
    assert_eq!(offsets, [(0, fine, 0), (1, fine, 0), (2, fine, 0), (0, fine, 1)]);
}

#[test]
fn only_the_corrupt_batch_of_a_request_is_rejected() {
    let (mut world, connection) = fixture(&[("compression.type", "zstd")]);
    let mut broken =
        BatchBuilder::new(START_WALL, Codec::Gzip).push(None, Some(b"x")).build().expect("a batch").to_vec();
    *broken.last_mut().expect("bytes") ^= 1;
    let response = world.request(connection, 9, &produce(-1, "t", &[(0, Bytes::from(broken)), (1, batch(&["a"]))]));
    let codes: Vec<_> = response.responses[0].partition_responses.iter().map(code).collect();
    assert_eq!(codes, [ErrorCode::CorruptMessage, ErrorCode::None]);
}

/// The sizes lead to a check at once, on a worker, and on a worker after a later step.
#[test]
fn a_compressed_batch_with_a_wrong_count_takes_no_offsets() {
    let (mut world, connection) = fixture(&[]);
    let packed = |size: usize, records: i32| {
        let batch = BatchBuilder::new(START_WALL, Codec::Lz4).push(None, Some(&vec![0; size])).build().unwrap();
        let mut header = BatchHeader { records, last_offset_delta: records - 1, ..BatchHeader::parse(&batch).unwrap() };
        header.crc = crc32c(&[&header.to_bytes()[CRC_START..], &batch[HEADER_LEN..]].concat());
        Bytes::from([&header.to_bytes()[..], &batch[HEADER_LEN..]].concat())
    };
    for (records, expected) in [(2, (ErrorCode::InvalidRecord, -1)), (1, (ErrorCode::None, 0))] {
        let batches = [(0, 1), (1, 300_000), (2, 300_000)].map(|(at, size)| (at, packed(size, records)));
        let response = world.request(connection, 9, &produce(-1, "t", &batches));
        let rows = response.responses[0].partition_responses.iter().map(|row| (code(row), row.base_offset));
        assert_eq!(rows.collect::<Vec<_>>(), [expected; 3]);
    }
}

#[test]
fn a_trusted_header_is_noticed() {
    let scenario: fn() = a_compressed_batch_with_a_wrong_count_takes_no_offsets;
    assert_noticed("the tests of Produce", &[(Mutation::TrustCompressedHeader, scenario)]);
}

#[test]
fn every_version_appends() {
    let mut world = World::new(1);
    let topic = world.topic("t", 3, &[]);
    let connection = world.connect();
    for version in 3..=13 {
        let mut request = produce(-1, "t", &[(0, batch(&["a", "b"]))]);
        request.topic_data[0].topic_id = topic.0;
        let response = one(&mut world, connection, version, &request);
        assert_eq!(code(&response), ErrorCode::None, "version {version}");
        assert_eq!(response.base_offset, Offset::from(version - 3) * 2);
        assert_eq!(response.log_append_time_ms, -1);
        assert_eq!(response.log_start_offset, if version >= 5 { 0 } else { -1 });
    }
}

/// An unknown topic id is rejected, so records meant for a deleted topic cannot reach a new topic of the same name.
#[test]
fn a_topic_of_another_id_is_unknown() {
    let (mut world, connection) = fixture(&[]);
    let mut request = produce(-1, "t", &[(0, batch(&["a"]))]);
    request.topic_data[0].topic_id = Uuid::from_u128(77);
    let response = world.request(connection, 13, &request);
    let topic = &response.responses[0];
    assert_eq!((topic.topic_id, topic.name.len()), (Uuid::from_u128(77), 0), "named by its id");
    assert_eq!(code(&topic.partition_responses[0]), ErrorCode::UnknownTopicId);
    let response = one(&mut world, connection, 12, &produce(-1, "t", &[(0, batch(&["a"]))]));
    assert_eq!((code(&response), response.base_offset), (ErrorCode::None, 0), "the first batch was not written");
}

#[test]
fn old_versions_get_an_error_in_their_own_format() {
    let (mut world, connection) = fixture(&[]);
    let body: &[u8] = b"\xff\xff\0\0\x03\xe8\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x02\0\0\0\x03xyz";
    let answer: &[u8] = b"\0\0\0\x01\0\x01t\0\0\0\x01\0\0\0\x02\0\x23\xff\xff\xff\xff\xff\xff\xff\xff";
    for (version, tail) in [(0u8, &b""[..]), (1, b"\0\0\0\0"), (2, b"\xff\xff\xff\xff\xff\xff\xff\xff\0\0\0\0")] {
        let mut frame = vec![0, 0, 0, version, 0, 0, 0, 5, 0xff, 0xff];
        frame.extend(body);
        world.frame(connection, Bytes::from(frame));
        let (correlation, response) = world.receive_bytes(connection).expect("a response");
        assert_eq!(correlation, 5);
        assert_eq!(&response[..], [answer, tail].concat(), "version {version}");
    }
    for cut in 0..body.len() {
        let (mut world, connection) = fixture(&[]);
        let mut frame = vec![0, 0, 0, 1, 0, 0, 0, 5, 0xff, 0xff];
        frame.extend(&body[..cut]);
        world.frame(connection, Bytes::from(frame));
        assert_eq!(world.closed(connection), Some("the request is malformed"), "cut at {cut}");
    }
}

#[test]
fn each_partition_of_a_produce_has_its_own_result() {
    let (mut world, connection) = fixture(&[]);
    let records = [(0, batch(&["a"])), (7, batch(&["b"])), (2, batch(&["c"])), (0, batch(&["d"]))];
    let response = world.request(connection, 9, &produce(-1, "t", &records));
    let answers: Vec<_> = response.responses[0]
        .partition_responses
        .iter()
        .map(|partition| (partition.index, code(partition), partition.base_offset))
        .collect();
    let unknown = ErrorCode::UnknownTopicOrPartition;
    assert_eq!(answers, [(0, ErrorCode::None, 0), (7, unknown, -1), (2, ErrorCode::None, 0), (0, ErrorCode::None, 1)]);
}

#[test]
fn refusals_have_kafkas_codes() {
    let (mut world, connection) = fixture(&[("max.message.bytes", "1000")]);
    let mut corrupt = batch(&["a"]).to_vec();
    *corrupt.last_mut().expect("bytes") ^= 1;
    let old = BatchBuilder::new(START_WALL + 7_200_000, Codec::None).push(None, Some(b"x")).build().expect("a batch");
    let transactional = BatchBuilder::new(START_WALL, Codec::None).producer(1, 0, 0).transactional().push(None, None);
    let mut control = batch(&["a"]).to_vec();
    control[22] |= 0x20;
    let two = [batch(&["a"]), batch(&["b"])].concat();
    let cases: [(&str, Bytes, ErrorCode); 7] = [
        ("no records", Bytes::new(), ErrorCode::InvalidRecord),
        ("two batches", Bytes::from(two), ErrorCode::InvalidRecord),
        ("a bad checksum", Bytes::from(corrupt), ErrorCode::CorruptMessage),
        ("too large", batch(&[&"x".repeat(1_000)]), ErrorCode::MessageTooLarge),
        ("a time in the future", old, ErrorCode::InvalidTimestamp),
        ("no transactional id", transactional.build().expect("a batch"), ErrorCode::TransactionalIdAuthorizationFailed),
        ("a gap in the sequence", sequenced(5, 0, 3, &["a"]), ErrorCode::OutOfOrderSequenceNumber),
    ];
    let first = one(&mut world, connection, 9, &produce(-1, "t", &[(0, sequenced(5, 0, 0, &["a"]))]));
    assert_eq!(code(&first), ErrorCode::None);
    for (what, records, expected) in cases {
        let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, records)]));
        assert_eq!(code(&response), expected, "{what}");
        assert_eq!((response.base_offset, response.log_append_time_ms), (-1, -1), "{what}");
    }
    let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, Bytes::from(control))]));
    assert_ne!(code(&response), ErrorCode::None, "a control batch");
    let missing = one(&mut world, connection, 9, &produce(-1, "none", &[(0, batch(&["a"]))]));
    assert_eq!(code(&missing), ErrorCode::UnknownTopicOrPartition);
}

#[test]
fn a_timestamp_is_refused_only_if_it_fits_no_possible_time() {
    const DAY: i64 = 86_400_000;
    let (mut world, connection) = fixture(&[("message.timestamp.before.max.ms", "3600000")]);
    let cases = [(0, 0, 0..=0), (DAY, 0, -1..=0), (i64::MAX, 0, -2..=1), (0, DAY, 0..=1), (0, -DAY, -1..=0)];
    for (doubt, lead, accepted) in cases {
        world.connection_mut(connection).set_clock_doubt(doubt, lead);
        for days in -2..=1_i64 {
            let records = BatchBuilder::new(START_WALL + days * DAY, Codec::None).push(None, Some(b"x")).build();
            let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, records.expect("a batch"))]));
            let expected = if accepted.contains(&days) { ErrorCode::None } else { ErrorCode::InvalidTimestamp };
            assert_eq!(code(&response), expected, "{doubt} {lead} {days}");
        }
    }
}

#[test]
fn a_refusal_names_every_invalid_record_up_to_a_limit() {
    let mut world = World::new(1);
    world.finalize();
    world.topic("t", 3, &[("cleanup.policy", "compact")]);
    let connection = world.connect();
    let named = |response: &PartitionProduceResponse| -> Vec<i32> {
        response.record_errors.iter().map(|error| error.batch_index).collect()
    };
    let build = |count: i64, record: &dyn Fn(i64) -> (i64, Option<&'static [u8]>)| {
        let push = |builder: BatchBuilder, (time, key)| builder.push_at(time, key, None);
        (0..count).map(record).fold(BatchBuilder::new(START_WALL, Codec::None), push).build().expect("a batch")
    };
    let keyless = build(7, &|at| (START_WALL, (at % 3 != 1).then_some(b"k")));
    let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, keyless)]));
    assert_eq!((code(&response), named(&response)), (ErrorCode::InvalidRecord, vec![1, 4]));
    let future = build(5, &|at| (START_WALL + at * 2_000_000, Some(b"k")));
    let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, future)]));
    assert_eq!((code(&response), named(&response)), (ErrorCode::InvalidTimestamp, vec![2, 3, 4]));

    let many = build(6_000, &|_| (START_WALL, None));
    let request = produce(-1, "t", &[(0, many.clone()), (1, many.clone()), (2, many)]);
    let response = world.request(connection, 9, &request);
    let counts: Vec<usize> = response.responses[0].partition_responses.iter().map(|row| named(row).len()).collect();
    assert_eq!(counts, [6_000, 4_000, 1]);
}

/// A batch larger than the maximum frame between brokers could never reach a follower, so it is refused even if
/// `max.message.bytes` allows it.
#[test]
fn a_batch_that_cannot_be_replicated_is_refused() {
    let (mut world, connection) = fixture(&[("max.message.bytes", "2147483647")]);
    let mut produced = |bytes: usize| {
        let records = batch(&[&"x".repeat(bytes)]);
        code(&one(&mut world, connection, 9, &produce(-1, "t", &[(0, records)])))
    };
    assert_eq!(produced(MAX_BATCH), ErrorCode::MessageTooLarge);
    assert_eq!(produced(MAX_BATCH / 50), ErrorCode::None, "a smaller batch is accepted");
}

#[test]
fn errors_have_a_message_from_version_8_on() {
    let (mut world, connection) = fixture(&[("max.message.bytes", "100")]);
    let request = produce(-1, "t", &[(0, batch(&[&"x".repeat(200)]))]);
    let old = one(&mut world, connection, 7, &request);
    assert_eq!((code(&old), old.error_message), (ErrorCode::MessageTooLarge, None));
    let new = one(&mut world, connection, 8, &request);
    assert!(new.error_message.is_some_and(|message| message.contains("100")));
}

#[test]
fn zstandard_needs_version_7() {
    let (mut world, connection) = fixture(&[]);
    let zstd = BatchBuilder::new(START_WALL, Codec::Zstd).push(None, Some(b"x")).build().expect("a batch");
    let old = one(&mut world, connection, 6, &produce(-1, "t", &[(0, zstd.clone())]));
    assert_eq!(code(&old), ErrorCode::UnsupportedCompressionType);
    let new = one(&mut world, connection, 7, &produce(-1, "t", &[(0, zstd)]));
    assert_eq!(code(&new), ErrorCode::None);
}

#[test]
fn acks_are_none_one_or_all() {
    let (mut world, connection) = fixture(&[]);
    for bad in [2, -2, i16::MAX] {
        let response = one(&mut world, connection, 9, &produce(bad, "t", &[(0, batch(&["a"]))]));
        assert_eq!(code(&response), ErrorCode::InvalidRequiredAcks);
        let nowhere = one(&mut world, connection, 9, &produce(bad, "nowhere", &[(0, batch(&["a"]))]));
        assert_eq!(code(&nowhere), ErrorCode::UnknownTopicOrPartition, "the client has to refresh its metadata");
    }
    for good in [1, -1] {
        let response = one(&mut world, connection, 9, &produce(good, "t", &[(0, batch(&["a"]))]));
        assert_eq!(code(&response), ErrorCode::None);
    }
}

#[test]
fn acks_0_has_no_response_and_a_failure_closes_the_connection() {
    let (mut world, connection) = fixture(&[]);
    world.send(connection, 9, 1, &produce(0, "t", &[(0, batch(&["a"]))]));
    assert!(world.receive_bytes(connection).is_none());
    assert!(world.connection(connection).is_idle());
    let next = one(&mut world, connection, 9, &produce(1, "t", &[(0, batch(&["b"]))]));
    assert_eq!(next.base_offset, 1, "the first was appended");
    world.send(connection, 9, 2, &produce(0, "none", &[(0, batch(&["a"]))]));
    assert_eq!(world.closed(connection), Some("a produce request with acks 0 failed"));
}

#[test]
fn only_acks_all_times_out_and_only_after_the_leaders_flush_is_late() {
    let (mut world, connection) = fixture(&[]);
    world.hold = true;
    world.send(connection, 9, 1, &produce(-1, "t", &[(0, batch(&["a"]))]).with_timeout_ms(-1));
    world.advance(29_000);
    assert!(world.receive_bytes(connection).is_none(), "the record is in the log: an error would double it");
    world.advance(1_000);
    let (_, response) = world.receive::<ProduceRequest>(connection, 9).expect("a response");
    assert_eq!(code(&response.responses[0].partition_responses[0]), ErrorCode::RequestTimedOut);
    world.send(connection, 9, 2, &produce(1, "t", &[(1, batch(&["a"]))]).with_timeout_ms(0));
    world.advance(60_000);
    assert!(world.receive_bytes(connection).is_none());
    world.hold = false;
    world.run();
    let (_, response) = world.receive::<ProduceRequest>(connection, 9).expect("a response");
    assert_eq!(code(&response.responses[0].partition_responses[0]), ErrorCode::None);
}

#[test]
fn log_append_time_is_the_brokers_time() {
    let (mut world, connection) = fixture(&[("message.timestamp.type", "LogAppendTime")]);
    world.advance(50);
    let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, batch(&["a"]))]));
    assert_eq!(response.log_append_time_ms, START_WALL + 50);
}

#[test]
fn clients_cannot_write_to_internal_topics() {
    let (mut world, connection) = fixture(&[]);
    let name = millrace_metadata::CONSUMER_OFFSETS;
    world.change(millrace_metadata::Command::EnsureInternalTopic { name: name.to_owned() });
    let response = one(&mut world, connection, 9, &produce(-1, name, &[(0, batch(&["a"]))]));
    assert_eq!(code(&response), ErrorCode::InvalidTopicException);
}

#[test]
fn a_partition_that_is_not_hosted_here_has_no_leader_here() {
    let (mut world, connection) = fixture(&[]);
    let topic = world.shared.directory.image().topic("t").expect("the topic").id;
    world.shared.directory.withdraw(&millrace_types::TopicPartition::new(topic, 1));
    let response = one(&mut world, connection, 10, &produce(-1, "t", &[(1, batch(&["a"]))]));
    assert_eq!(code(&response), ErrorCode::NotLeaderOrFollower);
    assert_eq!(response.current_leader.leader_id.0, -1, "its leader is unknown");
}

#[test]
fn acks_all_needs_enough_in_sync_replicas() {
    let mut world = World::with_config(1, &[("default.replication.factor", "2")]);
    let broker = world.shared.directory.image().brokers().values().next().expect("registered").clone();
    world.change(Command::RegisterBroker(Broker { id: BrokerId(2), ..broker }));
    world.topic("t", 1, &[("min.insync.replicas", "2")]);
    let connection = world.connect();
    let too_few = one(&mut world, connection, 9, &produce(-1, "t", &[(0, batch(&["a"]))]));
    assert_eq!((code(&too_few), too_few.base_offset), (ErrorCode::NotEnoughReplicas, -1));
    let leader_alone = one(&mut world, connection, 9, &produce(1, "t", &[(0, batch(&["a"]))]));
    assert_eq!((code(&leader_alone), leader_alone.base_offset), (ErrorCode::None, 0));
}

#[test]
fn min_insync_replicas_is_capped_at_the_replication_factor() {
    let (mut world, connection) = fixture(&[("min.insync.replicas", "2")]);
    let response = one(&mut world, connection, 9, &produce(-1, "t", &[(0, batch(&["a"]))]));
    assert_eq!(code(&response), ErrorCode::None, "as in Kafka since 3.7");
}

/// Sends batch number `step` of a producer that begins with the sequence `first`.
fn nth_batch(world: &mut World, connection: ConnectionId, first: i32, step: i32) -> (ErrorCode, Offset) {
    let records = sequenced(5, 0, first.wrapping_add(2 * step) & i32::MAX, &["a", "b"]);
    let response = one(world, connection, 9, &produce(-1, "late", &[(0, records)]));
    (code(&response), response.base_offset)
}

#[test]
fn no_batch_overtakes_a_refused_one_whoever_has_refused_it() {
    use ErrorCode::{
        KafkaStorageError as ByLog, NotLeaderOrFollower as ByHost, UnknownTopicOrPartition as ByConnection,
    };
    for (error, first) in
        [ByConnection, ByHost, ByLog].into_iter().flat_map(|by| [0, 17, i32::MAX - 1].map(|n| (by, n)))
    {
        let (mut world, connection) = fixture(&[]);
        if error != ByConnection {
            world.topic("late", 1, &[]);
        }
        world.refuse_calls = error == ByHost;
        world.storage.disk.set_capacity((error == ByLog).then_some(0));
        assert_eq!(nth_batch(&mut world, connection, first, 0), (error, -1));
        world.refuse_calls = false;
        world.storage.disk.set_capacity(None);
        if error == ByConnection {
            world.topic("late", 1, &[]);
        }
        let mut send = |step| nth_batch(&mut world, connection, first, step);
        assert_eq!([1, 2].map(&mut send), [(ErrorCode::NotEnoughReplicas, -1); 2], "{error} {first}");
        assert_eq!([0, 1, 2].map(send), [0, 2, 4].map(|offset| (ErrorCode::None, offset)));
    }
}

#[test]
fn a_batch_of_a_new_epoch_does_not_overtake_renumbered_ones() {
    let (mut world, connection) = fixture(&[("max.message.bytes", "1000")]);
    let mut send = |epoch, sequence, value: &str| {
        let request = produce(-1, "t", &[(0, sequenced(5, epoch, sequence, &[value]))]);
        let response = one(&mut world, connection, 9, &request);
        (code(&response), response.base_offset)
    };
    assert_eq!(send(0, 0, &"x".repeat(2000)), (ErrorCode::MessageTooLarge, -1));
    assert_eq!([send(0, 1, "a"), send(1, 1, "b")], [(ErrorCode::NotEnoughReplicas, -1); 2]);
    assert_eq!([send(1, 0, "a"), send(1, 1, "b")], [(ErrorCode::None, 0), (ErrorCode::None, 1)]);
}

#[test]
fn a_client_that_gives_a_batch_up_is_refused_only_once() {
    let (mut world, connection) = fixture(&[]);
    nth_batch(&mut world, connection, 0, 0);
    world.topic("late", 1, &[]);
    let answers = [1, 1].map(|step| nth_batch(&mut world, connection, 0, step));
    assert_eq!(answers, [(ErrorCode::NotEnoughReplicas, -1), (ErrorCode::None, 0)]);
}
