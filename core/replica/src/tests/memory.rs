//! The pool of producers: refusals, early expiry, followers and restarts.

use std::collections::BTreeSet;

use millrace_pools::{Kind, Owner, Pool};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{ErrorCode, Instant, Marker, Offset, Producer, TransactionFlow, TransactionOutcome};

use super::Fixture;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::memory::{IDLE_MS, PRODUCER_BYTES};
use crate::testing::{Cluster, START_WALL, records, sequenced};

const REFUSED: Result<Offset, ErrorCode> = Err(ErrorCode::NotEnoughReplicas);

fn send(fixture: &mut Fixture, producer: i64, sequence: i32) -> Result<Offset, ErrorCode> {
    let token = fixture.produce_with(sequenced(producer, 0, sequence, &["x"]), Acks::All, Instant::NEVER);
    outcome(fixture.answer(token))
}

fn outcome(answer: Option<PartitionAnswer>) -> Result<Offset, ErrorCode> {
    match answer {
        Some(PartitionAnswer::Produced { base_offset, .. }) => Ok(base_offset),
        Some(PartitionAnswer::Refused { error, .. }) => Err(error.error_code()),
        other => panic!("{other:?}"),
    }
}

/// Sends a batch with an old timestamp, whose value names it.
fn backfill(cluster: &mut Cluster, at: usize, producer: i64, sequence: i32) -> u64 {
    let value = format!("{producer}/{sequence}");
    let batch = BatchBuilder::new(START_WALL - 7_200_000, Codec::None).producer(producer, 0, sequence);
    cluster.produce(at, batch.push(None, Some(value.as_bytes())).build().unwrap(), Acks::All, Instant::NEVER)
}

/// Sends the first batch of `producer` to the leader.
fn first_batch(cluster: &mut Cluster, producer: i64) -> Result<Offset, ErrorCode> {
    let leader = cluster.leader().unwrap();
    let token = backfill(cluster, leader, producer, 0);
    cluster.run(100);
    outcome(cluster.answers.remove(&token))
}

/// Returns a cluster whose followers have no room, its leader, and the pool of a follower.
fn with_full_followers() -> (Cluster, usize, Pool) {
    let cluster = Cluster::led(1, 3, LogConfig::default(), 2);
    let leader = cluster.leader().unwrap();
    let [pool, _] = [1, 2].map(|nth| cluster.nodes[(leader + nth) % 3].storage.pools.get(Kind::Producers).sized(1));
    (cluster, leader, pool)
}

fn limit(fixture: &Fixture, producers: usize) -> Pool {
    fixture.world.storage.pools.get(Kind::Producers).sized(producers * PRODUCER_BYTES)
}

/// Returns a partition with a full pool, and its log end. Each producer has one record, at the offset of its id.
fn filled() -> (Fixture, Offset) {
    let mut fixture = Fixture::new(&[]);
    limit(&fixture, 100);
    let end = (0..100).find(|producer| send(&mut fixture, *producer, 0) == REFUSED).expect("one is refused");
    assert!(end > 80, "a lone owner gets only {end}");
    (fixture, end)
}

#[test]
fn a_full_pool_refuses_only_new_producers_also_after_a_restart_with_less_memory() {
    let (mut fixture, end) = filled();
    assert_eq!(send(&mut fixture, 500, 7), REFUSED, "a later batch has no more room than the first");
    fixture.world = fixture.world.crash(CrashKind::Process);
    limit(&fixture, 50);
    fixture.world.now.wall += 3_600_000;
    assert_eq!(send(&mut fixture, end, 0), REFUSED, "the wall clock makes no producer idle");
    assert_eq!((send(&mut fixture, 0, 0), send(&mut fixture, 0, 1)), (Ok(0), Ok(end)));
    fixture.partition.topic = fixture.world.topic(&[]);
    assert_eq!(send(&mut fixture, end, 0), Ok(0), "another owner has room");
}

#[test]
fn idle_producers_make_room_and_a_restart_does_not_load_them() {
    let (mut fixture, end) = filled();
    fixture.world.advance(IDLE_MS * 3 / 2);
    assert_eq!(send(&mut fixture, 0, 1), Ok(end));
    fixture.world.advance(IDLE_MS * 4 / 3);
    assert_eq!(limit(&fixture, 100).used(), PRODUCER_BYTES);
    fixture.world = fixture.world.crash(CrashKind::Process);
    assert_eq!(limit(&fixture, 100).used(), PRODUCER_BYTES);
    assert_eq!(send(&mut fixture, 0, 1), Ok(end), "a duplicate");
    assert_eq!((send(&mut fixture, 1, 1), send(&mut fixture, end, 0)), (Ok(end + 1), Ok(end + 2)));
}

