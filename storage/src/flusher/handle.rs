//! Sending jobs to the storage threads.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam_channel::{Sender, TrySendError};
use millrace_types::TopicPartition;

use super::job::{FlushJob, JobCallback, QueueFull, StorageJob};
use super::queues::{FlushMessage, JobMessage, Queues};
use super::stats::StorageStats;
use super::wal::WalMessage;
use crate::disk::DiskError;
use crate::shared_journal::SharedJournal;
use crate::wal;

/// An optional job is dropped if this many jobs wait before it. Their number has no other bound, and a full queue would
/// hold up the jobs that must run.
pub(super) const OPTIONAL_BACKLOG: usize = 32;

/// Sends jobs to the storage threads. Clones share the threads, which end with [`StorageHandle::stop`] or when the last
/// handle is dropped.
#[derive(Clone)]
pub struct StorageHandle(pub(super) Arc<Queues>);

impl std::fmt::Debug for StorageHandle {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("StorageHandle").field(&self.0.stats.snapshot()).finish()
    }
}

impl StorageHandle {
    /// Makes the records of a partition durable, together with those of other waiting jobs. `job.done` is called on a
    /// storage thread, unless the job is still waiting when one that [follows](crate::FlushWork::follows) it arrives.
    ///
    /// # Errors
    /// [`QueueFull`]: the job is dropped, `done` is not called.
    pub fn flush(&self, job: FlushJob) -> Result<(), QueueFull> {
        self.offer_flushes(&mut VecDeque::from([job]))
    }

    /// Like [`StorageHandle::flush`], for several jobs that are to get into one group.
    ///
    /// # Errors
    /// [`QueueFull`]: the job that was refused and all later ones stay in `jobs`.
    pub fn offer_flushes(&self, jobs: &mut VecDeque<FlushJob>) -> Result<(), QueueFull> {
        let mut gate = self.0.gate.lock();
        if gate.closed {
            return Err(QueueFull::Stopped);
        }
        let capacity = self.0.flush_capacity;
        let is_first = gate.flushes.flushes().is_empty();
        // A job that follows adds at most one for each log of the running group. Refused, such jobs would pile up.
        while let Some(FlushJob { tp, work, done }) =
            jobs.pop_front_if(|job| gate.flushes.flushes().len() < capacity || job.work.follows)
        {
            gate.tickets += 1;
            let answer = (done, gate.tickets);
            if gate.flushes.push(tp, work, answer).is_none() {
                self.0.stats.flushes_waiting.fetch_add(1, Ordering::Release);
            }
        }
        drop(gate);
        if is_first {
            let _already_woken = self.0.flushes.try_send(FlushMessage::Waiting);
        }
        if jobs.is_empty() { Ok(()) } else { Err(QueueFull::Full { queue: "flush", capacity }) }
    }

    /// Queues a durable write of `records` to the write-ahead log.
    ///
    /// A `Truncating`, `Truncated` or `Forget` record makes the partition's earlier flush jobs stale. When such a job
    /// finishes, its flushed offset is not written to the write-ahead log.
    ///
    /// # Errors
    /// [`QueueFull`]: the records are dropped, `done` is not called.
    pub fn write_wal(&self, records: Vec<wal::Record>, done: JobCallback) -> Result<(), QueueFull> {
        let message = |ticket| WalMessage::Write { records, done, ticket };
        self.send("write-ahead log", &self.0.wal_writes, &self.0.stats.wal_writes_waiting, message)
    }

    /// Returns a job that passes the result of [`wal::Wal::stored`] to `done`. After a stop, the job does nothing.
    pub fn read_wal(
        &self,
        tp: TopicPartition,
        done: impl FnOnce(Result<wal::HardState, DiskError>) + Send + 'static,
    ) -> StorageJob {
        let shared = self.0.running.lock().as_ref().map(|running| Arc::clone(&running.shared_wal));
        StorageJob::new("read the hard state", move || {
            if let Some(shared) = shared {
                done(shared.stored(tp));
            }
        })
    }

    /// Runs slow work that is neither a flush nor a write to the write-ahead log.
    ///
    /// # Errors
    /// [`QueueFull`]: the job is dropped.
    pub fn run(&self, job: StorageJob) -> Result<(), QueueFull> {
        self.offer_job(job).map_err(|(error, _)| error)
    }

    /// Like [`StorageHandle::run`], but returns the job to the caller if it cannot be queued.
    ///
    /// # Errors
    /// [`QueueFull`], and the job.
    pub fn offer_job(&self, job: StorageJob) -> Result<(), (QueueFull, StorageJob)> {
        if job.is_optional() && self.0.background.len() >= OPTIONAL_BACKLOG {
            return Ok(());
        }
        let (queue, sender) =
            if job.is_background() { ("background", &self.0.background) } else { ("disk", &self.0.jobs) };
        match self.offer(queue, sender, &self.0.stats.jobs_waiting, |_| JobMessage::Job(job)) {
            Err((error, JobMessage::Job(job))) => Err((error, job)),
            // `Stop` cannot come back here, since the message sent was a job.
            Ok(()) | Err((_, JobMessage::Stop)) => Ok(()),
        }
    }

    fn send<T>(
        &self,
        queue: &'static str,
        sender: &Sender<T>,
        waiting: &AtomicUsize,
        message: impl FnOnce(u64) -> T,
    ) -> Result<(), QueueFull> {
        self.offer(queue, sender, waiting, message).map_err(|(error, _)| error)
    }

    /// Like [`StorageHandle::send`], but returns the message to the caller if it cannot be queued.
    fn offer<T>(
        &self,
        queue: &'static str,
        sender: &Sender<T>,
        waiting: &AtomicUsize,
        message: impl FnOnce(u64) -> T,
    ) -> Result<(), (QueueFull, T)> {
        let mut gate = self.0.gate.lock();
        if gate.closed {
            return Err((QueueFull::Stopped, message(0)));
        }
        gate.tickets += 1;
        waiting.fetch_add(1, Ordering::Release);
        sender.try_send(message(gate.tickets)).map_err(|error| {
            waiting.fetch_sub(1, Ordering::Release);
            match error {
                TrySendError::Full(message) => {
                    (QueueFull::Full { queue, capacity: sender.capacity().unwrap_or(usize::MAX) }, message)
                }
                TrySendError::Disconnected(message) => (QueueFull::Stopped, message),
            }
        })
    }

    /// The shared journal.
    #[must_use]
    pub fn journal(&self) -> &SharedJournal {
        &self.0.journal
    }

    /// The statistics of the threads.
    #[must_use]
    pub fn stats(&self) -> &StorageStats {
        &self.0.stats
    }

    /// Stops the storage threads: rejects new jobs, finishes all queued jobs except file removals, empties the
    /// shared journal, and flushes the write-ahead log. A second call does nothing.
    ///
    /// # Errors
    /// The final WAL flush failed, or a group flush has failed since startup. The caller must not mark the stop as
    /// clean.
    pub fn stop(self) -> Result<(), DiskError> {
        self.0.gate.lock().closed = true;
        let running = self.0.running.lock().take();
        running.map_or(Ok(()), |running| running.stop(&self.0))
    }
}
