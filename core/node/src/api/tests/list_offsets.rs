//! Tests of ListOffsets and OffsetForLeaderEpoch.

use std::path::Path;
use std::sync::atomic::Ordering;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_replica::ConnectionId;
use millrace_storage::{CrashKind, partition_dir};
use millrace_types::{ErrorCode, TopicPartition};

use crate::testing::{START_WALL, World, fetch, produce, topic_name};

/// Sets up a partition with three batches of two records. The timestamps differ by 10 ms between the batches, and by 1
/// ms within a batch.
fn fixture() -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", 2, &[]);
    let connection = world.connect();
    for n in 0..3 {
        let at = START_WALL + n * 10;
        let batch = BatchBuilder::new(at, Codec::None).push_at(at, None, Some(b"a")).push_at(at + 1, None, Some(b"b"));
        world.request(connection, 9, &produce(-1, "t", &[(0, batch.build().expect("a batch"))]));
    }
    (world, connection)
}

pub(super) fn request(wanted: &[(i32, i64, i32)]) -> ListOffsetsRequest {
    let partitions = wanted.iter().map(|(partition, timestamp, epoch)| {
        ListOffsetsPartition::default()
            .with_partition_index(*partition)
            .with_timestamp(*timestamp)
            .with_current_leader_epoch(*epoch)
    });
    let topic = ListOffsetsTopic::default().with_name(topic_name("t")).with_partitions(partitions.collect());
    ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic])
}

/// Looks up `timestamp` in partition 0. Returns the response's error code, timestamp, offset and leader epoch.
fn list(world: &mut World, connection: ConnectionId, version: i16, timestamp: i64) -> (ErrorCode, i64, i64, i32) {
    let epoch = if version >= 4 { -1 } else { 0 };
    let mut wanted = request(&[(0, timestamp, epoch)]);
    wanted.topics[0].partitions[0].current_leader_epoch = -1;
    let response = world.request(connection, version, &wanted);
    let answer = &response.topics[0].partitions[0];
    (ErrorCode::from_code(answer.error_code), answer.timestamp, answer.offset, answer.leader_epoch)
}

#[test]
fn special_timestamps_return_the_ends_of_the_log() {
    let (mut world, connection) = fixture();
    for version in 1..=10 {
        let epoch = if version >= 4 { 1 } else { -1 };
        assert_eq!(list(&mut world, connection, version, -1), (ErrorCode::None, -1, 6, epoch), "latest, v{version}");
        assert_eq!(list(&mut world, connection, version, -2), (ErrorCode::None, -1, 0, epoch), "earliest, v{version}");
    }
    assert_eq!(list(&mut world, connection, 7, -3), (ErrorCode::None, START_WALL + 21, 5, 1), "max timestamp");
    assert_eq!(list(&mut world, connection, 8, -4), (ErrorCode::None, -1, 0, 1), "earliest local");
    for version in 9..=10 {
        let answer = list(&mut world, connection, version, -5);
        assert_eq!(answer, (ErrorCode::None, -1, -1, -1), "nothing is in another tier");
    }
    for (version, timestamp) in [(6, -3), (7, -4), (8, -5), (10, -6), (8, i64::MIN)] {
        let answer = list(&mut world, connection, version, timestamp);
        assert_eq!(answer, (ErrorCode::UnsupportedVersion, -1, -1, -1), "{timestamp} in v{version}");
    }
}

#[test]
fn a_timestamp_finds_the_first_record_at_or_after_it() {
    let (mut world, connection) = fixture();
    for (ms, timestamp, offset) in [(-100, 0, 0), (0, 0, 0), (1, 1, 1), (2, 10, 2), (11, 11, 3), (21, 21, 5)] {
        let found = list(&mut world, connection, 8, START_WALL + ms);
        assert_eq!(found, (ErrorCode::None, START_WALL + timestamp, offset, 1), "{ms} ms");
    }
    assert_eq!(list(&mut world, connection, 8, START_WALL + 22), (ErrorCode::None, -1, -1, -1), "after the last");
}

