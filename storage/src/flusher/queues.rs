//! The queues that lead to the storage threads, and the order in which a stop drains them.

use std::sync::Arc;
use std::thread::JoinHandle;

use crossbeam_channel::Sender;
use parking_lot::Mutex;

use super::job::{FlushListener, StorageJob};
use super::stats::StorageStats;
use super::waiting::WaitingFlushes;
use super::wal::{SharedWal, WalMessage};
use crate::disk::DiskError;
use crate::shared_journal::SharedJournal;

/// Wakes the group commit, which then takes all waiting jobs.
pub(super) enum FlushMessage {
    Waiting,
    Stop,
}

/// A message in the queue of the disk threads or the background threads.
pub(super) enum JobMessage {
    Job(StorageJob),
    Stop,
}

/// Hands out tickets, which order jobs across all queues: a job that was sent earlier has a lower ticket.
#[derive(Default)]
pub(super) struct Gate {
    pub(super) closed: bool,
    pub(super) tickets: u64,
    /// The flushes for the next group, each with its ticket.
    pub(super) flushes: WaitingFlushes<(FlushListener, u64)>,
}

/// The queues of the storage threads.
pub(super) struct Queues {
    pub(super) gate: Arc<Mutex<Gate>>,
    /// Wakes the group commit when the first flush waits.
    pub(super) flushes: Sender<FlushMessage>,
    pub(super) flush_capacity: usize,
    pub(super) wal_writes: Sender<WalMessage>,
    pub(super) jobs: Sender<JobMessage>,
    pub(super) background: Sender<JobMessage>,
    pub(super) stats: Arc<StorageStats>,
    pub(super) journal: SharedJournal,
    pub(super) running: Mutex<Option<RunningThreads>>,
}

/// The threads to join at a stop.
pub(super) struct RunningThreads {
    pub(super) flush: Vec<JoinHandle<()>>,
    pub(super) wal: JoinHandle<()>,
    pub(super) disk: Vec<JoinHandle<()>>,
    pub(super) background: Vec<JoinHandle<()>>,
    pub(super) shared_wal: Arc<SharedWal>,
}

impl RunningThreads {
    /// Stops each thread before the threads that it hands work to: first the disk and background threads, then the
    /// group commit, then the WAL thread.
    pub(super) fn stop(self, queues: &Queues) -> Result<(), DiskError> {
        // A send or a join fails only when the thread has ended already. Then there is nothing to drain.
        for _ in &self.disk {
            let _ = queues.jobs.send(JobMessage::Stop);
        }
        for _ in &self.background {
            let _ = queues.background.send(JobMessage::Stop);
        }
        for thread in self.disk.into_iter().chain(self.background) {
            drop(thread.join());
        }
        let _ = queues.flushes.send(FlushMessage::Stop);
        for thread in self.flush {
            drop(thread.join());
        }
        let _ = queues.wal_writes.send(WalMessage::Stop);
        drop(self.wal.join());
        let emptied = queues.journal.close();
        self.shared_wal.close().and(emptied)
    }
}
