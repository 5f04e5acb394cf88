//! Tests of single rules. `storage/tests/storage/crash/` mixes the journal with all other work on a log.

mod buffers;
mod full_disk;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use millrace_protocol::HEADER_LEN;
use millrace_types::{DirectoryId, TopicId};
use uuid::Uuid;

use super::*;
use crate::disk::{CrashKind, Fault, FaultPlan, Operation, SimDisk};
use crate::log::tests::{WALL, config, now, valid};
use crate::mutation::{Mutation, assert_noticed};
use crate::{
    CompactionConfig, DataDir, IntegrityResult, JournalError, Log, LogConfig, LogError, NewIdentity, RecoveryInput,
};
use crate::{partition_dir, remove_partition_dir};

const OPTIONS: SharedJournalOptions = SharedJournalOptions {
    max_bytes: 1 << 20,
    least: 32 << 10,
    per_log: 1 << 10,
    max_entry: 2_000,
    buffers: BufferOptions { budget: 1 << 20, largest: 4_096, burst: 0 },
};
/// Each power loss keeps other pages, so a story is checked against several.
const POWER_LOSSES: usize = 20;

fn tp(partition: usize) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(1)), partition as i32)
}

fn segment(partition: usize) -> PathBuf {
    partition_dir(tp(partition)).join("00000000000000000000.log")
}

fn batches(log: &Log) -> Vec<Bytes> {
    let read = |offset| log.view().read(offset, log.log_end(), 1, true).expect("readable").bytes;
    (log.log_start()..log.log_end()).map(read).collect()
}

fn empty_disk() -> SimDisk {
    SimDisk::new(1, FaultPlan { write_back_percent: 0, ..FaultPlan::default() })
}

/// A process with a journal and some logs.
struct Rig {
    disk: SimDisk,
    journal: SharedJournal,
    replayed: Replayed,
    logs: Vec<Log>,
}

impl Rig {
    fn start(disk: SimDisk) -> Result<Self, JournalError> {
        let (journal, replayed) = SharedJournal::open(&(Arc::new(disk.clone()) as _), OPTIONS, 7)?;
        Ok(Self { disk, journal, replayed, logs: Vec::new() })
    }

    fn new(logs: usize) -> Self {
        Self::on(empty_disk(), logs)
    }

    /// Each log has one record in its own file, and the journal has an empty file.
    fn on(disk: SimDisk, logs: usize) -> Self {
        let mut rig = Self::start(disk).unwrap();
        rig.logs = (0..logs).map(|at| rig.open(at).unwrap()).collect();
        rig.write(100).unwrap();
        rig.journal.checkpoint().unwrap();
        rig
    }

    fn open(&self, partition: usize) -> Result<Log, LogError> {
        let config = LogConfig { journal: self.journal.clone(), ..config() };
        let disk = Arc::new(self.disk.clone()) as _;
        let dir = partition_dir(tp(partition));
        Log::open(&disk, &dir, tp(partition), config, &RecoveryInput::default(), now(0)).map(|(log, _)| log)
    }

    /// Appends a record of `bytes` to each log, and flushes all as one group.
    fn write(&mut self, bytes: usize) -> Result<(), DiskError> {
        let append = |log: &mut Log| {
            log.append(valid(bytes, WALL), 1, now(0)).unwrap();
            (log.partition(), log.take_flush().unwrap())
        };
        let works: Vec<_> = self.logs.iter_mut().map(append).collect();
        let group: Vec<_> = works.iter().map(|(partition, work)| (*partition, work)).collect();
        self.journal.flush_group(&group, |files| files.iter().try_for_each(|file| file.flush()))?;
        for (log, (_, work)) in self.logs.iter_mut().zip(works) {
            log.flushed(work.upto);
        }
        Ok(())
    }

    fn files(&self) -> Vec<PathBuf> {
        self.disk
            .list(Path::new(JOURNAL_DIR))
            .unwrap()
            .iter()
            .map(|file| Path::new(JOURNAL_DIR).join(&file.name))
            .collect()
    }

    /// Checks that each log has exactly its present batches after a power loss.
    fn survives(&self) {
        for _ in 0..POWER_LOSSES {
            let next = Self::start(self.disk.crash(CrashKind::Power)).unwrap();
            for log in &self.logs {
                assert_eq!(batches(&next.open(log.partition().partition as usize).unwrap()), batches(log));
            }
        }
    }
}