#[test]
fn a_producer_expires_on_time_between_two_checks_of_retention() {
    let mut fixture = Fixture::new(&[]);
    fixture.partition =
        fixture.world.partition_with(LogConfig { producer_expiration_ms: 5_000, ..LogConfig::default() });
    assert_eq!(send(&mut fixture, 7, 0), Ok(0));
    fixture.world.advance(4_000);
    assert_eq!(send(&mut fixture, 7, 0), Ok(0), "a duplicate");
    fixture.world.advance(2_000);
    assert_eq!(send(&mut fixture, 7, 0), Ok(1), "the producer is forgotten");
}

#[test]
fn a_producer_that_repeats_its_batch_stays() {
    let (mut fixture, end) = filled();
    for _ in 0..8 {
        fixture.world.advance(IDLE_MS / 2);
        assert_eq!(send(&mut fixture, end - 1, 0), Ok(end - 1));
    }
    assert_eq!(limit(&fixture, 100).used(), PRODUCER_BYTES);
}

#[test]
fn old_timestamps_make_no_producer_idle() {
    let (mut fixture, end) = filled();
    fixture.world.now.wall += 7_200_000;
    for _ in 0..2 {
        fixture.world = fixture.world.crash(CrashKind::Process);
        limit(&fixture, 10);
        fixture.world.advance(IDLE_MS / 2);
        assert_eq!([end, 0].map(|producer| send(&mut fixture, producer, 0)), [REFUSED, Ok(0)]);
    }
}

#[test]
fn a_leader_refuses_for_its_followers_until_they_may_forget() {
    let (mut cluster, _, pool) = with_full_followers();
    assert_eq!([0, 1].map(|producer| first_batch(&mut cluster, producer)), [Ok(0), REFUSED]);
    cluster.run(IDLE_MS / 2);
    assert_eq!((pool.used(), first_batch(&mut cluster, 1)), (PRODUCER_BYTES, REFUSED));
    cluster.run(IDLE_MS * 2);
    assert_eq!((pool.used(), first_batch(&mut cluster, 1)), (0, Ok(1)));
}

#[test]
fn a_follower_keeps_a_producer_that_only_seems_idle() {
    let (mut cluster, leader, _) = with_full_followers();
    for _ in 0..12 {
        assert_eq!(first_batch(&mut cluster, 0), Ok(0));
        cluster.run(IDLE_MS * 4 / 5);
    }
    cluster.crash(leader, CrashKind::Process);
    cluster.run(5_000);
    assert_eq!(first_batch(&mut cluster, 0), Ok(0));
}

#[test]
fn a_follower_that_catches_up_keeps_no_idle_producers() {
    let mut cluster = Cluster::led(1, 3, LogConfig::default(), 2);
    let follower = (cluster.leader().unwrap() + 1) % 3;
    cluster.crash(follower, CrashKind::Process);
    cluster.run(60_000);
    assert!((0..20).all(|producer| first_batch(&mut cluster, producer).is_ok()));
    cluster.run(IDLE_MS * 3);
    assert_eq!(first_batch(&mut cluster, 20), Ok(20));
    let pool = cluster.nodes[follower].storage.pools.get(Kind::Producers).sized(1);
    cluster.start(follower);
    cluster.run(2_000);
    assert_eq!(pool.used(), PRODUCER_BYTES);
}

