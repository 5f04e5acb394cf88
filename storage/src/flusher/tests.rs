//! Tests the storage threads: grouping, ordering, failures, queue limits, and that a completed job is durable.

mod full_disk;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use crossbeam_channel::{Receiver, Sender, bounded};
use millrace_types::{DirectoryId, Offset, TopicId, TopicPartition};
use smallvec::smallvec;
use uuid::Uuid;

use super::threads::{BACKGROUND_THREADS, start_helpers};
use super::*;
use crate::disk::{CrashKind, Disk, DiskError, Fault, FaultPlan, File, FileRef, Operation, RealDisk, SimDisk};
use crate::flush_work::FlushWork;
use crate::journal::JournalOptions;
use crate::wal::{self, NewStart, Wal};

/// A test fails, instead of hanging, if a thread has not begun its work after this time.
const PATIENCE: Duration = Duration::from_secs(60);

/// A file whose `flush` and `write_back` signal `began` and then block until the test sends on `go`.
#[derive(Debug)]
struct Gated {
    inner: FileRef,
    began: Sender<()>,
    go: Receiver<()>,
}

impl File for Gated {
    fn path(&self) -> &Path {
        self.inner.path()
    }
    fn len(&self) -> u64 {
        self.inner.len()
    }
    fn allocate(&self, len: u64) -> Result<(), DiskError> {
        self.inner.allocate(len)
    }
    fn write_at(&self, pos: u64, parts: &[&[u8]]) -> Result<(), DiskError> {
        self.inner.write_at(pos, parts)
    }
    fn read(&self, pos: u64, len: usize) -> Result<Bytes, DiskError> {
        self.inner.read(pos, len)
    }
    fn zero(&self, range: Range<u64>) -> Result<(), DiskError> {
        self.inner.zero(range)
    }
    fn truncate(&self, len: u64) -> Result<(), DiskError> {
        self.inner.truncate(len)
    }
    fn flush(&self) -> Result<(), DiskError> {
        self.began.send(()).unwrap();
        self.go.recv().unwrap();
        self.inner.flush()
    }
    fn write_back(&self, _: Range<u64>) {
        self.began.send(()).unwrap();
        self.go.recv().unwrap();
    }
    fn warm(&self, range: Range<u64>) -> Result<(), DiskError> {
        self.inner.warm(range)
    }
    fn is_resident(&self, range: Range<u64>) -> bool {
        self.inner.is_resident(range)
    }
}

fn tp(partition: i32) -> TopicPartition {
    TopicPartition::new(TopicId(Uuid::from_u128(7)), partition)
}

fn open(disk: &SimDisk) -> Wal {
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let start = NewStart { directory: DirectoryId(Uuid::from_u128(1)), boot_id: "boot".into(), nonce: 1 };
    let options = JournalOptions { room: 64 << 10, reserve: 16 << 10, ..JournalOptions::default() };
    Wal::open(&disk, Path::new("qstate"), options, start).unwrap()
}

/// Test fixture: storage threads on a simulated disk, and a queue of job results.
struct Stage {
    disk: SimDisk,
    handle: StorageHandle,
    report: Sender<(i32, Result<(), DiskError>)>,
    outcomes: Receiver<(i32, Result<(), DiskError>)>,
    began: Receiver<()>,
    go: Sender<()>,
    gate: (Sender<()>, Receiver<()>),
}

impl Stage {
    fn new(options: StorageOptions) -> Self {
        let disk = SimDisk::new(1, FaultPlan::default());
        let threads = StorageThreads::start(options, open(&disk)).unwrap();
        let (report, outcomes) = bounded(1000);
        let (began_tx, began) = bounded(1000);
        let (go, go_rx) = bounded(1000);
        Self { disk, handle: threads.handle(), report, outcomes, began, go, gate: (began_tx, go_rx) }
    }

    /// A new file with unflushed bytes in it.
    fn dirty_file(&self, name: &str) -> FileRef {
        let file = self.disk.create(Path::new(name), 100, 100).unwrap();
        file.write_at(0, &[b"dirty"]).unwrap();
        file
    }

