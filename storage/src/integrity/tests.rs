//! Tests with a corrupt sealed segment: every flipped bit is detected, and a repair restores the bytes and can safely
//! be interrupted at any point.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{Instant, Now, Offset, TopicId, TopicPartition};
use uuid::Uuid;

use super::*;
use crate::config::LogConfig;
use crate::disk::{CrashKind, Disk, Fault, FaultPlan, Operation, SimDisk};
use crate::log::{Log, SegmentCheck};
use crate::mutation::{Mutation, assert_noticed};
use crate::recovery::RecoveryInput;
use crate::view::ReadError;

mod deleted;
mod rebuilt;
mod truncated;

const DIR: &str = "topics/t-0";
const WALL: i64 = 1_700_000_000_000;

fn now() -> Now {
    Now { instant: Instant::from_micros(1), wall: WALL }
}

fn tp() -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(1)), 0)
}

fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1_000,
        initial_segment_bytes: 1_000,
        index_interval_bytes: 400,
        retention_ms: -1,
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    }
}

/// Returns a durable log of 20 two-record batches in several segments. The first ten batches have epoch 1, and the last
/// ten have epoch 2.
fn written() -> (SimDisk, Log) {
    let disk = SimDisk::new(3, FaultPlan::default());
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let (mut log, _) = Log::open(&shared, Path::new(DIR), tp(), config(), &RecoveryInput::default(), now()).unwrap();
    for n in 0..20_u8 {
        log.append_replicated(&batch(i64::from(n) * 2, n), now()).unwrap();
        while let Some(job) = log.prepare() {
            log.prepared(job.run());
        }
    }
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
    let view = log.view();
    view.set_high_watermark(40);
    disk.write_back_all();
    (disk, log)
}

fn batch(offset: Offset, n: u8) -> Bytes {
    let built = BatchBuilder::new(WALL, Codec::None).push(None, Some(&[n; 60])).push(None, Some(&[n; 50])).build();
    let mut bytes = BytesMut::from(built.unwrap().as_ref());
    bytes[..8].copy_from_slice(&offset.to_be_bytes());
    let epoch: i32 = if n < 10 { 1 } else { 2 };
    bytes[12..16].copy_from_slice(&epoch.to_be_bytes());
    bytes.freeze()
}

fn path(base: Offset) -> PathBuf {
    Path::new(DIR).join(format!("{base:020}.log"))
}

fn contents(disk: &SimDisk, base: Offset) -> Bytes {
    let file = disk.open(&path(base), 0).unwrap();
    file.read(0, usize::try_from(file.len()).unwrap()).unwrap()
}

/// Returns the base offset, bytes and offset range of the second sealed segment.
fn second(disk: &SimDisk, log: &Log) -> (Offset, Bytes, std::ops::Range<Offset>) {
    let bases: Vec<Offset> = disk
        .list(Path::new(DIR))
        .unwrap()
        .iter()
        .filter_map(|entry| entry.name.strip_suffix(".log")?.parse().ok())
        .collect();
    assert!(bases.len() > 3, "{bases:?}");
    assert!(log.may_come_from_disk(bases[1]));
    (bases[1], contents(disk, bases[1]), bases[1]..bases[2])
}

/// Scrubs the whole log once. Returns the first corrupt range.
fn scrub(log: &mut Log) -> Option<CorruptRange> {
    for _ in 0..10 {
        let job = log.scrub()?;
        let IntegrityResult::Checked { next, corrupt, .. } = job.run() else { panic!("a check") };
        log.scrubbed(&next);
        if corrupt.is_some() {
            return corrupt;
        }
    }
    None
}

/// Returns the records that another replica would send to repair `corrupt`, cut from the intact segment `good`. They
/// come in up to two pieces: the first batch, and the rest.
fn repair_data(good: &Bytes, corrupt: &CorruptRange) -> Vec<Bytes> {
    let start = usize::try_from(corrupt.position).unwrap();
    let range = good.slice(start..start + usize::try_from(corrupt.len).unwrap());
    let first = millrace_protocol::BatchHeader::parse(&range).unwrap().size();
    [range.slice(..first), range.slice(first..)].into_iter().filter(|piece| !piece.is_empty()).collect()
}

