//! The log on the simulated disk: appends, rolls, disk space, flushes and corruption.

mod corrupt_end;
mod corrupt_range;
mod deletion;
mod full_disk;
mod recovery_point;
mod rewrite;
mod set_aside;
mod space_ahead;
mod transactions;
mod unchecked;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use millrace_protocol::{BatchBuilder, BatchLimits, Codec, TimestampType, ValidBatches};
use millrace_types::{ErrorCode, Instant, Now, TopicId, TopicPartition};
use uuid::Uuid;

use super::*;
use crate::disk::Disk;
use crate::disk::{CrashKind, Fault, FaultPlan, Operation, SimDisk};
use crate::error::{AppendError, LogError};
use crate::mutation::{Mutation, assert_noticed};
use crate::recovery::{Recovery, RecoveryInput};
use crate::view::ReadError;
use crate::wal;

pub(crate) const WALL: i64 = 1_700_000_000_000;
const DIR: &str = "topics/t-0";

pub(crate) fn now(seconds: u64) -> Now {
    Now {
        instant: Instant::from_micros(seconds * 1_000_000),
        wall: WALL + i64::try_from(seconds).expect("small") * 1000,
    }
}

pub(crate) fn config() -> LogConfig {
    LogConfig { segment_bytes: 10_000, initial_segment_bytes: 4096, retention_ms: -1, ..LogConfig::default() }
}

pub(crate) fn valid(value_len: usize, timestamp: i64) -> ValidBatches {
    let batch =
        BatchBuilder::new(timestamp, Codec::None).push(None, Some(&vec![1; value_len])).build().expect("builds");
    ValidBatches::check(batch, &BatchLimits::default(), WALL).expect("valid")
}

pub(super) fn open_known(disk: &SimDisk, config: LogConfig, known: &RecoveryInput) -> (Log, Recovery) {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
    Log::open(&disk, Path::new(DIR), partition, config, known, now(0)).expect("opens")
}

pub(super) fn open_log(disk: &SimDisk, config: LogConfig) -> Log {
    open_known(disk, config, &RecoveryInput::default()).0
}

pub(super) fn sim() -> SimDisk {
    SimDisk::new(1, FaultPlan::default())
}

pub(super) fn flush(log: &mut Log) {
    let work = log.take_flush().expect("dirty");
    work.run().expect("flushes");
    let upto = work.upto;
    // Drop the file references in `work` first, so that `flushed` can close idle segment files.
    drop(work);
    log.flushed(upto);
}

pub(super) fn names(disk: &SimDisk) -> Vec<String> {
    disk.list(Path::new(DIR)).unwrap_or_default().into_iter().map(|entry| entry.name).collect()
}

#[test]
fn no_file_is_touched_before_the_first_append() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    assert!(matches!(log.begin_epoch(1), wal::Record::Epoch { epoch: 1, start: 0, .. }));
    assert!(log.take_flush().is_none() && log.prepare().is_none());
    assert!(names(&disk).is_empty());
    assert_eq!(log.append(valid(10, WALL), 1, now(0)).expect("appends").base_offset, 0);
    assert_eq!(names(&disk), ["00000000000000000000.log"]);
}

#[test]
fn segments_roll_by_size_and_are_finished_by_a_job() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for at in 0..8 {
        assert_eq!(log.append(valid(3000, WALL), 1, now(0)).expect("appends").base_offset, at);
    }
    assert_eq!(names(&disk).len(), 3, "three batches of 3 KB fit 10 kB");
    let job = log.prepare().expect("two sealed segments to finish");
    assert!(log.prepare().is_none(), "one job at a time");
    log.prepared(job.run());
    assert!(names(&disk).contains(&"00000000000000000000.index".to_owned()));
    let first = disk.list(Path::new(DIR)).expect("lists").into_iter().find(|e| e.name.ends_with("00.log")).expect("is");
    assert_eq!(first.len, 3 * log.size_bytes() / 8, "a sealed file is truncated to its used length");
}

