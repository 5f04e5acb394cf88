//! The jobs of the storage threads.

use std::fmt;
use std::sync::Arc;

use millrace_types::{LeaderEpoch, Offset, TopicPartition};
use thiserror::Error;

use crate::disk::DiskError;
use crate::flush_work::FlushWork;

/// Called once, on a storage thread, with the result of a job.
pub type JobCallback = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// Called on a storage thread, once for each group, with the flushes that share this listener and with their result.
pub type FlushListener = Arc<dyn Fn(Vec<FlushedLog>, Result<(), DiskError>) + Send + Sync>;

/// A flush that has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FlushedLog {
    /// The partition.
    pub tp: TopicPartition,
    /// [`FlushWork::upto`].
    pub upto: Offset,
    /// [`FlushWork::epoch`].
    pub epoch: LeaderEpoch,
}

impl FlushedLog {
    /// The end of the flush `work` of `tp`.
    #[must_use]
    pub const fn of(tp: TopicPartition, work: &FlushWork) -> Self {
        Self { tp, upto: work.upto, epoch: work.epoch }
    }
}

/// A partition's request to make its records durable.
pub struct FlushJob {
    /// The partition.
    pub tp: TopicPartition,
    /// The files to flush.
    pub work: FlushWork,
    /// Gets the result.
    pub done: FlushListener,
}

impl fmt::Debug for FlushJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlushJob").field("tp", &self.tp).field("work", &self.work).finish_non_exhaustive()
    }
}

/// Slow work other than flushes and WAL writes: preallocating space, reading cold data, removing files.
pub struct StorageJob {
    name: &'static str,
    work: Work,
    /// Dropped when the job has ended.
    token: Option<Arc<()>>,
}

enum Work {
    Once(Box<dyn FnOnce() + Send>),
    Background(Box<dyn FnOnce() + Send>),
    Optional(Box<dyn FnOnce() + Send>),
    Removal(Box<dyn FnMut() -> bool + Send>),
}

impl StorageJob {
    /// Creates a job that calls `work`. `name` describes the job in log messages.
    pub fn new(name: &'static str, work: impl FnOnce() + Send + 'static) -> Self {
        Self { name, work: Work::Once(Box::new(work)), token: None }
    }

    /// A job that nothing waits for and that may take seconds on a busy disk. It runs on a background thread.
    pub fn background(name: &'static str, work: impl FnOnce() + Send + 'static) -> Self {
        Self { name, work: Work::Background(Box::new(work)), token: None }
    }

    /// A background job that only saves time. It is dropped if the background threads are behind.
    pub(crate) fn optional(name: &'static str, work: impl FnOnce() + Send + 'static) -> Self {
        Self { name, work: Work::Optional(Box::new(work)), token: None }
    }

    /// Creates a job that removes files on a background thread. Each call of `step` removes a few files and returns
    /// whether more remain; other jobs can run between calls. At shutdown the job is abandoned, and the next startup
    /// removes the rest.
    pub fn removal(name: &'static str, step: impl FnMut() -> bool + Send + 'static) -> Self {
        Self { name, work: Work::Removal(Box::new(step)), token: None }
    }

    /// Makes the job hold a clone of `token` until it has ended. Its owner can then tell that no such job is left.
    pub fn hold(&mut self, token: &Arc<()>) {
        self.token = Some(Arc::clone(token));
    }

    /// The purpose of the job.
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Whether the job runs on a background thread.
    pub(super) const fn is_background(&self) -> bool {
        !matches!(self.work, Work::Once(_))
    }

    /// Whether the job may be dropped.
    pub(super) const fn is_optional(&self) -> bool {
        matches!(self.work, Work::Optional(_))
    }

    /// Whether the job removes files.
    pub(super) const fn is_removal(&self) -> bool {
        matches!(self.work, Work::Removal(_))
    }

    /// Runs the job to completion on the calling thread.
    pub fn run(self) {
        let mut rest = Some(self);
        while let Some(job) = rest {
            rest = job.step();
        }
    }

    /// Runs the job, or one step of it if it removes files. Returns the job if steps remain.
    pub(super) fn step(mut self) -> Option<Self> {
        match self.work {
            Work::Once(work) | Work::Background(work) | Work::Optional(work) => work(),
            Work::Removal(ref mut step) => return step().then_some(self),
        }
        None
    }
}

impl fmt::Debug for StorageJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("StorageJob").field(&self.name).finish()
    }
}

/// A queue of the storage threads cannot take a job. The job is dropped without having been started.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum QueueFull {
    /// The queue holds as many jobs as its capacity allows.
    #[error("the {queue} queue is full ({capacity} jobs)")]
    Full {
        /// Name of the queue.
        queue: &'static str,
        /// The queue's capacity.
        capacity: usize,
    },
    /// The threads are being stopped.
    #[error("the storage threads are stopping")]
    Stopped,
}