    fn gated_file(&self, name: &str) -> FileRef {
        let (began, go) = self.gate.clone();
        Arc::new(Gated { inner: self.dirty_file(name), began, go })
    }

    fn done(&self, number: i32) -> JobCallback {
        let report = self.report.clone();
        Box::new(move |result| report.send((number, result)).unwrap())
    }

    fn listener(&self, number: i32) -> FlushListener {
        let report = self.report.clone();
        Arc::new(move |_, result| report.send((number, result)).unwrap())
    }

    fn flush(&self, partition: i32, upto: Offset, file: FileRef) {
        let work = FlushWork::of_file(file, upto);
        self.handle.flush(FlushJob { tp: tp(partition), work, done: self.listener(partition) }).unwrap();
    }

    fn outcome(&self) -> (i32, Result<(), DiskError>) {
        self.outcomes.recv().unwrap()
    }

    /// The partition's flushed offset after a power loss.
    fn flushed(&self, partition: i32) -> Option<Offset> {
        open(&self.disk.crash(CrashKind::Power)).partition(tp(partition)).and_then(|state| state.flushed)
    }
}

#[test]
fn the_waiting_flushes_of_a_log_become_one_even_in_a_full_queue() {
    let stage = Stage::new(StorageOptions { queue_capacity: 1, ..StorageOptions::default() });
    stage.flush(0, 1, stage.gated_file("f"));
    stage.began.recv().unwrap();
    let files = [stage.dirty_file("a"), stage.dirty_file("b")];
    for upto in 2..10 {
        let work = FlushWork { follows: true, ..FlushWork::of_file(files[usize::from(upto > 5)].clone(), upto.into()) };
        stage.handle.flush(FlushJob { tp: tp(0), work, done: stage.listener(upto) }).unwrap();
    }
    assert_eq!(stage.handle.stats().snapshot().flushes_waiting, 2);
    stage.go.send(()).unwrap();
    assert!(matches!([stage.outcome(), stage.outcome()], [(0, Ok(())), (9, Ok(()))]));
    stage.handle.clone().stop().unwrap();
    let stats = stage.handle.stats().snapshot();
    assert_eq!((stats.groups, stats.grouped_files, stage.flushed(0)), (2, 3, Some(9)));
}

#[test]
fn flushes_that_are_offered_together_get_one_answer_and_a_full_queue_leaves_the_rest() {
    let stage = Stage::new(StorageOptions { queue_capacity: 3, ..StorageOptions::default() });
    let (report, answers) = bounded(5);
    let done: FlushListener = Arc::new(move |logs, _| report.send(logs).unwrap());
    let job = |number: i32| {
        let work = FlushWork::of_file(stage.dirty_file(&number.to_string()), number.into());
        FlushJob { tp: tp(number), work, done: Arc::clone(&done) }
    };
    let mut jobs = (0..5).map(job).collect();
    for (offered, expected) in [(Err(QueueFull::Full { queue: "flush", capacity: 3 }), 0..3), (Ok(()), 3..5)] {
        assert_eq!(stage.handle.offer_flushes(&mut jobs), offered);
        assert!(answers.recv().unwrap().iter().map(|log| log.upto).eq(expected));
    }
}

#[test]
fn jobs_that_wait_during_a_flush_are_the_next_group() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 1, stage.gated_file("f"));
    stage.began.recv().unwrap();
    for partition in 1..=5 {
        stage.flush(partition, 1, stage.dirty_file(&partition.to_string()));
    }
    assert_eq!(stage.handle.stats().snapshot().flushes_waiting, 6);
    assert!(stage.outcomes.is_empty());
    stage.go.send(()).unwrap();
    let order: Vec<_> = (0..6)
        .map(|_| stage.outcome())
        .map(|(partition, result)| {
            result.unwrap();
            partition
        })
        .collect();
    assert_eq!(order, [0, 1, 2, 3, 4, 5]);
    let handle = stage.handle.clone();
    stage.handle.clone().stop().unwrap();
    let stats = handle.stats().snapshot();
    assert_eq!((stats.groups, stats.grouped_jobs, stats.grouped_files, stats.largest_group), (2, 6, 6, 5));
    assert_eq!((stats.flushes_waiting, stats.failed_groups), (0, 0));
}