pub(crate) fn repair(log: &Log, corrupt: &CorruptRange, pieces: Vec<Bytes>) -> IntegrityResult {
    let repair = log.begin_repair(corrupt).expect("in the log");
    let mut at = repair.begins();
    for piece in pieces {
        match IntegrityJob::fill(&repair, at, piece).run() {
            IntegrityResult::Filled { next } => at = next,
            other => return other,
        }
    }
    panic!("more records are needed at {at:?}")
}

#[test]
fn a_good_log_is_scrubbed_without_findings_again_and_again() {
    let (_, mut log) = written();
    assert_eq!(scrub(&mut log), None);
    assert!(log.integrity().snapshot().scrubbed_bytes > 2_000);
}

#[test]
fn every_flipped_bit_of_a_sealed_segment_is_found_and_repaired() {
    let (disk, mut log) = written();
    let (base, good, offsets) = second(&disk, &log);
    for at in 0..good.len() {
        disk.flip_bit(&path(base), at as u64, 2).unwrap();
        let corrupt = scrub(&mut log).unwrap_or_else(|| panic!("byte {at} goes unnoticed"));
        let span = corrupt.position..corrupt.position + corrupt.len;
        assert!(span.contains(&(at as u64)), "byte {at}: {corrupt:?}");
        assert!(corrupt.segment == base && offsets.start <= corrupt.from && corrupt.to <= offsets.end);
        assert!(corrupt.len < good.len() as u64, "the index limits the range");
        assert!(matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired), "byte {at}");
        assert_eq!(contents(&disk, base), good, "byte {at}");
        assert_eq!(scrub(&mut log), None);
    }
}

#[test]
fn a_short_zeroed_or_missing_segment_is_found_and_repaired() {
    type Harm = fn(&SimDisk, &Path);
    let harms: [(&str, Harm); 4] = [
        ("short", |disk, path| disk.open(path, 0).unwrap().truncate(500).unwrap()),
        ("empty", |disk, path| disk.open(path, 0).unwrap().truncate(0).unwrap()),
        ("zeroed", |disk, path| {
            let file = disk.open(path, 0).unwrap();
            file.zero(0..file.len()).unwrap();
        }),
        ("zeroed behind", |disk, path| disk.open(path, 0).unwrap().zero(300..700).unwrap()),
    ];
    for (name, harm) in harms {
        let (disk, mut log) = written();
        let (base, good, _) = second(&disk, &log);
        harm(&disk, &path(base));
        let mut rounds = 0;
        while let Some(corrupt) = scrub(&mut log) {
            assert!(
                matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired),
                "{name}"
            );
            rounds += 1;
            assert!(rounds < 20, "{name}");
        }
        assert!(rounds > 0, "{name} goes unnoticed");
        assert_eq!(contents(&disk, base), good, "{name}");
    }
}

#[test]
fn a_segment_of_zeros_is_one_corrupt_range() {
    let (disk, mut log) = written();
    let (base, good, offsets) = second(&disk, &log);
    let file = disk.open(&path(base), 0).unwrap();
    file.zero(0..file.len()).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    assert_eq!((corrupt.from..corrupt.to, corrupt.len), (offsets, good.len() as u64));
}

#[test]
fn corruption_of_the_active_segment_is_repaired_after_it_was_sealed() {
    let (disk, mut log) = written();
    log.append_replicated(&batch(40, 20), now()).unwrap();
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
    log.append_replicated(&batch(42, 21), now()).unwrap();
    let active = log.view().segments().last().unwrap().clone();
    let base = active.base();
    let good = contents(&disk, base).slice(..usize::try_from(active.used()).unwrap());
    disk.flip_bit(&path(base), 100, 1).unwrap();
    let corrupt = scrub(&mut log).expect("flushed records are checked");
    assert!(log.is_active(&corrupt) && log.begin_repair(&corrupt).is_none());
    assert!(
        matches!(log.check_from(corrupt.from, None, now()), SegmentCheck::NotFlushed),
        "the last records are not flushed"
    );
    assert!(!log.is_active(&corrupt));
    let work = log.take_flush().unwrap();
    work.run().unwrap();
    log.flushed(work.upto);
    let SegmentCheck::Ready(job) = log.check_from(corrupt.from, None, now()) else { panic!("sealed and flushed") };
    let IntegrityResult::Checked { corrupt: Some(corrupt), .. } = job.run() else { panic!("still corrupt") };
    assert!(matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired));
    assert_eq!(contents(&disk, base)[..good.len()], good);
    assert_eq!(scrub(&mut log), None);
    log.append_replicated(&batch(44, 22), now()).unwrap();
    assert_eq!(log.view().read(base, 46, 1 << 20, true).unwrap().next, 44, "the log goes on in the next segment");
}

