//! The group commit: one thread takes every waiting flush job, makes their files durable together, and answers them.
//!
//! While one group is being flushed, jobs queue up for the next. Higher load therefore means larger groups, not more
//! flushes. The small appends of a group go to the shared journal. The helper threads write back and flush the other
//! files.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use crossbeam_channel::{Receiver, RecvTimeoutError, Sender};
use millrace_types::TopicPartition;
use parking_lot::Mutex;

use super::cost::Costs;
use super::job::{FlushListener, FlushedLog};
use super::queues::{FlushMessage, Gate};
use super::sleep::receive;
use super::stats::StorageStats;
use super::wal::SharedWal;
use crate::disk::DiskError;
use crate::flush_helpers::Helpers;
use crate::flush_work::FlushWork;
use crate::shared_journal::SharedJournal;

/// How long the flushed offsets of a group wait in the WAL before a flush of the WAL is requested.
///
/// A power loss may lose them until then, and recovery would take corruption in their records for a torn write.
/// Flushing the WAL after every group would avoid that, but cost a second flush per group.
const WAL_FLUSH_INTERVAL: Duration = Duration::from_millis(100);
/// After a group of so many logs the thread yields before it sleeps, so that the arbiters fill the next one.
const BUSY_GROUP: usize = 4;

/// The flush of one log, with its listener and its ticket.
type Job = (TopicPartition, FlushWork, (FlushListener, u64));

/// The state of the group commit's thread.
pub(super) struct GroupCommit {
    pub(super) queue: Receiver<FlushMessage>,
    pub(super) gate: Arc<Mutex<Gate>>,
    pub(super) wal: Arc<SharedWal>,
    pub(super) stats: Arc<StorageStats>,
    pub(super) helpers: Helpers,
    pub(super) journal: SharedJournal,
    pub(super) costs: Costs,
    /// Wakes the thread of the checkpoints; holds at most one wake-up.
    pub(super) checkpoint: Sender<()>,
}

impl GroupCommit {
    /// Serves the queue until a stop message, or until all senders are gone.
    pub(super) fn run(mut self) {
        // The time at which the flushed offsets of earlier groups must become durable.
        let mut wal_due = None;
        let mut last_size = 0;
        loop {
            if wal_due.take_if(|due| *due <= Instant::now()).is_some() {
                self.wal.request_flush();
            }
            let message = match wal_due {
                Some(due) if last_size >= BUSY_GROUP => self.queue.recv_deadline(due),
                due => receive(&self.queue, due),
            };
            let is_last_group = match message {
                Ok(FlushMessage::Waiting) => false,
                Ok(FlushMessage::Stop) | Err(RecvTimeoutError::Disconnected) => true,
                Err(RecvTimeoutError::Timeout) => continue,
            };
            let group = self.gate.lock().flushes.take();
            if !group.is_empty() {
                last_size = group.len();
                self.commit(group);
                wal_due.get_or_insert_with(|| Instant::now() + WAL_FLUSH_INTERVAL);
            }
            if is_last_group {
                return;
            }
        }
    }

    /// Makes the records of `group` durable, and answers its jobs.
    fn commit(&mut self, group: Vec<Job>) {
        debug_assert!(!group.is_empty());
        let jobs = group.len();
        let result = self.flush(&group);
        self.count(jobs, &result);
        self.answer(group, result);
        if self.journal.is_checkpoint_due() {
            let _already_woken = self.checkpoint.try_send(());
        }
        // Decrement `flushes_waiting` only after the flushed offsets are recorded. When it is 0, the WAL thread assumes
        // that no flush job is about to record an offset.
        self.stats.flushes_waiting.fetch_sub(jobs, Ordering::Release);
    }

    /// Flushes the journal and the files of `group`. The time that this takes decides which appends go to the journal.
    fn flush(&mut self, group: &[Job]) -> Result<(), DiskError> {
        let start = Instant::now();
        let works: Vec<_> = group.iter().map(|(partition, work, _)| (*partition, work)).collect();
        let result = self.journal.flush_group_with(&self.helpers, &works, |files| {
            StorageStats::add(&self.stats.grouped_files, files.len());
            self.helpers.flush(files.iter()).into_iter().collect()
        });
        let took = start.elapsed();
        StorageStats::add(&self.stats.flush_micros, usize::try_from(took.as_micros()).unwrap_or(usize::MAX));
        if let Some(size) = self.costs.note(took, works.iter().map(|(_, work)| work.bytes)) {
            self.journal.set_max_entry(size);
        }
        result
    }

    fn count(&self, jobs: usize, result: &Result<(), DiskError>) {
        StorageStats::add(&self.stats.groups, 1);
        StorageStats::add(&self.stats.grouped_jobs, jobs);
        self.stats.largest_group.fetch_max(jobs as u64, Ordering::Relaxed);
        StorageStats::add(&self.stats.failed_groups, usize::from(result.is_err()));
    }

    /// Passes `result` to each listener, and then notes it in the write-ahead log. No acknowledgement waits for that note.
    fn answer(&self, group: Vec<Job>, result: Result<(), DiskError>) {
        let mut ends = Vec::with_capacity(group.len());
        // An arbiter that woke for its first flush would acknowledge it in a frame of its own.
        let mut listeners: Vec<(FlushListener, Vec<FlushedLog>)> = Vec::new();
        for (partition, work, (done, ticket)) in group {
            if result.is_ok() || !work.rewritten {
                ends.push((partition, work.upto, ticket));
            }
            let log = FlushedLog::of(partition, &work);
            match listeners.iter_mut().rfind(|(listener, _)| Arc::ptr_eq(listener, &done)) {
                Some((_, logs)) => logs.push(log),
                None => listeners.push((done, vec![log])),
            }
        }
        for (listener, logs) in listeners {
            listener(logs, result.clone());
        }
        match result {
            Ok(()) => self.wal.record_flushed(ends),
            Err(error) => self.wal.record_failed(&ends, &error),
        }
    }
}
