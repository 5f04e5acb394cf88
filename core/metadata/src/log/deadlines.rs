//! The log's timeouts.

use millrace_types::Instant;

use super::core::Log;
use super::round::Stage;
use super::survey::Survey;

impl Log {
    /// Returns when the host must deliver the next [`super::Event::Timer`]. Returns [`Instant::NEVER`] if the log has
    /// halted, or is idle in a single-broker cluster.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        let survey = self.survey.as_ref().map(Survey::deadline);
        if self.halted.is_some() {
            return survey.unwrap_or(Instant::NEVER);
        }
        let stage = match &self.round.stage {
            Stage::Idle => None,
            Stage::Forwarded { until, .. } | Stage::BackingOff { until } => Some(*until),
            Stage::Preparing { .. } | Stage::Accepting { .. } | Stage::Barrier { .. } => {
                self.round.resend.map(|(at, _)| at)
            }
        };
        let queued = self.queue.front().map(|request| request.deadline);
        let batch = self.batch.as_ref().map(|batch| batch.deadline);
        let fetch = self.catch_up.asked.map(|(_, until)| until);
        let due = [stage, queued, batch, fetch, survey, self.found_at.filter(|at| *at > self.now)];
        let due = due.into_iter().flatten().min().unwrap_or(Instant::NEVER);
        let later = [self.status_at, self.register_at, self.full_until]
            .into_iter()
            .chain(self.maintenance.due)
            .filter(|at| *at > self.now);
        later.fold(due, Instant::min)
    }

    pub(super) fn on_timer(&mut self) {
        while self.queue.front().is_some_and(|request| request.deadline <= self.now) {
            let Some(request) = self.queue.pop_front() else { break };
            self.answer_failure(request.origin, &self.expired());
        }
        if self.batch.as_ref().is_some_and(|batch| batch.deadline <= self.now) {
            self.expire_batch();
        }
        if self.catch_up.asked.is_some_and(|(_, until)| until <= self.now) {
            self.on_fetch_timeout();
        }
        if self.status_at <= self.now {
            self.broadcast_status();
        }
        match &self.round.stage {
            Stage::Idle => {}
            Stage::Forwarded { until, .. } if *until <= self.now => self.on_forward_lost(),
            Stage::BackingOff { until } if *until <= self.now => self.resume(),
            Stage::Forwarded { .. } | Stage::BackingOff { .. } => {}
            Stage::Preparing { .. } | Stage::Accepting { .. } | Stage::Barrier { .. } => {
                if self.round.resend.is_some_and(|(at, _)| at <= self.now) {
                    self.ask_again();
                }
            }
        }
    }
}
