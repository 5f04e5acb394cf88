//! The note of the committed offset, and the copy of records that are set aside (rule R23).

use super::*;
use crate::layout::{SET_ASIDE_DIR, SetAside};

/// A log of six flushed batches in several segments.
fn written(disk: &SimDisk) -> Log {
    let mut log = open_log(disk, config());
    for _ in 0..6 {
        log.append(valid(3_000, WALL), 1, now(0)).expect("appends");
    }
    flush(&mut log);
    log
}

#[test]
fn the_committed_offset_survives_the_process_while_the_log_has_its_records() {
    let disk = sim();
    written(&disk).note_committed(4);
    let disk = disk.crash(CrashKind::Process);
    let mut log = open_log(&disk, config());
    assert_eq!(log.known_committed(), 4);
    let truncation = log.truncate_to(2).expect("planned");
    log.apply_truncation(truncation).expect("truncated");
    for _ in 0..3 {
        log.append(valid(10, WALL), 2, now(0)).expect("appends");
    }
    assert_eq!((log.known_committed(), open_log(&disk, config()).known_committed()), (2, 0));
}

#[test]
fn the_committed_offset_survives_a_truncation_into_an_earlier_epoch() {
    let disk = sim();
    let mut log = written(&disk);
    let end = log.log_end();
    log.append(valid(10, WALL), 2, now(0)).expect("appends");
    log.note_committed(log.log_end());
    let truncation = log.truncate_to(end).expect("planned");
    log.apply_truncation(truncation).expect("truncated");
    assert_eq!(open_log(&disk.crash(CrashKind::Process), config()).known_committed(), end);
}

#[test]
fn records_that_are_set_aside_survive_a_power_loss() {
    let disk = sim();
    let log = written(&disk);
    let job = log.set_aside(1);
    for _ in 0..2 {
        job.run().expect("copied");
    }
    let read = |offset| log.view().read(offset, offset + 1, 1, true).expect("read").bytes;
    let batches: Vec<Bytes> = (1..6).map(read).collect();
    for after in (0..10).map(|_| disk.crash(CrashKind::Power)) {
        assert_eq!(SetAside::list(&after).expect("listed"), [job.records]);
        let file = after.open(&Path::new(SET_ASIDE_DIR).join(job.records.file_name()), 0).expect("opens");
        assert!(file.copy(0..file.len()).expect("read") == batches.concat());
    }
}

#[test]
fn a_broken_rule_of_committed_records_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_committed_records_is_noticed",
        &[
            (Mutation::ForgetCommitted, the_committed_offset_survives_the_process_while_the_log_has_its_records),
            (Mutation::SetAsideNotDurable, records_that_are_set_aside_survive_a_power_loss),
        ],
    );
}