/// A sealed segment is corrupted while the log is closed. Recovery must open the log with all other records, and a
/// repair must then restore the segment.
fn opened_with_a_corrupt_segment() {
    type Harm = fn(&SimDisk, &Path);
    let harms: [(&str, Harm); 4] = [
        ("short", |disk, path| disk.open(path, 0).unwrap().truncate(500).unwrap()),
        ("missing", |disk, path| disk.remove_file(path).unwrap()),
        ("a first page of zeros", |disk, path| disk.open(path, 0).unwrap().zero(0..300).unwrap()),
        ("a last page of zeros", |disk, path| {
            let file = disk.open(path, 0).unwrap();
            file.zero(file.len() - 300..file.len()).unwrap();
        }),
    ];
    for (name, harm) in harms {
        for clean in [true, false] {
            let (disk, log) = written();
            let (base, good, offsets) = second(&disk, &log);
            let epochs = log.epoch_cache();
            drop(log);
            harm(&disk, &path(base));
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            let known = RecoveryInput { flushed: Some(40), clean, ..RecoveryInput::default() };
            let (mut log, recovery) = Log::open(&shared, Path::new(DIR), tp(), config(), &known, now()).unwrap();
            assert_eq!((log.log_end(), log.epoch_cache()), (40, epochs), "{name}");
            assert!(recovery.corruption.is_none() && recovery.records.is_empty(), "{name}: {recovery:?}");
            assert_eq!(recovery.corrupt_segments.len(), 1, "{name}");
            let quarantined = recovery.corrupt_segments[0].offset..recovery.corrupt_segments[0].flushed;
            assert_eq!(
                (quarantined.clone(), log.view().quarantined()),
                (offsets.clone(), vec![offsets.clone()]),
                "{name}"
            );
            log.view().set_high_watermark(40);
            let refused = log.view().read(base, 40, 1 << 20, true);
            assert!(matches!(refused, Err(ReadError::Quarantined { .. })), "{name}: it was not checked yet");
            let mut next = None;
            for _ in 0..10 {
                let SegmentCheck::Ready(job) = log.check_from(base, next.as_ref(), now()) else { panic!("{name}") };
                let IntegrityResult::Checked { next: came, corrupt, .. } = job.run() else { panic!("a check") };
                if let Some(corrupt) = corrupt {
                    assert!(
                        matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired),
                        "{name}"
                    );
                }
                if came.is_at_end() {
                    break;
                }
                next = Some(came);
            }
            log.release(quarantined);
            assert_eq!(contents(&disk, base), good, "{name}");
            assert_eq!((scrub(&mut log), log.view().quarantined()), (None, Vec::new()), "{name}");
        }
    }
}

#[test]
fn a_start_keeps_the_records_behind_a_corrupt_segment() {
    opened_with_a_corrupt_segment();
}

#[test]
fn without_a_producer_snapshot_a_corrupt_segment_ends_the_log() {
    let (disk, log) = written();
    let (base, _, offsets) = second(&disk, &log);
    drop(log);
    disk.remove_file(&path(offsets.end).with_extension("snapshot")).unwrap();
    disk.open(&path(base), 0).unwrap().truncate(500).unwrap();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let known = RecoveryInput { flushed: Some(40), clean: true, ..RecoveryInput::default() };
    let (log, recovery) = Log::open(&shared, Path::new(DIR), tp(), config(), &known, now()).unwrap();
    assert!(recovery.corruption.is_some() && recovery.corrupt_segments.is_empty());
    assert!(log.log_end() < offsets.end);
}

#[test]
fn corruption_without_an_index_file_is_repaired_too() {
    let (disk, mut log) = written();
    let (base, good, _) = second(&disk, &log);
    for segment in log.view().segments() {
        segment.content().write().drop_index();
    }
    disk.remove_file(&path(base).with_extension("index")).unwrap();
    disk.flip_bit(&path(base), 500, 1).unwrap();
    while let Some(corrupt) = scrub(&mut log) {
        assert!(matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired));
    }
    assert_eq!(contents(&disk, base), good);
}