/// Three producers send every five minutes and lose half of their answers, among a flood of short-lived ones.
#[test]
fn no_batch_of_a_live_producer_is_appended_twice() {
    for seed in 0..4 {
        let mut cluster = Cluster::led(seed, 3, LogConfig { segment_bytes: 2_048, ..LogConfig::default() }, 2);
        let mut live = [(0, 0), (1, 0), (2, 0)];
        for round in 0..48 {
            for (node, producers) in cluster.nodes.iter().zip([20, 30, 40]) {
                node.storage.pools.get(Kind::Producers).sized(producers * PRODUCER_BYTES);
            }
            // Producers expire only between the faults, under one leader.
            let leader = cluster.leader().unwrap();
            let fault = (round % 12 >= 10).then(|| cluster.rng.below(4));
            // A leader that is cut off has to truncate this round's batches.
            cluster.isolate(leader, fault != Some(0));
            let tokens = live.map(|(producer, sequence)| backfill(&mut cluster, leader, producer, sequence));
            for nth in 0..6 {
                backfill(&mut cluster, leader, 100 + round * 6 + nth, 0);
            }
            let pause = cluster.rng.below(8);
            cluster.run(pause);
            match fault {
                Some(1) => cluster.crash(leader, CrashKind::Process),
                Some(2) => cluster.crash((leader + 1) % 3, CrashKind::Process),
                Some(3) => {
                    for at in 0..3 {
                        cluster.crash(at, CrashKind::Process);
                    }
                }
                _ => {}
            }
            cluster.run(5_000);
            cluster.heal();
            cluster.run(IDLE_MS / 3);
            for ((_, sequence), token) in live.iter_mut().zip(tokens) {
                let is_taken = matches!(cluster.answers.remove(&token), Some(PartitionAnswer::Produced { .. }));
                *sequence += i32::from(is_taken && cluster.rng.below(2) == 0);
            }
        }
        let view = cluster.view(cluster.leader().unwrap());
        let mut seen = BTreeSet::new();
        for value in records(&view, view.log.high_watermark()).into_values() {
            assert!(seen.insert(value.clone()), "seed {seed}: {value} is there twice");
        }
        for (producer, next) in live {
            assert!(next > 5 && (0..next).all(|at| seen.contains(&format!("{producer}/{at}"))), "seed {seed}");
        }
        assert!(seen.iter().filter(|value| value.ends_with("/0")).count() > 40, "seed {seed}: no producer expired");
    }
}

#[test]
fn markers_of_unknown_producers_wait_for_room() {
    let (mut fixture, end) = filled();
    let mut abort = |id| {
        let producer = Producer { id, epoch: 0 };
        let outcome = TransactionOutcome::Abort;
        let flow = TransactionFlow::V1;
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: Some(0) };
        let token = fixture.call(PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER });
        matches!(fixture.answer(token), Some(PartitionAnswer::MarkerCommitted { .. }))
    };
    let taken = (100..300).filter(|id| abort(*id)).count();
    assert!(end as usize + taken == 125 && abort(0), "{taken}");
    assert!(limit(&fixture, 100).account(&Owner::Topic("other".into())).room() >= 4 * PRODUCER_BYTES);
}

#[test]
fn all_owners_share_the_excess_for_markers() {
    let (mut fixture, _) = filled();
    let _other = limit(&fixture, 100).account(&Owner::Topic("other".into())).charge(60 * PRODUCER_BYTES);
    let producer = Producer { id: 100, epoch: 0 };
    let outcome = TransactionOutcome::Abort;
    let flow = TransactionFlow::V1;
    let marker = Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: Some(0) };
    let token = fixture.call(PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER });
    assert!(!matches!(fixture.answer(token), Some(PartitionAnswer::MarkerCommitted { .. })));
}

#[test]
fn an_owner_with_room_keeps_its_idle_producers() {
    let (mut fixture, _) = filled();
    limit(&fixture, 200);
    fixture.world.advance(IDLE_MS * 4);
    fixture.world = fixture.world.crash(CrashKind::Process);
    assert_eq!(send(&mut fixture, 0, 0), Ok(0));
}

#[test]
fn the_limit_of_a_partition_evicts_no_live_producer() {
    let mut fixture = Fixture::new(&[]);
    fixture.partition = fixture.world.partition_with(LogConfig { max_producers: 2, ..LogConfig::default() });
    assert_eq!([0, 1, 2, 0].map(|producer| send(&mut fixture, producer, 0)), [Ok(0), Ok(1), REFUSED, Ok(0)]);
    fixture.world.advance(IDLE_MS * 3);
    assert_eq!(send(&mut fixture, 2, 0), Ok(2));
}

#[test]
fn followers_and_the_brokers_topics_count_without_room() {
    let mut cluster = Cluster::led(1, 3, LogConfig::default(), 2);
    let leader = cluster.leader().unwrap();
    let pools = [0, 1, 2].map(|at| cluster.nodes[at].storage.pools.get(Kind::Producers).sized(1));
    cluster.nodes[leader].replica.as_mut().unwrap().set_owner(&Owner::Broker);
    cluster.produce(leader, sequenced(7, 0, 0, &["x"]), Acks::All, Instant::NEVER);
    cluster.run(1_000);
    assert_eq!(pools.map(|pool| pool.used()), [PRODUCER_BYTES; 3]);
}
