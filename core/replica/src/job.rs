//! The slow disk work of a replica, which runs on storage threads.
//!
//! A new kind of job is added in two places: here, as a constructor of [`DiskJob`] with a variant of [`JobResult`], and
//! in `Replica::job_done`, which handles the result. A task uses `DiskJob::of_task` instead. Hosts run
//! all jobs alike.

use std::any::Any;
use std::fmt;

use bytes::Bytes;
use millrace_storage::{
    BatchSearch, CorruptRangeDone, CorruptRangeJob, DiskError, FirstBatches, IntegrityJob, IntegrityResult, LogError,
    Pass, PassResult, PrepareJob, Prepared, ReopenJob, ReopenedLog, ScrubPermit, SetAsideJob, SnapshotJob, StorageJob,
    TailJob, TruncationDone, TruncationJob, WarmJob,
};
use millrace_types::{LeaderEpoch, Timestamp};

use crate::hard_state::HardState;

/// The result of a [`DiskJob`].
#[derive(Debug)]
pub enum JobResult {
    /// Space for future appends was allocated, or sealed segments were finished.
    Prepared(Prepared),
    /// A sealed segment was checked, repaired, or read for another replica's repair.
    Integrity(IntegrityResult),
    /// Work on the corrupt range of the log has ended.
    CorruptRange(CorruptRangeDone),
    /// The poisoned log was recovered again with this hard state, or could not be.
    Reopened(ReopenedLog, Box<HardState>),
    /// A step of compaction has run.
    Compacted(PassResult),
    /// A truncation of the log has ended, successfully or not.
    Truncated(TruncationDone),
    /// The leader of the given epoch has searched for the first remaining batches of open transactions.
    Searched(LeaderEpoch, FirstBatches),
    /// Committed records were set aside before a truncation, or could not be.
    SetAside(Result<(), DiskError>),
    /// The producer snapshot for the fetch response with this token was read.
    Snapshot(u64, Result<Bytes, LogError>),
    /// The producer snapshot at the tail was stored, or could not be.
    TailStored(Result<(), LogError>),
    /// The job of a task has ended. Only that task knows the type of its output.
    Task(Box<dyn Any + Send>),
    /// Records for a follower were read into the page cache.
    Warmed {
        /// Identifies the fetch response that waits for the records.
        token: u64,
    },
}

/// Work for a storage thread, whose result goes back to the replica.
pub struct DiskJob {
    name: &'static str,
    /// Whether the job runs on a background thread, where it may take seconds without delaying a request.
    is_background: bool,
    work: Box<dyn FnOnce() -> JobResult + Send>,
}

impl DiskJob {
    /// Splits `job` into one job that preallocates space in the active segment, and background jobs for its other work.
    /// Preallocation then does not wait for that slower work.
    pub(crate) fn prepare(job: PrepareJob) -> impl Iterator<Item = Self> {
        let part = |name, job: PrepareJob| Self::new(name, move || JobResult::Prepared(job.run()));
        let (growth, others) = job.split();
        let others = others.map(move |job| part("finish segments", job).in_background());
        growth.map(|job| part("allocate ahead", job)).into_iter().chain(others)
    }

    pub(crate) fn integrity(job: IntegrityJob) -> Self {
        Self::new("integrity", move || JobResult::Integrity(job.run()))
    }

    /// A step of the scrub. The job holds the permit, so that it is freed even if the replica ends first.
    pub(crate) fn scrub(job: IntegrityJob, permit: ScrubPermit) -> Self {
        Self::new("integrity", move || {
            let result = job.run();
            drop(permit);
            JobResult::Integrity(result)
        })
    }

    pub(crate) fn corrupt_range(job: CorruptRangeJob) -> Self {
        Self::new("repair a corrupt range", move || JobResult::CorruptRange(job.run())).in_background()
    }

    pub(crate) fn reopen(job: ReopenJob, hard_state: HardState) -> Self {
        let work = move || JobResult::Reopened(job.run(), Box::new(hard_state));
        Self::new("open again", work).in_background()
    }

    /// The next step of `pass`. `now` is the wall-clock time.
    pub(crate) fn compact(pass: Box<Pass>, now: Timestamp) -> Self {
        Self::new("compact", move || JobResult::Compacted(pass.step(now))).in_background()
    }

    pub(crate) fn truncate(job: TruncationJob) -> Self {
        Self::new("truncate", move || JobResult::Truncated(job.run()))
    }

    pub(crate) fn search(epoch: LeaderEpoch, search: BatchSearch) -> Self {
        Self::new("search batches", move || JobResult::Searched(epoch, search.run())).in_background()
    }

    pub(crate) fn set_aside(job: SetAsideJob) -> Self {
        Self::new("set aside", move || JobResult::SetAside(job.run())).in_background()
    }

    pub(crate) fn snapshot(token: u64, job: SnapshotJob) -> Self {
        Self::new("read producers", move || JobResult::Snapshot(token, job.read()))
    }

    pub(crate) fn store_tail(job: TailJob) -> Self {
        Self::new("store producers", move || JobResult::TailStored(job.run()))
    }

    /// A job whose output goes to `Task::complete`. No other task may use the type `T` for that.
    pub(crate) fn of_task<T: Any + Send>(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self::new(name, move || JobResult::Task(Box::new(work())))
    }

    pub(crate) fn warm(token: u64, job: WarmJob) -> Self {
        Self::new("warm", move || {
            job.run();
            JobResult::Warmed { token }
        })
    }

    fn new(name: &'static str, work: impl FnOnce() -> JobResult + Send + 'static) -> Self {
        Self { name, is_background: false, work: Box::new(work) }
    }

    pub(crate) fn in_background(self) -> Self {
        Self { is_background: true, ..self }
    }

    /// Returns the purpose of the job, for logs.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Does the work on the calling thread.
    #[must_use]
    pub fn run(self) -> JobResult {
        (self.work)()
    }

    /// Returns a job for the storage threads that does the work and passes its result to `done`.
    pub fn then(self, done: impl FnOnce(JobResult) + Send + 'static) -> StorageJob {
        let name = self.name;
        let is_background = self.is_background;
        let work = move || done(self.run());
        if is_background { StorageJob::background(name, work) } else { StorageJob::new(name, work) }
    }
}

impl fmt::Debug for DiskJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskJob").field(&self.name).finish()
    }
}
