//! Truncations and resets, and how recovery finishes those that a crash interrupted.

use std::path::Path;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{Instant, LeaderEpoch, Now, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use crate::config::LogConfig;
use crate::disk::{CrashKind, Disk, FaultPlan, SimDisk};
use crate::log::Log;
use crate::mutation::{Mutation, assert_noticed};
use crate::recovery::{Recovery, RecoveryInput};
use crate::wal;

const NOW: Now = Now { instant: Instant::from_micros(1), wall: 1_700_000_000_000 };

fn partition() -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(1)), 0)
}

fn sim() -> SimDisk {
    SimDisk::new(1, FaultPlan::default())
}

fn open(disk: &SimDisk, known: &RecoveryInput) -> (Log, Recovery) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = LogConfig { segment_bytes: 400, initial_segment_bytes: 400, ..LogConfig::default() };
    Log::open(&disk, Path::new("topics/t-0"), partition(), config, known, NOW).expect("opens")
}

/// A batch with the offset and epoch that the leader gave it.
fn batch(offset: Offset, epoch: LeaderEpoch, records: usize) -> Bytes {
    let builder = (0..records).fold(BatchBuilder::new(1000, Codec::None), |all, _| all.push(None, Some(b"value")));
    let mut bytes = BytesMut::from(builder.build().expect("builds").as_ref());
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
    bytes.freeze()
}

/// A flushed log with offsets 0 to 9: epoch 1 below offset 5, epoch 3 from there.
fn ten(disk: &SimDisk) -> Log {
    let mut log = open(disk, &RecoveryInput::default()).0;
    for offset in 0..10 {
        log.append_replicated(&batch(offset, if offset < 5 { 1 } else { 3 }, 1), NOW).expect("appends");
    }
    let work = log.take_flush().expect("dirty");
    work.run().expect("flushes");
    log.flushed(work.upto);
    log
}

#[test]
fn a_truncation_is_recorded_before_and_after() {
    let disk = sim();
    let mut log = ten(&disk);
    let truncation = log.truncate_to_epoch(5, 1).expect("within the log");
    assert_eq!(truncation.records, [wal::Record::Truncating { tp: partition(), to: 5, epoch: 1 }]);
    let done = log.apply_truncation(truncation).expect("truncates");
    assert_eq!(done, wal::Record::Truncated { tp: partition(), to: 5, epoch: 1 });
    assert_eq!((log.log_end(), log.flushed_offset()), (5, 5));
    log.append_replicated(&batch(5, 2, 3), NOW).expect("goes on");
    assert_eq!(log.epoch_cache().entries(), [(1, 0), (2, 5)]);
}

#[test]
fn a_truncated_file_keeps_its_length_for_earlier_readers() {
    let disk = sim();
    let mut log = ten(&disk);
    let finish = |log: &mut Log| {
        if let Some(job) = log.prepare() {
            log.prepared(job.run());
        }
    };
    finish(&mut log);
    let len = |base: Offset| disk.open(Path::new(&format!("topics/t-0/{base:020}.log")), 0).expect("opens").len();
    let held = log.view().read(9, 10, 1000, true).expect("reads").bytes.len() as u64;
    let truncation = log.truncate_to(6).expect("within the log");
    log.apply_truncation(truncation).expect("truncates");
    log.append_replicated(&batch(6, 4, 40), NOW).expect("rolls");
    finish(&mut log);
    assert_eq!((len(0), len(5)), (5 * held, 5 * held), "the second file has one batch left, but had five");
}

#[test]
fn a_replica_takes_batches_larger_than_its_segments() {
    let disk = sim();
    let mut log = ten(&disk);
    for (offset, records) in [(10, 100), (110, 1), (111, 200)] {
        let batch = batch(offset, 3, records);
        assert_eq!(batch.len() > 400, records > 1, "a segment has 400 bytes");
        log.append_replicated(&batch, NOW).expect("the leader took it");
    }
    let read = |log: &Log| log.view().read(111, 311, 1 << 20, true).expect("reads").next;
    assert_eq!(read(&log), 311);
    let (log, _) = open(&disk.crash(CrashKind::Process), &RecoveryInput::default());
    assert_eq!((log.log_end(), read(&log)), (311, 311));
}

#[test]
fn a_start_finishes_an_interrupted_truncation() {
    for kind in [CrashKind::Process, CrashKind::Power] {
        let disk = sim();
        let log = ten(&disk);
        drop(log);
        let known = RecoveryInput {
            flushed: Some(7),
            epochs: vec![(1, 0), (3, 5)],
            truncating: Some((7, 3)),
            clean: kind == CrashKind::Process,
            ..RecoveryInput::default()
        };
        let disk = disk.crash(kind);
        let (log, recovery) = open(&disk, &known);
        assert_eq!((log.log_end(), recovery.corruption), (7, None));
        assert_eq!(recovery.records, [wal::Record::Truncated { tp: partition(), to: 7, epoch: 3 }]);
        drop(log);
        // Recovery made the truncation durable: after a second crash, offsets 7 to 9 do not reappear, although they
        // would be a valid continuation of the log.
        let disk = disk.crash(CrashKind::Power);
        let (log, recovery) = open(&disk, &RecoveryInput { flushed: Some(7), ..RecoveryInput::default() });
        assert_eq!((log.log_end(), recovery.truncated), (7, None));
    }
}

