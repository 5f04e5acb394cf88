//! The swap of segments under crashes, disk errors, a full disk and other changes of the log.

use millrace_types::TransactionOutcome::Abort;

use super::rig::{By, DELAY, Rig};
use crate::disk::{CrashKind, Disk, Fault, Operation};
use crate::mutation::{Mutation, assert_noticed};
use crate::wal::{HardState, Record};

const COMPACTED: &str = "c=1|-|header|b=2|marker|a=3|e=1";

/// A log whose next pass merges three segments, removes a tombstone and rewrites an aborted transaction.
fn prepared(seed: u64) -> Rig {
    let mut rig = Rig::new(seed);
    rig.configure(|config, _| config.segment_bytes = 2000);
    rig.segment("a=1 b=1 c=1|d=1|d|a=2");
    rig.pass();
    rig.append(By::Transactional(7), "c=2");
    rig.segment("b=2");
    rig.end_transaction(7, Abort);
    rig.segment("a=3");
    rig.append(By::Anonymous, "e=1");
    rig.flush();
    rig.log.view().set_high_watermark(rig.log.log_end());
    rig.wall += DELAY;
    rig
}

/// Asserts that a reopened log is whole, and that another pass completes its compaction.
fn check_recovered(mut rig: Rig, before: &str) {
    assert!([before, COMPACTED].contains(&rig.shape().as_str()), "{}", rig.shape());
    assert!(rig.files().iter().all(|name| !name.contains("tmp") && name != "exchange"), "{:?}", rig.files());
    rig.check();
    rig.pass();
    assert_eq!(rig.shape(), COMPACTED);
    rig.crashed(CrashKind::Power).check();
}

#[test]
fn a_crash_at_any_point_leaves_the_old_segments_or_the_new_one() {
    for changes in 0.. {
        let mut rig = prepared(changes);
        let before = rig.shape();
        rig.disk.set_power_off_after(Some(changes));
        let is_complete = rig.pass().is_some_and(|end| end.backlog.is_some());
        check_recovered(rig.crashed(CrashKind::Process), &before);
        for _ in 0..6 {
            check_recovered(rig.crashed(CrashKind::Power), &before);
        }
        if is_complete {
            assert!(changes > 20, "{changes}");
            return assert_eq!(rig.crashed(CrashKind::Power).shape(), COMPACTED);
        }
    }
}

#[test]
fn a_crash_during_the_recovery_of_a_swap_loses_nothing() {
    let mut rig = prepared(1);
    let before = rig.shape();
    rig.disk.inject(Fault::new(Operation::Rename, 1).on(".log"));
    rig.pass();
    assert!(rig.log.is_poisoned() && rig.files().contains(&"exchange".to_owned()));
    assert_eq!(rig.shape(), before, "readers keep the old segments");
    let interrupted = rig.disk.clone();
    for changes in 0..16 {
        rig.disk = interrupted.crash(CrashKind::Process);
        rig.disk.set_power_off_after(Some(changes));
        let disk = std::sync::Arc::new(rig.disk.clone()) as _;
        let home = rig.log.config().home(&disk, super::rig::DIR.as_ref(), rig.log.partition());
        drop(crate::swap::finish_interrupted(&home, rig.log.compaction_state(), 0));
        for _ in 0..3 {
            check_recovered(rig.crashed(CrashKind::Power), COMPACTED);
        }
    }
}

#[test]
fn a_swap_is_finished_at_any_point_although_its_note_is_corrupt() {
    let note = std::path::Path::new(super::rig::DIR).join("exchange");
    let mut corrupted = 0;
    for changes in 0..80 {
        let mut rig = prepared(changes);
        rig.disk.set_power_off_after(Some(changes));
        rig.pass();
        rig.disk = rig.disk.crash(CrashKind::Power);
        if rig.disk.flip_bit(&note, 20, 0).is_ok() {
            check_recovered(rig.crashed(CrashKind::Power), COMPACTED);
            corrupted += 1;
        }
    }
    assert!(corrupted > 3, "{corrupted}");
}

#[test]
fn a_swap_loses_nothing_at_any_point_although_its_note_is_lost() {
    let note = std::path::Path::new(super::rig::DIR).join("exchange");
    let mut lost = 0;
    for changes in 0..80 {
        let mut rig = prepared(changes);
        let before = rig.shape();
        rig.disk.set_power_off_after(Some(changes));
        rig.pass();
        let interrupted = rig.disk.clone();
        for kind in [CrashKind::Process].into_iter().chain([CrashKind::Power; 12]) {
            rig.disk = interrupted.crash(kind);
            if rig.disk.remove_file(&note).is_ok() {
                check_recovered(rig.crashed(CrashKind::Process), &before);
                lost += 1;
            }
        }
    }
    assert!(lost > 30, "{lost}");
}

