//! The deletion of old records, by retention and by `DeleteRecords`.

use super::*;
use crate::mutation::{Mutation, assert_noticed};

#[test]
fn retention_by_size_and_time_deletes_whole_segments_below_the_high_watermark() {
    for by_time in [false, true] {
        let disk = sim();
        let retention_bytes = if by_time { -1 } else { 6000 };
        let mut log = open_log(&disk, LogConfig { retention_bytes, ..config() });
        for _ in 0..9 {
            log.append(valid(3000, WALL), 1, now(0)).expect("appends");
        }
        if by_time {
            log.set_config(LogConfig { retention_ms: 5000, ..config() });
        }
        assert!(log.maintain(now(6), 2).start.is_none(), "nothing is committed");
        let integrity = log.maintain(now(6), log.log_end());
        let start = if by_time { 9 } else { 6 };
        assert!(
            matches!(integrity.start, Some((to, wal::Record::LogStart { offset, .. })) if to == start && offset == start)
        );
        assert_eq!(log.log_start(), 0, "until that is durable");
        log.raise_start(start, now(6).instant);
        assert_eq!(log.log_start(), start);
        let tidied = log.tidy(now(6));
        assert!(
            integrity.jobs.is_empty() && tidied.jobs.is_empty() && tidied.next.is_some(),
            "files are removed after the delay"
        );
        let due = log.maintain(now(70), log.log_end());
        assert_eq!(due.jobs.len(), 1, "one for all segments");
        for job in due.jobs {
            job.run();
        }
        let kept = [format!("{start:020}.log"), format!("{start:020}.snapshot")];
        assert_eq!(names(&disk), kept[usize::from(by_time)..]);
        assert_eq!(log.append(valid(10, WALL), 1, now(70)).expect("appends").base_offset, 9);
    }
}

#[test]
fn an_active_segment_whose_records_were_deleted_is_removed() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    log.view().set_high_watermark(1);
    assert_eq!(log.delete_records(-1).expect("moves").0, 1);
    log.raise_start(1, now(0).instant);
    assert_eq!(names(&disk), ["00000000000000000000.log"], "it is still active");
    assert!(log.maintain(now(6), 1).start.is_none(), "the log starts there already");
    let due = log.maintain(now(70), 1);
    assert_eq!(due.jobs.len(), 1);
    for job in due.jobs {
        job.run();
    }
    assert_eq!(names(&disk), ["00000000000000000001.snapshot"]);
    assert_eq!(log.append(valid(10, WALL), 1, now(70)).expect("appends").base_offset, 1);
}

#[test]
fn delete_records_stops_at_the_high_watermark() {
    let mut log = open_log(&sim(), config());
    for _ in 0..5 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    }
    log.view().set_high_watermark(4);
    assert!(matches!(log.delete_records(5), Err(LogError::OutOfRange { end: 4, .. })));
    assert!(matches!(log.delete_records(-2), Err(LogError::OutOfRange { .. })));
    let (low, record) = log.delete_records(2).expect("moves");
    assert_eq!(low, 2);
    assert!(matches!(record, Some(wal::Record::LogStart { offset: 2, .. })));
    assert_eq!(log.log_start(), 0, "until that is durable");
    log.raise_start(2, now(0).instant);
    assert_eq!(log.delete_records(1).expect("no effect"), (2, None));
    log.raise_start(1, now(0).instant);
    assert_eq!(log.log_start(), 2, "it never moves down");
    assert_eq!(log.delete_records(-1).expect("moves").0, 4);
    log.raise_start(4, now(0).instant);
    assert!(matches!(log.view().read(3, 5, 1000, true), Err(ReadError::OutOfRange { start: 4, end: 5 })));
}

#[test]
fn on_a_full_disk_uploaded_segments_can_go_up_to_an_earlier_snapshot() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for _ in 0..10 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    }
    let secure = |offset, capacity| {
        disk.set_capacity(capacity);
        log.snapshot_at(offset).secure().ok()
    };
    assert_eq!(secure(9, Some(0)), None);
    assert_eq!(secure(3, None), Some(3));
    assert_eq!(secure(9, Some(0)), Some(3));
    assert_eq!(secure(9, None), Some(9));
}

