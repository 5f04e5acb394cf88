//! A replica compacts its log in the background.

use std::time::Duration;

use millrace_protocol::{BatchBuilder, Codec, RecordIter};
use millrace_storage::{CompactionConfig, CrashKind, LogConfig, Scrubber};
use millrace_types::{Instant, TopicPartition};

use super::Fixture;
use crate::ReplicaEvent;
use crate::call::Acks;
use crate::mutation::{Mutation, assert_noticed};
use crate::testing::World;

fn config(integrity: &Scrubber, bytes_per_second: u64) -> LogConfig {
    let delete_retention_ms = 5000;
    let backoff = Duration::from_secs(1);
    let compaction = CompactionConfig { delete_retention_ms, backoff, bytes_per_second, ..CompactionConfig::default() };
    LogConfig { compaction: Some(compaction), segment_ms: 500, integrity: integrity.clone(), ..LogConfig::default() }
}

/// Starts a compacted partition, and writes `a=1`, `b=1`, a tombstone for `a`, and `b=2`.
fn add_partition(fixture: &mut Fixture, config: LogConfig) -> TopicPartition {
    fixture.partition = fixture.world.partition_with(config);
    for (key, value) in [("a", Some("1")), ("b", Some("1")), ("a", None), ("b", Some("2"))] {
        let builder = BatchBuilder::new(fixture.world.now.wall, Codec::None);
        let batch = builder.push(Some(key.as_bytes()), value.map(str::as_bytes)).build().unwrap();
        fixture.produce_with(batch, Acks::All, Instant::NEVER);
    }
    fixture.partition
}

/// The offsets of the records that a consumer gets.
fn offsets(world: &World, partition: TopicPartition) -> Vec<i64> {
    let view = world.view(partition);
    let mut offsets = Vec::new();
    let mut at = 0;
    while at < view.log.log_end() {
        let slice = view.log.read_records(at, i64::MAX, 1, true).unwrap();
        offsets.extend(RecordIter::new(&slice.bytes).into_iter().flatten().map(|record| record.unwrap().offset));
        at = slice.next;
        if let Some(job) = slice.cold {
            job.run();
        }
    }
    offsets
}

#[test]
fn an_idle_log_is_compacted_and_loses_its_tombstones_even_across_a_restart() {
    let mut fixture = Fixture::new(&[]);
    let partition = add_partition(&mut fixture, config(&Scrubber::default(), u64::MAX));
    fixture.world.advance(4000);
    assert_eq!(offsets(&fixture.world, partition), [2, 3]);
    let mut world = fixture.world.crash(CrashKind::Power);
    world.advance(6000);
    assert_eq!(offsets(&world, partition), [3]);
    let state = world.storage.wal.partition(partition).unwrap().compacted;
    assert_eq!((state.cleaned, state.purged, state.horizon), (4, 3, None));
}

#[test]
fn a_shorter_backoff_applies_at_once() {
    let mut fixture = Fixture::new(&[]);
    let quick = config(&Scrubber::default(), u64::MAX);
    let compaction = quick.compaction.map(|usual| CompactionConfig { backoff: usual.backoff * 1000, ..usual });
    let partition = add_partition(&mut fixture, LogConfig { compaction, ..quick.clone() });
    fixture.world.advance(4000);
    assert_eq!(offsets(&fixture.world, partition).len(), 4);
    let replication = crate::Replication::default();
    fixture.world.event(partition, ReplicaEvent::Configure { log: Box::new(quick), replication });
    fixture.world.advance(4000);
    assert_eq!(offsets(&fixture.world, partition), [2, 3]);
}

#[test]
fn logs_take_turns_at_the_byte_rate_and_a_stopped_replica_gives_its_turn_up() {
    let mut fixture = Fixture::new(&[]);
    let integrity = Scrubber::default();
    let slow = add_partition(&mut fixture, config(&integrity, 1));
    fixture.world.advance(3000);
    let fast = add_partition(&mut fixture, config(&integrity, u64::MAX));
    fixture.world.advance(10_000);
    assert_eq!((offsets(&fixture.world, fast).len(), integrity.cleaner().stats().queued_logs), (4, 2));
    fixture.world.event(slow, ReplicaEvent::Stop);
    fixture.world.advance(100);
    assert_eq!((offsets(&fixture.world, slow).len(), offsets(&fixture.world, fast)), (4, vec![2, 3]));
}

#[test]
fn no_tombstone_is_removed_before_the_purged_offset_is_durable() {
    let mut fixture = Fixture::new(&[]);
    let partition = add_partition(&mut fixture, config(&Scrubber::default(), u64::MAX));
    fixture.world.advance(4000);
    fixture.world.hold = true;
    for _ in 0..100 {
        fixture.world.advance(100);
        // The storage threads are independent, so the newest piece of work may finish first.
        fixture.world.storage.work.make_contiguous().reverse();
        fixture.world.work_once();
        if offsets(&fixture.world, partition) == [3] {
            return assert_eq!(fixture.world.storage.wal.partition(partition).unwrap().compacted.purged, 3);
        }
    }
    panic!("the tombstone stays");
}

#[test]
fn a_swap_that_does_not_wait_for_its_record_is_noticed() {
    assert_noticed(
        "a_swap_that_does_not_wait_for_its_record_is_noticed",
        &[(Mutation::SwapBeforeItsRecord, no_tombstone_is_removed_before_the_purged_offset_is_durable)],
    );
}
