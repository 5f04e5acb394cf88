//! Random producers and consumers that share a quota, and send as soon as their connections are not muted.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ApiKey;
use millrace_support::SeededRng;
use millrace_types::quota::QuotaKey;
use millrace_types::{Instant, Principal};

use crate::quota::{Quotas, Throttle};
use crate::testing::World;
use crate::wire::{self, Frame, RequestHeader};

const QUOTA: u64 = 10_000;
const SECONDS: u64 = 600;
static RECORDS: [u8; 400_000] = [0; 400_000];

/// Serves one request whose first batch has `batch` bytes, and returns the bytes that were transferred.
fn serve(throttle: &mut Throttle, quotas: &Quotas, now: Instant, key: ApiKey, batch: usize) -> usize {
    let header = RequestHeader { api_key: key as i16, api_version: 7, correlation_id: 0, client_id: "test".into() };
    throttle.begin(quotas, now, &Principal::anonymous(), &header, batch);
    let bytes = match key {
        ApiKey::Fetch => throttle.fetch_bytes(quotas, now).map_or(0, |most| most.max(batch)),
        _ => batch,
    };
    let body = Frame::from(Bytes::from_static(&RECORDS[..bytes]));
    throttle.finish(quotas, now, key, 7, &mut wire::respond(key, 7, 0, body).ok());
    bytes
}

fn walk(seed: u64) {
    let world = World::new(seed);
    let mut rng = SeededRng::congruential(seed);
    world.limit_client(&[QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate].map(|key| (key, QUOTA as f64)));
    let key = if seed.is_multiple_of(2) { ApiKey::Produce } else { ApiKey::Fetch };
    let count = 1 + rng.below(8);
    let largest = [2_000, 50_000, 300_000][seed as usize / 2 % 3];
    let mut connections: Vec<_> = (0..count).map(|_| (Instant::ZERO, Throttle::default(), 0)).collect();
    let quotas = &world.shared.quotas;
    let mut total = 0;
    loop {
        let (next, throttle, served) = connections.iter_mut().min_by_key(|(next, ..)| *next).unwrap();
        let now = *next;
        if now.since(Instant::ZERO).as_secs() >= SECONDS {
            break;
        }
        throttle.wake(quotas, now);
        if !throttle.is_muted() {
            let bytes = serve(throttle, quotas, now, key, 1 + rng.below(largest) as usize) as u64;
            total += bytes;
            *served += bytes;
        }
        *next = if throttle.is_muted() { throttle.deadline() } else { now.after(Duration::from_millis(rng.below(20))) };
        // Besides the quota, there is the first burst, and one request of each connection that it has yet to wait for.
        let allowed = QUOTA * (now.since(Instant::ZERO).as_secs() + 13) + count * largest;
        assert!(total <= allowed, "seed {seed}: {total} bytes at {now:?}, where {allowed} are allowed");
    }
    assert!(total >= QUOTA * SECONDS * 8 / 10, "seed {seed}: only {total} bytes");
    assert!(connections.iter().all(|(.., served)| *served > 0), "seed {seed}: a connection starves");
}

#[test]
pub(super) fn many_connections_get_the_quota_and_no_more() {
    let seeds = std::env::var_os("MILLRACE_QUOTA_SEEDS").map_or(12, |it| it.to_str().unwrap().parse().unwrap());
    for seed in 0..seeds {
        walk(seed);
    }
}

#[test]
pub(super) fn a_greedy_client_bursts_only_once() {
    for key in [ApiKey::Produce, ApiKey::Fetch] {
        let world = World::new(1);
        let mut throttle = Throttle::default();
        let mut now = Instant::ZERO;
        let mut seconds = [0; 100];
        world.limit_client(&[QuotaKey::ProducerByteRate, QuotaKey::ConsumerByteRate].map(|key| (key, QUOTA as f64)));
        while let Some(sum) = seconds.get_mut(now.since(Instant::ZERO).as_secs() as usize) {
            throttle.wake(&world.shared.quotas, now);
            if !throttle.is_muted() {
                *sum += serve(&mut throttle, &world.shared.quotas, now, key, 500) as u64;
            }
            now = if throttle.is_muted() { throttle.deadline() } else { now.after(Duration::from_millis(1)) };
        }
        let is_even = seconds[1..].iter().all(|sum| *sum <= 3 * QUOTA);
        assert!(is_even && seconds[20..].iter().sum::<u64>() >= 76 * QUOTA, "{key:?}: {seconds:?}");
    }
}