#[test]
fn reads_of_corrupt_records_are_refused_and_no_others() {
    let (disk, mut log) = written();
    let (base, good, _) = second(&disk, &log);
    let view = log.view();
    let held = view.read(base, 40, 1, true).unwrap().bytes;
    disk.flip_bit(&path(base), 450, 1).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    let repair = log.begin_repair(&corrupt).unwrap();
    assert!(corrupt.from > base);
    assert_eq!(view.read(base, 40, 1 << 20, true).unwrap().next, corrupt.from, "up to the corrupt range");
    for offset in corrupt.from..corrupt.to {
        let refused = view.read(offset, 40, 1 << 20, true);
        assert!(
            matches!(refused, Err(ReadError::Quarantined { from, to }) if (from, to) == (corrupt.from, corrupt.to))
        );
    }
    assert_eq!(view.read(corrupt.to, 40, 1 << 20, true).unwrap().first, corrupt.to, "behind it");
    let mut at = (corrupt.position, corrupt.from);
    for piece in repair_data(&good, &corrupt) {
        if let IntegrityResult::Filled { next } = IntegrityJob::fill(&repair, at, piece).run() {
            at = next;
        }
    }
    assert_eq!(view.read(corrupt.from, 40, 1, true).unwrap().first, corrupt.from);
    assert_eq!(held, view.read(base, 40, 1, true).unwrap().bytes, "bytes of the old file stay valid");
}

/// A repair refuses records that do not match the corrupt range.
fn wrong_records() {
    let (disk, mut log) = written();
    let (base, good, _) = second(&disk, &log);
    disk.flip_bit(&path(base), 450, 1).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    let bad = contents(&disk, base);
    let pieces = repair_data(&good, &corrupt);
    let changed = |at: usize, by: u8| {
        let mut bytes = BytesMut::from(pieces[0].as_ref());
        bytes[at] ^= by;
        bytes.freeze()
    };
    let both = Bytes::from([good.as_ref(), good.as_ref()].concat());
    let wrong = [
        ("another offset", changed(7, 1)),
        ("another epoch", changed(15, 3)),
        ("a flipped bit", changed(80, 1)),
        ("shortened", pieces[0].slice(..pieces[0].len() - 1)),
        ("nothing", Bytes::new()),
        ("beyond the corrupt range", both.slice(usize::try_from(corrupt.position).unwrap()..)),
    ];
    for (name, records) in wrong {
        let refused = repair(&log, &corrupt, vec![records]);
        assert!(matches!(refused, IntegrityResult::Refused { .. }), "{name}: {refused:?}");
        assert_eq!(contents(&disk, base), bad, "{name}");
    }
    assert!(matches!(repair(&log, &corrupt, pieces), IntegrityResult::Repaired));
}

#[test]
fn records_that_are_not_the_missing_ones_are_refused() {
    wrong_records();
}

/// Crashes a repair after each disk operation in turn. Either the old or the repaired file must remain, and recovery
/// must find the same log.
fn interrupted() {
    for kind in [CrashKind::Power, CrashKind::Process] {
        for changes in 0.. {
            let (disk, mut log) = written();
            let (base, good, _) = second(&disk, &log);
            disk.flip_bit(&path(base), 450, 1).unwrap();
            let bad = contents(&disk, base);
            let corrupt = scrub(&mut log).unwrap();
            disk.set_power_off_after(Some(changes));
            let done = matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired);
            let after = disk.crash(kind);
            let found = contents(&after, base);
            assert!(found == good || found == bad, "after {changes} changes there is a third file");
            assert!(found == good || !done, "a completed repair is durable");
            let shared: Arc<dyn Disk> = Arc::new(after.clone());
            let known =
                RecoveryInput { flushed: Some(40), clean: kind == CrashKind::Process, ..RecoveryInput::default() };
            let (log, _) = Log::open(&shared, Path::new(DIR), tp(), config(), &known, now()).unwrap();
            assert!(found == bad || log.log_end() == 40);
            let left = after.list(Path::new(DIR)).unwrap();
            assert!(left.iter().all(|entry| !entry.name.ends_with(".tmp")), "{left:?}");
            if done {
                break;
            }
            assert!(changes < 50, "a repair takes few changes");
        }
    }
}