#[test]
fn segments_roll_before_their_index_grows_too_large() {
    // Index entries are 1000 bytes apart, so every second batch of about 600 bytes gets one.
    let rolled = |segment_index_bytes| {
        let disk = sim();
        let mut log = open_log(&disk, LogConfig { segment_index_bytes, index_interval_bytes: 1000, ..config() });
        for _ in 0..10 {
            log.append(valid(540, WALL), 1, now(0)).expect("appends");
        }
        names(&disk).iter().map(|name| name[..20].parse::<u32>().expect("a base offset")).collect::<Vec<_>>()
    };
    assert_eq!(rolled(10 << 20), [0]);
    assert_eq!(rolled(16), [0, 4, 8], "two entries cover four batches");
    assert_eq!(rolled(23), [0, 4, 8], "a third one does not fit");
    assert_eq!(rolled(4), (0..10).collect::<Vec<_>>(), "not even the first fits: a segment for each batch");
}

#[test]
fn segments_roll_by_the_age_of_their_records() {
    let disk = sim();
    let mut log = open_log(&disk, LogConfig { segment_ms: 1000, ..config() });
    for age in [0, 1000, 1001, 1500] {
        log.append(valid(10, WALL - 10_000 + age), 1, now(0)).expect("appends");
    }
    assert_eq!(names(&disk), ["00000000000000000000.log", "00000000000000000002.log"]);
}

#[test]
fn a_batch_larger_than_a_segment_is_refused() {
    let mut log = open_log(&sim(), config());
    let error = log.append(valid(12_000, WALL), 1, now(0)).expect_err("too large");
    assert_eq!(error.error_code(), ErrorCode::RecordListTooLarge);
}

#[test]
fn an_older_epoch_is_fenced() {
    let mut log = open_log(&sim(), config());
    log.begin_epoch(5);
    let error = log.append(valid(10, WALL), 4, now(0)).expect_err("fenced");
    assert_eq!(error.error_code(), ErrorCode::NotLeaderOrFollower);
}

#[test]
fn a_full_disk_refuses_appends_until_it_has_capacity() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    disk.set_capacity(Some(4096));
    for _ in 0..3 {
        let error = log.append(valid(3000, WALL), 1, now(0)).expect_err("full");
        assert!(matches!(error, AppendError::Full(_)), "{error}");
        assert_eq!(error.error_code(), ErrorCode::KafkaStorageError);
    }
    assert_eq!((log.log_end(), log.is_poisoned()), (1, false));
    assert_eq!(log.append(valid(500, WALL), 1, now(0)).expect("allocated space is used").base_offset, 1);
    disk.set_capacity(None);
    assert_eq!(log.append(valid(3000, WALL), 1, now(0)).expect("space is back").base_offset, 2);
}

#[test]
fn allocation_ahead_on_a_full_disk_is_tried_again_only_after_a_successful_append() {
    let disk = sim();
    let mut log = open_log(&disk, LogConfig { segment_bytes: 100_000, ..config() });
    log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    disk.set_capacity(Some(4096));
    let refused = log.prepare().expect("more than half is used").run();
    log.prepared(refused);
    log.append(valid(500, WALL), 1, now(0)).expect("allocated space is used");
    assert!(log.prepare().is_none(), "tried again");
    log.append(valid(3000, WALL), 1, now(0)).expect_err("full");
    assert!(log.prepare().is_none(), "tried again");
    disk.set_capacity(None);
    log.append(valid(3000, WALL), 1, now(0)).expect("space is back");
    log.append(valid(4500, WALL), 1, now(0)).expect("uses most of the new step");
    assert!(log.prepare().is_some(), "not tried any more");
}

