//! Tests of Fetch and ListOffsets for records that a real replica has moved to the store.

use kafka_protocol::messages::{FetchRequest, FetchResponse, ListOffsetsRequest};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_replica::ConnectionId;
use millrace_storage::Walk;
use millrace_types::ErrorCode::{self, KafkaStorageError};
use millrace_types::{Offset, TopicPartition};

use super::list_offsets::request;
use crate::testing::{START_WALL, World, batch, fetch, produce};

pub(super) const STORE: (&str, &str) = ("remote.store.url", "/store");
pub(super) const TIERED: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("remote.segment.ms", "60000"), ("local.retention.ms", "0")];
const FINE: ErrorCode = ErrorCode::None;

/// Lets time pass until the records of `partition` are only in the store.
pub(super) fn evict(world: &mut World, partition: TopicPartition) {
    world.storage.store.set(Ok(()));
    world.advance(700_000);
    let log = &world.replica(partition).view().log;
    assert_eq!((log.log_start(), log.local_start()), (0, log.log_end()));
}

/// Partitions 0 and 1 have three remote records, and partition 0 also a local one. Partition 2 is empty.
fn fixture() -> (World, ConnectionId) {
    let mut world = World::with_config(1, &[STORE]);
    world.finalize();
    let topic = world.topic("t", 3, TIERED);
    let connection = world.connect();
    let at = |ms| BatchBuilder::new(START_WALL + ms, Codec::None).push(None, Some(b"v")).build().unwrap();
    for ms in [10, 30, 20] {
        world.request(connection, 9, &produce(-1, "t", &[(0, at(ms)), (1, at(ms))]));
    }
    evict(&mut world, TopicPartition::new(topic, 0));
    world.request(connection, 9, &produce(-1, "t", &[(0, at(40))]));
    (world, connection)
}

/// Returns the error and the base offsets of each partition.
fn contents(response: &FetchResponse) -> Vec<(ErrorCode, Vec<Offset>)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let bases = |records| Walk::new(records).map(|one| one.header.base_offset).collect();
    partitions.map(|one| (ErrorCode::from_code(one.error_code), bases(one.records.as_ref().unwrap()))).collect()
}

fn fetched(world: &mut World, connection: ConnectionId) -> Option<Vec<(ErrorCode, Vec<Offset>)>> {
    world.receive::<FetchRequest>(connection, 12).map(|(_, response)| contents(&response))
}

fn listed(world: &mut World, connection: ConnectionId) -> Option<Vec<(ErrorCode, Offset)>> {
    let (_, response) = world.receive::<ListOffsetsRequest>(connection, 10)?;
    Some(response.topics[0].partitions.iter().map(|one| (ErrorCode::from_code(one.error_code), one.offset)).collect())
}

#[test]
fn a_response_has_the_records_of_one_tier_even_without_a_wait() {
    for isolation in [0, 1] {
        let (mut world, connection) = fixture();
        for (from, bases) in [(1, vec![1, 2]), (3, vec![3])] {
            let request = fetch("t", &[(0, from)]).with_isolation_level(isolation).with_max_wait_ms(0);
            assert_eq!(contents(&world.request(connection, 12, &request.with_min_bytes(0))), [(FINE, bases)]);
        }
    }
}

#[test]
fn all_downloads_begin_at_once_and_delay_no_local_partition() {
    let (mut world, connection) = fixture();
    world.store_hangs = true;
    let request = fetch("t", &[(2, 0), (0, 0), (1, 0)]);
    world.send(connection, 12, 0, &request);
    assert_eq!((fetched(&mut world, connection), world.store_calls.len()), (None, 2));
    let writer = world.connect();
    world.request(writer, 9, &produce(-1, "t", &[(2, batch(&["a"]))]));
    let only_local = [(FINE, vec![0]), (FINE, vec![]), (FINE, vec![])];
    assert_eq!(fetched(&mut world, connection).unwrap(), only_local);
    world.store_hangs = false;
    for _ in 0..6 {
        assert_eq!(contents(&world.request(connection, 12, &request.clone().with_max_bytes(1))), only_local);
    }
    world.store_hangs = true;
    let all = contents(&world.request(connection, 12, &request));
    assert_eq!(all[1..], [(FINE, vec![0, 1, 2]), (FINE, vec![0, 1, 2])], "the downloads outlive their fetches");
}

