//! The way of a call: the replica and its tasks admit it, a task or the replica handles it, and the consensus hears of
//! the outcome.

use millrace_raft::Event;
use millrace_types::{ErrorCode, Now};

use super::Replica;
use super::produce::AppendRequest;
use crate::call::{Acks, PartitionAnswer, PartitionOp, ReplicaDescription, ReplyTo};
use crate::event::ReplicaEffect;
use crate::log::Entry;
use crate::requests::{Next, answer, extent, refuse};
use crate::task::Verdict;
use crate::tasks;

impl Replica {
    /// Handles a request from a connection, a coordinator or the metadata core.
    pub(super) fn call(&mut self, now: Now, from: ReplyTo, op: PartitionOp, out: &mut Vec<ReplicaEffect>) {
        let next = self.handle_in_order(now, from, op, out);
        self.follow_up(now, next, out);
    }

    /// As [`Self::call`] for each. If all are produces, the consensus hears of consecutive appends once.
    pub(super) fn calls(&mut self, now: Now, calls: Vec<(ReplyTo, PartitionOp)>, out: &mut Vec<ReplicaEffect>) {
        let are_produces = calls.iter().all(|(_, op)| matches!(op, PartitionOp::Produce { .. }));
        let merges_appends = are_produces && !self.tasks.keep_calls();
        let mut deferred = Next::Nothing;
        for (from, op) in calls {
            match self.handle_in_order(now, from, op, out) {
                Next::Appended if merges_appends => deferred = Next::Appended,
                next => {
                    self.follow_up(now, std::mem::replace(&mut deferred, Next::Nothing), out);
                    self.follow_up(now, next, out);
                }
            }
        }
        self.follow_up(now, deferred, out);
    }

    /// Handles a call that a task has kept, if the wait of one is over.
    pub(super) fn resume_kept_call(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) -> Option<Next> {
        let (from, op) = self.tasks.take_due_call(now.instant, &self.state)?;
        Some(self.handle(now, from, op, out))
    }

    /// Handles `op`, after the kept call that it must not overtake.
    fn handle_in_order(&mut self, now: Now, from: ReplyTo, op: PartitionOp, out: &mut Vec<ReplicaEffect>) -> Next {
        if let Some((earlier_from, earlier_op)) = self.tasks.take_call_before(&op) {
            self.call(now, earlier_from, earlier_op, out);
        }
        self.handle(now, from, op, out)
    }

    /// Answers a call at once, or lets it wait.
    fn handle(&mut self, now: Now, from: ReplyTo, op: PartitionOp, out: &mut Vec<ReplicaEffect>) -> Next {
        self.try_handle(now, from, op, out).unwrap_or_else(|error| {
            refuse(out, from, error);
            Next::Nothing
        })
    }

    fn try_handle(
        &mut self,
        now: Now,
        from: ReplyTo,
        op: PartitionOp,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<Next, ErrorCode> {
        let admitted = self.requests.admit(&op, &self.state).and_then(|()| self.tasks.admit(&op, &self.state));
        if let Err(reason) = admitted {
            return match reason.error() {
                Some(error) => Err(error),
                None => self.try_again_later(now, from, op),
            };
        }
        let (tasks, mut cx) = self.lend_to_tasks(now, out);
        match tasks.call(from, op, &mut cx) {
            Verdict::Taken(next) => Ok(next),
            Verdict::Refused(error) => Err(error),
            Verdict::Passed(op) => self.dispatch(now, from, op, out),
        }
    }

    /// Passes an admitted call that no task has taken to its handler.
    fn dispatch(
        &mut self,
        now: Now,
        from: ReplyTo,
        op: PartitionOp,
        out: &mut Vec<ReplicaEffect>,
    ) -> Result<Next, ErrorCode> {
        let state = &self.state;
        let log = state.log.stored();
        match op {
            PartitionOp::Produce { batches, token, at, acks, deadline } => {
                let entry = Entry::Batches { batches, token, at };
                self.produce(now, AppendRequest { from, entry, acks, deadline }, out)
            }
            PartitionOp::WriteMarker { marker, token, deadline } => {
                let entry = Entry::Marker { marker, token };
                self.produce(now, AppendRequest { from, entry, acks: Acks::All, deadline }, out)
            }
            PartitionOp::DeleteRecords { before, deadline } => self.delete_records(now, from, before, deadline, out),
            PartitionOp::Watch { beyond, log_start } => {
                self.requests.watch(from, beyond, log_start, state, out);
                Ok(Next::Nothing)
            }
            PartitionOp::Measure => Ok(self.requests.report_extent(now.instant, from, extent(state), state)),
            PartitionOp::Confirm => Ok(self.requests.confirm_leader(now.instant, from, state)),
            PartitionOp::DescribeProducers => {
                answer(out, from, PartitionAnswer::Producers(log.producers().collect()));
                Ok(Next::Nothing)
            }
            PartitionOp::Describe => {
                let leader_epoch = state.raft.epoch();
                let description =
                    ReplicaDescription { size_bytes: log.size_bytes(), leader_epoch, log_end: log.log_end() };
                answer(out, from, PartitionAnswer::Described(description));
                Ok(Next::Nothing)
            }
            of_task => Err(tasks::refusal_without_task(&of_task, state)),
        }
    }

    /// Queues a call that this replica may be able to take soon.
    pub(super) fn try_again_later(&mut self, now: Now, from: ReplyTo, op: PartitionOp) -> Result<Next, ErrorCode> {
        self.requests.early.push(now.instant, from, op)?;
        Ok(Next::Nothing)
    }

    /// Carries out what a call or a task has left to do.
    pub(super) fn follow_up(&mut self, now: Now, next: Next, out: &mut Vec<ReplicaEffect>) {
        match next {
            Next::Nothing => {}
            Next::Appended => self.replicate_appended(now, out),
            Next::Repeated => self.state.log.allocate_ahead(out),
            Next::Probe => self.deliver(now, Event::Probe, out),
            Next::Tell(event) => self.deliver_running(now, *event, out),
            Next::Suspect(offset) => self.integrity.check_later(offset),
            Next::GiveUp(failed) => self.give_up(failed, out),
        }
    }

    /// Tells the consensus of the leader's new records.
    fn replicate_appended(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        // A call that has waited for these records then reaches the followers together with them, and shares their flush.
        let resumed = self.resume_kept_call(now, out);
        let end = self.state.log.stored().log_end();
        self.deliver(now, Event::Appended { end }, out);
        self.state.log.allocate_ahead(out);
        match resumed {
            None | Some(Next::Appended) => {}
            Some(next) => self.follow_up(now, next, out),
        }
    }
}
