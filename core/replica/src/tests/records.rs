//! Deleting records, by request and by retention.

use millrace_storage::{CrashKind, Disk, Fault, Operation, partition_dir};
use millrace_types::{ErrorCode, Instant, Offset};

use super::{Fixture, records};
use crate::call::{PartitionAnswer, PartitionOp};
use crate::testing::{Work, at_ms};

fn delete(fixture: &mut Fixture, before: Offset) -> u64 {
    fixture.call(PartitionOp::DeleteRecords { before, deadline: Instant::NEVER })
}

fn low_watermark(fixture: &mut Fixture, token: u64) -> Option<Offset> {
    match fixture.answer(token)? {
        PartitionAnswer::Deleted { low_watermark } => Some(low_watermark),
        other => panic!("not deleted: {other:?}"),
    }
}

fn ten_records() -> Fixture {
    let mut fixture = Fixture::new(&[]);
    for n in 0..10 {
        fixture.produce(&n.to_string());
    }
    fixture
}

#[test]
fn the_answer_waits_until_the_new_start_is_durable() {
    let mut fixture = ten_records();
    fixture.world.hold = true;
    let token = delete(&mut fixture, 4);
    assert!(fixture.answer(token).is_none());
    fixture.work();
    assert_eq!(low_watermark(&mut fixture, token), Some(4));
    let next = fixture.world.crash(CrashKind::Power);
    assert_eq!(records(&next, fixture.partition).keys().next(), Some(&4), "also after a power loss");
}

#[test]
fn nobody_sees_a_start_that_is_not_durable() {
    let mut fixture = ten_records();
    let view = fixture.world.replica(fixture.partition).view().log.clone();
    fixture.world.hold = true;
    let first = delete(&mut fixture, 4);
    let second = delete(&mut fixture, 2);
    assert_eq!(view.log_start(), 0);
    assert!(fixture.answer(second).is_none(), "nor is the second answered by the first, which may still be lost");
    fixture.work();
    assert_eq!((low_watermark(&mut fixture, first), low_watermark(&mut fixture, second)), (Some(4), Some(4)));
    assert_eq!(view.log_start(), 4);
    fixture.world.storage.disk.inject(Fault::new(Operation::Flush, 1).on("qstate"));
    let lost = delete(&mut fixture, 9);
    fixture.work();
    assert_eq!(fixture.failed(lost), Some(ErrorCode::KafkaStorageError));
    assert_eq!(view.log_start(), 4, "where the next start finds it");
}

#[test]
fn the_limits_are_the_log_start_and_the_high_watermark() {
    let mut fixture = ten_records();
    for bad in [11, -2, i64::MIN] {
        let token = delete(&mut fixture, bad);
        assert_eq!(fixture.failed(token), Some(ErrorCode::OffsetOutOfRange), "{bad}");
    }
    let token = delete(&mut fixture, 6);
    assert_eq!(low_watermark(&mut fixture, token), Some(6));
    let token = delete(&mut fixture, 3);
    assert_eq!(low_watermark(&mut fixture, token), Some(6), "it never moves down");
    let token = delete(&mut fixture, -1);
    assert_eq!(low_watermark(&mut fixture, token), Some(10), "to the high watermark");
    let token = fixture.produce("next");
    assert_eq!(fixture.acked(token), Some(10));
}

#[test]
fn the_wait_for_the_disk_ends_in_its_own_time() {
    let mut fixture = ten_records();
    fixture.world.hold = true;
    let delete = |before| PartitionOp::DeleteRecords { before, deadline: at_ms(20).instant };
    let token = fixture.call(delete(3));
    fixture.world.advance(1_000);
    fixture.work();
    assert_eq!(low_watermark(&mut fixture, token), Some(3), "the client's time-out is for other replicas");
    let token = fixture.call(delete(4));
    fixture.world.advance(30_000);
    assert_eq!(fixture.failed(token), Some(ErrorCode::RequestTimedOut));
    fixture.work();
    assert!(fixture.answer(token).is_none(), "a call is answered once");
}

#[test]
fn no_file_goes_before_the_start_that_gave_it_up_is_durable() {
    let mut fixture = Fixture::new(&[("segment.bytes", "1048576"), ("file.delete.delay.ms", "0")]);
    for _ in 0..3 {
        fixture.produce(&"x".repeat(600_000));
    }
    fixture.world.hold = true;
    delete(&mut fixture, 2);
    fixture.world.advance(1_000);
    let removals =
        |fixture: &Fixture| fixture.world.storage.work.iter().filter(|work| matches!(work, Work::Run(_))).count();
    assert_eq!(removals(&fixture), 0, "the files wait for the write-ahead log");
    fixture.work();
    let left = fixture.world.storage.disk.list(&partition_dir(fixture.partition)).expect("lists");
    let left: Vec<_> = left.iter().map(|entry| entry.name.as_str()).filter(|name| name.ends_with(".log")).collect();
    assert_eq!(left, ["00000000000000000002.log"], "then they go");
}

#[test]
fn a_rolled_segment_is_flushed_although_no_request_waits_for_it() {
    let mut fixture = Fixture::new(&[("flush.messages", "1000000"), ("segment.bytes", "1048576")]);
    for _ in 0..20 {
        fixture.produce(&"x".repeat(600_000));
    }
    let replica = fixture.world.replica(fixture.partition);
    assert!(!replica.is_flushed(), "the active segment waits for flush.messages");
    assert_eq!(fixture.world.storage.wal.partition(fixture.partition).and_then(|state| state.flushed), Some(19));
}

#[test]
fn deleting_records_does_not_hasten_retention() {
    let mut fixture = Fixture::new(&[("retention.ms", "1000"), ("file.delete.delay.ms", "2000")]);
    for n in 0..10 {
        fixture.produce(&n.to_string());
    }
    fixture.world.advance(5_000);
    let token = delete(&mut fixture, 4);
    assert_eq!(low_watermark(&mut fixture, token), Some(4));
    fixture.world.advance(10_000);
    assert_eq!(records(&fixture.world, fixture.partition).len(), 6, "all have expired, and wait for the next check");
    fixture.world.advance(330_000);
    assert_eq!(records(&fixture.world, fixture.partition).len(), 0, "which comes at its interval");
}

#[test]
fn retention_removes_old_segments() {
    let mut fixture =
        Fixture::new(&[("retention.ms", "600000"), ("segment.ms", "60000"), ("file.delete.delay.ms", "0")]);
    for n in 0..10 {
        fixture.produce(&n.to_string());
        fixture.world.advance(61_000);
    }
    fixture.world.advance(3_600_000);
    let token = fixture.produce("last");
    assert_eq!(fixture.acked(token), Some(10), "offsets go on");
    let kept = records(&fixture.world, fixture.partition);
    assert!(kept.len() < 10, "{kept:?}");
    assert_eq!(kept[&10], "last");
}
