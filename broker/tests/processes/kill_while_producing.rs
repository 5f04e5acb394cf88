//! Tests that `kill -9` at any moment loses no acknowledged record, and causes no duplicate and no gap. One idempotent
//! producer runs over all restarts.
//!
//! `MILLRACE_KILL_ROUNDS` sets the number of kills for each durability setting, `MILLRACE_KILL_SEED` the seed for their
//! random timing.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::common::numbers::{PARTITIONS, Progress, TOPIC, check, consume, finish, produce, setting};
use crate::common::{Broker, Starting};
use millrace_support::SeededRng;
use tempfile::tempdir;

/// Restarts the broker. In some rounds it is first killed during its start.
fn restart(address: &str, directory: &Path, rng: &mut SeededRng) -> Broker {
    for _ in 0..rng.below(3) {
        // This timeout only randomizes the point of the startup at which the broker is killed.
        let timeout = Duration::from_micros(rng.below(60_000));
        match Starting::begin(address, directory, &[]).within(timeout) {
            Ok(broker) => return broker,
            Err(starting) => drop(starting),
        }
    }
    Broker::start_at(address, directory, &[])
}

fn survives(flush_messages: &str, growth: u64) {
    let rounds = setting("MILLRACE_KILL_ROUNDS", 3);
    let seed = setting("MILLRACE_KILL_SEED", 1);
    let mut rng = SeededRng::xorshift(seed, 0);
    let directory = tempdir().expect("a directory");
    let address = crate::common::lasting_address();
    let mut broker = Broker::start_at(&address, directory.path(), &[]);
    let configs = [("flush.messages", flush_messages), ("segment.bytes", "1048576")];
    let mut client = broker.connect();
    assert_eq!(client.create_topic(TOPIC, PARTITIONS, &configs), 0);
    client.await_leaders(TOPIC);
    drop(client);

    let progress = Arc::new(Progress::default());
    let producer = produce(&address, &progress);
    let mut acknowledged = 0;
    for _ in 0..rounds {
        let more = usize::try_from(1 + rng.below(growth)).expect("small");
        acknowledged = progress.await_acknowledged(acknowledged + more);
        broker.kill();
        broker = restart(&address, directory.path(), &mut rng);
    }
    progress.await_acknowledged(acknowledged + 1);
    let (acknowledged, sent) = finish(&progress, producer);
    check(&consume(&address), &acknowledged, sent);
    one_producer(&broker);
    eprintln!("flush.messages={flush_messages}, seed {seed}: {rounds} rounds, {sent} records");
}

/// Checks that every batch has the same producer id and epoch. This shows that the broker deduplicated the retries, and
/// that the producer never had to reinitialize.
fn one_producer(broker: &Broker) {
    let mut client = broker.connect();
    let mut identities: Vec<[u8; 10]> = Vec::new();
    for partition in 0..PARTITIONS {
        let request = crate::common::fetch_request(TOPIC, partition, 0, 0);
        let response = client.call(&request, 12);
        let mut records = response.responses[0].partitions[0].records.clone().expect("records");
        // In a batch header, the producer id and epoch start at byte 43. The batch length starts at byte 8, and does
        // not count the first 12 bytes of the batch.
        while let Some(identity) = records.get(43..53) {
            identities.push(identity.try_into().expect("ten bytes"));
            let length = u32::from_be_bytes(records[8..12].try_into().expect("four bytes"));
            records = records.slice((12 + length as usize).min(records.len())..);
        }
    }
    identities.sort_unstable();
    identities.dedup();
    assert_eq!(identities.len(), 1, "producer ids and epochs: {identities:?}");
    assert_eq!(identities[0][8..], [0, 0], "the producer epoch");
}

#[test]
fn no_record_is_lost_when_each_ack_waits_for_a_flush() {
    survives("1", 3_000);
}

#[test]
fn no_record_is_lost_when_records_are_acknowledged_before_the_flush() {
    survives("9223372036854775807", 20_000);
}

#[test]
fn the_check_detects_losses_gaps_duplicates_and_disorder() {
    let good: Vec<(i64, u64)> = vec![(0, 5), (1, 6), (2, 8)];
    let acknowledged: BTreeMap<(i32, i64), u64> = good.iter().map(|(offset, number)| ((0, *offset), *number)).collect();
    let passes = |records: Vec<(i64, u64)>| {
        let found = BTreeMap::from([(0, records)]);
        std::panic::catch_unwind(|| check(&found, &acknowledged, 3)).is_ok()
    };
    assert!(passes(good));
    for (what, records) in [
        ("a lost suffix", vec![(0, 5), (1, 6)]),
        ("a gap", vec![(0, 5), (2, 8)]),
        ("a doubled record", vec![(0, 5), (1, 6), (2, 6)]),
        ("a doubled record behind", vec![(0, 5), (1, 6), (2, 8), (3, 8)]),
        ("another order", vec![(0, 6), (1, 5), (2, 8)]),
    ] {
        assert!(!passes(records), "{what}");
    }
}