#[test]
fn merged_flushes_use_the_journal_only_if_it_takes_all_their_bytes() {
    for (sizes, is_journaled) in [([100, 200, 300], true), ([800, 800, 800], false), ([100, 3_000, 100], false)] {
        let mut rig = Rig::new(1);
        let mut waiting = crate::WaitingFlushes::default();
        for bytes in sizes {
            rig.logs[0].append(valid(bytes, WALL), 1, now(0)).unwrap();
            waiting.push(tp(0), rig.logs[0].take_flush().unwrap(), ());
        }
        let [(_, work, ())] = &waiting.take()[..] else { panic!("one flush") };
        assert_eq!((work.upto, work.entry.is_some()), (4, is_journaled), "{sizes:?}");
        rig.journal.flush_group(&[(tp(0), work)], |_| work.run()).unwrap();
        rig.survives();
    }
}

#[test]
fn the_flush_after_a_failed_one_leaves_no_entry() {
    let mut rig = Rig::new(1);
    let works = [3_000, 100].map(|bytes| {
        rig.logs[0].append(valid(bytes, WALL), 1, now(0)).unwrap();
        rig.logs[0].take_flush().unwrap()
    });
    let failed = DiskError::io(&segment(0), "fdatasync", std::io::Error::other("failed"));
    assert!(rig.journal.flush_group(&[(tp(0), &works[0])], |_| Err(failed)).is_err());
    let before = rig.journal.counts();
    rig.journal.flush_group(&[(tp(0), &works[1])], |_| Ok(())).unwrap();
    assert!(works[1].entry.is_some() && rig.journal.counts() == before);
}

#[test]
fn one_flush_makes_small_appends_to_many_logs_durable() {
    let mut rig = Rig::new(50);
    let flushes = rig.disk.calls(Operation::Flush);
    rig.write(100).unwrap();
    assert_eq!(rig.disk.calls(Operation::Flush), flushes + 1);
    rig.survives();
}

#[test]
fn a_large_append_is_written_once() {
    let mut rig = Rig::new(2);
    rig.write(OPTIONS.max_entry).unwrap();
    assert_eq!(rig.journal.counts().0, 0);
    rig.survives();
}

#[test]
fn a_log_uses_no_journal_until_it_may_or_if_it_acknowledges_from_the_page_cache() {
    let mut rig = Rig::new(2);
    rig.logs[0].set_config(LogConfig { is_journaled: false, ..config() });
    rig.logs[1].set_config(LogConfig { flush_messages: 2, ..config() });
    rig.write(100).unwrap();
    assert_eq!(rig.journal.counts().0, 0);
}

#[test]
fn two_files_are_used_again_and_a_clean_stop_removes_them() {
    let mut rig = Rig::new(10);
    let mut names = std::collections::BTreeSet::new();
    while rig.journal.counts().1 < 6 {
        rig.write(1_000).unwrap();
        if rig.journal.is_checkpoint_due() {
            rig.journal.checkpoint().unwrap();
        }
        names.extend(rig.files());
    }
    assert_eq!(names.len(), 2);
    rig.write(100).unwrap();
    rig.journal.close().unwrap();
    assert_eq!(rig.files(), [] as [PathBuf; 0]);
    rig.survives();
}

#[test]
fn groups_are_durable_while_another_thread_runs_checkpoints() {
    let mut rig = Rig::new(4);
    let is_over = AtomicBool::new(false);
    let journal = rig.journal.clone();
    let crashes: Vec<SimDisk> = std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                journal.checkpoint().unwrap();
            }
        });
        let crashes = (0..100).map_while(|_| rig.write(50).ok().map(|()| rig.disk.crash(CrashKind::Power))).collect();
        is_over.store(true, Ordering::Relaxed);
        crashes
    });
    assert_eq!(crashes.len(), 100);
    for (end, disk) in (2..).zip(crashes) {
        let next = Rig::start(disk).unwrap();
        assert_eq!([0, 1, 2, 3].map(|at| next.open(at).unwrap().log_end()), [end; 4]);
    }
}

#[test]
fn a_journal_that_fails_or_has_no_room_fails_no_log() {
    for operation in [Operation::Write, Operation::Flush] {
        let mut rig = Rig::new(3);
        rig.write(100).unwrap();
        let broken = rig.files();
        rig.disk.inject(Fault::new(operation, 1).on("journal/"));
        rig.write(100).unwrap();
        rig.survives();
        rig.disk.inject(Fault::new(Operation::Create, 1).on("journal/").full());
        assert!(rig.journal.is_checkpoint_due());
        rig.journal.checkpoint().unwrap();
        rig.write(100).unwrap();
        assert!(rig.files().is_empty() && !rig.journal.is_checkpoint_due());
        while !rig.journal.is_checkpoint_due() {
            rig.write(1).unwrap();
        }
        rig.journal.checkpoint().unwrap();
        assert!(rig.files().len() == 1 && rig.files() != broken);
    }
}

