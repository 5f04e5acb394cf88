//! Start, restart and stop.

use millrace_storage::{CrashKind, Disk, LogConfig, partition_dir};
use millrace_types::{ErrorCode, Instant, TopicPartition};

use super::{Fixture, records};
use crate::ReplicaEvent;
use crate::call::{Acks, PartitionAnswer, PartitionOp};
use crate::testing::{Cluster, World, at_ms, batch};

/// Creates a fixture whose replica has started but does not lead yet, because the writes of its election are held back.
fn starting() -> Fixture {
    let mut world = World::new(1);
    world.hold = true;
    let topic = world.topic(&[]);
    Fixture { world, partition: TopicPartition::new(topic, 0), next_token: 0 }
}

#[test]
fn leadership_is_published_after_its_epoch_is_durable() {
    let mut fixture = starting();
    let view = fixture.world.view(fixture.partition);
    assert_eq!(view.leader_epoch(), None);
    fixture.work();
    assert_eq!(view.leader_epoch(), Some(1));
    let state = fixture.world.storage.wal.partition(fixture.partition).expect("known");
    assert_eq!((state.epoch, &state.epochs[..]), (1, &[(1, 0)][..]));
}

#[test]
fn a_sealed_segment_gets_its_index_file_without_a_further_append() {
    let mut cluster = Cluster::led(1, 1, LogConfig { segment_bytes: 100, ..LogConfig::default() }, 1);
    assert_eq!(["a", "b"].map(|value| cluster.write(value)), [0, 1]);
    cluster.run(100);
    let index = partition_dir(cluster.partition).join("00000000000000000000.index");
    cluster.crash_after(0, CrashKind::Process, |disk| disk.remove_file(&index).expect("written at the roll"));
    cluster.start(0);
    cluster.run_until("the index file", |cluster| cluster.nodes[0].storage.disk.open(&index, 0).is_ok());
}

#[test]
fn writes_that_come_early_wait_for_the_election() {
    let mut fixture = starting();
    let early = fixture.produce("a");
    let hasty = fixture.produce_with(batch(&["b"]), Acks::All, at_ms(10).instant);
    fixture.world.advance(10);
    assert_eq!(fixture.failed(hasty), Some(ErrorCode::RequestTimedOut));
    fixture.work();
    assert_eq!(fixture.acked(early), Some(0));
    assert_eq!(records(&fixture.world, fixture.partition).len(), 1, "what timed out early was not appended");
}

#[test]
fn early_writes_are_bounded() {
    let mut fixture = starting();
    let tokens: Vec<u64> = (0..1_001).map(|n| fixture.produce(&n.to_string())).collect();
    assert_eq!(fixture.failed(tokens[1_000]), Some(ErrorCode::NotLeaderOrFollower));
    fixture.work();
    assert_eq!(fixture.acked(tokens[999]), Some(999));
}

#[test]
fn every_restart_has_an_epoch_of_its_own() {
    let mut fixture = Fixture::new(&[]);
    fixture.produce("a");
    for epoch in 2..5 {
        fixture.world = fixture.world.crash(CrashKind::Process);
        let view = fixture.world.view(fixture.partition);
        assert_eq!(view.leader_epoch(), Some(epoch));
        assert_eq!(view.log.epoch_end_offset(1), (1, 1), "epochs without records are kept");
        assert_eq!(view.log.high_watermark(), 1);
    }
}

#[test]
fn a_stop_drains_and_leaves_a_log_that_opens_clean() {
    let mut fixture = Fixture::held(&[("flush.messages", "100")]);
    let token = fixture.produce("a");
    let watch = fixture.call(PartitionOp::Watch { beyond: 5, log_start: None });
    fixture.world.event(fixture.partition, ReplicaEvent::Stop);
    assert_eq!(fixture.failed(watch), Some(ErrorCode::NotLeaderOrFollower));
    let late = fixture.produce("late");
    assert_eq!(fixture.failed(late), Some(ErrorCode::NotLeaderOrFollower));
    assert!(fixture.world.stopped.is_empty());
    fixture.work();
    assert_eq!(fixture.acked(token), Some(0), "what was appended is still acknowledged");
    assert!(fixture.world.stopped.contains(&fixture.partition));
    let state = fixture.world.storage.wal.partition(fixture.partition).expect("known");
    assert!(!state.volatile, "everything is flushed");
    assert!(fixture.world.replica(fixture.partition).is_flushed());
    let next = fixture.world.crash(CrashKind::Power);
    assert_eq!(records(&next, fixture.partition).len(), 1);
}

#[test]
fn a_replica_that_never_started_stops_at_once() {
    let mut fixture = starting();
    let token = fixture.produce("a");
    fixture.world.event(fixture.partition, ReplicaEvent::Stop);
    assert_eq!(fixture.failed(token), Some(ErrorCode::NotLeaderOrFollower));
    fixture.work();
    assert!(fixture.world.stopped.contains(&fixture.partition));
}

#[test]
fn a_stopped_replica_answers_and_does_nothing() {
    let mut fixture = Fixture::new(&[]);
    fixture.world.event(fixture.partition, ReplicaEvent::Stop);
    assert!(fixture.world.stopped.contains(&fixture.partition));
    let token = fixture.produce("a");
    assert_eq!(fixture.failed(token), Some(ErrorCode::NotLeaderOrFollower));
    let described = fixture.call(PartitionOp::Describe);
    assert!(matches!(fixture.answer(described), Some(PartitionAnswer::Described(_))));
    fixture.world.advance(1_000_000);
    assert_eq!(fixture.high_watermark(), 0);
}

#[test]
fn an_idle_replica_asks_for_nothing_but_its_retention_check() {
    let mut fixture = Fixture::new(&[]);
    assert!(fixture.produce_with(batch(&["a"]), Acks::All, Instant::NEVER) > 0);
    let calls = fixture.world.storage.flushes;
    let timers = fixture.world.timer_count();
    fixture.world.advance(250_000);
    assert_eq!(fixture.world.storage.flushes, calls);
    assert_eq!(fixture.world.timer_count(), timers);
}
