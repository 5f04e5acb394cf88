//! Passes calls to the requests, and tells the consensus of their appends.

use millrace_raft::Event;
use millrace_types::Now;

use super::Replica;
use crate::call::{PartitionAnswer, PartitionOp, ReplyTo};
use crate::event::ReplicaEffect;
use crate::requests::Next;

impl Replica {
    /// As [`Self::call`] for each. The consensus hears of consecutive plain appends once.
    pub(super) fn calls(&mut self, now: Now, calls: Vec<(ReplyTo, PartitionOp)>, out: &mut Vec<ReplicaEffect>) {
        let are_plain = !self.requests.has_keys(&self.state)
            && calls.iter().all(|(_, op)| matches!(op, PartitionOp::Produce { .. }));
        let mut untold = Next::Nothing;
        for (from, op) in calls {
            match self.take_call(now, from, op, out) {
                Next::Appended if are_plain => untold = Next::Appended,
                next => {
                    self.follow_up(now, std::mem::replace(&mut untold, Next::Nothing), out);
                    self.follow_up(now, next, out);
                }
            }
        }
        self.follow_up(now, untold, out);
    }

    /// Handles a request from a connection, a group coordinator or the metadata core.
    pub(super) fn call(&mut self, now: Now, from: ReplyTo, op: PartitionOp, out: &mut Vec<ReplicaEffect>) {
        let next = self.take_call(now, from, op, out);
        self.follow_up(now, next, out);
    }

    fn take_call(&mut self, now: Now, from: ReplyTo, op: PartitionOp, out: &mut Vec<ReplicaEffect>) -> Next {
        let op = match (op, &mut self.tiering) {
            (PartitionOp::Anchor(want), Some(tiering)) if self.state.leads() => {
                let answer = PartitionAnswer::Point(Box::new(tiering.anchor(want, &mut self.state)));
                out.push(ReplicaEffect::Answer { to: from, answer });
                return Next::Nothing;
            }
            (op, _) => op,
        };
        if let Some((from, op)) = self.requests.take_predecessor(&op) {
            self.call(now, from, op, out);
        }
        self.requests.call(now, from, op, &mut self.state, out)
    }

    pub(super) fn follow_up(&mut self, now: Now, next: Next, out: &mut Vec<ReplicaEffect>) {
        match next {
            Next::Nothing => {}
            Next::Probe => self.deliver(now, Event::Probe, out),
            Next::Repeated => self.state.log.allocate_ahead(out),
            Next::Appended => {
                // A lock's next grant then reaches the followers together with its release, and shares their flush.
                let contender = self.requests.next_contender(now, &mut self.state, out);
                let end = self.state.log.stored().log_end();
                self.deliver(now, Event::Appended { end }, out);
                self.state.log.allocate_ahead(out);
                if let Some(next) = contender.filter(|next| *next != Next::Appended) {
                    self.follow_up(now, next, out);
                }
            }
            Next::GiveUp(failed) => self.give_up(failed, out),
        }
    }
}