#[test]
fn a_file_is_flushed_once_for_all_jobs_of_its_group() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    let file = stage.gated_file("shared");
    stage.flush(1, 1, Arc::clone(&file));
    stage.flush(1, 2, file);
    stage.go.send(()).unwrap();
    stage.go.send(()).unwrap();
    for _ in 0..3 {
        stage.outcome().1.unwrap();
    }
    assert_eq!(stage.began.len(), 1, "one flush after the first");
}

#[test]
fn data_is_durable_when_the_job_is_done() {
    let stage = Stage::new(StorageOptions::default());
    for number in 0..50 {
        let name = format!("file {number}");
        let file = stage.dirty_file(&name);
        stage.disk.sync_dir(Path::new("")).unwrap();
        stage.flush(number, 1, file);
        stage.outcome().1.unwrap();
        let image = stage.disk.crash(CrashKind::Power);
        assert_eq!(&image.open(Path::new(&name), 0).unwrap().read(0, 5).unwrap()[..], b"dirty");
    }
}

#[test]
fn each_file_of_a_large_group_is_flushed() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    for partition in 1..=100 {
        stage.flush(partition, 1, stage.gated_file(&partition.to_string()));
    }
    for _ in 0..=100 {
        stage.go.send(()).unwrap();
    }
    for _ in 0..=100 {
        stage.outcome().1.unwrap();
    }
    assert_eq!(stage.began.len(), 100);
}

#[test]
fn the_files_of_a_group_are_flushed_side_by_side() {
    let stage = Stage::new(StorageOptions { flush_threads: 4, ..StorageOptions::default() });
    stage.flush(0, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    for partition in 1..=4 {
        stage.flush(partition, 1, stage.gated_file(&partition.to_string()));
    }
    stage.go.send(()).unwrap();
    stage.outcome().1.unwrap();
    for _ in 0..4 {
        stage.began.recv_timeout(PATIENCE).expect("no flush waits for another");
    }
    assert!(stage.outcomes.is_empty());
    for _ in 0..4 {
        stage.go.send(()).unwrap();
    }
    for _ in 0..4 {
        stage.outcome().1.unwrap();
    }
}

#[test]
fn helpers_start_many_write_backs_while_their_caller_goes_on() {
    let stage = Stage::new(StorageOptions::default());
    let helpers = start_helpers("helper", 2, &mut Vec::new()).unwrap();
    let files: Vec<FileRef> = (0..8).map(|number| stage.gated_file(&number.to_string())).collect();
    let write_backs = helpers.write_back(files.iter());
    for _ in 0..2 {
        stage.began.recv_timeout(PATIENCE).expect("each helper has begun one");
    }
    for _ in &files {
        stage.go.send(()).unwrap();
    }
    write_backs.wait();
    assert_eq!(stage.began.len(), 6);
}

#[test]
fn helpers_report_a_failed_flush_for_its_own_file() {
    let stage = Stage::new(StorageOptions::default());
    let helpers = start_helpers("helper", 4, &mut Vec::new()).unwrap();
    let files: Vec<FileRef> = (0..10).map(|number| stage.dirty_file(&format!("file {number}"))).collect();
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("file 7"));
    let outcomes = helpers.flush(files.iter());
    let failed: Vec<usize> = (0..files.len()).filter(|at| outcomes[*at].is_err()).collect();
    assert_eq!(failed, [7]);
}

