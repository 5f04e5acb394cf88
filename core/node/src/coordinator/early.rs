//! Queues the requests that arrive while a coordinator loads its log. Both the queue length and the wait are limited.

use std::collections::VecDeque;

use millrace_cluster::leaders::ELECTION_WAIT;
use millrace_replica::ReplyTo;
use millrace_types::Instant;

/// The maximum number of requests queued while the log is loading.
const MAX_REQUESTS: usize = 10_000;

/// The requests that arrived while the log was loading, in arrival order.
///
/// Clients contact a new coordinator right away, and most loads take milliseconds. Queueing a request is therefore
/// faster than making the client back off and retry. A load can also be slow or stuck, so the wait is limited: all
/// queued requests are refused at one common deadline.
#[derive(Debug)]
pub(super) struct EarlyRequests<R> {
    requests: VecDeque<(ReplyTo, R)>,
    /// The deadline for all queued requests, set when the first one arrives.
    until: Option<Instant>,
}

impl<R> EarlyRequests<R> {
    pub(super) const fn new() -> Self {
        Self { requests: VecDeque::new(), until: None }
    }

    /// Queues a request; returns false when the queue is full or the wait has ended.
    pub(super) fn push(&mut self, now: Instant, from: ReplyTo, request: R) -> bool {
        let until = *self.until.get_or_insert_with(|| now.after(ELECTION_WAIT));
        let waits = now < until && self.requests.len() < MAX_REQUESTS;
        if waits {
            self.requests.push_back((from, request));
        }
        waits
    }

    /// Removes and returns all queued requests, and resets the deadline. Called when the load finishes or is abandoned.
    pub(super) fn take(&mut self) -> VecDeque<(ReplyTo, R)> {
        self.until = None;
        std::mem::take(&mut self.requests)
    }

    /// Removes and returns the requests that are `wanted`.
    pub(super) fn take_if(&mut self, wanted: fn(&R) -> bool) -> VecDeque<(ReplyTo, R)> {
        let (taken, others) = self.requests.drain(..).partition(|(_, request)| wanted(request));
        self.requests = others;
        taken
    }

    /// Takes the requests that have waited too long.
    pub(super) fn expire(&mut self, now: Instant) -> VecDeque<(ReplyTo, R)> {
        if self.deadline() <= now { std::mem::take(&mut self.requests) } else { VecDeque::new() }
    }

    /// Returns the moment from which [`EarlyRequests::expire`] returns requests.
    pub(super) fn deadline(&self) -> Instant {
        if self.requests.is_empty() { Instant::NEVER } else { self.until.unwrap_or(Instant::NEVER) }
    }
}
