//! Writes to the write-ahead log that are not durable yet, and the steps that wait for them.

use std::collections::VecDeque;

use millrace_types::{LeaderEpoch, Offset};

use crate::configuration::Configuration;
use crate::effect::{Effect, Record};
use crate::identity::ReplicaKey;
use crate::message::Message;

/// A step that follows when writes are durable.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Continuation {
    /// The replica takes part.
    Start,
    /// A vote is sent.
    Send { to: ReplicaKey, message: Message },
    /// The candidate of this epoch has its own vote, and asks the other voters.
    SelfVote(LeaderEpoch),
    /// The markers up to this epoch are durable.
    Markers(LeaderEpoch),
    /// The configuration is in force.
    Configure(Configuration),
    /// The log is truncated or reset.
    Truncate,
    /// Whether records may be acknowledged from the page cache.
    Volatile(bool),
    /// The witness's log ends here.
    WitnessEnd(Offset),
}

/// The writes under way, oldest first. They become durable in their order.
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

    /// All writes up to `token` are durable. Returns the steps that follow.
    pub(crate) fn done(&mut self, token: u64) -> Vec<Continuation> {
        self.done_token = self.done_token.max(token.min(self.last_token));
        let due = self.waiting.partition_point(|(waits_for, _)| *waits_for <= token);
        self.waiting.drain(..due).map(|(_, next)| next).collect()
    }
}