#[test]
fn a_failed_write_or_flush_closes_the_log() {
    for operation in [Operation::Write, Operation::Flush] {
        let disk = sim();
        let mut log = open_log(&disk, config());
        log.append(valid(10, WALL), 1, now(0)).expect("appends");
        disk.inject(Fault::new(operation, 1));
        if operation == Operation::Flush {
            let error = log.take_flush().expect("dirty").run().expect_err("fails");
            log.poison(&error);
        } else {
            let error = log.append(valid(10, WALL), 1, now(0)).expect_err("fails");
            assert!(matches!(error, AppendError::Storage(_)));
        }
        assert!(log.is_poisoned() && log.take_flush().is_none());
        let error = log.append(valid(10, WALL), 1, now(0)).expect_err("closed");
        assert!(matches!(error, AppendError::Poisoned(_)));
        assert_eq!(log.view().read(0, 1, 1000, true).expect("reads go on").next, 1);
    }
}

#[test]
fn flush_state_counts_records_and_time() {
    let mut log = open_log(&sim(), config());
    log.append(valid(10, WALL), 1, now(1)).expect("appends");
    log.append(valid(10, WALL), 1, now(2)).expect("appends");
    assert_eq!((log.unflushed_records(), log.unflushed_since()), (2, Some(now(1).instant)));
    let work = log.take_flush().expect("dirty");
    assert!(log.take_flush().is_none(), "all of it is under way");
    log.append(valid(10, WALL), 1, now(3)).expect("appends");
    work.run().expect("flushes");
    log.flushed(work.upto);
    assert_eq!((log.flushed_offset(), log.unflushed_since()), (2, Some(now(3).instant)));
    flush(&mut log);
    assert_eq!((log.unflushed_records(), log.unflushed_since()), (0, None));
}

#[test]
fn log_append_time_is_written_and_returned() {
    let mut log = open_log(&sim(), config());
    let limits = BatchLimits { timestamp_type: TimestampType::LogAppendTime, ..BatchLimits::default() };
    let batch = BatchBuilder::new(5, Codec::None).push(None, None).build().expect("builds");
    let appended = log.append(ValidBatches::check(batch, &limits, WALL).expect("valid"), 1, now(7)).expect("appends");
    assert_eq!(appended.log_append_time, now(7).wall);
    let found = log.view().offset_for_timestamp(6, 1).expect("reads");
    assert!(matches!(found, crate::view::ByTime::Found(Some(found)) if found == (now(7).wall, 0, 1)), "{found:?}");
}

#[test]
fn a_duplicate_returns_the_offsets_of_the_first_append() {
    let mut log = open_log(&sim(), config());
    let batch = |sequence| -> Bytes {
        BatchBuilder::new(WALL, Codec::None).producer(9, 0, sequence).push(None, None).build().expect("builds")
    };
    let valid = |sequence| ValidBatches::check(batch(sequence), &BatchLimits::default(), WALL).expect("valid");
    let first = log.append(valid(0), 1, now(0)).expect("appends");
    log.append(valid(1), 1, now(0)).expect("appends");
    let again = log.append(valid(0), 1, now(0)).expect("a duplicate");
    assert_eq!(again, Appended { duplicate: true, ..first });
    assert_eq!(log.log_end(), 2);
    let error = log.append(valid(5), 1, now(0)).expect_err("gap");
    assert_eq!(error.error_code(), ErrorCode::OutOfOrderSequenceNumber);
}

#[test]
fn a_sealed_segment_whose_index_was_dropped_from_memory_is_finished() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for _ in 0..4 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    }
    for _ in 0..3 {
        let _ = log.maintain(now(1), 0);
    }
    let job = log.prepare().expect("a segment to finish");
    log.prepared(job.run());
    assert!(names(&disk).contains(&"00000000000000000000.index".to_owned()), "{:?}", names(&disk));
}

