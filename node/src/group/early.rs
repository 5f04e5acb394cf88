//! Queues the requests that arrive while a coordinator loads its log. Both the queue length and the wait are limited.

use std::collections::VecDeque;

use millrace_cluster::leaders::ELECTION_WAIT;
use millrace_coordinator::GroupRequest;
use millrace_replica::ReplyTo;
use millrace_types::Instant;

/// The maximum number of requests queued while the log is loading.
const MAX_REQUESTS: usize = 10_000;

/// The requests that arrived while the log was loading, in arrival order.
///
/// Members contact a new coordinator right away, and most loads take milliseconds. Queueing a request is therefore
/// faster than making the client back off and retry. A load can also be slow or stuck, so the wait is limited: all
/// queued requests are refused at one common deadline.
#[derive(Debug, Default)]
pub(super) struct Early {
    requests: VecDeque<(ReplyTo, GroupRequest)>,
    /// The deadline for all queued requests, set when the first one arrives.
    until: Option<Instant>,
}

impl Early {
    /// Queues a request; returns false when the queue is full or the wait has ended.
    pub(super) fn push(&mut self, now: Instant, from: ReplyTo, request: GroupRequest) -> bool {
        let until = *self.until.get_or_insert_with(|| now.after(ELECTION_WAIT));
        let waits = now < until && self.requests.len() < MAX_REQUESTS;
        if waits {
            self.requests.push_back((from, request));
        }
        waits
    }

    /// Removes and returns all queued requests, and resets the deadline. Called when the load finishes or is abandoned.
    pub(super) fn take(&mut self) -> VecDeque<(ReplyTo, GroupRequest)> {
        self.until = None;
        std::mem::take(&mut self.requests)
    }

    /// Takes the requests that have waited too long.
    pub(super) fn expire(&mut self, now: Instant) -> VecDeque<(ReplyTo, GroupRequest)> {
        if self.deadline() <= now { std::mem::take(&mut self.requests) } else { VecDeque::new() }
    }

    /// Returns the moment from which [`Early::expire`] returns requests.
    pub(super) fn deadline(&self) -> Instant {
        self.until.filter(|_| !self.requests.is_empty()).unwrap_or(Instant::NEVER)
    }
}
