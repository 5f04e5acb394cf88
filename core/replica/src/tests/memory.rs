//! The pool of producers: refusals, early expiry, followers and restarts.

use millrace_pools::{Kind, Owner, Pool};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_storage::{CrashKind, LogConfig};
use millrace_types::{ErrorCode, Instant, Marker, Offset, Producer, TransactionFlow, TransactionOutcome};

use super::Fixture;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::memory::{GRACE_MS, IDLE_MS, PRODUCER_BYTES};
use crate::testing::{Cluster, START_WALL, sequenced};

const REFUSED: Result<Offset, ErrorCode> = Err(ErrorCode::NotEnoughReplicas);
const REPEATED: Result<Offset, ErrorCode> = Err(ErrorCode::DuplicateSequenceNumber);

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

/// Stops the leader, and repeats the first batch of producer 0 at the next one.
fn retry_after_failover(cluster: &mut Cluster) -> Result<Offset, ErrorCode> {
    cluster.crash(cluster.leader().unwrap(), CrashKind::Process);
    cluster.run_until("another broker leads", |cluster| cluster.leader().is_some());
    cluster.run(2_000);
    let token = cluster.produce(cluster.leader().unwrap(), sequenced(0, 0, 0, &["x"]), Acks::All, Instant::NEVER);
    cluster.run(1_000);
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
fn a_producer_that_repeats_its_batch_stays() {
    let (mut fixture, end) = filled();
    for _ in 0..8 {
        fixture.world.advance(IDLE_MS / 2);
        assert_eq!(send(&mut fixture, end - 1, 0), Ok(end - 1));
    }
    assert_eq!(limit(&fixture, 100).used(), PRODUCER_BYTES);
}

#[test]
fn stale_producers_make_room_soon_after_a_start() {
    let (mut fixture, end) = filled();
    fixture.world.now.wall += 7_200_000;
    fixture.world = fixture.world.crash(CrashKind::Process);
    limit(&fixture, 50);
    assert_eq!([end, end - 1].map(|producer| send(&mut fixture, producer, 0)), [REFUSED, Ok(end - 1)]);
    fixture.world.advance(GRACE_MS + 1_000);
    assert_eq!([end, end - 1].map(|producer| send(&mut fixture, producer, 0)), [Ok(end), Ok(end - 1)]);
    assert_eq!([0, 1].map(|sequence| send(&mut fixture, 1, sequence)), [REPEATED, Ok(end + 1)]);
    for _ in 0..8 {
        assert_eq!(send(&mut fixture, 0, 0), REPEATED, "each retry keeps the trace");
        fixture.world.advance(IDLE_MS / 2);
    }
    assert_eq!(limit(&fixture, 50).used() % PRODUCER_BYTES, 16, "the other traces are gone");
}

#[test]
fn a_follower_far_above_its_limit_keeps_traces_of_a_backfill() {
    let (mut cluster, leader, pool) = with_full_followers();
    for producer in 0..100 {
        let batch = BatchBuilder::new(START_WALL - 7_200_000, Codec::None).producer(producer, 0, 0);
        cluster.produce(leader, batch.push(None, None).build().unwrap(), Acks::All, Instant::NEVER);
    }
    cluster.run(2_000);
    assert!((64..=66).any(|whole| pool.used() == whole * PRODUCER_BYTES + (100 - whole) * 16), "{}", pool.used());
    assert_eq!(retry_after_failover(&mut cluster), REPEATED);
}

#[test]
fn a_follower_keeps_the_trace_of_a_producer_that_only_seems_idle() {
    let (mut cluster, leader, pool) = with_full_followers();
    for _ in 0..5 {
        cluster.produce(leader, sequenced(0, 0, 0, &["x"]), Acks::All, Instant::NEVER);
        cluster.run(IDLE_MS * 3 / 5);
    }
    assert_eq!((pool.used(), retry_after_failover(&mut cluster)), (16, REPEATED));
}

#[test]
fn markers_of_unknown_producers_wait_for_room() {
    let (mut fixture, end) = filled();
    let mut abort = |id| {
        let (producer, outcome, flow) = (Producer { id, epoch: 0 }, TransactionOutcome::Abort, TransactionFlow::V1);
        let marker = Marker { producer, outcome, flow, coordinator_epoch: 1, decided_at: Some(0) };
        let token = fixture.call(PartitionOp::WriteMarker { marker, token: None, deadline: Instant::NEVER });
        matches!(fixture.answer(token), Some(PartitionAnswer::MarkerCommitted { .. }))
    };
    let taken = (100..300).filter(|id| abort(*id)).count();
    assert!(end as usize + taken == 200 && abort(0), "{taken}");
    assert!(limit(&fixture, 100).account(&Owner::Topic("other".into())).room() >= 4 * PRODUCER_BYTES);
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