#[test]
fn a_failed_flush_is_reported_to_its_whole_group_and_to_no_other() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("bad"));
    stage.flush(1, 1, stage.dirty_file("good"));
    stage.flush(2, 1, stage.dirty_file("bad"));
    stage.flush(3, 1, stage.dirty_file("also good"));
    stage.go.send(()).unwrap();
    assert!(stage.outcome().1.is_ok());
    for _ in 0..3 {
        assert!(matches!(stage.outcome().1, Err(DiskError::Io { path, .. }) if path == Path::new("bad")));
    }
    stage.flush(4, 1, stage.dirty_file("later"));
    assert!(stage.outcome().1.is_ok());
    let handle = stage.handle.clone();
    stage.handle.clone().stop().expect_err("such a stop is not clean");
    assert_eq!(handle.stats().snapshot().failed_groups, 1);
    let flushed: Vec<_> = (0..5).map(|partition| stage.flushed(partition)).collect();
    assert_eq!(flushed, [Some(1), None, None, None, Some(1)], "a failed flush records no flushed offset");
    let wal = open(&stage.disk);
    let suspect: Vec<_> = (0..5).map(|partition| wal.partition(tp(partition)).unwrap().suspect).collect();
    assert_eq!(suspect, [false, true, true, true, false], "the next start does not trust these logs");
}

#[test]
fn a_failed_flush_of_rewritten_records_makes_no_log_suspect() {
    let stage = Stage::new(StorageOptions::default());
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("found"));
    let work = FlushWork { rewritten: true, ..FlushWork::of_file(stage.dirty_file("found"), 1) };
    stage.handle.flush(FlushJob { tp: tp(0), work, done: stage.listener(0) }).unwrap();
    assert!(stage.outcome().1.is_err());
    stage.handle.clone().stop().expect_err("such a stop is not clean");
    let wal = open(&stage.disk);
    assert!(wal.partition(tp(0)).is_none_or(|state| !state.suspect && state.flushed.is_none()));
}

#[test]
fn records_are_durable_when_the_write_is_done() {
    let stage = Stage::new(StorageOptions::default());
    for epoch in 1..50 {
        let record = wal::Record::Vote { tp: tp(0), epoch, voted_for: None };
        stage.handle.write_wal(vec![record], stage.done(epoch)).unwrap();
        stage.outcome().1.unwrap();
        let image = open(&stage.disk.crash(CrashKind::Power));
        assert_eq!(image.partition(tp(0)).unwrap().epoch, epoch);
    }
    assert_eq!(stage.handle.stats().snapshot().wal_writes_flushed, 49);
}

#[test]
fn a_flushed_offset_is_durable_with_the_next_flush_of_the_write_ahead_log() {
    let stage = Stage::new(StorageOptions::default());
    for upto in 1..=100 {
        stage.flush(0, upto, stage.dirty_file(&upto.to_string()));
        stage.outcome().1.unwrap();
        // An unrelated WAL write forces a WAL flush, which makes the recorded flushed offsets durable. The group commit
        // records `upto` only after it has answered the job, so only `upto - 1` is guaranteed.
        stage.handle.write_wal(vec![wal::Record::Epoch { tp: tp(1), epoch: 1, start: 0 }], stage.done(0)).unwrap();
        stage.outcome().1.unwrap();
        assert!(stage.flushed(0).unwrap_or(0) >= upto - 1);
    }
    stage.handle.clone().stop().unwrap();
    assert_eq!(stage.flushed(0), Some(100), "a clean stop records everything");
}

#[test]
fn a_flushed_offset_becomes_durable_although_nothing_else_is_written() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 7, stage.dirty_file("f"));
    stage.outcome().1.unwrap();
    let deadline = std::time::Instant::now() + Duration::from_secs(30);
    // A power loss keeps unflushed pages at random, so one of them proves nothing.
    while (0..32).any(|_| stage.flushed(0) != Some(7)) {
        assert!(std::time::Instant::now() < deadline, "the write-ahead log is never flushed");
        std::thread::yield_now();
    }
}

