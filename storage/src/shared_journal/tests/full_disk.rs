//! A replay that must grow its segments, on a disk that another program has filled.

use super::*;
use crate::disk::reserve::tests::Guarded;

/// Returns the disk of two logs whose last records are only in the journal, and their batches.
fn lost_growth() -> (Guarded, Vec<Vec<Bytes>>) {
    let mut rig = Rig::on(Guarded::new(1).sim, 2);
    for _ in 0..5 {
        rig.write(1_500).unwrap();
    }
    let next = Guarded::starting(rig.disk.crash(CrashKind::Power));
    for at in 0..2 {
        next.sim.open(&segment(at), 0).unwrap().truncate(4_096).unwrap();
    }
    (next, rig.logs.iter().map(batches).collect())
}

#[test]
fn the_replay_grows_segments_from_the_reserve() {
    let (guarded, expected) = lost_growth();
    guarded.fill();
    let (journal, replayed) = SharedJournal::open(&guarded.disk, OPTIONS, 8).unwrap();
    let rig = Rig { disk: guarded.sim, journal, replayed, logs: Vec::new() };
    assert_eq!([0, 1].map(|at| batches(&rig.open(at).unwrap())), expected[..]);
}

#[test]
fn without_any_space_the_start_goes_on_and_the_logs_wait() {
    let (guarded, expected) = lost_growth();
    guarded.fill();
    let rig = Rig::start(guarded.sim).unwrap();
    assert_eq!(rig.journal.failed(), [tp(0), tp(1)]);
    assert!(matches!(rig.open(1), Err(LogError::Disk(error)) if error.is_full()));
    assert!(rig.open(2).is_ok() && rig.journal.close().is_err());

    // Each further start finds the entries too.
    let mut rig = Rig::start(rig.disk.crash(CrashKind::Power)).unwrap();
    remove_partition_dir(&rig.disk, tp(0)).unwrap();
    rig.disk.remove_file(Path::new("filler")).unwrap();
    rig.logs = vec![rig.open(1).unwrap()];
    assert_eq!(batches(&rig.logs[0]), expected[1]);
    assert!(rig.files().is_empty() && rig.journal.failed().is_empty());
    rig.survives();
}

#[test]
fn without_descriptors_the_logs_wait_too() {
    let (guarded, expected) = lost_growth();
    for _ in 0..100 {
        guarded.sim.inject(Fault::new(Operation::Open, 1).on(".log").without_descriptors());
    }
    let rig = Rig::start(guarded.sim).unwrap();
    assert!(matches!(rig.open(1), Err(LogError::Disk(error)) if error.is_shortage()));
    rig.disk.withdraw(Operation::Open);
    assert_eq!([0, 1].map(|at| batches(&rig.open(at).unwrap())), expected[..]);
    assert!(rig.files().is_empty() && rig.journal.failed().is_empty());
}

#[test]
fn a_segment_that_cannot_be_opened_delays_only_its_log_and_needs_no_restart() {
    let (guarded, expected) = lost_growth();
    let fault = Fault::new(Operation::Open, 1).on(&segment(0).to_string_lossy());
    for _ in 0..100 {
        guarded.sim.inject(fault.clone());
    }
    let (journal, replayed) = SharedJournal::open(&(Arc::new(guarded.sim.clone()) as _), OPTIONS, 100).unwrap();
    let rig = Rig { disk: guarded.sim, journal, replayed, logs: Vec::new() };
    assert!(crate::Failure::new(crate::Activity::Opening, rig.open(0).unwrap_err()).is_passing());
    assert_eq!(batches(&rig.open(1).unwrap()), expected[1]);
    rig.disk.withdraw(Operation::Open);
    let restarted = Rig::start(rig.disk.crash(CrashKind::Power)).unwrap();
    for one in [rig, restarted] {
        assert_eq!(batches(&one.open(0).unwrap()), expected[0]);
        assert!(one.files().is_empty() && one.journal.failed().is_empty());
    }
}

#[test]
fn a_log_that_opens_before_its_replay_is_noticed() {
    let scenario = without_any_space_the_start_goes_on_and_the_logs_wait;
    assert_noticed("a_log_that_opens_before_its_replay_is_noticed", &[(Mutation::OpenBeforeReplay, scenario)]);
}
