//! The waits for given amounts, and which clients share a rate. The first cases have the figures of Apache Kafka's
//! own tests.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::Change;
use millrace_types::quota::QuotaKey;
use millrace_types::{Instant, Principal};

use super::entity;
use crate::quota::Admission;
use crate::quota::meter::{Limit, Window};
use crate::quota::rates::MAX_RATES;
use crate::testing::World;

fn at(ms: u64) -> Instant {
    Instant::from_micros(ms * 1_000)
}

fn limit(bound: f64, samples: u32) -> Limit {
    Limit::new(bound, Window { samples, sample: Duration::from_secs(1) }, Arc::default())
}

#[test]
fn a_byte_rate_waits_as_in_kafka() {
    let limit = limit(500.0, 11);
    assert!((0..10).all(|second| limit.add_bytes(at(second * 1_000), 400).is_zero()));
    assert_eq!(limit.add_bytes(at(10_500), 2_300).as_millis(), 2_100, "600 B/s over 10.5 s");
    for second in 0..10 {
        _ = limit.add_bytes(at(12_600 + second * 1_000), 400);
    }
    assert!(limit.add_bytes(at(22_600), 0).is_zero(), "the sample of the spike has expired");
}

#[test]
fn thread_time_waits_as_in_kafka() {
    let limit = limit(1.0, 11);
    let work = |now: u64, millis: f64| {
        limit.add(at(now), millis / 10.0);
        limit.short_wait(at(now)).as_millis()
    };
    assert!((0..10).all(|second| work(second * 1_000, 4.0) == 0));
    assert_eq!(work(10_500, 67.1), 210);
    for second in 0..11 {
        _ = work(10_710 + second * 1_000, 4.0);
    }
    assert_eq!(work(21_710, 0.0), 0);
    assert_eq!(work(21_710, 500.0), 1_000, "the wait is at most one sample");
    assert!((1..=10).all(|second| work(21_710 + second * 1_000, 0.0) == 1_000));
    assert_eq!(work(32_710, 0.0), 0);
}

#[test]
fn the_token_bucket_waits_as_in_kafka() {
    let limit = limit(10.0, 10);
    assert_eq!([90.0; 3].map(|amount| limit.take(at(0), amount)), [true, true, false]);
    assert_eq!([0, 5_000].map(|now| limit.bucket_wait(at(now)).as_millis()), [8_000, 3_000]);
    limit.charge(at(5_000), 90.0);
    assert_eq!(limit.bucket_wait(at(5_000)).as_millis(), 12_000);
    for amount in [2e9, -2e9] {
        limit.charge(at(5_000), amount);
    }
    assert_eq!(limit.bucket_wait(at(5_000)).as_millis(), 12_000, "a huge refused topic does not refill the bucket");
}

#[test]
fn extreme_quotas_give_bounded_waits() {
    for (bound, seconds) in [(0.0, 3_600), (f64::MIN_POSITIVE, 3_600), (f64::NAN, 3_600), (f64::MAX, 0)] {
        assert_eq!(limit(bound, 11).add_bytes(at(0), usize::MAX).as_secs(), seconds, "{bound}");
    }
    assert_eq!(limit(100.0, 1).add_bytes(at(0), 100).as_millis(), 1_000, "a single sample allows no burst");
}

/// Counts 20 s of a quota of 1,000 B/s, and returns the wait in seconds.
fn burst(world: &World, user: &str, client_id: &str) -> u64 {
    let account = world.shared.quotas.account(&Principal::user(user), client_id);
    account.produce.map_or(0, |limit| limit.add_bytes(at(0), 20_000).as_secs())
}

fn world_with(user: &str, client_id: &str) -> World {
    let world = World::new(1);
    world.set_quotas(entity(user, client_id, ""), &[(QuotaKey::ProducerByteRate, 1_000.0)]);
    world
}

#[test]
pub(super) fn rates_are_shared_by_the_parts_of_their_entity() {
    for (user, client_id, waits) in [
        ("a", "", [10, 30, 0]),
        ("*", "", [10, 30, 10]),
        ("", "x", [10, 0, 30]),
        ("", "*", [10, 10, 30]),
        ("a", "*", [10, 10, 0]),
        ("*", "x", [10, 0, 10]),
        ("*", "*", [10, 10, 10]),
    ] {
        let world = world_with(user, client_id);
        let found = [("a", "x"), ("a", "y"), ("b", "x")].map(|(user, client_id)| burst(&world, user, client_id));
        assert_eq!(found, waits, "user {user}, client id {client_id}");
        assert_eq!(world.shared.quotas.account(&Principal::broker(), "x").bounds(), [None; 4]);
    }
}

#[test]
pub(super) fn invented_client_ids_take_bounded_memory() {
    let world = world_with("", "*");
    let quotas = &world.shared.quotas;
    let held = quotas.account(&Principal::user("b"), "connected");
    let waits: Vec<u64> = (0..2 * MAX_RATES).map(|id| burst(&world, "a", &id.to_string())).collect();
    assert_eq!(quotas.rates(), MAX_RATES + 1);
    assert_eq!(waits[MAX_RATES - 1..][..3], [10, 30, 50], "the ids without room share one rate");
    assert_eq!(burst(&world, "b", "new"), 10, "another user does not share that rate");
    quotas.sweep(at(19_000));
    assert_eq!(quotas.rates(), MAX_RATES + 2, "a rate is kept until its bytes are paid for");
    quotas.sweep(at(4_000_000));
    assert_eq!(quotas.rates(), 1, "a connection holds one");
    drop(held);
    let long = "x".repeat(30_000);
    assert_eq!(["1", "2"].map(|end| burst(&world, "a", &format!("{long}{end}"))), [10, 30]);
}

#[test]
fn an_address_over_its_rate_is_closed_and_not_counted() {
    let world = World::with_config(1, &[("max.connection.creation.rate", "2")]);
    world.set_quotas(entity("", "", "*"), &[(QuotaKey::ConnectionCreationRate, 1.0)]);
    let admit = |now, address: &str| world.shared.quotas.admit(at(now), address.parse::<IpAddr>().unwrap());
    let at_once = Admission::Serve(Duration::ZERO);
    let second = Duration::from_secs(1);
    assert!((0..10).all(|_| admit(0, "10.0.0.1") == at_once));
    assert!((0..100).all(|_| admit(0, "::ffff:10.0.0.1") == Admission::Close(second)));
    assert!((0..10).all(|_| admit(0, "10.0.0.2") == at_once));
    assert_eq!(admit(0, "10.0.0.3"), Admission::Serve(second / 2), "the broker's rate is exceeded");
    let overrides = [("max.connection.creation.rate".to_owned(), "100".to_owned())].into();
    world.publish_change(Change::SetBrokerConfig { broker: None, overrides });
    assert_eq!(admit(0, "10.0.0.3"), at_once);
    assert_eq!(admit(11_000, "10.0.0.1"), at_once);
    let counts: Vec<u64> = world.shared.quotas.throttled().map(|waits| waits.count).collect();
    assert_eq!(counts, [0, 0, 0, 0, 100, 1]);
    for host in 0..200 {
        _ = admit(11_000, &format!("10.1.0.{host}"));
    }
    assert_eq!(world.shared.quotas.rates(), MAX_RATES + 1);
}