/// The Go client sarama, before 1.45, leaves the max timestamp of a batch at -1. A lookup by time must still find the
/// records in such batches.
#[test]
fn records_are_found_by_time_in_batches_without_a_max_timestamp() {
    let mut world = World::new(1);
    world.topic("t", 1, &[]);
    let connection = world.connect();
    for n in 0..3 {
        let at = START_WALL + n * 10;
        let batch = BatchBuilder::new(at, Codec::Gzip).push(None, None).push_at(at + 5, None, None);
        let batch = without_greatest(&batch.push_at(at + 1, None, None).build().expect("a batch"));
        let response = world.request(connection, 9, &produce(-1, "t", &[(0, batch)]));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    for (ms, timestamp, offset) in [(-100, 0, 0), (1, 5, 1), (6, 10, 3), (15, 15, 4), (21, 25, 7)] {
        let found = list(&mut world, connection, 8, START_WALL + ms);
        assert_eq!(found, (ErrorCode::None, START_WALL + timestamp, offset, 1), "{ms} ms");
    }
    assert_eq!(list(&mut world, connection, 8, START_WALL + 26), (ErrorCode::None, -1, -1, -1));
    assert_eq!(list(&mut world, connection, 8, -3), (ErrorCode::None, START_WALL + 25, 7, 1));
}

/// Returns the batch with a max timestamp of -1 and a valid checksum.
fn without_greatest(batch: &[u8]) -> bytes::Bytes {
    let mut batch = batch.to_vec();
    batch[35..43].copy_from_slice(&(-1_i64).to_be_bytes());
    let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &batch[21..]);
    batch[17..21].copy_from_slice(&u32::try_from(crc).expect("32 bits").to_be_bytes());
    batch.into()
}

#[test]
fn the_latest_offset_is_the_high_watermark() {
    let (mut world, connection) = fixture();
    let other = world.connect();
    world.hold = true;
    let batch = BatchBuilder::new(START_WALL, Codec::None).push(None, Some(b"c")).build().expect("a batch");
    world.send(other, 9, 1, &produce(-1, "t", &[(0, batch)]));
    assert_eq!(list(&mut world, connection, 8, -1).2, 6, "a record counts only after its flush");
    world.hold = false;
    world.run();
    assert_eq!(list(&mut world, connection, 8, -1).2, 7);
}

#[test]
fn leader_epochs_are_checked() {
    let (mut world, connection) = fixture();
    for (epoch, expected) in [(0, ErrorCode::None), (1, ErrorCode::None), (2, ErrorCode::UnknownLeaderEpoch)] {
        let response = world.request(connection, 8, &request(&[(0, -1, epoch)]));
        assert_eq!(ErrorCode::from_code(response.topics[0].partitions[0].error_code), expected, "epoch {epoch}");
    }
}

#[test]
fn a_partition_named_twice_is_an_invalid_request() {
    let (mut world, connection) = fixture();
    let response = world.request(connection, 8, &request(&[(0, -1, -1), (1, -1, -1), (0, -2, -1)]));
    let codes: Vec<_> = response.topics[0].partitions.iter().map(|answer| answer.error_code).collect();
    let invalid = ErrorCode::InvalidRequest.code();
    assert_eq!(codes, [invalid, 0, invalid]);
}

#[test]
fn an_unknown_partition_is_an_error() {
    let (mut world, connection) = fixture();
    let response = world.request(connection, 8, &request(&[(9, -1, -1)]));
    let answer = &response.topics[0].partitions[0];
    assert_eq!(answer.error_code, ErrorCode::UnknownTopicOrPartition.code());
    assert_eq!((answer.timestamp, answer.offset), (-1, -1));
}

fn epoch_end(world: &mut World, connection: ConnectionId, current: i32, epoch: i32) -> (ErrorCode, i32, i64) {
    let partition = OffsetForLeaderPartition::default()
        .with_partition(0)
        .with_current_leader_epoch(current)
        .with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(topic_name("t")).with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_replica_id(BrokerId(-1)).with_topics(vec![topic]);
    let response = world.request(connection, 4, &request);
    let answer = &response.topics[0].partitions[0];
    (ErrorCode::from_code(answer.error_code), answer.leader_epoch, answer.end_offset)
}

#[test]
fn epochs_end_where_the_next_begins() {
    let (world, _) = fixture();
    let mut world = world.crash(CrashKind::Process);
    let connection = world.connect();
    assert_eq!(epoch_end(&mut world, connection, 2, 1), (ErrorCode::None, 1, 6));
    assert_eq!(epoch_end(&mut world, connection, -1, 2), (ErrorCode::None, 2, 6));
    assert_eq!(epoch_end(&mut world, connection, -1, 0), (ErrorCode::None, 0, 6), "epoch 0 rewinds no group");
    assert_eq!(epoch_end(&mut world, connection, 0, 1), (ErrorCode::FencedLeaderEpoch, -1, -1));
    assert_eq!(epoch_end(&mut world, connection, -1, 3), (ErrorCode::None, -1, -1), "after the last epoch");
    assert_eq!(epoch_end(&mut world, connection, 1, 1), (ErrorCode::FencedLeaderEpoch, -1, -1));
    assert_eq!(epoch_end(&mut world, connection, 3, 1), (ErrorCode::UnknownLeaderEpoch, -1, -1));
}

