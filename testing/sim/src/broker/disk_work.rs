//! The simulated storage threads.
//!
//! As in the real broker, there is one thread each for flushes, the write-ahead log, the metadata journal and all other
//! jobs. Work takes simulated time, and is applied to the disk either when it begins or when it ends, at random. So
//! work that is interrupted by a crash may or may not have reached the disk.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, PoisonError};

use millrace_node::host::{Completer, JournalWrite, LogToOpen, Message, MetadataInput, WalWrite, write_journal};
use millrace_storage::wal::{self, Wal};
use millrace_storage::{Disk, DiskError, FlushWork, FlushedLog, Journal, SharedJournal, StorageJob, WaitingFlushes};
use millrace_types::{Now, Offset, TopicPartition};

use super::Notice;
use super::port::{Event, Port};

/// A storage job other than a flush, a WAL write or a metadata journal write. These jobs share one thread.
pub(super) enum Job {
    Open(Box<LogToOpen>),
    ReadWal(TopicPartition),
    Checkpoint,
    Other(StorageJob),
}

type Outcome = Result<(), DiskError>;

/// Disk work in progress. `outcome` is `Some` if the work was applied to the disk when it began, and `None` if it will
/// be applied when it ends.
struct Running<W, O> {
    work: W,
    outcome: Option<O>,
}

/// Counts the unfinished flushes that were requested before their log was last truncated or removed.
#[derive(Clone, Copy)]
struct StaleFlushes {
    unfinished: usize,
    is_removed: bool,
}

/// The storage threads of one process.
pub(super) struct StorageThreads {
    disk: Arc<dyn Disk>,
    wal: Wal,
    journal: Journal,
    shared: SharedJournal,
    /// The logs whose failed write-back the checkers know of.
    not_written_back: Vec<TopicPartition>,
    first_flushed: usize,
    flushes: WaitingFlushes<()>,
    flushing: Option<Running<Vec<(TopicPartition, FlushWork)>, Outcome>>,
    wal_writes: Vec<WalWrite>,
    /// Whether the next write of a replica or witness finds no space.
    pub(super) refuses_write: bool,
    committing: Option<Running<Vec<WalWrite>, Vec<Outcome>>>,
    /// Flushed offsets that are not in the write-ahead log yet. They stay here until a write succeeds.
    flushed_offsets: BTreeMap<TopicPartition, Offset>,
    /// Whether any flush has failed. If so, the stop of this process is not marked as clean.
    has_failed: bool,
    /// Flushes that were requested before their log was truncated or removed. The offset of such a flush is outdated,
    /// and is not written to the WAL. If the log was removed, a failure of the flush is not recorded either.
    stale: BTreeMap<TopicPartition, StaleFlushes>,
    jobs: VecDeque<Job>,
    /// The job in progress, or `None` if the thread is idle. `Some(None)` means that the job has already been applied
    /// to the disk, but its simulated duration has not passed yet.
    working: Option<Option<Job>>,
    /// The results of the job in progress, which are delivered at its end.
    held: Vec<Message>,
    /// The messages that completers have got.
    results: Arc<Mutex<Vec<Message>>>,
    journal_writes: Vec<JournalWrite>,
    journaling: Option<Running<Vec<JournalWrite>, Vec<Message>>>,
}

