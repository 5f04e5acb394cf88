//! Charges the replica's memory after each step, and carries the reports about it between a follower and its leader.

use bytes::Bytes;
use millrace_raft::{MemoryReport, Message, ReplicaKey};
use millrace_types::Now;

use super::Replica;
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::state::State;

impl Replica {
    /// The check of retention wakes an idle replica often enough for the early expiry of its producers.
    pub(super) fn count_memory(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let state = &mut self.state;
        let leads = state.leads();
        let is_running = state.lifecycle.phase() == Phase::Running;
        let epoch = if is_running { state.view.leader().map(|(_, epoch)| epoch) } else { None };
        if let Some(report) = state.memory.recount(now.instant, epoch, leads, self.tasks.memory(), &mut state.log)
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
