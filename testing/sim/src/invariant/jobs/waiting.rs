//! The limits of a job's waits.
//!
//! - `idle`: without faults, no due job waits while a worker idles, unless its key is busy.
//! - `hung`: without faults, a lock ends soon after its worker, or after the queue's limit.
//! - `liveness`: while jobs are unfinished, one of them changes its state again and again.

use millrace_types::{Now, Timestamp};

use super::{Job, Jobs};
use crate::ledger::Hold;
use crate::observed::Violation;
use crate::options::MAX_LOCKS;
use crate::queue::Micros;

impl Jobs {
    /// Checks the waits of all unfinished jobs.
    ///
    /// # Errors
    /// A job has waited for too long.
    pub fn check_waits(&mut self, now: Now) -> Result<(), Violation> {
        self.wall = now.wall;
        let own = self.own;
        let at = now.instant.as_micros();
        let is_over = |since: Micros, limit_ms: u64| at > since + 1_000 * (limit_ms + own.max_wait_ms());
        let free: Vec<bool> = self.all.values().map(|job| own.is_calm && self.is_free(job, now.wall)).collect();
        for (job, is_free) in self.all.values_mut().zip(free) {
            job.past.free_since = job.past.free_since.or(Some(at)).filter(|_| is_free);
        }
        let changed_at = self.all.values().map(|job| job.past.changed_at).max().unwrap_or(at);
        let idler = self.idle.iter().find(|(_, since)| is_over(**since, 0));
        for (value, job) in self.all.iter().filter(|(_, job)| job.state.is_some()) {
            // A worker may have two jobs that hang, and the faults last for three units.
            if is_over(changed_at, 4 * own.max_lock_ms + 4 * own.unit_ms + 60_000) {
                return self.blame(*value, "liveness", format!("is stuck at {at}; idle workers: {:?}", self.idle));
            }
            if let Some((free, (member, idle))) = job.past.free_since.filter(|since| is_over(*since, 0)).zip(idler) {
                let held: Vec<_> = self.all.iter().filter(|(_, it)| it.holder() == Some(member)).collect();
                let text = format!("is free from {free} to {at}, while {member} idles since {idle} with {held:?}");
                return self.blame(*value, "idle", text);
            }
            let Some(holder) = job.holder().filter(|_| own.is_calm) else { continue };
            let has_lasted = |since: Micros, limit_ms| is_over(since.max(job.past.changed_at), limit_ms);
            if job.lease_end().is_some_and(|end| has_lasted(end, 0)) {
                return self.blame(*value, "hung", format!("is locked at {at}, after the end of its lease"));
            }
            // The coordinator takes ten seconds of silence for a pause.
            if self.gone.get(holder).is_some_and(|since| has_lasted(*since, (2 * own.lock_ms).max(10_000))) {
                return self.blame(*value, "hung", format!("is locked at {at} for a worker that is gone"));
            }
            // The client renews a job in its buffer, so the limit counts from the poll.
            let runner = job.past.runner.as_ref().filter(|(member, _)| member == holder && !job.past.has_lapsed);
            if runner.is_some_and(|(_, since)| has_lasted(*since, own.max_lock_ms)) {
                return self.blame(*value, "hung", format!("is locked at {at}, beyond the queue's limit"));
            }
        }
        Ok(())
    }

    /// Whether any worker may get `job` now.
    fn is_free(&self, job: &Job, wall: Timestamp) -> bool {
        let is_due = job.state.as_ref().is_some_and(|state| match state.hold {
            Some(Hold::Dead { .. }) => false,
            Some(Hold::Backoff(end)) => end <= wall,
            Some(Hold::Delayed) | None => state.holder.is_none() && job.plan.due <= wall,
        });
        // The coordinator lacks the keys of jobs from a time without order.
        let blocks = |other: &Job| {
            let shares_key = self.exceptions.was_reordered || (self.own.is_ordered && other.plan.key == job.plan.key);
            shares_key && other.precedes(job) && other.state.is_some()
        };
        let locked = self.all.values().filter(|other| other.partition == job.partition && other.holder().is_some());
        is_due && !job.past.is_deleted && !self.all.values().any(blocks) && locked.count() < MAX_LOCKS
    }
}