#[test]
fn a_reopening_finishes_a_swap_whose_note_is_lost() {
    let mut rig = prepared(1);
    rig.disk.inject(Fault::new(Operation::Rename, 1).on(".index"));
    rig.pass();
    rig.disk.remove_file(&std::path::Path::new(super::rig::DIR).join("exchange")).unwrap();
    let mut stored = HardState::default();
    let tp = rig.log.partition();
    stored.apply(&Record::Vote { tp, epoch: 1, voted_for: None });
    stored.apply(&Record::Epoch { tp, epoch: 1, start: 0 });
    stored.apply(&Record::Compacted { tp, state: rig.known.compacted });
    let now = rig.now();
    let done = rig.log.reopen_job(&stored, now).run();
    let recovery = rig.log.finish_reopening(done, now).unwrap();
    assert!(recovery.corruption.is_none() && recovery.corrupt_segments.is_empty(), "{recovery:?}");
    assert_eq!(rig.shape(), COMPACTED);
}

#[test]
fn any_failed_disk_call_leaves_the_log_readable() {
    use Operation::{Create, Flush, List, Open, Read, Remove, Rename, SyncDir, Write};
    for operation in [Create, Open, List, Rename, Remove, SyncDir, Write, Read, Flush] {
        for nth in 1..=4 {
            let mut rig = prepared(nth);
            let before = rig.shape();
            let calls = rig.disk.calls(operation);
            rig.disk.inject(Fault::new(operation, nth));
            rig.pass();
            if rig.disk.calls(operation) >= calls + nth {
                rig.check();
            }
            check_recovered(rig.crashed(CrashKind::Power), &before);
        }
    }
}

#[test]
fn a_swap_that_a_truncation_has_overtaken_is_thrown_away() {
    let mut rig = Rig::new(1);
    rig.segment("a=1|b=1|a=2");
    rig.pass_with(|rig| {
        if rig.log.compaction_state().compared > 0 && rig.log.log_end() == 3 {
            rig.log.view().set_high_watermark(2);
            let truncation = rig.log.truncate_to(2).unwrap();
            rig.log.apply_truncation(truncation).unwrap();
            rig.history.pop();
        }
    });
    assert!(!rig.log.is_poisoned() && rig.log.integrity().cleaner().stats().failures == 0);
    assert_eq!((rig.shape().as_str(), rig.log.compaction_state().cleaned), ("a=1|b=1", 0));
}

#[test]
fn a_swap_of_a_deleted_segment_is_thrown_away() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| config.file_delete_delay_ms = 0);
    rig.segment("a=1");
    rig.segment("a=2|b=1");
    rig.pass_with(|rig| {
        if rig.log.compaction_state().compared > 0 {
            rig.log.raise_start(1, rig.now().instant);
            rig.known.log_start = Some(1);
        }
    });
    for job in rig.log.tidy(rig.now()).jobs {
        job.run();
    }
    assert_eq!(rig.crashed(CrashKind::Power).shape(), "a=2|b=1");
}

#[test]
fn without_space_for_one_segment_the_others_are_compacted_and_tombstones_wait() {
    let mut rig = Rig::new(1);
    rig.configure(|config, _| config.segment_bytes = 20_000);
    let value = "x".repeat(15_000);
    rig.segment(&format!("a=1|large={value}"));
    rig.segment(&format!("b={}|a|b=2", &value[..8000]));
    rig.disk.set_capacity(Some(1 << 30));
    let space = rig.disk.space().unwrap();
    rig.disk.set_capacity(Some(space.total - space.free + 24_000));
    rig.pass();
    assert_eq!(rig.shape(), format!("a=1|large={value}|-|a|b=2"));
    let state = rig.log.compaction_state();
    assert_eq!((state.cleaned, state.horizon, rig.log.is_poisoned()), (0, None, false));
    assert!(rig.is_due() && rig.files().iter().all(|name| !name.contains(".log.")));
    rig.disk.set_capacity(None);
    rig.pass();
    assert_eq!(rig.shape(), format!("-|large={value}|-|a|b=2"));
}

#[test]
fn every_broken_rule_of_a_swap_is_noticed() {
    assert_noticed(
        "every_broken_rule_of_a_swap_is_noticed",
        &[
            (Mutation::SwapNotFlushed, a_crash_at_any_point_leaves_the_old_segments_or_the_new_one),
            (Mutation::NoSwapNote, a_crash_during_the_recovery_of_a_swap_loses_nothing),
            (Mutation::SwapInAnyOrder, a_swap_loses_nothing_at_any_point_although_its_note_is_lost),
            (Mutation::SwapTooLate, a_swap_that_a_truncation_has_overtaken_is_thrown_away),
            (Mutation::SwapTakesAllSpace, without_space_for_one_segment_the_others_are_compacted_and_tombstones_wait),
        ],
    );
}
