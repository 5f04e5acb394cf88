//! Slow disk work of a replica, whose result comes back as an event.
//!
//! A new kind of job needs code in two places: the part of the replica that creates the [`DiskJob`], and a variant of
//! `ReplicaEvent` for its result, which `replica.rs` routes. Hosts run all jobs alike.

use std::fmt;

use millrace_storage::StorageJob;

/// Work for a storage thread, with a result of type `E`.
pub struct DiskJob<E> {
    name: &'static str,
    is_background: bool,
    work: Box<dyn FnOnce() -> E + Send>,
}

impl<E: 'static> DiskJob<E> {
    /// Creates a foreground job, which requests may be waiting for. `name` describes the job in log messages.
    pub(crate) fn new(name: &'static str, work: impl FnOnce() -> E + Send + 'static) -> Self {
        Self { name, is_background: false, work: Box::new(work) }
    }

    /// A job that may take seconds on a busy disk. It runs on a background thread, so that it delays no request.
    pub(crate) fn background(name: &'static str, work: impl FnOnce() -> E + Send + 'static) -> Self {
        Self { is_background: true, ..Self::new(name, work) }
    }

    /// Returns the purpose of the job.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Does the work on the calling thread.
    #[must_use]
    pub fn run(self) -> E {
        (self.work)()
    }

    /// Returns a job for the storage threads that does the work and passes its result to `done`.
    pub fn then(self, done: impl FnOnce(E) + Send + 'static) -> StorageJob {
        let (name, is_background) = (self.name, self.is_background);
        let work = move || done(self.run());
        if is_background { StorageJob::background(name, work) } else { StorageJob::new(name, work) }
    }
}

impl<E> fmt::Debug for DiskJob<E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskJob").field(&self.name).finish()
    }
}
