//! Failed flushes, failed writes, full disks and corruption.

use std::path::Path;

use millrace_storage::{CrashKind, Fault, Operation, partition_dir};
use millrace_types::ErrorCode;

use super::{Fixture, records};
use crate::ReplicaEvent;
use crate::call::{PartitionAnswer, PartitionOp};

#[test]
fn a_failed_flush_poisons_the_replica() {
    let mut fixture = Fixture::new(&[]);
    let safe = fixture.produce("safe");
    assert_eq!(fixture.acked(safe), Some(0));
    fixture.world.hold = true;
    fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1).on(".log"));
    let first = fixture.produce("a");
    let second = fixture.produce("b");
    let watch = fixture.call(PartitionOp::Watch { beyond: 1, log_start: None });
    fixture.work();
    for token in [first, second, watch] {
        assert_eq!(fixture.failed(token), Some(ErrorCode::KafkaStorageError));
    }
    let third = fixture.produce("c");
    fixture.work();
    assert_eq!(fixture.failed(third), Some(ErrorCode::KafkaStorageError), "never retried into a success");
    assert_eq!(fixture.high_watermark(), 1);
    assert_eq!(records(&fixture.world, fixture.partition)[&0], "safe");
}

#[test]
fn a_failed_flush_from_the_page_cache_hides_what_may_be_lost() {
    let mut fixture = Fixture::new(&[("flush.messages", "3")]);
    for value in ["a", "b", "c"] {
        fixture.produce(value);
    }
    let view = fixture.world.view(fixture.partition);
    fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1).on(".log"));
    for value in ["d", "e", "f"] {
        fixture.produce(value);
    }
    assert_eq!(view.log.high_watermark(), 6, "it was acknowledged and never falls");
    assert_eq!(view.readable_end(), 3, "but is served only as far as it is durable");
}

#[test]
fn after_a_failed_flush_the_next_start_has_what_was_acknowledged() {
    let mut fixture = Fixture::new(&[]);
    for n in 0..5 {
        let token = fixture.produce(&n.to_string());
        assert_eq!(fixture.acked(token), Some(n));
    }
    fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1).on(".log"));
    let token = fixture.produce("lost");
    assert_eq!(fixture.failed(token), Some(ErrorCode::KafkaStorageError));
    let next = fixture.world.crash(CrashKind::Power);
    let kept = records(&next, fixture.partition);
    for n in 0..5 {
        assert_eq!(kept[&n], n.to_string());
    }
}

#[test]
fn a_write_ahead_log_that_fails_keeps_the_replica_from_leading() {
    let mut fixture = Fixture::new(&[]);
    fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1).on("qstate"));
    let topic = fixture.world.topic(&[]);
    fixture.partition.topic = topic;
    let view = fixture.world.view(fixture.partition);
    assert_eq!(view.leader_epoch(), None);
    let token = fixture.produce("a");
    assert_eq!(fixture.failed(token), Some(ErrorCode::KafkaStorageError));
}

#[test]
fn a_full_disk_refuses_and_recovers() {
    let mut fixture = Fixture::new(&[]);
    let before = fixture.produce("before");
    assert_eq!(fixture.acked(before), Some(0));
    fixture.world.storage.disk.set_capacity(Some(0));
    let large = "x".repeat(600_000);
    let mut refused = None;
    for _ in 0..10 {
        let token = fixture.produce(&large);
        if let Some(PartitionAnswer::Refused { error, .. }) = fixture.answer(token) {
            refused = Some(error.error_code());
            break;
        }
    }
    assert_eq!(refused, Some(ErrorCode::KafkaStorageError), "the preallocated room runs out");
    let kept = records(&fixture.world, fixture.partition);
    assert_eq!(kept[&0], "before", "reads go on");
    fixture.world.storage.disk.set_capacity(None);
    let token = fixture.produce(&large);
    assert_eq!(fixture.acked(token), i64::try_from(kept.len()).ok(), "and writes, without a restart");
}

#[test]
fn a_file_that_cannot_be_made_refuses_and_is_tried_again() {
    let mut fixture = Fixture::new(&[]);
    fixture.world.storage.disk.inject(Fault::new(Operation::Create, 1).on(".log"));
    let refused = fixture.produce("a");
    assert_eq!(fixture.failed(refused), Some(ErrorCode::KafkaStorageError));
    let token = fixture.produce("b");
    assert_eq!(fixture.acked(token), Some(0), "nothing was written, so nothing is in doubt");
}

#[test]
fn a_write_that_fails_half_way_poisons_and_leaves_a_log_that_is_not_flushed() {
    let mut fixture = Fixture::new(&[("flush.messages", "100")]);
    let acked = fixture.produce("a");
    assert_eq!(fixture.acked(acked), Some(0), "from the page cache");
    assert!(!fixture.world.replica(fixture.partition).is_flushed());
    fixture.world.storage.disk.inject(Fault::new(Operation::Write, 1).on(".log"));
    let torn = fixture.produce("b");
    assert_eq!(fixture.failed(torn), Some(ErrorCode::KafkaStorageError));
    let later = fixture.produce("c");
    assert_eq!(fixture.failed(later), Some(ErrorCode::KafkaStorageError));
    fixture.world.event(fixture.partition, ReplicaEvent::Stop);
    assert!(fixture.world.stopped.contains(&fixture.partition));
    assert!(!fixture.world.replica(fixture.partition).is_flushed(), "the host must not leave a clean marker");
}

#[test]
fn corruption_of_flushed_records_is_never_truncated_silently() {
    let mut fixture = Fixture::new(&[]);
    for n in 0..3 {
        fixture.produce(&"y".repeat(100 + n));
    }
    let file = partition_dir(fixture.partition).join(format!("{:020}.log", 0));
    let mut next = fixture.world.crash_after(CrashKind::Power, |disk| {
        disk.flip_bit(Path::new(&file), 250, 3).expect("the file is there");
    });
    let view = next.view(fixture.partition);
    assert!(view.leader_epoch().is_some(), "records below are served");
    assert!(view.readable_end() <= 2);
    next.call(fixture.partition, 1, PartitionOp::Watch { beyond: 0, log_start: None });
    assert!(matches!(next.answers.remove(&1), Some(PartitionAnswer::Failed(ErrorCode::KafkaStorageError))));
    let mut fixture = Fixture { world: next, ..fixture };
    let token = fixture.produce("z");
    assert_eq!(fixture.failed(token), Some(ErrorCode::KafkaStorageError));
}
