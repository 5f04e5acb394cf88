//! Recovery points: when a log writes them, and that a start finds the same state with them as without.

use millrace_types::{Marker, Producer, TransactionFlow, TransactionOutcome};

use super::*;
use crate::segment::{Content, FileKind, file_name, read_whole, write_whole};

const BATCH: u64 = 1_100;
/// A point is due after each ten batches.
const DISTANCE: u64 = 10_000;

fn points() -> LogConfig {
    LogConfig { segment_bytes: 1 << 30, recovery_point_bytes: DISTANCE, index_interval_bytes: 2_000, ..config() }
}

fn upkeep(log: &mut Log, at: Instant) {
    for job in log.upkeep(at) {
        job.run();
    }
}

/// Appends one batch. Each seventh offset aborts the transaction of the six before it.
fn append(log: &mut Log, epoch: LeaderEpoch) {
    let offset = log.log_end();
    let at = Now { wall: WALL + offset, ..now(0) };
    if offset % 7 == 6 {
        let producer = Producer { id: offset / 7, epoch: 0 };
        let marker = Marker {
            producer,
            outcome: TransactionOutcome::Abort,
            flow: TransactionFlow::V1,
            coordinator_epoch: 1,
            decided_at: None,
        };
        log.append_marker(marker, epoch, at).expect("appends");
        return;
    }
    let sequence = i32::try_from(offset % 7).expect("small");
    let builder = BatchBuilder::new(at.wall, Codec::None).producer(offset / 7, 0, sequence).transactional();
    let batch = builder.push(None, Some(&[1; 1_000])).build().expect("builds");
    let batch = ValidBatches::check(batch, &BatchLimits::default(), WALL).expect("valid");
    log.append_checked(batch, epoch, at).expect("appends");
}

/// Appends and flushes up to `end`.
fn fill(log: &mut Log, end: Offset, epoch: LeaderEpoch) {
    while log.log_end() < end {
        append(log, epoch);
        upkeep(log, now(0).instant);
        flush(log);
        upkeep(log, now(0).instant);
    }
}

fn filled(disk: &SimDisk, end: Offset) -> Log {
    let mut log = open_log(disk, points());
    fill(&mut log, end / 2, 1);
    fill(&mut log, end, 2);
    log
}

/// Starts as after a power loss, so that each batch which the start reads counts as scanned.
fn start(disk: &SimDisk, flushed: Offset) -> (Log, Recovery) {
    open_known(disk, points(), &RecoveryInput { flushed: Some(flushed), ..RecoveryInput::default() })
}

/// All that a log derives from its batches.
fn state(log: &Log) -> String {
    let content: Content = log.active.content().read().clone();
    let aborted: Vec<_> = content.aborted().iter().collect();
    let segment = (content.next(), content.used(), content.max_timestamp(), content.first_timestamp());
    let entries = content.index().expect("in memory").entries();
    let producers: Vec<_> = log.producers().collect();
    format!("{segment:?} {entries:?} {:?} {aborted:?} {producers:?} {:?}", content.epochs(), log.epoch_cache())
}

fn path(offset: Offset, kind: FileKind) -> std::path::PathBuf {
    Path::new(DIR).join(file_name(offset, kind))
}

fn snapshots(disk: &SimDisk) -> Vec<Offset> {
    names(disk).iter().filter_map(|name| name.strip_suffix(".snapshot")?.parse().ok()).collect()
}

fn a_crash_costs_one_distance_and_finds_the_same_state() {
    for end in [30, 47, 300] {
        let disk = sim();
        let log = filled(&disk, end);
        let (started, recovery) = start(&disk.crash(CrashKind::Power), end);
        assert!(recovery.scanned_bytes <= 2 * DISTANCE + BATCH, "{} bytes at {end}", recovery.scanned_bytes);
        assert_eq!(state(&started), state(&log));
        let (started, recovery) = start(&disk.crash(CrashKind::Process), end);
        assert!(recovery.scanned_bytes <= DISTANCE + BATCH, "{} bytes at {end}", recovery.scanned_bytes);
        assert_eq!(state(&started), state(&log));
        assert_eq!(snapshots(&disk).len(), 2);
    }
}