#[test]
fn the_offset_of_a_corrupt_record_is_never_returned_as_the_log_end() {
    let (mut world, _) = fixture();
    let topic = world.shared.directory.image().topic("t").expect("the topic").id;
    let file = partition_dir(TopicPartition::new(topic, 0)).join(format!("{:020}.log", 0));
    // Creating another topic causes a write to the write-ahead log, which also records the flushed offset of `t`. The
    // bit that is flipped below is then in flushed records, so the next start treats it as corruption rather than as a
    // torn write.
    world.topic("other", 1, &[]);
    // The batches have equal lengths. The flipped bit is in the length field of the second batch.
    let second = batch_size();
    let mut world = world.crash_after(CrashKind::Power, |disk| {
        disk.flip_bit(Path::new(&file), second + 9, 0).expect("the file is there");
    });
    let connection = world.connect();
    let storage = ErrorCode::KafkaStorageError;
    let failed = (storage, -1, -1, -1);
    assert_eq!(list(&mut world, connection, 8, -1), failed, "latest");
    assert_eq!(list(&mut world, connection, 8, -3), failed, "max timestamp");
    assert_eq!(list(&mut world, connection, 8, START_WALL + 10), failed, "may be a record that cannot be read");
    assert_eq!(list(&mut world, connection, 8, START_WALL + 1).2, 1, "records below the corruption are found");
    assert_eq!(list(&mut world, connection, 8, -2).2, 0, "earliest");
    assert_eq!(epoch_end(&mut world, connection, -1, 1), (storage, -1, -1));
    for (offset, expected) in [(0, ErrorCode::None), (2, storage), (3, storage), (5, storage), (6, storage)] {
        world.send(connection, 12, 1, &fetch("t", &[(0, offset)]));
        // A fetch that hits corruption waits out its timeout in case the records are repaired, so advance the clock.
        world.advance(if expected == storage { 1_000 } else { 0 });
        let (_, response) = world.receive::<FetchRequest>(connection, 12).expect("a response");
        let answer = &response.responses[0].partitions[0];
        assert_eq!(ErrorCode::from_code(answer.error_code), expected, "fetch from {offset}");
    }
}

/// Returns the size of each batch of [`fixture`].
fn batch_size() -> u64 {
    let at = START_WALL;
    let batch = BatchBuilder::new(at, Codec::None).push_at(at, None, Some(b"a")).push_at(at + 1, None, Some(b"b"));
    batch.build().expect("a batch").len() as u64
}

/// Like [`fixture`], but with several segments that are not in the page cache. If `keeps` is false, pages are evicted
/// again right after they are loaded.
fn cold_fixture(keeps: bool) -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", 20, &[("segment.bytes", "1048576")]);
    let connection = world.connect();
    for n in 0..3 {
        let at = START_WALL + n * 10;
        let batch = BatchBuilder::new(at, Codec::None).push_at(at, None, Some(&vec![1; 600_000]));
        let batch = batch.build().expect("a batch");
        let partitions: Vec<_> = (0..20).map(|partition| (partition, batch.clone())).collect();
        world.request(connection, 9, &produce(-1, "t", &partitions));
    }
    world.storage.memory.keeps.store(keeps, Ordering::Relaxed);
    world.storage.memory.cold.store(true, Ordering::Relaxed);
    (world, connection)
}

#[test]
fn a_search_by_time_waits_until_cold_pages_are_warmed() {
    let (mut world, connection) = cold_fixture(true);
    world.hold = true;
    let wanted: Vec<_> = (0..20).map(|partition| (partition, START_WALL + 5, -1)).collect();
    world.send(connection, 8, 1, &request(&wanted));
    assert!(world.receive::<ListOffsetsRequest>(connection, 8).is_none(), "the search did not touch cold pages");
    assert_eq!(world.storage.work.len(), 16, "a few at a time");
    assert_eq!(list_while_waiting(&mut world, connection), None, "answers keep their order");
    world.hold = false;
    world.run();
    let (_, response) = world.receive::<ListOffsetsRequest>(connection, 8).expect("a response");
    let found: Vec<_> = response.topics[0].partitions.iter().map(|answer| (answer.error_code, answer.offset)).collect();
    assert_eq!(found, vec![(0, 1); 20]);
    assert!(world.storage.memory.warmed.load(Ordering::Relaxed) > 0);
}

/// Requests the latest offset while an earlier request on the connection is still waiting. Returns the offset in the
/// next response, or `None` if no response has arrived.
fn list_while_waiting(world: &mut World, connection: ConnectionId) -> Option<i64> {
    world.send(connection, 8, 2, &request(&[(0, -1, -1)]));
    let (_, response) = world.receive::<ListOffsetsRequest>(connection, 8)?;
    Some(response.topics[0].partitions[0].offset)
}

#[test]
fn a_search_by_time_ends_even_if_warmed_pages_are_evicted_at_once() {
    let (mut world, connection) = cold_fixture(false);
    let answer = list(&mut world, connection, 8, START_WALL + 5);
    assert_eq!(answer, (ErrorCode::OffsetNotAvailable, -1, -1, -1), "the client retries");
    let answer = list(&mut world, connection, 4, START_WALL + 5);
    assert_eq!(answer.0, ErrorCode::LeaderNotAvailable);
}