#[test]
fn a_failed_write_back_stops_one_log_and_keeps_its_entries() {
    let mut rig = Rig::new(2);
    for _ in 0..2 {
        rig.write(1_500).unwrap();
    }
    rig.disk.inject(Fault::new(Operation::Flush, 1).on(&segment(0).to_string_lossy()));
    rig.journal.checkpoint().unwrap();
    assert_eq!([0, 1].map(|at| rig.logs[at].is_poisoned()), [true, false]);
    assert_eq!([0, 1].map(|at| rig.journal.release(tp(at), Offset::MAX).is_ok()), [false, true]);
    assert!(rig.journal.close().is_err());
    assert!(Rig::start(rig.disk.crash(CrashKind::Power)).unwrap().replayed.bytes > 3_000);
    rig.survives();
}

#[test]
fn a_checkpoint_and_a_flush_do_not_hide_a_failure_from_each_other() {
    let mut rig = Rig::new(1);
    rig.write(1_500).unwrap();
    rig.disk.fail_write_back();
    rig.write(OPTIONS.max_entry).unwrap_err();
    rig.journal.checkpoint().unwrap();
    assert!(Rig::start(rig.disk.crash(CrashKind::Power)).unwrap().replayed.bytes > 1_500);

    let mut rig = Rig::new(1);
    rig.write(100).unwrap();
    rig.logs[0].append(valid(OPTIONS.max_entry, WALL), 1, now(0)).unwrap();
    let work = rig.logs[0].take_flush().unwrap();
    rig.disk.fail_write_back();
    rig.journal.checkpoint().unwrap();
    rig.journal.flush_group(&[(tp(0), &work)], |_| work.run()).unwrap_err();
}

#[test]
fn a_log_that_cannot_be_replayed_stays_closed_until_the_next_start() {
    for operation in [Operation::Allocate, Operation::Write, Operation::Flush] {
        let mut rig = Rig::new(2);
        for _ in 0..3 {
            rig.write(1_500).unwrap();
        }
        let disk = rig.disk.crash(CrashKind::Power);
        disk.inject(Fault::new(operation, 1).on(&segment(0).to_string_lossy()));
        let next = Rig::start(disk).unwrap();
        assert!(next.open(0).is_err() && next.open(1).is_ok(), "{operation:?}");
        rig.disk = next.disk;
        rig.survives();
    }
}

/// A journal with three records, of two batches each. Only the journal has them on the disk.
fn journaled(disk: SimDisk) -> (Rig, PathBuf) {
    let mut rig = Rig::on(disk, 2);
    for _ in 0..3 {
        rig.write(10).unwrap();
    }
    let file = rig.files().remove(0);
    (rig, file)
}

/// The length of a record of [`journaled`].
const RECORD: u64 = 264;

/// Starts after a power loss and a flip of the lowest bit at each of `positions`.
fn flipped(
    rig: &Rig,
    file: &Path,
    positions: &[u64],
    flushed: Offset,
) -> Result<(Replayed, [Offset; 2]), JournalError> {
    let disk = rig.disk.crash(CrashKind::Power);
    for at in 0..2 {
        let segment = disk.open(&segment(at), 0).unwrap();
        let kept = batches(&rig.logs[at])[0].len();
        segment.zero(kept as u64..segment.len()).unwrap();
    }
    for position in positions.iter() {
        disk.flip_bit(file, *position, 0).unwrap();
    }
    let known = |_| RecoveryInput { flushed: Some(flushed), ..RecoveryInput::default() };
    let (journal, replayed) = SharedJournal::open_as(&(Arc::new(disk.clone()) as _), OPTIONS, 7, 0, &known)?;
    let next = Rig { disk, journal, replayed: replayed.clone(), logs: Vec::new() };
    Ok((replayed, [0, 1].map(|at| next.open(at).unwrap().log_end())))
}

#[test]
fn any_one_wrong_bit_is_corrected() {
    let (rig, file) = journaled(empty_disk());
    for position in (0..48).chain(4_096..4_096 + 3 * RECORD) {
        let (replayed, ends) = flipped(&rig, &file, &[position], 0).unwrap();
        assert_eq!((replayed.corrupt, ends), (vec![], [4, 4]), "byte {position}");
    }
    assert_eq!(flipped(&rig, &file, &[4_200], 0).unwrap().0.corrected, [(file.clone(), 4_096)]);
    assert!(matches!(flipped(&rig, &file, &[1, 2], 0), Err(JournalError::Corrupt { position: 0, .. })));
}

