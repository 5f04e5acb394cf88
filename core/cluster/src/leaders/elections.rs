//! ElectLeaders calls that wait until the preferred replica leads.

use std::collections::{BTreeMap, BTreeSet};

use millrace_replica::{Caller, ConnectionId, ReplyTo};
use millrace_types::{BrokerId, ErrorCode, Instant, TopicPartition};

use super::event::LeadersEffect;

/// The maximum number of waiting calls. It is large because an ElectLeaders request makes one call per partition, and
/// may name all partitions.
pub const MAX_ELECTIONS: usize = 100_000;

/// The ElectLeaders calls that wait for a leadership transfer.
///
/// Invariant: the three maps hold the same calls.
#[derive(Debug, Default)]
pub(super) struct Elections {
    calls: BTreeMap<ReplyTo, (TopicPartition, BrokerId, Instant)>,
    by_partition: BTreeSet<(TopicPartition, ReplyTo)>,
    by_deadline: BTreeSet<(Instant, ReplyTo)>,
}

impl Elections {
    /// Makes the call `from` wait until broker `to` leads the partition. Returns `false` if too many calls are waiting,
    /// or `from` is already registered.
    pub(super) fn wait(&mut self, from: ReplyTo, partition: TopicPartition, to: BrokerId, deadline: Instant) -> bool {
        if self.calls.len() >= MAX_ELECTIONS || self.calls.contains_key(&from) {
            return false;
        }
        self.calls.insert(from, (partition, to, deadline));
        self.by_partition.insert((partition, from));
        self.by_deadline.insert((deadline, from));
        true
    }

    /// Answers the calls that waited for `leader` to lead the partition.
    pub(super) fn led(&mut self, partition: TopicPartition, leader: BrokerId, out: &mut Vec<LeadersEffect>) {
        // The smallest possible `ReplyTo`, as the lower bound of the range.
        let first = ReplyTo { caller: Caller::Connection(ConnectionId(0)), token: 0 };
        let waiting = self.by_partition.range((partition, first)..).take_while(|(at, _)| *at == partition);
        let waits_for = |from: &ReplyTo| self.calls.get(from).is_some_and(|(_, to, _)| *to == leader);
        let done: Vec<ReplyTo> = waiting.map(|(_, from)| *from).filter(|from| waits_for(from)).collect();
        for from in done {
            self.answer(from, ErrorCode::None, out);
        }
    }

    /// Answers overdue calls with `REQUEST_TIMED_OUT`.
    pub(super) fn expire(&mut self, now: Instant, out: &mut Vec<LeadersEffect>) {
        while let Some((_, from)) = self.by_deadline.first().copied().filter(|(deadline, _)| *deadline <= now) {
            self.answer(from, ErrorCode::RequestTimedOut, out);
        }
    }

    /// The earliest deadline of a waiting call.
    pub(super) fn deadline(&self) -> Instant {
        self.by_deadline.first().map_or(Instant::NEVER, |(deadline, _)| *deadline)
    }

    fn answer(&mut self, from: ReplyTo, error: ErrorCode, out: &mut Vec<LeadersEffect>) {
        if let Some((partition, _, deadline)) = self.calls.remove(&from) {
            self.by_partition.remove(&(partition, from));
            self.by_deadline.remove(&(deadline, from));
            out.push(LeadersEffect::Elected { to: from, error });
        }
    }
}