#[test]
fn a_stopped_or_idle_log_costs_nothing_at_each_later_start() {
    for stops in [true, false] {
        let disk = sim();
        let mut log = filled(&disk, 47);
        if stops {
            log.clean_stop().expect("a job").run();
        } else {
            upkeep(&mut log, now(10).instant);
            assert_eq!(log.upkeep_due(), Instant::NEVER);
        }
        for _ in 0..2 {
            let (mut started, recovery) = start(&disk, 47);
            assert_eq!((recovery.scanned_bytes, state(&started)), (0, state(&log)));
            assert!(started.clean_stop().is_none(), "the point is still good");
        }
    }
}

#[test]
fn a_start_scans_from_a_flushed_offset_that_lags_behind_the_point() {
    let disk = sim();
    let mut log = filled(&disk, 100);
    log.clean_stop().expect("a job").run();
    let (started, recovery) = start(&disk, 95);
    assert!((1..8 * BATCH).contains(&recovery.scanned_bytes), "{}", recovery.scanned_bytes);
    assert_eq!((state(&started), started.flushed_offset()), (state(&log), 95));
}

#[test]
fn each_missing_or_damaged_file_of_a_point_leads_to_the_scan() {
    let disk = sim();
    let mut log = filled(&disk, 47);
    log.clean_stop().expect("a job").run();
    for path in [path(0, FileKind::Index), path(47, FileKind::Snapshot)] {
        let len = disk.open(&path, 0).expect("exists").len();
        for damage in 0..=len + 1 {
            let damaged = disk.crash(CrashKind::Process);
            let file = damaged.open(&path, 0).expect("exists");
            match damage.checked_sub(len) {
                None => file.write_at(damage, &[&[!file.copy(damage..damage + 1).expect("reads")[0]]]),
                Some(0) => file.truncate(len / 2),
                Some(_) => damaged.remove_file(&path),
            }
            .expect("damages");
            let (started, recovery) = start(&damaged, 47);
            assert_eq!((recovery.scanned_bytes, state(&started)), (log.size_bytes(), state(&log)), "{path:?} {damage}");
        }
    }
}

/// Another program, or a copy from a backup, may leave the files of other records.
fn the_point_of_other_records_is_not_used() {
    let other = sim();
    let mut log = open_log(&other, points());
    fill(&mut log, 47, 1);
    log.clean_stop().expect("a job").run();
    let disk = sim();
    let mut log = filled(&disk, 47);
    log.clean_stop().expect("a job").run();
    let shared = |disk: &SimDisk| -> Arc<dyn Disk> { Arc::new(disk.clone()) };
    let index = read_whole(&shared(&other), &path(0, FileKind::Index)).expect("exists");
    write_whole(&shared(&disk), Path::new(DIR), &file_name(0, FileKind::Index), &index).expect("writes");
    assert_eq!(state(&start(&disk, 47).0), state(&log));
    assert!(!names(&disk).contains(&file_name(0, FileKind::Index)));
}

/// A truncation has removed that snapshot, and someone has put it back.
fn the_snapshot_of_truncated_records_is_not_used() {
    for has_point in [true, false] {
        let disk = sim();
        let mut log = filled(&disk, 45);
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let batch = BatchBuilder::new(WALL, Codec::None).producer(777, 0, 0).push(None, Some(b"lost")).build();
        let batch = ValidBatches::check(batch.expect("builds"), &BatchLimits::default(), WALL);
        log.append(batch.expect("valid"), 2, now(0)).expect("appends");
        flush(&mut log);
        let old = crate::producer_state::encode_snapshot(46, &log.producers);
        let truncation = log.truncate_to(45).expect("plans");
        log.apply_truncation(truncation).expect("truncates");
        for _ in 45..48 {
            append(&mut log, 3);
        }
        flush(&mut log);
        write_whole(&shared, Path::new(DIR), &file_name(46, FileKind::Snapshot), &old).expect("writes");
        if !has_point {
            disk.remove_file(&path(0, FileKind::Index)).expect("removes");
        }
        assert_eq!(state(&start(&disk, 48).0), state(&log), "{has_point}");
        assert!(!snapshots(&disk).contains(&46));
    }
}

