//! Tests of requests whose records take several steps.

use kafka_protocol::messages::{FetchRequest, MetadataRequest, ProduceRequest};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_replica::{ConnectionId, Core};

use crate::api::step::STEP_BYTES;
use crate::connection::{ConnectionEffect, ConnectionEvent};
use crate::testing::{START_WALL, World, batch, fetch, produce};

/// Sends a Produce that has a step's bytes for each of three partitions.
fn fixture(hold: bool) -> (World, ConnectionId) {
    let mut world = World::new(1);
    world.topic("t", 3, &[]);
    let connection = world.connect();
    let large = batch(&[&"x".repeat(STEP_BYTES)]);
    world.hold = hold;
    world.send(connection, 9, 1, &produce(-1, "t", &[0, 1, 2].map(|partition| (partition, large.clone()))));
    (world, connection)
}

#[test]
fn a_large_produce_takes_steps_and_is_not_overtaken() {
    let (mut world, connection) = fixture(true);
    world.send(connection, 9, 2, &produce(-1, "t", &[(2, batch(&["a"]))]));
    assert_eq!(world.take_log(), ["produce 0"]);
    world.hold = false;
    world.run();
    for expected in [vec![0, 0, 0], vec![1]] {
        let (_, response) = world.receive::<ProduceRequest>(connection, 9).unwrap();
        let offsets: Vec<_> = response.responses[0].partition_responses.iter().map(|one| one.base_offset).collect();
        assert_eq!(offsets, expected);
    }
}

#[test]
fn a_batch_at_a_worker_is_not_overtaken_and_keeps_its_connection_open() {
    let mut world = World::new(1);
    world.topic("t", 1, &[]);
    let connection = world.connect();
    world.hold = true;
    for (sequence, size, acks) in [(0, 300_000, 0), (1, 1, 0), (2, 300_000, 0), (3, 1, -1)] {
        let builder = BatchBuilder::new(START_WALL, Codec::Lz4).push(None, Some(&vec![0; size]));
        let records = builder.seal(Codec::Lz4).unwrap().stamp(7, 0, sequence);
        world.send(connection, 9, sequence, &produce(acks, "t", &[(0, records)]));
    }
    world.send(connection, 9, 4, &MetadataRequest::default());
    assert!(world.connection(connection).holds_records());
    world.hold = false;
    world.run();
    let (_, response) = world.receive::<ProduceRequest>(connection, 9).unwrap();
    assert_eq!(response.responses[0].partition_responses[0].base_offset, 3);
}

#[test]
fn a_large_fetch_takes_steps_and_returns_every_partition() {
    let (mut world, _) = fixture(false);
    let connection = world.connect();
    let request = fetch("t", &[(0, 0), (1, 0), (2, 0)]);
    let response = world.request(connection, 12, &request);
    let sizes = response.responses[0].partitions.iter().map(|one| one.records.as_ref().unwrap().len() / STEP_BYTES);
    assert_eq!(sizes.collect::<Vec<_>>(), [1; 3]);

    world.hold = true;
    world.send(connection, 12, 2, &request);
    assert!(world.receive::<FetchRequest>(connection, 12).is_none());
    let now = world.now;
    let mut effects = Vec::new();
    world.connection_mut(connection).step(now, ConnectionEvent::EndFetch, &mut effects);
    assert!(matches!(&effects[..], [ConnectionEffect::Send(frame)] if frame.len() > 3 * STEP_BYTES));
    world.hold = false;
    world.run();
    assert!(world.receive::<FetchRequest>(connection, 12).is_none(), "the late step answers nothing");
}

#[test]
fn a_wide_fetch_takes_steps_and_misses_no_record_that_comes_between_them() {
    let mut world = World::new(1);
    // `run` recurses for each job, and these are too many for its stack.
    world.hold = true;
    world.topic("t", 520, &[("flush.messages", "1000")]);
    while world.work_once() {}
    world.hold = false;
    let producer = world.connect();
    let consumer = world.connect();
    let record = produce(1, "t", &[(0, batch(&["a"]))]);
    world.request(producer, 9, &record);
    let wanted: Vec<_> = (0..520).map(|number| (number, i64::from(number == 0))).collect();
    world.take_log();
    world.hold = true;
    world.send(consumer, 12, 1, &fetch("t", &wanted).with_min_bytes(1).with_max_wait_ms(500));
    world.request(producer, 9, &record);
    assert_eq!(world.take_log(), ["produce 0"], "nothing is watched yet");
    world.hold = false;
    world.run();
    let (_, response) = world.receive::<FetchRequest>(consumer, 12).unwrap();
    assert!(!response.responses[0].partitions[0].records.as_ref().unwrap().is_empty());

    world.hold = true;
    world.send(consumer, 12, 2, &fetch("t", &wanted).with_max_wait_ms(0));
    let now = world.now;
    let mut effects = Vec::new();
    world.connection_mut(consumer).step(now, ConnectionEvent::Timer, &mut effects);
    assert!(!effects.iter().any(|effect| matches!(effect, ConnectionEffect::Send(_))), "no deadline ends the steps");
    world.hold = false;
    world.run();
    assert!(world.receive::<FetchRequest>(consumer, 12).is_some());
}
