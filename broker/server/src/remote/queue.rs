//! The waiting and running calls of one lane, with their deadlines.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_stores::time_limit;
use millrace_tier::{Call, Failure, Outcome, Request};
use millrace_types::Instant;

/// The most calls that wait in a lane.
pub(super) const BOUND: usize = 65_536;

/// The receiver of a call's outcome.
pub(super) type Done = Box<dyn FnOnce(Instant, Outcome) -> Vec<Call> + Send>;

#[derive(Default)]
pub(super) struct Queue {
    /// The calls without a thread, with the times of their arrival.
    waiting: VecDeque<(Instant, Call)>,
    /// The deadline of each running call by its ticket, and its receiver unless it has expired.
    running: BTreeMap<u64, (Instant, Option<Done>)>,
    tickets: u64,
    /// When the store last answered. While it answers, a long queue is a backlog and no failure.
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

    /// Takes the oldest waiting call, and returns its ticket and its request.
    pub(super) fn begin(&mut self, now: Instant, timeout: Duration) -> Option<(u64, Request)> {
        let (_, Call { request, done, .. }) = self.waiting.pop_front()?;
        self.tickets += 1;
        self.running.insert(self.tickets, (now.after(time_limit(timeout, &request)), Some(done)));
        Some((self.tickets, request))
    }

    /// Returns the receiver of a call that has returned, unless the call has expired.
    pub(super) fn end(&mut self, now: Instant, ticket: u64, outcome: &Outcome) -> Option<Done> {
        if !outcome.as_ref().is_err_and(|error| error.failure == Failure::Unavailable) {
            self.answered = now;
        }
        self.running.remove(&ticket)?.1
    }

    /// Takes the receivers of the calls that have run for too long, or have waited that long for a silent store.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration) -> Vec<Done> {
        let late = self.running.values_mut().filter(|(deadline, _)| *deadline <= now);
        let mut expired: Vec<_> = late.filter_map(|(_, done)| done.take()).collect();
        if self.answered.after(timeout) <= now {
            for (since, call) in std::mem::take(&mut self.waiting) {
                if since.max(self.answered).after(time_limit(timeout, &call.request)) <= now {
                    expired.push(call.done);
                } else {
                    self.waiting.push_back((since, call));
                }
            }
        }
        expired
    }
}
