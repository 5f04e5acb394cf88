//! Starting and stopping the storage threads.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::{Builder, JoinHandle};
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use parking_lot::Mutex;

use super::cost::Costs;
use super::group::GroupCommit;
use super::handle::StorageHandle;
use super::job::StorageJob;
use super::queues::{Gate, JobMessage, Queues, RunningThreads};
use super::sleep::receive;
use super::stats::StorageStats;
use super::wal::SharedWal;
use crate::disk::DiskError;
use crate::flush_helpers::Helpers;
use crate::shared_journal::SharedJournal;
use crate::wal::Wal;

/// Number of threads for background jobs. Shrinking a file can block a thread for seconds on a busy disk. Meanwhile the
/// second thread can preallocate the next segment of a fast-growing log.
pub(super) const BACKGROUND_THREADS: usize = 2;

/// The most helpers of the checkpoints. They are apart from those of the group commit, so that no flush waits for them.
const CHECKPOINT_HELPERS: usize = 4;

/// The time between two searches for write buffers that have had no append.
const BUFFER_IDLE: Duration = Duration::from_secs(1);

/// Settings of the storage threads.
#[derive(Debug, Clone)]
pub struct StorageOptions {
    /// Capacity of each queue. Each partition has at most one flush waiting, so this also limits
    /// how many partitions can flush at once.
    pub queue_capacity: usize,
    /// Number of threads that flush files, including the group commit thread; at least 1.
    pub flush_threads: usize,
    /// Threads for slow jobs; at least 1.
    pub disk_threads: usize,
    /// The shared journal. The threads commit groups to it, run its checkpoints, and close it at the end.
    pub journal: SharedJournal,
}

impl Default for StorageOptions {
    fn default() -> Self {
        Self { queue_capacity: 16_384, flush_threads: 4, disk_threads: 1, journal: SharedJournal::default() }
    }
}

/// The running storage threads.
#[derive(Debug)]
pub struct StorageThreads {
    handle: StorageHandle,
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(work)
}

impl StorageThreads {
    /// Starts the threads. They own the write-ahead log from here on.
    ///
    /// # Errors
    /// A thread cannot be spawned by the operating system.
    pub fn start(options: StorageOptions, wal: Wal) -> io::Result<Self> {
        let capacity = options.queue_capacity.max(1);
        let (flushes, flush_queue) = bounded(1);
        let gate = Arc::new(Mutex::new(Gate::default()));
        let (wal_writes, wal_queue) = bounded(capacity);
        let (jobs, job_queue) = bounded(capacity);
        let (background, background_queue) = bounded(capacity);
        let (wake, woken) = bounded(1);
        let stats = Arc::new(StorageStats::default());
        let shared_wal = Arc::new(SharedWal::new(wal, wake, Arc::clone(&stats)));

        let mut flush = Vec::new();
        let helper_count = options.flush_threads.saturating_sub(1);
        let helpers = start_helpers("flush", helper_count, &mut flush)?;
        let checkpoint_helpers = start_helpers("checkpoint", helper_count.min(CHECKPOINT_HELPERS), &mut flush)?;
        let (checkpoint, due) = bounded(1);
        let journal = options.journal.clone();
        flush.push(spawn("checkpoint", move || run_checkpoints(&due, &journal, &checkpoint_helpers))?);
        let group = GroupCommit {
            queue: flush_queue,
            gate: Arc::clone(&gate),
            wal: Arc::clone(&shared_wal),
            stats: Arc::clone(&stats),
            helpers,
            journal: options.journal.clone(),
            checkpoint,
            costs: Costs::default(),
        };
        // Put the group commit's thread first in the join order: the others exit only after it has ended.
        flush.insert(0, spawn("flush-0", move || group.run())?);

        let own = Arc::clone(&shared_wal);
        let wal = spawn("wal", move || own.run(&wal_queue, &woken))?;
        let mut disk = Vec::new();
        for number in 0..options.disk_threads.max(1) {
            let queue = job_queue.clone();
            let stats = Arc::clone(&stats);
            disk.push(spawn(&format!("disk-{number}"), move || run_jobs(&queue, &stats))?);
        }
        let mut background_threads = Vec::new();
        for number in 0..BACKGROUND_THREADS {
            let queue = background_queue.clone();
            let stats = Arc::clone(&stats);
            background_threads.push(spawn(&format!("background-{number}"), move || run_background(&queue, &stats))?);
        }
        let running = RunningThreads { flush, wal, disk, background: background_threads, shared_wal };
        let journal = options.journal;
        let running = Mutex::new(Some(running));
        let queues =
            Queues { gate, flushes, flush_capacity: capacity, wal_writes, jobs, background, stats, journal, running };
        Ok(Self { handle: StorageHandle(Arc::new(queues)) })
    }

    /// Returns a handle for submitting jobs.
    #[must_use]
    pub fn handle(&self) -> StorageHandle {
        self.handle.clone()
    }

    /// As [`StorageHandle::stop`].
    ///
    /// # Errors
    /// As [`StorageHandle::stop`].
    pub fn stop(self) -> Result<(), DiskError> {
        self.handle.stop()
    }
}

/// Starts `count` helpers, which are named `NAME-1` and so on, and adds them to `threads`.
pub(super) fn start_helpers(name: &str, count: usize, threads: &mut Vec<JoinHandle<()>>) -> io::Result<Helpers> {
    let (helpers, queue) = Helpers::new(count);
    for number in 1..=count {
        let queue = queue.clone();
        threads.push(spawn(&format!("{name}-{number}"), move || {
            while let Ok(invitation) = receive(&queue, None) {
                invitation.accept();
            }
        })?);
    }
    Ok(helpers)
}

fn run_checkpoints(due: &Receiver<()>, journal: &SharedJournal, helpers: &Helpers) {
    let mut idle_at = Instant::now() + BUFFER_IDLE;
    loop {
        match due.recv_deadline(idle_at) {
            // A wake-up may be older than the last checkpoint.
            Ok(()) if journal.is_checkpoint_due() => {
                if let Err(error) = journal.checkpoint_with(helpers) {
                    tracing::error!(%error, "cannot empty the shared journal; will retry");
                }
            }
            Ok(()) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        if idle_at <= Instant::now() {
            if let Some(buffers) = journal.buffers() {
                buffers.free_idle();
            }
            idle_at = Instant::now() + BUFFER_IDLE;
        }
    }
}

fn run_jobs(queue: &Receiver<JobMessage>, stats: &StorageStats) {
    while let Ok(JobMessage::Job(job)) = receive(queue, None) {
        job.run();
        stats.jobs_waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Runs background jobs as they arrive. In between, works through the file removals in order, one step at a time.
/// Removals still pending at shutdown are left to the next startup.
fn run_background(queue: &Receiver<JobMessage>, stats: &StorageStats) {
    let mut removals = VecDeque::new();
    loop {
        let message = if removals.is_empty() { queue.recv().ok() } else { queue.try_recv().ok() };
        let rest = match message {
            Some(JobMessage::Stop) => return,
            Some(JobMessage::Job(job)) if job.is_removal() => Some(job),
            Some(JobMessage::Job(job)) => job.step(),
            None => match removals.pop_front().map(StorageJob::step) {
                Some(Some(rest)) => {
                    removals.push_front(rest);
                    continue;
                }
                Some(None) => None,
                None => return,
            },
        };
        match rest {
            Some(removal) => removals.push_back(removal),
            None => drop(stats.jobs_waiting.fetch_sub(1, Ordering::Relaxed)),
        }
    }
}
