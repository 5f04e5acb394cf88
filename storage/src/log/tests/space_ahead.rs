//! The space that logs allocate ahead of their appends, and its budget.

use std::ops::Range;

use super::*;
use crate::log::allocation::GROWTH_MAX;
use crate::segment::SPARE;

fn prepare(log: &mut Log) {
    while let Some(job) = log.prepare() {
        log.prepared(job.run());
    }
}

fn append(log: &mut Log, bytes: usize, at: Now) {
    log.append(valid(bytes, WALL), 1, at).expect("appends");
    prepare(log);
}

/// Lets the log be idle for as long as it has work.
fn rest(log: &mut Log) {
    while log.upkeep_due() != Instant::NEVER {
        for job in log.upkeep(log.upkeep_due()) {
            job.run();
        }
    }
}

/// The bytes of the files for records that the records do not use.
fn unused(disk: &SimDisk, log: &Log) -> u64 {
    let files = disk.list(&log.home.dir).expect("lists").into_iter();
    let lens = files.filter(|file| file.name.ends_with(".log") || file.name == SPARE).map(|file| file.len);
    lens.sum::<u64>() - log.size_bytes()
}

fn large() -> LogConfig {
    LogConfig { segment_bytes: 1 << 30, ..config() }
}

fn millis(millis: u64) -> Now {
    Now { instant: Instant::from_micros(millis * 1000), wall: WALL }
}

#[test]
fn a_log_that_grows_fast_rolls_without_an_allocation_and_gives_back_what_it_does_not_need() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for second in 0..3 {
        append(&mut log, 3000, now(second));
    }
    assert!(names(&disk).contains(&SPARE.to_owned()), "{:?}", names(&disk));
    let calls = || [Operation::Create, Operation::Allocate].map(|operation| disk.calls(operation));
    let before = calls();
    log.append(valid(3000, WALL), 1, now(3)).expect("rolls");
    assert_eq!(calls(), before);
    assert!(!names(&disk).contains(&SPARE.to_owned()) && log.view().segments().len() == 2);
    flush(&mut log);

    append(&mut log, 3000, now(4));
    assert!(names(&disk).contains(&SPARE.to_owned()));
    for job in log.maintain(now(1000), 0).jobs {
        job.run();
    }
    assert!(!names(&disk).contains(&SPARE.to_owned()), "{:?}", names(&disk));
    append(&mut log, 3000, now(1001));
    assert_eq!(log.log_end(), 6);
}

#[test]
fn a_large_segment_is_not_grown_while_the_next_one_is_at_hand() {
    let disk = sim();
    let limit = 3 * GROWTH_MAX;
    let mut log = open_log(&disk, LogConfig { segment_bytes: limit, initial_segment_bytes: GROWTH_MAX, ..config() });
    let append = |log: &mut Log, numbers: Range<u64>| {
        for number in numbers {
            log.append(valid(1_000_000, WALL), 1, now(number / 20)).expect("appends");
        }
    };
    append(&mut log, 0..60);
    let job = log.prepare().expect("the next file is made ahead");
    let allocations = disk.calls(Operation::Allocate);
    append(&mut log, 60..70);
    assert_eq!(log.view().segments().len(), 1, "the next file is not there yet");
    assert_eq!(disk.calls(Operation::Allocate), allocations + 1, "so this one grows");
    log.prepared(job.run());
    append(&mut log, 70..190);
    assert_eq!(log.view().segments().len(), 2);
}

#[test]
fn a_burst_gets_no_more_than_it_has_written_and_an_idle_log_gives_that_back() {
    let disk = sim();
    let mut log = open_log(&disk, large());
    for at in 0..200 {
        append(&mut log, 100_000, millis(at));
        assert!(unused(&disk, &log) <= 2 * log.size_bytes(), "after {at} ms");
    }
    assert!(disk.calls(Operation::Allocate) < 12, "the steps grow");
    assert!(log.config().open_segments.space_ahead().abs_diff(unused(&disk, &log)) <= 256 << 10);
    assert_eq!(log.upkeep_due(), now(10).instant);
    flush(&mut log);
    rest(&mut log);
    assert!(unused(&disk, &log) <= log.size_bytes() / 50, "{}", unused(&disk, &log));
    assert_eq!(log.config().open_segments.space_ahead(), unused(&disk, &log));
}

#[test]
fn an_idle_log_shrinks_its_segment_after_a_failed_attempt() {
    let disk = sim();
    let mut log = open_log(&disk, large());
    for at in 0..90 {
        append(&mut log, 100_000, millis(at));
    }
    flush(&mut log);
    let before = disk.calls(Operation::Truncate);
    disk.inject(Fault::new(Operation::Truncate, 1));
    rest(&mut log);
    assert!(unused(&disk, &log) <= log.size_bytes() / 50 && disk.calls(Operation::Truncate) == before + 2);
}