#[test]
fn a_log_that_is_never_idle_gets_its_point_too() {
    let disk = sim();
    let mut log = open_log(&disk, LogConfig { recovery_point_bytes: 4 * DISTANCE, ..points() });
    fill(&mut log, 20, 1);
    for second in (5..=40).step_by(5) {
        log.append(valid(1, WALL), 1, now(second)).expect("appends");
        flush(&mut log);
        upkeep(&mut log, now(second).instant);
        assert_eq!(snapshots(&disk).len(), usize::from(second >= 30), "at {second} s");
    }
}

fn a_start_without_the_producers_checks_the_headers_that_it_replays() {
    let disk = sim();
    let mut log = filled(&disk, 47);
    log.clean_stop().expect("a job").run();
    for at in snapshots(&disk).iter() {
        disk.remove_file(&path(*at, FileKind::Snapshot)).expect("removes");
    }
    const PRODUCER_ID: u64 = 50;
    let position = log.active.position_of(20) + PRODUCER_ID;
    log.active.file().expect("opens").write_at(position, &[&[0x77]]).expect("damages");
    assert!(start(&disk, 47).1.corruption.is_some());
}

fn a_point_waits_for_the_flush_of_its_records() {
    let disk = sim();
    let mut log = open_log(&disk, LogConfig { flush_messages: u64::MAX, ..points() });
    while !names(&disk).contains(&file_name(0, FileKind::Index)) && log.log_end() < 60 {
        append(&mut log, 1);
        upkeep(&mut log, now(0).instant);
    }
    assert!(log.awaits_flush() && snapshots(&disk).is_empty());
    flush(&mut log);
    upkeep(&mut log, now(0).instant);
    assert!(!log.awaits_flush() && names(&disk).contains(&file_name(0, FileKind::Index)));
}

fn a_truncation_keeps_only_a_point_below_it() {
    for to in 30..=47 {
        let disk = sim();
        let mut log = filled(&disk, 47);
        let point = snapshots(&disk)[1];
        let truncation = log.truncate_to(to).expect("plans");
        log.apply_truncation(truncation).expect("truncates");
        assert_eq!(names(&disk).contains(&file_name(0, FileKind::Index)), point <= to, "{point}, {to}");
        let scanned = disk.crash(CrashKind::Process);
        scanned.remove_if_there(&path(0, FileKind::Index)).expect("removes");
        assert_eq!(state(&log), state(&start(&scanned, to).0), "{to}");
        fill(&mut log, to + 3, 3);
        let (started, recovery) = start(&disk, to + 3);
        assert!(recovery.scanned_bytes <= DISTANCE + 2 * BATCH, "{} bytes at {to}", recovery.scanned_bytes);
        assert_eq!(state(&started), state(&log), "{to}");
    }
}

/// Runs the upkeep that is due before `end`, and returns how often it was.
fn rest_until(log: &mut Log, end: Instant) -> usize {
    let mut calls = 0;
    while log.upkeep_due() < end {
        upkeep(log, log.upkeep_due());
        calls += 1;
    }
    calls
}

/// The log has come to rest with a point at its end, and with the snapshots `kept`.
fn assert_done(disk: &SimDisk, log: &mut Log, kept: [Offset; 2]) {
    rest_until(log, now(3_600 + 600).instant);
    assert_eq!(log.upkeep_due(), Instant::NEVER);
    assert_eq!(snapshots(disk), kept);
    assert!(!names(disk).iter().any(|name| name.ends_with(".tmp")), "{:?}", names(disk));
    let (started, recovery) = start(&disk.crash(CrashKind::Process), log.log_end());
    assert_eq!((recovery.scanned_bytes, state(&started)), (0, state(log)));
}

fn an_idle_log_gets_its_point_when_a_full_disk_is_freed() {
    let disk = sim();
    let mut log = filled(&disk, 47);
    let before = snapshots(&disk);
    // Records still fit, but a point wants a MiB beside it.
    disk.set_capacity(Some(1 << 20));
    fill(&mut log, 100, 2);
    let calls = rest_until(&mut log, now(3_600).instant);
    assert!(calls <= 12, "{calls} attempts in an hour");
    assert_eq!(snapshots(&disk), before);
    disk.set_capacity(None);
    assert_done(&disk, &mut log, [before[1], 100]);
}

