//! Writes to the write-ahead log that are not durable yet, and the steps that wait for them.

use std::collections::VecDeque;

use millrace_types::{LeaderEpoch, Offset};

use crate::configuration::Configuration;
use crate::effect::{Effect, Record};
use crate::identity::ReplicaKey;
use crate::message::Message;

/// An action that is deferred until the preceding WAL writes are durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Continuation {
    /// Join the consensus.
    Start,
    /// Send a vote response.
    Send { to: ReplicaKey, message: Box<Message> },
    /// Count the candidate's own vote in this epoch, and request the other votes.
    SelfVote(LeaderEpoch),
    /// Mark the epoch markers up to this epoch as durable.
    EpochMarkers(LeaderEpoch),
    /// Put this configuration into effect.
    Configure(Configuration),
    /// Ask the host to truncate or reset the log.
    Truncate,
    /// Apply the volatile flag: whether records may be acknowledged from the page cache.
    Volatile(bool),
    /// On a witness (a voter that stores only offsets): mark this log end offset as durable.
    WitnessEnd(Offset),
}

/// The pending WAL writes, oldest first. They become durable in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Writes {
    last_token: u64,
    waiting: VecDeque<(u64, Continuation)>,
    done_token: u64,
}

impl Writes {
    /// Asks the host to make `records` durable.
    pub(crate) fn write(&mut self, records: Vec<Record>, out: &mut Vec<Effect>) {
        self.last_token += 1;
        out.push(Effect::Write { token: self.last_token, records });
    }

    /// Whether some write is not durable yet.
    pub(crate) const fn is_pending(&self) -> bool {
        self.done_token < self.last_token
    }

    /// Schedules `next` for when all writes so far are durable. At least one write must be pending.
    pub(crate) fn then(&mut self, next: Continuation) {
        debug_assert!(self.is_pending(), "no write would trigger {next:?}");
        self.waiting.push_back((self.last_token, next));
    }

    /// Marks all writes up to `token` as durable. Returns the continuations that were waiting for them.
    pub(crate) fn done(&mut self, token: u64) -> Vec<Continuation> {
        self.done_token = self.done_token.max(token.min(self.last_token));
        let due = self.waiting.partition_point(|(waits_for, _)| *waits_for <= token);
        self.waiting.drain(..due).map(|(_, next)| next).collect()
    }
}
