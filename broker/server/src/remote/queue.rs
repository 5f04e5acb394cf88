//! The waiting and running calls of one lane, with their deadlines.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_stores::Progress;
use millrace_tier::{Call, Failure, Outcome, Request};
use millrace_types::Instant;

/// The most calls that wait in a lane.
pub(super) const BOUND: usize = 65_536;

/// The receiver of a call's outcome.
pub(super) type OutcomeCallback = Box<dyn FnOnce(Instant, Outcome) -> Vec<Call> + Send>;

#[derive(Default)]
pub(super) struct Queue {
    /// The calls without a thread, with the times of their arrival.
    waiting: VecDeque<(Instant, Call)>,
    /// Each running call by its ticket: its deadline unless it shows progress, and its receiver unless it has expired.
    running: BTreeMap<u64, (Instant, Arc<Progress>, Option<OutcomeCallback>)>,
    tickets: u64,
    /// When the store last answered or moved bytes. While it does, a long queue is a backlog and no failure.
    answered: Instant,
}

impl Queue {
    pub(super) fn waiting(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn running(&self) -> usize {
        self.running.len()
    }

    pub(super) fn push(&mut self, now: Instant, call: Call) {
        self.waiting.push_back((now, call));
    }

    /// Takes the oldest waiting call, and returns its ticket, its request and its progress.
    pub(super) fn begin(&mut self, now: Instant, timeout: Duration) -> Option<(u64, Request, Arc<Progress>)> {
        let (_, Call { request, done, .. }) = self.waiting.pop_front()?;
        self.tickets += 1;
        let progress = Arc::default();
        self.running.insert(self.tickets, (now.after(timeout), Arc::clone(&progress), Some(done)));
        Some((self.tickets, request, progress))
    }

    /// Returns the receiver of a call that has returned, unless the call has expired.
    pub(super) fn end(&mut self, now: Instant, ticket: u64, outcome: &Outcome) -> Option<OutcomeCallback> {
        if !outcome.as_ref().is_err_and(|error| error.failure == Failure::Unavailable) {
            self.answered = now;
        }
        self.running.remove(&ticket)?.2
    }

    /// Takes the receivers of the calls without progress, and of those that have waited as long for a silent store.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration) -> Vec<OutcomeCallback> {
        if self.running.values().filter(|(_, progress, _)| progress.take_moved()).count() > 0 {
            self.answered = now;
        }
        let late = self.running.values_mut().filter(|(deadline, progress, _)| *deadline <= now && !progress.is_alive());
        let mut expired: Vec<_> = late.filter_map(|(.., done)| done.take()).collect();
        if self.answered.after(timeout) <= now {
            for (since, call) in std::mem::take(&mut self.waiting) {
                if since.max(self.answered).after(timeout) <= now {
                    expired.push(call.done);
                } else {
                    self.waiting.push_back((since, call));
                }
            }
        }
        expired
    }
}
