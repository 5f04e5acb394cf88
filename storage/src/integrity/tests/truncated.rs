//! Truncation of a corrupt log.

use super::*;

#[test]
fn corrupt_records_below_a_truncation_stay_quarantined() {
    let (disk, mut log) = written();
    let (base, _, offsets) = second(&disk, &log);
    disk.flip_bit(&path(base), 100, 1).unwrap();
    let corrupt = scrub(&mut log).unwrap();
    let repair = log.begin_repair(&corrupt).unwrap();
    let truncation = log.truncate_to(offsets.end - 2).unwrap();
    log.apply_truncation(truncation).unwrap();
    assert!(repair.is_late() && log.is_active(&corrupt));
    assert_eq!(log.remaining(&corrupt), Some(corrupt.from..corrupt.to));
    let refused = log.view().read(corrupt.from, corrupt.to, 1 << 20, true);
    assert!(matches!(refused, Err(ReadError::Quarantined { .. })));
    assert!(log.may_come_from_disk(corrupt.to), "the remaining records may come from the disk");
    log.release(corrupt.from..corrupt.to);
    assert_eq!(log.view().quarantined(), []);
}

#[test]
fn a_truncation_fails_if_corruption_hides_its_position() {
    let (disk, mut log) = written();
    let (base, _, offsets) = second(&disk, &log);
    // Corrupt the length field of the first batch.
    disk.flip_bit(&path(base), 9, 6).unwrap();
    let refused = log.truncate_to(offsets.end - 2).and_then(|truncation| log.apply_truncation(truncation));
    assert!(refused.is_err() && log.is_poisoned(), "{refused:?}");
    assert!(contents(&disk, base)[200..].iter().any(|byte| *byte != 0), "nothing is zeroed");
    // The next startup finds the unfinished truncation in the write-ahead log. It must report the corrupt batch, which
    // lies below the truncation offset, and end the log there.
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let to = offsets.end - 2;
    let known = RecoveryInput { flushed: Some(to), truncating: Some((to, 2)), clean: true, ..RecoveryInput::default() };
    let (log, recovery) = Log::open(&shared, Path::new(DIR), tp(), config(), &known, now()).unwrap();
    assert_eq!((log.log_end(), recovery.corruption.map(|corruption| corruption.offset)), (base, Some(base)));
}

#[test]
fn a_truncation_to_the_start_of_a_corrupt_segment_does_not_read_it() {
    let (disk, mut log) = written();
    let (base, _, offsets) = second(&disk, &log);
    disk.open(&path(base), 0).unwrap().truncate(10).unwrap();
    let truncation = log.truncate_to(offsets.end).unwrap();
    log.apply_truncation(truncation).unwrap();
    let truncation = log.truncate_to(base).unwrap();
    log.apply_truncation(truncation).unwrap();
    assert_eq!(log.log_end(), base);
    log.append_replicated(&batch(base, 1), now()).unwrap();
    assert_eq!(log.view().read(base, base + 2, 1 << 20, true).unwrap().next, base + 2);
}