#[test]
fn rolled_segments_can_be_flushed_without_the_active_one() {
    let disk = sim();
    let pool = crate::segment::OpenSegments::new(2);
    let mut log = open_log(&disk, LogConfig { open_segments: pool.clone(), ..config() });
    assert!(log.take_rolled_flush().is_none());
    for at in 0..100 {
        log.append(valid(3000, WALL), 1, now(at)).expect("appends");
        if let Some(work) = log.take_rolled_flush() {
            assert_eq!(work.upto, i64::try_from(at).expect("small"), "up to the active segment");
            work.run().expect("flushes");
            log.flushed(work.upto);
        }
        assert!(pool.count() <= 4, "{} segments are open", pool.count());
    }
    assert_eq!((log.flushed_offset(), log.unflushed_records()), (99, 1));
    assert!(log.unflushed_since().is_some(), "the flush interval applies to the rest");
    let image = disk.crash(CrashKind::Power);
    let (log, _) = open_known(&image, config(), &RecoveryInput { flushed: Some(99), ..RecoveryInput::default() });
    assert!(log.log_end() >= 99);
}

#[test]
fn corruption_below_the_flushed_offset_is_reported_and_not_truncated() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for _ in 0..3 {
        log.append(valid(1000, WALL), 1, now(0)).expect("appends");
    }
    flush(&mut log);
    let size = log.size_bytes() / 3;
    drop(log);
    let file = Path::new(DIR).join("00000000000000000000.log");
    disk.flip_bit(&file, size + 100, 3).expect("flips");
    let known = RecoveryInput { flushed: Some(3), ..RecoveryInput::default() };
    let (mut log, recovery) = open_known(&disk, config(), &known);
    let corruption = recovery.corruption.expect("corruption");
    assert_eq!((corruption.position, corruption.offset, corruption.flushed), (size, 1, 3));
    assert!(corruption.to_string().contains("00000000000000000000.log is corrupt at byte"), "{corruption}");
    assert!(recovery.truncated.is_none() && recovery.records.is_empty());
    assert_eq!(log.view().read(0, 9, 1000, true).expect("the records below are readable").next, 1);
    assert!(matches!(log.view().read(1, 9, 1000, true), Err(ReadError::Corrupt(_))));
    let error = log.append(valid(10, WALL), 1, now(0)).expect_err("refuses");
    assert_eq!(error.error_code(), ErrorCode::KafkaStorageError);
    drop(log);
    disk.flip_bit(&file, size + 100, 3).expect("flips back");
    assert_eq!(open_known(&disk, config(), &known).0.log_end(), 3, "nothing was truncated");
}

#[test]
fn after_a_failed_flush_a_start_truncates_to_the_flushed_offset() {
    let start = Some(0);
    let suspect = true;
    for appended in [0, 3] {
        let disk = sim();
        let mut log = open_log(&disk, config());
        log.append(valid(1000, WALL), 1, now(0)).expect("appends");
        flush(&mut log);
        for _ in 0..appended {
            log.append(valid(1000, WALL), 2, now(0)).expect("appends");
        }
        drop(log);
        let disk = disk.crash(CrashKind::Process);
        let epochs = vec![(1, 0), (2, 1)];
        let known = RecoveryInput {
            flushed: Some(1),
            log_start: start,
            epochs,
            clean: true,
            suspect,
            ..RecoveryInput::default()
        };
        let (log, recovery) = open_known(&disk, config(), &known);
        assert_eq!((log.log_end(), log.flushed_offset()), (1, 1));
        let tp = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
        assert_eq!(
            recovery.records,
            [wal::Record::Truncated { tp, to: 1, epoch: 2 }],
            "also when there is nothing to truncate"
        );
        assert_eq!(recovery.suffix_lost, appended > 0, "part of it may have been flushed and acknowledged before");
        assert_eq!(recovery.truncated.expect("a truncation").bytes > 0, appended > 0);
        drop(log);
        // The truncated tail was zeroed durably, so nothing above the flushed offset reappears after a power loss.
        let image = disk.crash(CrashKind::Power);
        let (log, recovery) =
            open_known(&image, config(), &RecoveryInput { flushed: Some(1), ..RecoveryInput::default() });
        assert_eq!((log.log_end(), recovery.truncated), (1, None));
    }
}

#[test]
fn a_log_that_counts_as_flushed_after_a_failed_flush_is_noticed() {
    assert_noticed(
        "a_log_that_counts_as_flushed_after_a_failed_flush_is_noticed",
        &[(Mutation::TrustFlushedNote, after_a_failed_flush_a_start_truncates_to_the_flushed_offset)],
    );
}