#[test]
fn a_tiered_log_keeps_its_producers_if_either_snapshot_at_its_local_start_is_damaged() {
    type Damage = fn(&SimDisk, &Path) -> Result<(), crate::DiskError>;
    let damages: [Damage; 4] = [
        |disk, path| disk.flip_bit(path, 30, 1),
        |disk, path| disk.open(path, 0)?.zero(0..40),
        |disk, path| disk.open(path, 0)?.truncate(40),
        |disk, path| disk.remove_file(path),
    ];
    let leader = sim();
    let follower = sim();
    let mut log = open_log(&leader, config());
    let batch = BatchBuilder::new(WALL, Codec::None).producer(7, 0, 0).push(None, Some(b"v")).build().expect("builds");
    log.append(ValidBatches::check(batch, &BatchLimits::default(), WALL).expect("valid"), 1, now(0)).expect("appends");
    log.seal(now(0));
    log.append(valid(10, WALL), 1, now(0)).expect("appends");
    log.snapshot_at(1).secure().expect("is durable");
    let snapshot = log.snapshot_at(1).read().expect("is intact");
    open_log(&follower, config()).store_tail(1, snapshot.clone()).run().expect("is durable");
    assert!([&leader, &follower].iter().all(|disk| names(disk).contains(&"start-snapshot".to_owned())));
    let tier = crate::wal::TierState { local_start: 1, ..Default::default() };
    let known = RecoveryInput { tier, clean: true, ..RecoveryInput::default() };
    for (disk, damage) in [&leader, &follower].into_iter().flat_map(|disk| damages.map(|damage| (disk, damage))) {
        for name in ["00000000000000000001.snapshot", "start-snapshot"] {
            let running = open_known(disk, config(), &known).0;
            damage(disk, &Path::new(DIR).join(name)).expect("exists");
            assert_eq!(running.snapshot_at(1).read().expect("is intact"), snapshot, "{name}");
            assert_eq!(open_known(disk, config(), &known).0.producers().count(), 1, "{name}");
        }
    }
}

#[test]
fn a_missing_copy_of_the_snapshot_is_noticed() {
    assert_noticed(
        "a_missing_copy_of_the_snapshot_is_noticed",
        &[(
            Mutation::SingleStartSnapshot,
            a_tiered_log_keeps_its_producers_if_either_snapshot_at_its_local_start_is_damaged,
        )],
    );
}

#[test]
fn the_copy_and_the_notes_of_the_start_are_written_once_the_disk_has_space() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for _ in 0..4 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    }
    if let Some(job) = log.prepare() {
        log.prepared(job.run());
    }
    disk.set_capacity(Some(0));
    log.snapshot_at(3).secure().expect("exists");
    log.raise_start(3, now(0).instant);
    log.note_start();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let written = || {
        let copy = crate::producer_state::read_start_snapshot(&shared, Path::new(DIR)).expect("reads");
        (copy.is_some(), crate::segment::offset_notes::NotedStart::read(&shared, Path::new(DIR)).is_some())
    };
    assert_eq!(written(), (false, false));
    disk.set_capacity(None);
    for job in log.tidy(now(5)).jobs {
        job.run();
    }
    assert_eq!(written(), (true, true));
}

#[test]
fn the_note_of_the_log_start_is_flushed_only_when_it_falls() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    let flushes = [5, 9, 2, 3].map(|start| {
        let reset = log.reset_to(start, None).expect("plans");
        log.apply_truncation(reset).expect("resets");
        let before = disk.calls(crate::disk::Operation::Flush);
        log.note_start();
        disk.calls(crate::disk::Operation::Flush) - before
    });
    assert_eq!(flushes, [0, 0, 1, 0]);
}

#[test]
fn the_file_committed_keeps_the_only_length_that_release_0_1_3_reads() {
    let disk = sim();
    let mut log = open_log(&disk, config());
    for _ in 0..4 {
        log.append(valid(3000, WALL), 1, now(0)).expect("appends");
    }
    log.note_committed(4);
    log.raise_start(3, now(0).instant);
    log.note_start();
    let lens = ["committed", "starts"].map(|name| disk.open(&Path::new(DIR).join(name), 0).expect("exists").len());
    assert_eq!(lens, [16, 32]);
}