#[test]
fn a_truncation_voids_the_offset_of_a_flush_under_way() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 20, stage.gated_file("f"));
    stage.began.recv().unwrap();
    stage.handle.write_wal(vec![wal::Record::Truncated { tp: tp(0), to: 10, epoch: 1 }], stage.done(100)).unwrap();
    assert_eq!(stage.outcome().0, 100, "a write does not wait for a flush");
    stage.flush(0, 12, stage.gated_file("g"));
    stage.go.send(()).unwrap();
    stage.began.recv().unwrap();
    stage.go.send(()).unwrap();
    for _ in 0..2 {
        stage.outcome().1.unwrap();
    }
    stage.handle.clone().stop().unwrap();
    assert_eq!(stage.flushed(0), Some(12), "20 was flushed before the truncation to 10");
}

#[test]
fn a_truncation_between_two_jobs_of_one_group_lowers_the_offset() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(9, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    stage.flush(0, 20, stage.dirty_file("a"));
    stage.handle.write_wal(vec![wal::Record::Truncated { tp: tp(0), to: 10, epoch: 1 }], stage.done(100)).unwrap();
    stage.outcome().1.unwrap();
    stage.flush(0, 12, stage.dirty_file("b"));
    stage.go.send(()).unwrap();
    for _ in 0..3 {
        stage.outcome().1.unwrap();
    }
    stage.handle.clone().stop().unwrap();
    assert_eq!(stage.flushed(0), Some(12));
}

#[test]
fn a_failed_flush_stays_recorded_after_a_truncation_but_not_after_a_removal() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(9, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("bad"));
    stage.flush(0, 20, stage.dirty_file("bad"));
    stage.flush(1, 20, stage.dirty_file("other"));
    let records = vec![wal::Record::Truncated { tp: tp(0), to: 10, epoch: 1 }, wal::Record::Forget { tp: tp(1) }];
    stage.handle.write_wal(records, stage.done(100)).unwrap();
    stage.outcome().1.unwrap();
    stage.go.send(()).unwrap();
    for _ in 0..3 {
        drop(stage.outcome());
    }
    stage.handle.clone().stop().unwrap_err();
    let wal = open(&stage.disk);
    assert!(
        wal.partition(tp(0)).unwrap().suspect,
        "the records that the truncation kept may be those that were not flushed"
    );
    assert!(wal.partition(tp(1)).is_none());
}

#[test]
fn a_forgotten_partition_does_not_come_back() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 20, stage.gated_file("f"));
    stage.began.recv().unwrap();
    stage.handle.write_wal(vec![wal::Record::Forget { tp: tp(0) }], stage.done(100)).unwrap();
    stage.outcome().1.unwrap();
    stage.go.send(()).unwrap();
    stage.outcome().1.unwrap();
    stage.handle.clone().stop().unwrap();
    assert!(open(&stage.disk).partition(tp(0)).is_none());
}

#[test]
fn a_failed_flush_of_the_write_ahead_log_closes_that_alone() {
    let stage = Stage::new(StorageOptions::default());
    stage.disk.inject(Fault::new(Operation::Flush, 1).on("journal"));
    let write = |epoch| {
        stage
            .handle
            .write_wal(vec![wal::Record::Vote { tp: tp(0), epoch, voted_for: None }], stage.done(epoch))
            .unwrap()
    };
    write(1);
    assert!(matches!(stage.outcome().1, Err(DiskError::Io { .. })));
    write(2);
    assert!(matches!(stage.outcome().1, Err(DiskError::Poisoned { .. })));
    stage.flush(0, 1, stage.dirty_file("data"));
    stage.outcome().1.unwrap();
    let handle = stage.handle.clone();
    stage.handle.clone().stop().unwrap_err();
    assert!(handle.stats().snapshot().wal_closed);
}

#[test]
fn a_slow_job_delays_no_flush_and_a_full_queue_refuses() {
    let stage = Stage::new(StorageOptions { queue_capacity: 1, ..StorageOptions::default() });
    let began = bounded::<()>(1);
    let (release, wait) = bounded::<()>(1);
    let begin = began.0.clone();
    let slow = move || {
        begin.send(()).unwrap();
        wait.recv().unwrap();
    };
    stage.handle.run(StorageJob::new("slow", slow)).unwrap();
    began.1.recv().unwrap();
    stage.flush(0, 1, stage.dirty_file("f"));
    stage.outcome().1.unwrap();
    let (report, ran) = bounded(1);
    stage.handle.run(StorageJob::new("waits", move || report.send(()).unwrap())).unwrap();
    let refused = stage.handle.run(StorageJob::new("too many", || unreachable!("refused jobs never run")));
    assert_eq!(refused, Err(QueueFull::Full { queue: "disk", capacity: 1 }));
    assert_eq!(stage.handle.stats().snapshot().jobs_waiting, 2);
    release.send(()).unwrap();
    ran.recv().unwrap();
}