#[test]
fn a_session_keeps_reading_a_partition_that_waits_for_the_store() {
    let (mut world, connection) = fixture();
    world.store_hangs = true;
    world.send(connection, 12, 0, &fetch("t", &[(0, 0)]).with_session_epoch(0));
    world.advance(500);
    let (_, first) = world.receive::<FetchRequest>(connection, 12).unwrap();
    assert_eq!(contents(&first), [(FINE, vec![])]);
    world.store_hangs = false;
    let next = fetch("t", &[]).with_session_id(first.session_id).with_session_epoch(1);
    assert_eq!(contents(&world.request(connection, 12, &next)), [(FINE, vec![0, 1, 2])]);
}

#[test]
fn a_lost_object_is_a_storage_error_after_a_pause() {
    let (mut world, connection) = fixture();
    let intact = world.store.clone();
    world.store.objects.retain(|path, _| !path.contains("/data/"));
    world.send(connection, 12, 0, &fetch("t", &[(1, 0)]).with_max_wait_ms(0));
    world.advance(499);
    assert_eq!(fetched(&mut world, connection), None);
    world.advance(1);
    assert_eq!(fetched(&mut world, connection).unwrap(), [(KafkaStorageError, vec![])]);
    let mixed = world.request(connection, 12, &fetch("t", &[(1, 0), (0, 3)]));
    assert_eq!(contents(&mixed), [(KafkaStorageError, vec![]), (FINE, vec![3])]);
    world.send(connection, 12, 0, &fetch("t", &[(1, 0)]).with_max_wait_ms(30_000));
    world.store = intact;
    world.advance(1_000);
    assert_eq!(fetched(&mut world, connection).unwrap(), [(FINE, vec![0, 1, 2])]);
}

#[test]
fn list_offsets_knows_both_tiers() {
    let (mut world, connection) = fixture();
    let special = [(-2, [0, 0, 0]), (-3, [3, 1, -1]), (-4, [3, 3, 0]), (-5, [2, 2, -1]), (-6, [3, 3, -1])];
    let times = [(0, [0, 0, -1]), (START_WALL + 20, [1, 1, -1]), (START_WALL + 31, [3, -1, -1])];
    for (timestamp, offsets) in special.into_iter().chain(times) {
        world.send(connection, 11, 0, &request(&[0, 1, 2].map(|partition| (partition, timestamp, -1))));
        assert_eq!(listed(&mut world, connection).unwrap(), offsets.map(|offset| (FINE, offset)), "{timestamp}");
    }
    world.send(connection, 10, 0, &request(&[(0, -6, -1)]));
    assert_eq!(listed(&mut world, connection).unwrap(), [(ErrorCode::UnsupportedVersion, -1)]);
}

#[test]
fn a_search_ends_at_its_timeout_or_soon_after_a_failure() {
    let late = ErrorCode::RequestTimedOut;
    for (hangs, timeout, ms, error) in
        [(true, 750, 750, late), (true, 0, 30_000, late), (false, 0, 500, KafkaStorageError)]
    {
        let (mut world, connection) = fixture();
        world.store.objects.clear();
        world.store_hangs = hangs;
        world.send(connection, 10, 0, &request(&[(0, 0, -1), (1, -1, -1)]).with_timeout_ms(timeout));
        world.advance(ms - 1);
        assert_eq!(listed(&mut world, connection), None);
        world.advance(1);
        assert_eq!(listed(&mut world, connection).unwrap(), [(error, -1), (FINE, 3)]);
    }
}
