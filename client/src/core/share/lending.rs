//! Lends jobs to the scheduler of `run`. Each job is a window, whose id is the job's ticket.

use std::time::Duration;

use millrace_types::{Instant, Now};

use super::ShareCore;
use crate::config::RunConfig;
use crate::core::run::Scheduler;
use crate::error::Result;
use crate::model::share::{Acknowledgement, ShareRecord};

/// Further failed jobs count as running, so that a worker whose jobs all fail does not acquire the whole queue.
const RESTING_MAX: usize = 256;

impl ShareCore {
    /// Begins a run, and returns `max_poll_interval`. A job without a free handler is left to other members.
    pub(crate) fn begin_lending(&mut self, config: &RunConfig) -> Duration {
        self.config.max_poll_records = self.config.max_poll_records.min(config.concurrency);
        self.config.max_poll_interval
    }

    /// Accepts the finished jobs, and cancels those whose lock is lost. Releases all others if the run `ends`.
    pub(crate) fn review_loans(&mut self, now: Now, scheduler: &mut Scheduler<ShareRecord>, ends: bool) {
        scheduler.take_changed();
        for ticket in scheduler.ids() {
            let is_locked = self.jobs.get(&ticket).is_some_and(|job| {
                let session = self.sessions.get(&job.origin.broker);
                let has_session = session.is_some_and(|session| session.number == job.origin.session);
                now.instant < job.expires && (has_session || self.member.lock_limit.is_some())
            });
            if ends || !is_locked || scheduler.is_over(ticket) {
                let is_done = scheduler.window(ticket).is_some_and(|window| window.first().is_none());
                match (is_done, is_locked) {
                    (true, _) => self.decide(ticket, Acknowledgement::Accept),
                    (false, true) => self.decide(ticket, Acknowledgement::Release),
                    (false, false) => self.jobs.remove(&ticket).into_iter().for_each(|job| self.abandon(job)),
                }
                scheduler.remove(ticket);
            }
        }
        self.resting = scheduler.backing_off().min(RESTING_MAX);
    }

    /// Gives the scheduler a job for each free handler. Returns the time at which the first lock ends.
    pub(crate) fn lend(&mut self, now: Now, scheduler: &mut Scheduler<ShareRecord>) -> Result<Instant> {
        if scheduler.is_stopping() {
            self.stop_reading();
            self.stay(now.instant);
        } else {
            self.outcomes.forget_lost_locks();
            while let Some(record) = self.next_job(now)? {
                // The handler's timeout and attempts limit the renewals.
                self.jobs.get_mut(&record.ticket).into_iter().for_each(|job| job.renews_until = Instant::NEVER);
                scheduler.change(record.ticket, |window| window.push(record));
            }
        }
        Ok(self.jobs.values().map(|job| job.expires).filter(|at| *at > now.instant).fold(Instant::NEVER, Instant::min))
    }
}