#[test]
fn a_stop_finishes_waiting_jobs_and_refuses_later_ones() {
    let stage = Stage::new(StorageOptions::default());
    stage.flush(0, 1, stage.gated_file("gate"));
    stage.began.recv().unwrap();
    for partition in 1..=20 {
        stage.flush(partition, 1, stage.dirty_file(&partition.to_string()));
        stage
            .handle
            .write_wal(vec![wal::Record::Volatile { tp: tp(partition), volatile: true }], stage.done(100))
            .unwrap();
        let done = stage.done(200);
        stage.handle.run(StorageJob::new("job", move || done(Ok(())))).unwrap();
    }
    let handle = stage.handle.clone();
    let stopping = std::thread::spawn(move || handle.stop());
    // Hold the first flush until `stop` has closed the queues, so that `stop` has to drain all the jobs above.
    while stage.handle.run(StorageJob::new("probe", || {})) != Err(QueueFull::Stopped) {
        std::thread::yield_now();
    }
    stage.go.send(()).unwrap();
    stopping.join().unwrap().unwrap();
    let outcomes: Vec<_> = stage.outcomes.try_iter().collect();
    assert_eq!(outcomes.len(), 61, "everything that was accepted was finished");
    assert!(outcomes.iter().all(|(_, result)| result.is_ok()));
    let work =
        FlushWork { files: smallvec![], entry: None, bytes: 0, upto: 0, epoch: 0, rewritten: false, follows: false };
    let late = stage.handle.flush(FlushJob { tp: tp(0), work, done: stage.listener(0) });
    assert_eq!(late, Err(QueueFull::Stopped));
    assert_eq!(stage.handle.write_wal(Vec::new(), stage.done(0)), Err(QueueFull::Stopped));
    assert!(stage.handle.clone().stop().is_ok(), "a second stop does nothing");
    assert_eq!((1..=20).map(|partition| stage.flushed(partition)).collect::<Vec<_>>(), [Some(1); 20]);
}

#[test]
fn the_threads_work_over_a_real_disk() {
    let root = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(root.path()).unwrap());
    let open = || {
        let start = NewStart { directory: DirectoryId(Uuid::from_u128(1)), boot_id: "boot".into(), nonce: 1 };
        let options = JournalOptions { room: 8 << 10, reserve: 4 << 10, ..JournalOptions::default() };
        Wal::open(&disk, Path::new("qstate"), options, start).unwrap()
    };
    let threads = StorageThreads::start(StorageOptions::default(), open()).unwrap();
    let files: Vec<_> = (0..6).map(|number| disk.create(Path::new(&number.to_string()), 8192, 8192).unwrap()).collect();
    let (report, outcomes) = bounded(1000);
    for upto in 1..=100 {
        for (partition, file) in (0..).zip(&files) {
            file.write_at(upto as u64, &[b"x"]).unwrap();
            let report = report.clone();
            let done: FlushListener = Arc::new(move |_, result| report.send(result).unwrap());
            let work = FlushWork::of_file(Arc::clone(file), upto);
            threads.handle().flush(FlushJob { tp: tp(partition), work, done }).unwrap();
        }
        for _ in files.iter() {
            outcomes.recv().unwrap().unwrap();
        }
        // Only the WAL thread writes snapshots. Without a write, the clock alone would decide how often it runs.
        let (report, written) = bounded(1);
        let vote = crate::wal::Record::Vote { tp: tp(0), epoch: upto as i32, voted_for: None };
        threads.handle().write_wal(vec![vote], Box::new(move |result| report.send(result).unwrap())).unwrap();
        written.recv().unwrap().unwrap();
    }
    threads.stop().unwrap();
    let wal = open();
    assert!(wal.report().generation > 2, "snapshots were written on the way");
    let flushed: Vec<_> = wal.partitions().map(|(_, state)| state.flushed).collect();
    assert_eq!(flushed, [Some(100); 6]);
}

