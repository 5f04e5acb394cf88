//! Produce and Fetch requests under a quota, over the wire and with real replicas.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, FetchResponse, MetadataRequest, ProduceRequest};
use millrace_replica::{ConnectionId, Core};
use millrace_types::quota::QuotaKey::{ConsumerByteRate, ProducerByteRate, RequestPercentage};

use crate::connection::ConnectionEvent;
use crate::testing::{World, batch, fetch, produce};

fn records(bytes: usize) -> Bytes {
    batch(&[&"x".repeat(bytes)])
}

/// A topic `t` with one batch for each of `sizes`, and a connection.
fn fixture(sizes: &[usize]) -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", 1, &[]);
    let connection = world.connect();
    for size in sizes.iter() {
        _ = world.request(connection, 9, &produce(-1, "t", &[(0, records(*size))]));
    }
    world.take_log();
    (world, connection)
}

fn fetched(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.filter_map(|data| data.records.as_ref()).map(Bytes::len).sum()
}

fn wait_out(world: &mut World, connection: ConnectionId, millis: i32) {
    world.advance(u64::try_from(millis).unwrap() - 1);
    assert!(!world.connection(connection).wants_frames(), "the connection is muted for the time that it was told");
    world.advance(1);
    assert!(world.connection(connection).wants_frames());
}

#[test]
pub(super) fn a_produce_is_answered_at_once_and_mutes_its_connection() {
    for version in [3, 9] {
        let (mut world, connection) = fixture(&[]);
        world.limit_client(&[(ProducerByteRate, 1_000.0)]);
        let request = produce(-1, "t", &[(0, records(6_000))]);
        assert_eq!(world.request(connection, version, &request).throttle_time_ms, 0);
        let other = world.connect();
        let response = world.request(other, version, &request);
        assert_eq!(response.responses[0].partition_responses[0].base_offset, 1);
        assert!((2_000..2_400).contains(&response.throttle_time_ms), "{response:?}");
        wait_out(&mut world, other, response.throttle_time_ms);
    }
}

#[test]
fn held_requests_without_acknowledgement_begin_one_mute_after_another() {
    let (mut world, connection) = fixture(&[]);
    world.limit_client(&[(ProducerByteRate, 1_000.0)]);
    world.send(connection, 12, 0, &fetch("t", &[(0, 0)]));
    for id in 1..=2 {
        world.send(connection, 9, id, &produce(0, "t", &[(0, records(15_000))]));
    }
    assert!(world.connection(connection).has_delayed_produce());
    world.advance(500);
    assert!(!world.connection(connection).has_delayed_produce());
    let appends = |world: &mut World| world.take_log().iter().filter(|call| call.starts_with("produce")).count();
    assert_eq!(appends(&mut world), 1);
    let core = world.connection(connection);
    assert!(core.is_only_muted() && core.holds_records() && !core.is_idle());
    assert_eq!(core.produce_bytes(), 0, "a muted connection does not hold back others of its user");
    world.advance(6_000);
    assert_eq!(appends(&mut world), 1);
    assert!(world.receive::<FetchRequest>(connection, 12).is_some());
    assert!(world.receive::<ProduceRequest>(connection, 9).is_none());
}

#[test]
fn a_changed_quota_ends_the_mute() {
    for rates in [&[(ProducerByteRate, 1e6)][..], &[]] {
        let (mut world, connection) = fixture(&[]);
        world.limit_client(&[(ProducerByteRate, 1.0)]);
        let request = produce(1, "t", &[(0, records(10_000))]);
        assert_eq!(world.request(connection, 9, &request).throttle_time_ms, 3_600_000);
        world.topic("unrelated", 1, &[]);
        world.limit_client(&[(ProducerByteRate, 1.0)]);
        world.advance(2_000);
        assert!(world.connection(connection).is_muted());
        world.limit_client(rates);
        world.advance(1_000);
        assert_eq!(world.request(connection, 9, &request).throttle_time_ms, 0);
    }
}

#[test]
fn a_fetch_reads_at_most_a_window_but_at_least_a_batch() {
    let (mut world, connection) = fixture(&[4_000, 4_000, 4_000, 50_000]);
    world.limit_client(&[(ConsumerByteRate, 1_000.0)]);
    let response = world.request(connection, 12, &fetch("t", &[(0, 0)]).with_min_bytes(1 << 20));
    assert_eq!((fetched(&response), response.throttle_time_ms), (2 * records(4_000).len(), 0));
    let response = world.request(connection, 12, &fetch("t", &[(0, 3)]));
    assert_eq!(fetched(&response), records(50_000).len());
    wait_out(&mut world, connection, response.throttle_time_ms);
}

#[test]
fn a_fetch_over_the_quota_is_empty_and_keeps_its_session() {
    let (mut world, greedy) = fixture(&[20_000]);
    world.limit_client(&[(ConsumerByteRate, 1_000.0)]);
    let old = world.connect();
    let new = world.connect();
    let in_session = |id, epoch, offset| fetch("t", &[(0, offset)]).with_session_id(id).with_session_epoch(epoch);
    let session = world.request(old, 12, &in_session(0, 0, 1).with_max_wait_ms(0)).session_id;
    let wait = world.request(greedy, 12, &fetch("t", &[(0, 0)])).throttle_time_ms;
    for (connection, request, id) in [(old, in_session(session, 1, 0), session), (new, in_session(0, 0, 0), 0)] {
        let empty = world.request(connection, 12, &request);
        assert_eq!((empty.error_code, empty.session_id, empty.responses.len()), (0, id, 0));
        assert_eq!(empty.throttle_time_ms, wait, "an empty response is not counted");
    }
    wait_out(&mut world, old, wait);
    let response = world.request(old, 12, &in_session(session, 2, 0).with_topics(Vec::new()));
    assert_eq!(fetched(&response), records(20_000).len(), "the session has the offset of the throttled request");
}

#[test]
pub(super) fn a_fetch_that_has_waited_gets_records() {
    let (mut world, greedy) = fixture(&[20_000]);
    world.limit_client(&[(ConsumerByteRate, 1_000.0)]);
    let late = world.connect();
    let request = fetch("t", &[(0, 0)]);
    world.request(greedy, 12, &request);
    let wait = world.request(late, 12, &request).throttle_time_ms;
    wait_out(&mut world, late, wait);
    assert!([greedy, late].iter().all(|connection| fetched(&world.request(*connection, 12, &request)) > 0));
}

#[test]
fn thread_time_mutes_every_connection_of_the_client() {
    let (mut world, connection) = fixture(&[]);
    let request = MetadataRequest::default();
    assert!(!world.connection(connection).is_timed());
    world.limit_client(&[(RequestPercentage, 1.0)]);
    assert_eq!(world.request(connection, 9, &request).throttle_time_ms, 0);
    assert!(world.connection(connection).is_timed());
    let now = world.now;
    let mut effects = Vec::new();
    world.connection_mut(connection).step(now, ConnectionEvent::Worked(Duration::from_millis(103)), &mut effects);
    assert!(effects.is_empty());
    let new = world.connect();
    let old = world.connect();
    assert_eq!(world.request(new, 9, &request).throttle_time_ms, 300);
    assert_eq!(world.request(old, 1, &request).throttle_time_ms, 0, "version 1 does not have the field");
    wait_out(&mut world, old, 300);
}