#[test]
fn a_corrupt_record_is_reported_and_costs_only_its_corrupt_batch() {
    let (rig, file) = journaled(empty_disk());
    let (replayed, ends) = flipped(&rig, &file, &[4_230, 4_231], 0).unwrap();
    assert_eq!((replayed.corrupt, ends), (vec![(file, 4_096)], [1, 4]));
}

#[test]
fn only_flushed_batches_are_taken_from_a_corrupt_last_record() {
    let (rig, file) = journaled(empty_disk());
    let ends = |flushed| flipped(&rig, &file, &[4_230 + 2 * RECORD, 4_231 + 2 * RECORD], flushed).unwrap().1;
    assert_eq!([ends(4), ends(3)], [[3, 4], [3, 3]]);
    for (field, at) in [("tag", 0), ("length", 8)] {
        let at = 4_096 + 2 * RECORD + at;
        assert_eq!(flipped(&rig, &file, &[at, at + 1], 4).unwrap().1, [4, 4], "{field}");
    }
}

#[test]
fn a_corrupt_journal_tells_how_far_the_logs_were_flushed() {
    let open = |disk: &SimDisk| {
        let new = NewIdentity { directory_id: DirectoryId::from_u128(1), cluster_id: "c".to_owned() };
        DataDir::open_on(Arc::new(disk.clone()), new, "boot".to_owned()).unwrap()
    };
    let disk = empty_disk();
    drop(open(&disk));
    let (rig, file) = journaled(disk);
    let options = crate::JournalOptions { create: true, ..crate::JournalOptions::default() };
    let mut wal = open(&rig.disk).open_wal(options.clone(), 1, 0).unwrap();
    wal.write(&[crate::wal::Record::Flushed { tp: tp(0), upto: 1 }]).and_then(|()| wal.flush()).unwrap();
    let disk = rig.disk.crash(CrashKind::Power);
    for position in [4_230, 4_231] {
        disk.flip_bit(&file, position, 0).unwrap();
    }
    let dir = open(&disk);
    dir.examine_journal().unwrap();
    assert_eq!(dir.open_wal(options, 2, 0).unwrap().partition(tp(0)).unwrap().flushed, Some(4));
}

#[test]
fn a_crash_may_tear_the_header_of_a_file_that_is_being_emptied() {
    let (rig, file) = journaled(empty_disk());
    let header = || rig.disk.open(&file, 0).unwrap().copy(0..48).unwrap();
    let old = header();
    rig.journal.checkpoint().unwrap();
    for written in 0..48 {
        let disk = rig.disk.crash(CrashKind::Process);
        disk.open(&file, 0).unwrap().write_at(written as u64, &[&old[written..]]).unwrap();
        let next = Rig::start(disk).unwrap();
        assert!(next.replayed.corrupt.is_empty() && next.open(0).unwrap().log_end() == 4, "{written} bytes");
    }
    assert_ne!(old, header());
}

#[test]
fn only_a_file_of_another_history_is_foreign() {
    let start = |(incarnation, random): (u64, u64)| crate::wal::ProcessStart {
        directory: DirectoryId::from_u128(1),
        incarnation,
        boot_id: "boot".to_owned(),
        nonce: random << u32::BITS | 77,
    };
    let starts = [(5, 0xa), (6, 0xb)].map(start);
    let is_foreign = |writer| {
        let writer = start(writer);
        examine::is_foreign(&examine::file_path(writer.nonce + 3, writer.incarnation), &starts)
    };
    assert_eq!([(5, 0xa), (6, 0xb), (4, 0xc)].map(is_foreign), [false; 3], "known, or before all known starts");
    assert_eq!([(6, 0xc), (7, 0xc)].map(is_foreign), [true; 2]);
}

#[test]
fn earlier_releases_refuse_a_directory_from_its_first_journal_on() {
    let disk = SimDisk::new(1, FaultPlan::default());
    let version = |disk: &SimDisk| {
        let new = NewIdentity { directory_id: DirectoryId::from_u128(1), cluster_id: "c".to_owned() };
        DataDir::open_on(Arc::new(disk.clone()), new, "boot".to_owned()).unwrap().identity().format_version
    };
    assert_eq!(version(&disk), 1);
    let rig = Rig::start(disk).unwrap();
    rig.journal.close().unwrap();
    assert_eq!(version(&rig.disk), 1);
    rig.journal.checkpoint().unwrap();
    assert_eq!(version(&rig.disk.crash(CrashKind::Power)), 3);
}