#[test]
fn an_empty_write_is_answered() {
    let stage = Stage::new(StorageOptions::default());
    stage.handle.write_wal(Vec::new(), stage.done(5)).unwrap();
    assert_eq!(stage.outcome().0, 5);
}

#[test]
fn nothing_waits_for_removals() {
    let stage = Stage::new(StorageOptions::default());
    let dir = crate::layout::partition_dir(tp(1));
    stage.disk.create_dir(&dir).unwrap();
    let disk: Arc<dyn Disk> = Arc::new(stage.disk.clone());
    // Occupy all background threads with file removals.
    for _ in 0..BACKGROUND_THREADS {
        let (began, go) = stage.gate.clone();
        let wait = move || {
            began.send(()).unwrap();
            go.recv().unwrap();
            false
        };
        stage.handle.run(StorageJob::removal("wait", wait)).unwrap();
        stage.began.recv().unwrap();
    }
    let mut removal = crate::PartitionRemoval::new(Arc::clone(&disk), tp(1));
    let mut done = Some(stage.done(1));
    let step = move || removal.step().map(|result| done.take().unwrap()(result)).is_none();
    stage.handle.run(StorageJob::removal("remove a partition", step)).unwrap();
    stage.handle.write_wal(Vec::new(), stage.done(2)).unwrap();
    assert_eq!(stage.outcome().0, 2);
    let done = stage.done(3);
    stage.handle.run(StorageJob::new("open a log", move || done(Ok(())))).unwrap();
    assert_eq!(stage.outcome().0, 3);
    assert!(disk.list(&dir).is_ok(), "no other thread removes the directory");
    for _ in 0..BACKGROUND_THREADS {
        stage.go.send(()).unwrap();
    }
    assert_eq!(stage.outcome().0, 1);
    assert!(disk.list(&dir).is_err_and(|error| error.is_not_found()));
}

#[test]
fn optional_jobs_never_fill_the_queue_of_blocked_background_threads() {
    let stage = Stage::new(StorageOptions::default());
    for _ in 0..BACKGROUND_THREADS {
        let (began, go) = stage.gate.clone();
        let wait = move || {
            began.send(()).unwrap();
            go.recv().unwrap();
        };
        stage.handle.run(StorageJob::background("wait", wait)).unwrap();
        stage.began.recv().unwrap();
    }
    for _ in 0..10_000 {
        stage.handle.run(StorageJob::optional("read ahead", || {})).unwrap();
    }
    assert_eq!(stage.handle.0.background.len(), super::handle::OPTIONAL_BACKLOG);
    for _ in 0..BACKGROUND_THREADS {
        stage.go.send(()).unwrap();
    }
}

#[test]
fn a_stop_does_not_wait_for_the_end_of_a_removal() {
    let stage = Stage::new(StorageOptions::default());
    let (began, go) = stage.gate.clone();
    // This removal job never finishes: each step reports that more files remain.
    let step = move || {
        // Only the first of these signals is read, so the channel may fill up.
        let _ = began.try_send(());
        go.recv().unwrap();
        true
    };
    stage.handle.run(StorageJob::removal("endless", step)).unwrap();
    stage.began.recv().unwrap();
    let handle = stage.handle.clone();
    let stopping = std::thread::spawn(move || handle.stop());
    while stage.handle.run(StorageJob::new("probe", || {})) != Err(QueueFull::Stopped) {
        std::thread::yield_now();
    }
    while !stopping.is_finished() {
        let _ = stage.go.try_send(());
        std::thread::yield_now();
    }
    stopping.join().unwrap().unwrap();
}
