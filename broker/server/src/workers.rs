//! Worker threads for CPU-heavy request handling: validating records and building large responses.
//!
//! Decompressing and compressing a megabyte takes milliseconds to seconds, and so does a response with thousands of
//! partitions. On an arbiter, that would delay all its other actors.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::available_parallelism;

use actix_rt::task::JoinHandle;
use millrace_pools::Owner;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// A waiting or running job. Dropping it cancels it.
#[derive(Debug)]
pub(crate) struct Job(JoinHandle<()>);

impl Job {
    /// Runs `task` on the caller's arbiter.
    pub(crate) fn spawn(task: impl Future<Output = ()> + 'static) -> Self {
        Self(actix_rt::spawn(task))
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// The jobs of one connection. They are cancelled when it ends.
#[derive(Debug, Default)]
pub(crate) struct Jobs(Vec<Job>);

impl Jobs {
    /// Holds a job's handle until the job is done, since dropping the handle would cancel it.
    pub(crate) fn add(&mut self, work: Job) {
        self.0.retain(|work| !work.0.is_finished());
        self.0.push(work);
    }
}

/// A pool that runs jobs on at most half of the CPUs. Its backlog is bounded, since each request in flight has at most
/// one job.
#[derive(Debug)]
pub(crate) struct Workers {
    slots: Arc<Semaphore>,
    /// Only `per_owner` jobs of an owner have or await a slot, so that its backlog does not delay the other owners.
    turns: Mutex<BTreeMap<Owner, Arc<Semaphore>>>,
    per_owner: usize,
}

impl Default for Workers {
    fn default() -> Self {
        Self::at_most(usize::MAX)
    }
}

impl Workers {
    pub(crate) fn at_most(threads: usize) -> Self {
        let cores = available_parallelism().map_or(1, usize::from);
        let slots = (cores / 2).min(threads).max(1);
        Self { slots: Arc::new(Semaphore::new(slots)), turns: Mutex::default(), per_owner: 2 * slots }
    }

    fn turns_of(&self, owner: &Owner) -> Arc<Semaphore> {
        let mut turns = self.turns.lock();
        if let Some(known) = turns.get(owner) {
            return Arc::clone(known);
        }
        turns.retain(|_, of_owner| Arc::strong_count(of_owner) > 1);
        Arc::clone(turns.entry(owner.clone()).or_insert_with(|| Arc::new(Semaphore::new(self.per_owner))))
    }

    /// Runs `job` on a worker thread once one is free, then passes the result to `done` on the caller's arbiter.
    #[must_use = "work that is dropped is given up"]
    pub(crate) fn run<T: Send + 'static>(
        &self,
        owner: &Owner,
        job: impl FnOnce() -> T + Send + 'static,
        done: impl FnOnce(T) + 'static,
    ) -> Job {
        let turns = self.turns_of(owner);
        let slots = Arc::clone(&self.slots);
        Job(actix_rt::spawn(async move {
            let Ok(turn) = turns.acquire_owned().await else { return };
            let Ok(slot) = slots.acquire_owned().await else { return };
            // A job that is cancelled while it runs keeps its slot until it is done.
            let work = move || {
                let result = job();
                drop((slot, turn));
                result
            };
            // `spawn_blocking` fails only while the process is exiting.
            if let Ok(result) = actix_rt::task::spawn_blocking(work).await {
                done(result);
            }
        }))
    }
}