fn an_idle_log_repeats_a_point_that_has_failed_at_any_step() {
    let steps = [Operation::Create, Operation::Write, Operation::Flush, Operation::Rename];
    let writes = [".snapshot", ".index"].into_iter().flat_map(|file| steps.map(|step| Fault::new(step, 1).on(file)));
    for fault in writes.chain([Fault::new(Operation::SyncDir, 1), Fault::new(Operation::Remove, 2).on(".snapshot")]) {
        let disk = sim();
        let mut log = filled(&disk, 47);
        let before = snapshots(&disk);
        disk.inject(fault.clone());
        upkeep(&mut log, now(10).instant);
        assert_eq!(log.upkeep_due(), now(20).instant, "{fault:?}");
        assert_done(&disk, &mut log, [before[1], 47]);
    }
}

#[test]
fn a_point_that_is_slow_is_not_repeated() {
    let disk = sim();
    let mut log = filled(&disk, 47);
    let slow = log.upkeep(now(10).instant);
    assert!(log.upkeep(now(20).instant).is_empty());
    assert_eq!(log.upkeep_due(), now(30).instant);
    for job in slow {
        job.run();
    }
    assert_eq!(log.upkeep_due(), Instant::NEVER);
}

#[test]
fn a_broken_rule_of_recovery_points_is_noticed() {
    let rules: [(Mutation, fn()); 8] = [
        (Mutation::IgnoreRecoveryPoint, a_crash_costs_one_distance_and_finds_the_same_state),
        (Mutation::TrustRecoveryPoint, the_point_of_other_records_is_not_used),
        (Mutation::PointWithoutProducers, a_start_without_the_producers_checks_the_headers_that_it_replays),
        (Mutation::TrustLoneSnapshot, the_snapshot_of_truncated_records_is_not_used),
        (Mutation::PointBeforeFlush, a_point_waits_for_the_flush_of_its_records),
        (Mutation::KeepTruncatedPoint, a_truncation_keeps_only_a_point_below_it),
        (Mutation::NoUpkeepRetry, an_idle_log_gets_its_point_when_a_full_disk_is_freed),
        (Mutation::NoUpkeepRetry, an_idle_log_repeats_a_point_that_has_failed_at_any_step),
    ];
    for (_, test) in rules.iter() {
        test();
    }
    assert_noticed("a_broken_rule_of_recovery_points_is_noticed", &rules);
}

#[test]
fn reads_and_the_scrub_find_corruption_below_a_point() {
    let disk = sim();
    let mut log = filled(&disk, 47);
    log.clean_stop().expect("a job").run();
    let (position, offset) = log.active.floor_of(22);
    log.active.file().expect("opens").write_at(position + 65, &[&[0x77]]).expect("damages");
    let (mut log, recovery) = start(&disk, 47);
    assert!(recovery.corruption.is_none());
    assert!(matches!(log.view().read(offset, 47, 10_000, true), Err(ReadError::Quarantined { .. })));
    let checked = format!("{:?}", log.scrub().expect("flushed records").run());
    assert!(checked.contains(&format!("from: {offset}")), "{checked}");
}

#[test]
fn a_roll_replaces_the_points_of_its_segment() {
    let disk = sim();
    let mut log = filled(&disk, 47);
    append(&mut log, 2);
    log.take_point();
    flush(&mut log);
    let late = log.point_job(now(0).instant).expect("a point");
    fill(&mut log, 50, 2);
    log.seal(now(0));
    let job = log.prepare().expect("a segment to finish");
    log.prepared(job.run());
    late.run();
    assert_eq!(snapshots(&disk).last(), Some(&50));
    fill(&mut log, 51, 2);
    let (started, recovery) = start(&disk, 51);
    assert!(recovery.scanned_bytes <= BATCH && started.log_end() == 51);
    assert_eq!(snapshots(&disk), [50]);
}
