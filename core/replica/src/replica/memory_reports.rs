//! Charges the replica's memory after each step, and carries the reports about it between a follower and its leader.
//!
//! A follower cannot refuse records, and cannot tell which producers may still retry. So when its memory runs short, it
//! reports whether it has room for new producers and keys, and the leader refuses those on its behalf. The leader's
//! answer tells the follower which idle producers it may forget. [`crate::memory`] has the rules.

use bytes::Bytes;
use millrace_raft::{MemoryReport, Message, ReplicaKey};
use millrace_types::Now;

use super::Replica;
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::state::State;

impl Replica {
    /// Recounts the memory, and forgets idle producers if it runs short. A follower also sends a report that is due.
    ///
    /// Forgetting needs no timer of its own, since the check of retention wakes an idle replica often enough.
    pub(super) fn count_memory(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let state = &mut self.state;
        let leads = state.leads();
        let is_running = state.lifecycle.phase() == Phase::Running;
        let epoch = if is_running { state.view.leader().map(|(_, epoch)| epoch) } else { None };
        if let Some(report) = state.memory.recount(now.instant, epoch, leads, self.tasks.memory(), &mut state.log)
            // A new leader is elected before it `leads`, and must not report to itself in between.
            && !state.is_elected()
            && let Some(leader) = state.raft.leader()
        {
            send(leader, report, out);
        }
    }

    /// Takes a follower's report and answers it, or takes the leader's answer.
    pub(super) fn receive_memory_report(
        &mut self,
        now: Now,
        from: ReplicaKey,
        report: MemoryReport,
        out: &mut Vec<ReplicaEffect>,
    ) {
        let State { memory, log, view, raft, .. } = &mut self.state;
        if view.leader_epoch() == Some(report.epoch) && raft.configuration().is_member(from) {
            send(from, memory.answer(now.instant, from.broker, report, log), out);
        } else if view.leader() == Some((from.broker, report.epoch)) {
            memory.take_answer(report);
        }
    }
}

fn send(to: ReplicaKey, report: MemoryReport, out: &mut Vec<ReplicaEffect>) {
    out.push(ReplicaEffect::Send { to, message: Message::Memory(report), records: Bytes::new(), catch_up: false });
}