#[test]
fn a_truncation_that_a_start_forgets_is_noticed() {
    assert_noticed(
        "a_truncation_that_a_start_forgets_is_noticed",
        &[(Mutation::ForgetTruncation, a_start_finishes_an_interrupted_truncation)],
    );
}

#[test]
fn a_reset_empties_the_log_and_starts_at_any_offset() {
    for start in [3, 100] {
        let disk = sim();
        let mut log = ten(&disk);
        let reset = log.reset_to(start, Some((2, start - 2))).expect("intact");
        let tp = partition();
        let expected = [
            wal::Record::Truncating { tp, to: start, epoch: 0 },
            wal::Record::LogStart { tp, offset: start },
            wal::Record::Epoch { tp, epoch: 2, start: start - 2 },
        ];
        assert_eq!(reset.records, expected);
        let done = log.apply_truncation(reset).expect("empties");
        assert_eq!(done, wal::Record::Truncated { tp, to: start, epoch: 2 });
        assert_eq!((log.log_start(), log.log_end(), log.flushed_offset()), (start, start, start));
        assert_eq!((log.size_bytes(), log.view().high_watermark()), (0, start));
        log.append_replicated(&batch(start, 4, 2), NOW).expect("appends");
        assert_eq!(log.epoch_cache().entries(), [(2, start - 2), (4, start)]);
        assert_eq!(log.view().read(start, start + 2, 1000, true).expect("reads").next, start + 2);
    }
}

#[test]
fn a_reset_reuses_file_names_that_wait_for_removal() {
    let disk = sim();
    let mut log = ten(&disk);
    log.raise_start(10, NOW.instant);
    let reset = log.reset_to(0, None).expect("intact");
    log.apply_truncation(reset).expect("empties");
    log.append_replicated(&batch(0, 4, 2), NOW).expect("appends under the name of a file that waited to be removed");
    let work = log.take_flush().expect("dirty");
    work.run().expect("flushes");
    log.flushed(2);
    let later = Now { instant: Instant::from_micros(3_600_000_000), ..NOW };
    for job in log.maintain(later, 2).jobs {
        job.run();
    }
    let known = RecoveryInput { flushed: Some(2), log_start: Some(0), ..RecoveryInput::default() };
    let (log, recovery) = open(&disk.crash(CrashKind::Power), &known);
    assert_eq!((log.log_end(), recovery.truncated), (2, None));
}

#[test]
fn a_truncation_to_the_flushed_offset_leaves_nothing_to_flush() {
    let disk = sim();
    let mut log = ten(&disk);
    log.append_replicated(&batch(10, 3, 1), NOW).expect("appends");
    assert_eq!(log.unflushed_since(), Some(NOW.instant));
    let truncation = log.truncate_to(10).expect("within the log");
    log.apply_truncation(truncation).expect("truncates");
    assert_eq!(log.unflushed_since(), None);
}

#[test]
fn a_start_finishes_an_interrupted_reset() {
    for start in [3, 100] {
        let disk = sim();
        drop(ten(&disk));
        let known = RecoveryInput {
            flushed: Some(start.min(10)),
            log_start: Some(start),
            epochs: vec![(2, start - 2)],
            truncating: Some((start, 0)),
            ..RecoveryInput::default()
        };
        let (log, recovery) = open(&disk.crash(CrashKind::Power), &known);
        assert_eq!((log.log_start(), log.log_end(), recovery.corruption), (start, start, None));
        assert_eq!(recovery.records, [wal::Record::Truncated { tp: partition(), to: start, epoch: 2 }]);
        assert_eq!(log.epoch_cache().entries(), [(2, start - 2)]);
    }
}

#[test]
fn an_empty_log_takes_a_batch_that_contains_its_start_offset() {
    let disk = sim();
    let mut log = ten(&disk);
    let reset = log.reset_to(22, Some((3, 20))).expect("intact");
    log.apply_truncation(reset).expect("empties");
    assert!(log.append_replicated(&batch(18, 3, 4), NOW).is_err(), "it ends at the start offset");
    log.append_replicated(&batch(20, 3, 4), NOW).expect("appends");
    assert_eq!((log.log_start(), log.log_end()), (22, 24));
    assert!(log.append_replicated(&batch(23, 3, 4), NOW).is_err(), "only the first batch may begin below the end");
    let slice = log.view().read(22, 24, 1000, true).expect("reads");
    assert_eq!((slice.first, slice.next), (20, 24));
    let work = log.take_flush().expect("dirty");
    work.run().expect("flushes");
    let known =
        RecoveryInput { flushed: Some(24), log_start: Some(22), epochs: vec![(3, 20)], ..RecoveryInput::default() };
    let (log, recovery) = open(&disk.crash(CrashKind::Power), &known);
    assert_eq!((log.log_start(), log.log_end(), recovery.corruption), (22, 24, None));
}
