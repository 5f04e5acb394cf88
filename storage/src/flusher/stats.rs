//! Statistics of the storage threads, for metrics.

use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

/// Counters and gauges that the storage threads update; read them by [`StorageStats::snapshot`].
#[derive(Debug, Default)]
pub struct StorageStats {
    pub(super) flushes_waiting: AtomicUsize,
    pub(super) wal_writes_waiting: AtomicUsize,
    pub(super) jobs_waiting: AtomicUsize,
    pub(super) groups: AtomicU64,
    pub(super) grouped_jobs: AtomicU64,
    pub(super) grouped_files: AtomicU64,
    pub(super) largest_group: AtomicU64,
    pub(super) failed_groups: AtomicU64,
    pub(super) flush_micros: AtomicU64,
    pub(super) wal_flushes: AtomicU64,
    pub(super) wal_writes_flushed: AtomicU64,
    pub(super) wal_closed: AtomicBool,
}

/// The statistics at one moment. Counters begin at 0 when the threads start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StatsSnapshot {
    /// Flush jobs queued or being flushed.
    pub flushes_waiting: usize,
    /// Writes to the write-ahead log that are queued or being written.
    pub wal_writes_waiting: usize,
    /// Queued or running jobs other than flushes and WAL writes.
    pub jobs_waiting: usize,
    /// Number of group flushes.
    pub groups: u64,
    /// Total flush jobs in all group flushes.
    pub grouped_jobs: u64,
    /// Total files in all group flushes, each counted once per group.
    pub grouped_files: u64,
    /// Maximum number of jobs in one group.
    pub largest_group: u64,
    /// Group flushes that failed. Every log in such a group refuses writes until the process restarts.
    pub failed_groups: u64,
    /// Microseconds spent on flushes of groups.
    pub flush_micros: u64,
    /// Flushes of the write-ahead log.
    pub wal_flushes: u64,
    /// Number of writes made durable by flushes of the write-ahead log.
    pub wal_writes_flushed: u64,
    /// Whether the write-ahead log is closed for writing after a failed flush.
    pub wal_closed: bool,
}

impl StorageStats {
    /// The statistics at this moment.
    #[must_use]
    pub fn snapshot(&self) -> StatsSnapshot {
        let gauge = |value: &AtomicUsize| value.load(Ordering::Relaxed);
        let counter = |value: &AtomicU64| value.load(Ordering::Relaxed);
        StatsSnapshot {
            flushes_waiting: gauge(&self.flushes_waiting),
            wal_writes_waiting: gauge(&self.wal_writes_waiting),
            jobs_waiting: gauge(&self.jobs_waiting),
            groups: counter(&self.groups),
            grouped_jobs: counter(&self.grouped_jobs),
            grouped_files: counter(&self.grouped_files),
            largest_group: counter(&self.largest_group),
            failed_groups: counter(&self.failed_groups),
            flush_micros: counter(&self.flush_micros),
            wal_flushes: counter(&self.wal_flushes),
            wal_writes_flushed: counter(&self.wal_writes_flushed),
            wal_closed: self.wal_closed.load(Ordering::Relaxed),
        }
    }

    /// Adds to a counter.
    pub(super) fn add(counter: &AtomicU64, more: usize) {
        counter.fetch_add(more as u64, Ordering::Relaxed);
    }
}