#[test]
fn a_repair_may_be_interrupted_anywhere() {
    interrupted();
}

#[test]
fn a_repair_that_the_disk_fails_leaves_the_old_file() {
    for operation in [Operation::Create, Operation::Write, Operation::Flush, Operation::Rename] {
        let (disk, mut log) = written();
        let (base, good, _) = second(&disk, &log);
        disk.flip_bit(&path(base), 450, 1).unwrap();
        let bad = contents(&disk, base);
        let corrupt = scrub(&mut log).unwrap();
        disk.inject(Fault::new(operation, 1).on(".tmp"));
        let failed = repair(&log, &corrupt, repair_data(&good, &corrupt));
        assert!(matches!(failed, IntegrityResult::Failed { fatal: false, .. }), "{operation:?}: {failed:?}");
        assert_eq!(contents(&disk, base), bad);
        assert!(
            matches!(repair(&log, &corrupt, repair_data(&good, &corrupt)), IntegrityResult::Repaired),
            "tried again: {operation:?}"
        );
        assert_eq!(contents(&disk, base), good);
    }
    let (disk, mut log) = written();
    let (base, good, _) = second(&disk, &log);
    disk.flip_bit(&path(base), 450, 1).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    disk.inject(Fault::new(Operation::SyncDir, 1));
    let failed = repair(&log, &corrupt, repair_data(&good, &corrupt));
    assert!(
        matches!(failed, IntegrityResult::Failed { fatal: true, .. }),
        "other names in the directory may not be durable"
    );
}

#[test]
fn a_repair_needs_no_copy_of_the_intact_batches_in_its_range() {
    let (disk, mut log) = written();
    let (base, good, _) = second(&disk, &log);
    disk.flip_bit(&path(base), 200, 1).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    let [first, _] = <[Bytes; 2]>::try_from(repair_data(&good, &corrupt)).expect("two batches");
    assert!(matches!(repair(&log, &corrupt, vec![first]), IntegrityResult::Repaired));
    assert_eq!(contents(&disk, base), good);
}

/// The segment is deleted (if `deletes`) or truncated while its repair is under way. The repair must give up, and must
/// not bring the removed records back.
fn too_late(deletes: bool) {
    let (disk, mut log) = written();
    let (base, good, offsets) = second(&disk, &log);
    disk.flip_bit(&path(base), 200, 1).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    disk.flip_bit(&path(base), corrupt.position + corrupt.len - 1, 1).unwrap();
    let repair = log.begin_repair(&corrupt).unwrap();
    let [first, second] = <[Bytes; 2]>::try_from(repair_data(&good, &corrupt)).expect("two batches");
    let first = IntegrityJob::fill(&repair, (corrupt.position, corrupt.from), first).run();
    let IntegrityResult::Filled { next } = first else { panic!("{first:?}") };
    if deletes {
        log.raise_start(offsets.end, now().instant);
        for job in log.maintain(now(), 40).jobs {
            job.run();
        }
        assert!(disk.open(&path(base), 0).is_err(), "deleted");
    } else {
        let truncation = log.truncate_to(base + 2).unwrap();
        log.apply_truncation(truncation).unwrap();
    }
    let last = IntegrityJob::fill(&repair, next, second).run();
    if deletes {
        assert!(disk.open(&path(base), 0).is_err(), "the segment is back");
    } else {
        let used = contents(&disk, base);
        assert!(used[batch(0, 0).len()..].iter().all(|byte| *byte == 0), "truncated records are back");
    }
    assert!(matches!(last, IntegrityResult::Late), "{last:?}");
}

#[test]
fn a_repair_brings_back_no_truncated_or_deleted_record() {
    too_late(true);
    too_late(false);
}

#[test]
fn a_broken_rule_of_repair_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_repair_is_noticed",
        &[
            (Mutation::TruncateAtCorruptSegment, opened_with_a_corrupt_segment),
            (Mutation::TakeAnyRepair, wrong_records),
            (Mutation::RepairNotFlushed, interrupted),
            (Mutation::RepairTooLate, || too_late(true)),
            (Mutation::RepairTooLate, || too_late(false)),
        ],
    );
}