#[test]
fn a_failed_flush_during_a_start_loses_no_acknowledged_record() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    log.append(valid(1000, WALL), 1, now(0)).expect("appends");
    flush(&mut log);
    drop(log);
    // `flushed: Some(0)` simulates a crash after the flush, but before the new flushed offset reached the write-ahead
    // log.
    let known = RecoveryInput { flushed: Some(0), clean: true, ..RecoveryInput::default() };
    let disk = disk.crash(CrashKind::Process);
    let (log, recovery) = open_known(&disk, config(), &known);
    let work = recovery.flush.expect("the records found are flushed");
    disk.inject(Fault::new(Operation::Flush, 1));
    work.run().expect_err("the disk fails");
    assert!(work.rewritten, "so the caller does not mark the log as suspect");
    drop(log);
    let disk = disk.crash(CrashKind::Process);
    let (log, recovery) = open_known(&disk, config(), &known);
    recovery.flush.expect("written again").run().expect("the disk works");
    assert_eq!(log.log_end(), 1);
    let known = RecoveryInput { flushed: Some(1), ..RecoveryInput::default() };
    let (log, recovery) = open_known(&disk.crash(CrashKind::Power), config(), &known);
    assert_eq!((log.log_end(), recovery.corruption), (1, None));
}

#[test]
fn records_acknowledged_from_the_page_cache_may_be_lost_by_a_failed_flush() {
    for (clean, suspect, lost) in [(true, false, false), (true, true, true), (false, false, true)] {
        let known = RecoveryInput { volatile: true, clean, suspect, ..RecoveryInput::default() };
        assert_eq!(open_known(&sim(), config(), &known).1.suffix_lost, lost);
    }
}

#[test]
fn a_lost_directory_is_corruption() {
    let known = RecoveryInput { flushed: Some(3), ..RecoveryInput::default() };
    let (log, recovery) = open_known(&sim(), config(), &known);
    assert_eq!(recovery.corruption.expect("corruption").offset, 0);
    assert!(matches!(log.view().read(0, 3, 100, true), Err(ReadError::Corrupt(_))));
}

#[test]
fn open_segments_are_bounded_and_opened_again_on_demand() {
    let disk = sim();
    let open_segments = crate::segment::OpenSegments::new(3);
    let mut log = open_log(&disk, LogConfig { open_segments: open_segments.clone(), ..config() });
    for _ in 0..30 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    }
    flush(&mut log);
    let view = log.view();
    for _ in 0..2 {
        for offset in 0..30 {
            assert_eq!(view.read(offset, 30, 10, true).expect("reads").next, offset + 1);
        }
    }
    assert!(open_segments.count() <= 3 + 1, "{} are open", open_segments.count());
}

#[test]
fn the_real_disk_keeps_what_was_appended() {
    let root = tempfile::tempdir().expect("a directory");
    let disk: Arc<dyn Disk> = Arc::new(crate::disk::RealDisk::open(root.path()).expect("opens"));
    let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), 0);
    let open =
        |known: &RecoveryInput| Log::open(&disk, Path::new(DIR), partition, config(), known, now(0)).expect("opens");
    let (mut log, _) = open(&RecoveryInput::default());
    for _ in 0..20 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
        if let Some(job) = log.prepare() {
            log.prepared(job.run());
        }
    }
    flush(&mut log);
    drop(log);
    let (log, recovery) = open(&RecoveryInput { flushed: Some(20), ..RecoveryInput::default() });
    assert!(recovery.corruption.is_none() && recovery.truncated.is_none() && recovery.flush.is_none());
    let view = log.view();
    let mut from = 0;
    while from < 20 {
        let slice = view.read(from, 20, 4000, true).expect("reads");
        match slice.cold {
            Some(job) => job.run(),
            None => from = slice.next,
        }
    }
    assert_eq!((from, log.log_end()), (20, 20));
}
