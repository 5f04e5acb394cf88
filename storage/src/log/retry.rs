//! Repeats a job of a log's upkeep that was skipped or has failed (rule W13).
//!
//! These jobs send no answer. So the log looks at the outcome after a pause, which doubles with each failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Doubling, Instant};

use super::allocation::IDLE;
use crate::disk::DiskError;
use crate::flusher::StorageJob;

const PAUSES: Doubling = Doubling { first: IDLE, longest: Duration::from_secs(600) };

/// The attempts at one kind of work.
#[derive(Debug)]
pub(super) struct Retry {
    name: &'static str,
    /// Jobs hold it weakly, and so end with their log. Another log may have taken its files by then.
    outcome: Arc<Outcome>,
    due: Instant,
    pause: Duration,
}

#[derive(Debug, Default)]
struct Outcome {
    is_undone: AtomicBool,
    /// Whether a failure was logged since the last success.
    is_logged: AtomicBool,
}

impl Retry {
    pub(super) fn new(name: &'static str) -> Self {
        Self { name, outcome: Arc::default(), due: Instant::NEVER, pause: PAUSES.first }
    }

    /// Returns a background job that does `work`, unless the log is closed by then. `work` returns whether it is done.
    pub(super) fn job(
        &mut self,
        now: Instant,
        work: impl FnOnce() -> Result<bool, DiskError> + Send + 'static,
    ) -> StorageJob {
        let is_repeated = self.outcome.is_undone.swap(true, Relaxed);
        self.pause = if is_repeated { PAUSES.after(self.pause) } else { PAUSES.first };
        self.due = now.after(self.pause);
        let name = self.name;
        let outcome = Arc::downgrade(&self.outcome);
        StorageJob::background(name, move || {
            let Some(outcome) = outcome.upgrade() else { return };
            match work() {
                Ok(true) => {
                    outcome.is_undone.store(false, Relaxed);
                    outcome.is_logged.store(false, Relaxed);
                }
                // A deletion of the log removes its files at any moment.
                Err(error) if !error.is_not_found() && !outcome.is_logged.swap(true, Relaxed) => {
                    tracing::warn!(%error, "cannot {name}; will retry");
                }
                Ok(false) | Err(_) => {}
            }
        })
    }

    /// When to look at the latest job, unless it has done its work.
    #[mutation(NoUpkeepRetry => Instant::NEVER)]
    pub(super) fn due(&self) -> Instant {
        if self.outcome.is_undone.load(Relaxed) { self.due } else { Instant::NEVER }
    }

    /// Whether the work should be repeated now. This is true once for each job.
    pub(super) fn take(&mut self, now: Instant) -> bool {
        if self.due() > now {
            return false;
        }
        let is_running = Arc::weak_count(&self.outcome) > 0;
        self.due = if is_running { now.after(self.pause) } else { Instant::NEVER };
        !is_running
    }
}
