//! Runs the follow-up work after each event, in a fixed order.

use millrace_raft::{Event, Refusal};
use millrace_types::{ErrorCode, Now};

use super::Replica;
use crate::event::ReplicaEffect;
use crate::leadership;
use crate::lifecycle::Phase;
use crate::task::Turn;

impl Replica {
    /// Does everything that is due after an event, and asks for the next timer.
    pub(super) fn settle(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        self.state.log.watch_disk(now);
        self.tasks.follow_settings(&mut self.state);
        self.repair_corrupt_range(now, out);
        self.tick(now, out);
        self.compact(now, out);
        self.look_after_health(now, out);
        self.serve_calls(now, out);
        self.maintain_log(now, out);
        self.follow_membership(now, out);
        self.state.log.watch_disk(now);
        self.serving.windows.follow(&self.state.raft);
        self.count_memory(now, out);
        self.schedule(now, out);
    }

    /// Handles the deadlines that have passed.
    fn tick(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.is_running() && self.fetching.take_due(now) {
            self.deliver(now, Event::Refetch, out);
        }
        self.poll_tasks(now, Turn::Elect, out);
        self.state.log.retry_set_aside(now, out);
        while let Some(response) = self.serving.take_due(now, &self.state) {
            if let Some(served) = self.serving.serve(now, response, &self.state, &mut self.integrity, out) {
                self.deliver(now, served, out);
            }
        }
        if self.state.lifecycle.is_running() && self.state.raft.deadline() <= now.instant {
            self.deliver(now, Event::Timer, out);
        }
    }

    /// Lets another replica lead while this one is ineligible, and checks and repairs corrupt records.
    fn look_after_health(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if !self.state.is_at_work() || self.state.log.check_writable().is_err() {
            return;
        }
        let yielding = self.eligibility.assess(now, &self.state, &self.integrity, &self.reservation.space);
        if let Some(is_ineligible) = yielding.ineligible {
            self.deliver(now, Event::Ineligible(is_ineligible), out);
        }
        if yielding.hands_over
            && let Some(to) = leadership::successor(&self.state)
        {
            self.deliver(now, Event::Transfer { to }, out);
        }
        self.integrity.start_due_job(now, self.tasks.remote_copy(), &mut self.state, out);
    }

    /// Takes the calls that have waited for this leader, and sends the answers that are due.
    fn serve_calls(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        self.poll_tasks(now, Turn::Follow, out);
        if self.state.lifecycle.is_running() && self.state.log.is_intact() {
            self.requests.pass_deleted_batches(&mut self.state, out);
            // Committed records are acknowledged before a lost leadership fails their requests.
            self.requests.advance(&self.state, out);
            self.publish_leadership(now, out);
        }
        self.append_for_tasks(now, out);
        self.poll_tasks(now, Turn::Answer, out);
        if let Some(change) = self.members.next_change(now, &self.state, out) {
            self.deliver(now, change, out);
        }
        // The appends and the change of members may have raised the high watermark.
        self.requests.advance(&self.state, out);
        self.requests.release_measures(now.instant, &self.state, out);
        self.requests.expire(now.instant, out);
    }

    /// Publishes the current leader, and handles the waiting calls that a change of the leader affects.
    fn publish_leadership(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let change = leadership::publish(&self.state);
        if change.has_changed {
            self.requests.wake_watchers(out);
        }
        if change.leads {
            self.retry_early_calls(now, out);
            return;
        }
        if change.led {
            self.refuse_all(ErrorCode::NotLeaderOrFollower, out);
        }
        if !self.state.may_lead_soon() {
            self.requests.refuse_early(out);
        }
    }

    fn retry_early_calls(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let hands_over = self.state.raft.admission() == Err(Refusal::Transferring);
        if hands_over || self.tasks.delay_all(&self.requests.early, &self.state) {
            return;
        }
        for (from, op) in self.requests.early.take() {
            self.call(now, from, op, out);
        }
    }

    /// Deletes old records, begins the flush that is due, and gives up if the log is poisoned.
    fn maintain_log(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        self.poll_tasks(now, Turn::Upkeep, out);
        if self.state.is_at_work() {
            self.retain(now, out);
            self.state.log.upkeep(now, out);
        }
        if self.state.lifecycle.is_running() {
            self.state.log.flush_if_due(now, out);
        }
        if self.state.lifecycle.phase() == Phase::Running
            && let Err(failed) = self.state.log.check_writable()
        {
            self.give_up(failed, out);
        }
        self.report_compaction(now, out);
    }

    /// Follows the replica's own place in the partition: it may be forced to lead, be removed, stop, or begin to copy.
    fn follow_membership(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        self.force.follow(now, &self.state, out);
        self.retire_if_outside(now, out);
        self.stop_if_drained(now, out);
        if self.reservation.check_room(now, &self.state) {
            self.deliver_running(now, Event::Refetch, out);
        }
    }

    /// Requests a new timer if the next deadline is earlier than the current timer.
    fn schedule(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let state = &self.state;
        let mut next = self.requests.deadline().min(state.log.set_aside_deadline());
        if self.repairs_corrupt_range()
            && let Some(corrupt_range) = &self.corrupt_range
        {
            next = next.min(corrupt_range.deadline());
        }
        if state.lifecycle.is_running() {
            next = next.min(state.raft.deadline()).min(self.members.deadline()).min(state.memory.deadline());
            next = next.min(self.fetching.deadline()).min(self.serving.deadline()).min(self.reservation.deadline());
        }
        if state.is_at_work() {
            next = next.min(state.log.deadline()).min(state.log.compaction_deadline());
            next = next.min(self.integrity.deadline()).min(self.eligibility.deadline(state));
            next = next.min(self.tasks.deadline(state));
        }
        self.state.timer.wake_for(next, now.instant, out);
    }
}