#[test]
fn a_partition_that_returns_gets_no_records_of_its_earlier_replica() {
    let mut rig = Rig::new(1);
    rig.write(100).unwrap();
    rig.logs.clear();
    remove_partition_dir(&rig.disk, tp(0)).unwrap();
    rig.logs.push(rig.open(0).unwrap());
    rig.write(OPTIONS.max_entry).unwrap();
    rig.survives();
}

/// A log whose first segment is sealed, and has entries.
fn sealed() -> Rig {
    let mut rig = Rig::new(1);
    while rig.logs[0].view().segments().len() < 2 {
        rig.write(1_000).unwrap();
    }
    let log = &mut rig.logs[0];
    log.view().set_high_watermark(log.log_end());
    if let Some(job) = log.prepare() {
        log.prepared(job.run());
    }
    assert!(!rig.journal.is_checkpoint_due());
    rig
}

/// Checks that a start changes no byte of the first segment.
fn is_left_alone(rig: &Rig) {
    let next = Rig::start(rig.disk.crash(CrashKind::Process)).unwrap();
    assert_eq!(next.replayed.bytes, 0);
}

#[test]
fn a_compacted_segment_gets_no_entries() {
    let mut rig = sealed();
    let log = &mut rig.logs[0];
    log.set_config(LogConfig { compaction: Some(CompactionConfig::default()), ..config() });
    let mut swap = log.begin_swap(0..1).unwrap();
    let end = swap.offsets().end;
    for batch in batches(log).iter().take(end as usize) {
        swap.push(batch).unwrap();
    }
    assert!(swap.commit().unwrap());
    is_left_alone(&rig);
}

#[test]
fn a_repaired_segment_gets_no_entries() {
    let mut rig = sealed();
    let good = batches(&rig.logs[0]);
    rig.disk.flip_bit(&segment(0), HEADER_LEN as u64 + 20, 0).unwrap();
    let log = &mut rig.logs[0];
    let IntegrityResult::Checked { corrupt: Some(corrupt), .. } = log.scrub().unwrap().run() else {
        panic!("unnoticed")
    };
    let lent = good[corrupt.from as usize..corrupt.to as usize].concat();
    assert!(matches!(crate::integrity::tests::repair(log, &corrupt, vec![lent.into()]), IntegrityResult::Repaired));
    is_left_alone(&rig);
}

#[test]
fn a_deleted_segment_is_not_held_open() {
    let mut rig = sealed();
    let free = || rig.journal.0.as_ref().unwrap().held.lock().current.is_empty();
    let log = &mut rig.logs[0];
    log.raise_start(log.log_end() - 1, now(0).instant);
    assert!(!free());
    for job in log.tidy(now(100)).jobs {
        job.run();
    }
    assert!(free());
}

#[test]
fn a_broken_rule_of_the_shared_journal_is_noticed() {
    assert_noticed(
        "a_broken_rule_of_the_shared_journal_is_noticed",
        &[
            (Mutation::FlushWithoutBuffer, buffers::a_log_that_flushes_its_own_file_writes_its_buffer),
            (Mutation::ReleaseWithBuffer, buffers::each_end_of_buffering_reaches_the_page_cache),
            (Mutation::SealWithBuffer, buffers::each_end_of_buffering_reaches_the_page_cache),
            (Mutation::KeepBufferWithoutFlushes, buffers::each_end_of_buffering_reaches_the_page_cache),
            (Mutation::DropFailedEntries, a_failed_write_back_stops_one_log_and_keeps_its_entries),
            (Mutation::KeepFailureToItself, a_checkpoint_and_a_flush_do_not_hide_a_failure_from_each_other),
            (Mutation::ReplayForeignFile, only_a_file_of_another_history_is_foreign),
            (Mutation::OpenWithEntries, a_partition_that_returns_gets_no_records_of_its_earlier_replica),
            (Mutation::SwapWithEntries, a_compacted_segment_gets_no_entries),
            (Mutation::RepairWithEntries, a_repaired_segment_gets_no_entries),
            (Mutation::DropCorruptRecord, a_corrupt_record_is_reported_and_costs_only_its_corrupt_batch),
            (Mutation::ForgetJournaledFlushes, a_corrupt_journal_tells_how_far_the_logs_were_flushed),
            (Mutation::SalvageUnflushed, only_flushed_batches_are_taken_from_a_corrupt_last_record),
            (Mutation::RefuseTornHeader, a_crash_may_tear_the_header_of_a_file_that_is_being_emptied),
        ],
    );
}
