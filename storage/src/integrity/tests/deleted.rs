//! Corruption around the log start offset: other replicas need not have the deleted records.

use super::*;
use crate::check::{Severity, check_log};

/// Repairs a zeroed segment whose first `deleted` records are below the log start offset, so no other replica has them.
///
/// If `by_start` is set, recovery detects the corruption; otherwise the scrub does. With `in_pieces`, the good records
/// arrive in two parts.
fn repaired_from(deleted: Offset, by_start: bool, in_pieces: bool) {
    let (disk, mut log) = written();
    let (base, good, offsets) = second(&disk, &log);
    let start = base + deleted;
    log.raise_start(start, now().instant);
    disk.open(&path(base), 0).unwrap().zero(0..good.len() as u64).unwrap();
    let known = RecoveryInput { flushed: Some(40), log_start: Some(start), ..RecoveryInput::default() };
    let reopened = |disk: &SimDisk| {
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        Log::open(&shared, Path::new(DIR), tp(), config(), &known, now()).unwrap()
    };
    let corrupt = if by_start {
        let (again, recovery) = reopened(&disk);
        log = again;
        let quarantined = &recovery.corrupt_segments[0];
        let SegmentCheck::Ready(job) = log.check_from(quarantined.offset, None, now()) else {
            panic!("the log holds it")
        };
        let IntegrityResult::Checked { corrupt, .. } = job.run() else { panic!("a check") };
        log.release(quarantined.offset..quarantined.flushed);
        corrupt
    } else {
        scrub(&mut log)
    };
    let corrupt = corrupt.expect("zeros are corruption");
    assert_eq!(log.begin_repair(&corrupt).unwrap().begins(), (0, start));
    let size = batch(0, 0).len();
    let left = good.slice(size * usize::try_from(deleted / 2).unwrap()..);
    let pieces =
        if in_pieces && left.len() > size { vec![left.slice(..size), left.slice(size..)] } else { vec![left.clone()] };
    let done = repair(&log, &corrupt, pieces);
    assert!(matches!(done, IntegrityResult::Repaired), "{done:?}");
    assert_eq!(contents(&disk, base).slice(good.len() - left.len()..), left, "the records are at their old position");
    let is_whole = |log: &mut Log| {
        assert_eq!((scrub(log), log.view().quarantined()), (None, Vec::new()));
        log.view().set_high_watermark(40);
        let read = log.view().read(start, offsets.end, 1 << 20, true).unwrap();
        assert_eq!((read.first, read.next, read.bytes), (start - deleted % 2, offsets.end, left.clone()));
        let repair_data = IntegrityJob::read_for_repair(1, log.view(), base, offsets.end).run();
        let is_deleted = deleted > 1;
        assert!(
            matches!(repair_data, IntegrityResult::RepairData { records, .. } if records.is_empty() == is_deleted),
            "an empty batch stays"
        );
    };
    is_whole(&mut log);
    drop(log);
    // After a power loss the repaired log shows no corruption, whether or not the segment still has its index file.
    for index_file in [true, false] {
        let disk = disk.crash(CrashKind::Power);
        if index_file {
            let shared: Arc<dyn Disk> = Arc::new(disk.clone());
            let check = check_log(&shared, Path::new(DIR), tp(), &config(), &known, now()).unwrap();
            assert!(
                check.findings.iter().all(|finding| finding.severity != Severity::Corruption),
                "{:?}",
                check.findings
            );
        } else {
            disk.remove_file(&path(base).with_extension("index")).unwrap();
        }
        let (mut log, recovery) = reopened(&disk);
        assert!(recovery.corruption.is_none() && recovery.corrupt_segments.is_empty(), "{recovery:?}");
        assert_eq!((log.log_start(), log.log_end()), (start, 40));
        is_whole(&mut log);
        // The repaired segment can also be truncated.
        let truncation = log.truncate_to(offsets.end - 2).unwrap();
        log.apply_truncation(truncation).unwrap();
        assert!(!log.is_poisoned());
    }
}

#[test]
fn deleted_records_need_not_be_repaired() {
    for deleted in 1..=7 {
        for by_start in [false, true] {
            for in_pieces in [false, true] {
                repaired_from(deleted, by_start, in_pieces);
            }
        }
    }
}