#[test]
fn an_idle_log_removes_its_spare_file_after_a_failed_attempt() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for second in 0..3 {
        append(&mut log, 3000, now(second));
    }
    flush(&mut log);
    disk.inject(Fault::new(Operation::Remove, 1).on(SPARE));
    for job in log.upkeep(now(12).instant) {
        job.run();
    }
    assert!(names(&disk).contains(&SPARE.to_owned()));
    assert_eq!(log.upkeep_due(), now(22).instant);
    rest(&mut log);
    assert!(!names(&disk).contains(&SPARE.to_owned()));
}

#[test]
fn a_trickle_of_records_neither_frees_nor_allocates_for_each() {
    let disk = sim();
    let mut log = open_log(&disk, LogConfig { initial_segment_bytes: 64 << 10, ..large() });
    append(&mut log, 1_000_000, now(0));
    flush(&mut log);
    rest(&mut log);
    let calls = || [Operation::Create, Operation::Allocate, Operation::Truncate].map(|operation| disk.calls(operation));
    let before = calls();
    for second in (100..1_000).step_by(30) {
        append(&mut log, 100, now(second));
        flush(&mut log);
        for job in log.upkeep(now(second + 29).instant) {
            job.run();
        }
    }
    assert_eq!(calls(), before);
}

#[test]
fn all_logs_share_one_budget_and_each_gets_a_part() {
    const DISK: u64 = 64 << 20;
    let disk = sim();
    disk.set_capacity(Some(DISK));
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let config = large();
    let open = |number| {
        let partition = TopicPartition::new(TopicId(Uuid::from_u128(1)), number);
        let dir = format!("topics/t-{number}");
        Log::open(&shared, Path::new(&dir), partition, config.clone(), &RecoveryInput::default(), now(0))
    };
    let mut logs: Vec<Log> = (0..4).map(|number| open(number).expect("opens").0).collect();
    for at in 0..100 {
        for log in logs.iter_mut() {
            append(log, 100_000, millis(at));
        }
        let ahead: u64 = logs.iter().map(|log| unused(&disk, log)).sum();
        let records: u64 = logs.iter().map(Log::size_bytes).sum();
        assert!(ahead <= (DISK - records) / 8, "{ahead} bytes ahead after {at} ms");
    }
    assert!(disk.calls(Operation::Allocate) < 100, "no log allocates for each append");
    drop(logs);
    assert_eq!(config.open_segments.space_ahead(), 0);
}

#[test]
fn a_stop_gives_space_back_and_so_does_the_start_after_a_crash() {
    for stops in [true, false] {
        let disk = sim();
        let mut log = open_log(&disk, large());
        for at in 0..90 {
            append(&mut log, 100_000, millis(at));
        }
        flush(&mut log);
        assert!(unused(&disk, &log) > log.size_bytes() / 4);
        if stops {
            log.clean_stop().expect("a job").run();
        } else {
            drop(log);
            let known = RecoveryInput { flushed: Some(90), clean: true, ..RecoveryInput::default() };
            log = open_known(&disk, large(), &known).0;
            rest(&mut log);
        }
        assert!(unused(&disk, &log) <= log.size_bytes() / 50, "{stops}");
    }
}

#[test]
fn a_truncated_log_gives_back_all_but_the_bytes_that_readers_may_hold() {
    let disk = sim();
    let mut log = open_log(&disk, large());
    for at in 0..90 {
        append(&mut log, 100_000, millis(at));
    }
    flush(&mut log);
    let held = log.size_bytes();
    let truncation = log.truncate_to(45).expect("plans");
    log.apply_truncation(truncation).expect("truncates");
    rest(&mut log);
    assert_eq!(log.active.file().expect("opens").len(), held);
}

#[test]
fn a_corrupt_log_keeps_the_records_behind_the_corruption() {
    let disk = sim();
    let mut log = open_log(&disk, large());
    for at in 0..90 {
        append(&mut log, 100_000, millis(at));
    }
    flush(&mut log);
    let file = log.active.file().expect("opens");
    let len = file.len();
    file.zero(log.active.position_of(1)..log.active.position_of(2)).expect("zeroes");
    drop(log);
    let known = RecoveryInput { flushed: Some(90), clean: true, ..RecoveryInput::default() };
    let (mut log, recovery) = open_known(&disk, large(), &known);
    assert!(recovery.corruption.is_some());
    rest(&mut log);
    for job in log.maintain(now(1000), 0).jobs.into_iter().chain(log.clean_stop()) {
        job.run();
    }
    assert_eq!(log.active.file().expect("opens").len(), len);
}