impl StorageThreads {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        wal: Wal,
        journal: Journal,
        shared: SharedJournal,
        first_flushed: usize,
    ) -> Self {
        Self {
            disk,
            wal,
            journal,
            shared,
            not_written_back: Vec::new(),
            first_flushed,
            flushes: WaitingFlushes::default(),
            flushing: None,
            wal_writes: Vec::new(),
            refuses_write: false,
            committing: None,
            flushed_offsets: BTreeMap::new(),
            has_failed: false,
            stale: BTreeMap::new(),
            jobs: VecDeque::new(),
            working: None,
            held: Vec::new(),
            results: Arc::default(),
            journal_writes: Vec::new(),
            journaling: None,
        }
    }

    pub(super) fn is_wal_closed(&self) -> bool {
        self.wal.is_closed()
    }

    pub(super) fn are_idle(&self) -> bool {
        let waiting =
            self.flushes.flushes().len() + self.wal_writes.len() + self.jobs.len() + self.journal_writes.len();
        let running = self.flushing.is_some() || self.committing.is_some();
        waiting == 0 && !running && self.working.is_none() && self.journaling.is_none()
    }

    /// Empties the shared journal and flushes the write-ahead log at the end of an orderly stop; returns whether the stop is clean.
    pub(super) fn close(&mut self) -> bool {
        self.record_suspects(Vec::new());
        let is_emptied = self.shared.close().is_ok();
        self.wal.flush().is_ok() && is_emptied && !self.has_failed
    }

    pub(super) fn flush(&mut self, partition: TopicPartition, work: FlushWork) {
        self.flushes.push(partition, work, ());
    }

    /// Queues a WAL write. If the write records the truncation or removal of a log, that log's unfinished flushes are
    /// marked as stale.
    pub(super) fn write_wal(&mut self, write: WalWrite) {
        for record in write.records() {
            let is_removed = matches!(record, wal::Record::Forget { .. });
            let is_truncated = matches!(record, wal::Record::Truncated { .. } | wal::Record::Truncating { .. });
            let Some(partition) = record.partition().filter(|_| is_removed || is_truncated) else { continue };
            self.flushed_offsets.remove(&partition);
            let running = self.flushing.iter().flat_map(|running| &running.work).map(|(other, _)| *other);
            let waiting = self.flushes.flushes().iter().map(|(other, ..)| *other);
            let unfinished = waiting.chain(running).filter(|other| *other == partition).count();
            self.stale.insert(partition, StaleFlushes { unfinished, is_removed });
        }
        self.wal_writes.push(write);
    }

    pub(super) fn write_journal(&mut self, batch: Vec<JournalWrite>) {
        self.journal_writes.extend(batch);
    }

    pub(super) fn run(&mut self, job: Job) {
        self.jobs.push_back(job);
    }

    pub(super) fn completer(&self) -> Completer {
        let results = Arc::clone(&self.results);
        Arc::new(move |message| results.lock().unwrap_or_else(PoisonError::into_inner).push(message))
    }

    /// Starts the queued work of each idle storage thread.
    pub(super) fn begin_work(&mut self, port: &mut Port<'_>) {
        if self.flushing.is_none() && !self.flushes.flushes().is_empty() {
            let work: Vec<_> = self.flushes.take().into_iter().map(|(partition, work, ())| (partition, work)).collect();
            self.flushing = Some(Running { outcome: port.rng.chance(50).then(|| self.flush_group(&work)), work });
            port.after_disk_work(Event::Flushed);
        }
        if self.committing.is_none() && !self.wal_writes.is_empty() {
            let work = std::mem::take(&mut self.wal_writes);
            self.committing = Some(Running { outcome: port.rng.chance(50).then(|| self.commit(&work)), work });
            port.after_disk_work(Event::Committed);
        }
        if self.journaling.is_none() && !self.journal_writes.is_empty() {
            let work = std::mem::take(&mut self.journal_writes);
            self.journaling = Some(Running { outcome: port.rng.chance(50).then(|| self.journal(&work)), work });
            port.after_disk_work(Event::Journaled);
        }
        if self.working.is_none() && !self.jobs.is_empty() {
            let mut job = self.jobs.pop_front();
            self.run_job(port.now, job.take_if(|_| port.rng.chance(50)));
            self.working = Some(job);
            self.held = self.take_completed();
            port.after_disk_work(Event::JobDone);
        }
        let failed = self.shared.failed();
        let new = failed.iter().filter(|partition| !self.not_written_back.contains(partition));
        port.notices.extend(new.map(|&partition| Notice::FlushFailed { partition }));
        self.not_written_back = failed;
    }

    /// Completes the running group flush. Returns the messages that report the result to each replica.
    pub(super) fn flushes_done(&mut self, port: &mut Port<'_>) -> Vec<Message> {
        let Some(Running { work, outcome }) = self.flushing.take() else { return Vec::new() };
        let outcome = outcome.unwrap_or_else(|| self.flush_group(&work));
        port.note(format_args!("flushed {} ok={}", work.len(), outcome.is_ok()));
        let mut suspects = Vec::new();
        let mut messages = Vec::new();
        for (partition, work) in work {
            if outcome.is_err() {
                port.notices.push(Notice::FlushFailed { partition });
            }
            let stale = self.stale.get_mut(&partition).filter(|stale| stale.unfinished > 0);
            let (is_stale, is_removed) = stale.as_ref().map_or((false, false), |stale| (true, stale.is_removed));
            stale.into_iter().for_each(|stale| stale.unfinished -= 1);
            match &outcome {
                Ok(()) if is_stale => {}
                Ok(()) => drop(self.flushed_offsets.insert(partition, work.upto)),
                Err(_) if work.rewritten || is_removed => {}
                Err(_) => suspects.push(partition),
            }
            messages.push(Message::flushed(FlushedLog::of(partition, &work), outcome.clone()));
        }
        if self.shared.is_checkpoint_due() && !self.jobs.iter().any(|job| matches!(job, Job::Checkpoint)) {
            self.run(Job::Checkpoint);
        }
        self.has_failed |= outcome.is_err();
        if outcome.is_err() {
            self.record_suspects(suspects);
        } else if port.rng.chance(50) {
            self.record_flushed_offsets();
        }
        messages
    }

    /// Completes the running WAL commit. Returns each write of the commit with its outcome.
    pub(super) fn commit_done(&mut self) -> Vec<(WalWrite, Outcome)> {
        let Some(Running { work, outcome }) = self.committing.take() else { return Vec::new() };
        let outcomes = outcome.unwrap_or_else(|| self.commit(&work));
        work.into_iter().zip(outcomes).collect()
    }

    /// Ends the write of the metadata journal in progress, and returns its results.
    pub(super) fn journal_done(&mut self) -> Vec<Message> {
        let Some(Running { work, outcome }) = self.journaling.take() else { return Vec::new() };
        outcome.unwrap_or_else(|| self.journal(&work))
    }

    /// Ends the job in progress, and returns its results.
    pub(super) fn job_done(&mut self, now: Now) -> Vec<Message> {
        let job = self.working.take().flatten();
        self.run_job(now, job);
        std::mem::take(&mut self.held).into_iter().chain(self.take_completed()).collect()
    }

    pub(super) fn take_completed(&self) -> Vec<Message> {
        std::mem::take(&mut self.results.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn run_job(&self, now: Now, job: Option<Job>) {
        match job {
            Some(Job::Open(log)) => {
                self.completer()(Message::Metadata(MetadataInput::Opened(vec![log.open(&self.disk, now)])))
            }
            Some(Job::ReadWal(partition)) => {
                self.completer()(Message::hard_state_read(partition, self.wal.stored(partition)))
            }
            Some(Job::Checkpoint) if self.shared.is_checkpoint_due() => drop(self.shared.checkpoint()),
            Some(Job::Other(job)) => job.run(),
            Some(Job::Checkpoint) | None => {}
        }
    }

    fn journal(&mut self, batch: &[JournalWrite]) -> Vec<Message> {
        let mut results = Vec::new();
        write_journal(&mut self.journal, batch, |result| results.push(result));
        results
    }

    fn flush_group(&self, group: &[(TopicPartition, FlushWork)]) -> Outcome {
        let group: Vec<_> = group.iter().map(|(partition, work)| (*partition, work)).collect();
        self.shared.flush_group(&group, |files| {
            let (last, first) = files.split_at(self.first_flushed % files.len());
            first.iter().chain(last).map(|file| file.flush()).fold(Ok(()), Result::and)
        })
    }

    fn commit(&mut self, group: &[WalWrite]) -> Vec<Outcome> {
        let written: Vec<Outcome> = group.iter().map(|write| self.append(write.records())).collect();
        self.record_flushed_offsets();
        let flushed = self.wal.flush();
        written.into_iter().map(|outcome| outcome.and_then(|()| flushed.clone())).collect()
    }

    fn append(&mut self, records: &[wal::Record]) -> Outcome {
        let is_of_member =
            |first: &wal::Record| !matches!(first, wal::Record::Forget { .. }) && first.partition().is_some();
        if records.first().is_some_and(is_of_member) && std::mem::take(&mut self.refuses_write) {
            return Err(DiskError::Full { path: millrace_storage::WAL_DIR.into() });
        }
        self.wal.write(records)
    }

    /// Appends the pending flushed offsets to the WAL without flushing it. The next WAL commit makes them durable.
    fn record_flushed_offsets(&mut self) {
        let records: Vec<_> =
            self.flushed_offsets.iter().map(|(tp, upto)| wal::Record::Flushed { tp: *tp, upto: *upto }).collect();
        if !records.is_empty() && self.wal.write(&records).is_ok() {
            self.flushed_offsets.clear();
        }
    }

    /// Immediately records in the WAL that a flush of the logs of `partitions` has failed, which makes them "suspect".
    ///
    /// If the broker restarts without a reboot, it must not trust the data of these logs in the page cache.
    fn record_suspects(&mut self, partitions: Vec<TopicPartition>) {
        let suspects: Vec<_> = partitions.into_iter().map(|tp| (tp, self.flushed_offsets.remove(&tp))).collect();
        // If this write fails, the write-ahead log records the suspect logs with its next write.
        let _recorded_later = self.wal.write_suspects(suspects);
        self.record_flushed_offsets();
    }
}
