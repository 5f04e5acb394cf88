//! Schedules the work that follows a log's appends: its recovery points, and the return of unused space.
//!
//! A log that is idle and has done both needs no further call, and so no timer.

use millrace_types::Instant;

use super::Log;
use super::allocation::IDLE;
use super::retry::Retry;
use crate::flusher::StorageJob;

/// The schedule of a log's upkeep.
#[derive(Debug)]
pub(super) struct Upkeep {
    /// When the log was last opened, appended to or truncated.
    changed: Instant,
    due: Instant,
    pub(super) point: Retry,
    pub(super) space: Retry,
}

impl Upkeep {
    pub(super) fn new(now: Instant) -> Self {
        let point = Retry::new("write a recovery point");
        let space = Retry::new("free the unused space of a log");
        Self { changed: now, due: Instant::NEVER, point, space }
    }

    pub(super) fn appended(&mut self, now: Instant) {
        self.changed = now;
        self.check_when_idle();
    }

    pub(super) fn check_when_idle(&mut self) {
        self.due = self.due.min(self.changed.after(IDLE));
    }
}

impl Log {
    /// When [`Log::upkeep`] is due, if the log is neither appended to nor flushed until then.
    #[must_use]
    pub fn upkeep_due(&self) -> Instant {
        self.upkeep.due.min(self.upkeep.point.due()).min(self.upkeep.space.due())
    }

    /// Returns the jobs that are due at `now`. Call it after appends and flushes too, but not during a truncation. It
    /// costs almost nothing if there is no work.
    pub fn upkeep(&mut self, now: Instant) -> Vec<StorageJob> {
        let repeats_point = self.upkeep.point.take(now) && self.is_point_of_active();
        let is_due = self.upkeep.space.take(now) || self.upkeep.due <= now;
        if !is_due && !repeats_point && !self.has_point_work() {
            return Vec::new();
        }
        if !self.is_readable() {
            self.upkeep.due = Instant::NEVER;
            return Vec::new();
        }
        if repeats_point || self.has_point_work() || self.point_due(self.upkeep.changed) <= now {
            self.take_point();
        }
        let mut jobs = Vec::from_iter(self.point_job(now));
        if is_due {
            self.count_unused(1);
            jobs.extend(self.give_back(now));
            self.schedule_upkeep(now);
        }
        jobs
    }

    pub(super) fn schedule_upkeep(&mut self, now: Instant) {
        let idle_at = self.upkeep.changed.after(IDLE);
        // A job under way may still add space, and a busy log may slow down.
        let may_free = self.is_generous() && now < idle_at;
        let space_due = if may_free || self.ahead.is_allocating() { idle_at } else { Instant::NEVER };
        let due = space_due.min(self.point_due(self.upkeep.changed));
        self.upkeep.due = if due <= now { now.after(IDLE) } else { due };
    }

    /// Returns the storage job for a clean stop, or `None` if there is nothing to do. The job frees the space ahead,
    /// and writes a recovery point at the log end offset. Do not append after this call.
    pub fn clean_stop(&mut self) -> Option<StorageJob> {
        self.count_unused(1);
        let free = self.free_beyond(0);
        let save = self.last_point();
        (free.is_some() || save.is_some()).then(|| {
            StorageJob::new("close a log", move || {
                if let Some(Err(error)) = free.map(|free| free()) {
                    tracing::warn!(%error, "cannot free the unused space of a log; it stays until the next start");
                }
                if let Some(save) = save {
                    save();
                }
            })
        })
    }
}
