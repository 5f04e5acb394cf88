//! Runs the follow-up work after each event, in a fixed order.

use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{Event, MemoryReport, Message, Refusal, ReplicaKey};
use millrace_types::{ErrorCode, Instant, Now};

use super::Replica;
use crate::event::ReplicaEffect;
use crate::leadership;
use crate::lifecycle::Phase;
use crate::state::State;
use crate::tasks::queues::Queues;
use crate::tasks::tiering::Tiering;

/// The shortest time that a timer is set to.
const MIN_TIMER: Duration = Duration::from_millis(1);
/// A timer for this long or longer is rounded up to a whole second. The periodic checks of thousands of idle partitions
/// then wake their thread once a second, not once each.
const COARSE_TIMER_THRESHOLD: Duration = Duration::from_secs(60);

/// The most leases and contenders that one step handles. A timer brings the next ones.
const MAX_KEY_APPENDS: usize = 256;

impl Replica {
    /// Does everything that is due after an event, and asks for the next timer.
    pub(super) fn settle(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        self.state.log.watch_disk(now);
        if self.tiering.is_none() && Tiering::concerns(self.state.log.stored()) {
            self.tiering = Some(Box::new(Tiering::new(self.store.clone())));
        }
        self.settle_corrupt_range(now, out);
        self.tick(now, out);
        self.compact(now, out);
        self.keep_up(now, out);
        self.follow_adoption(now, out);
        let has_keys =
            self.requests.has_keys(&self.state) && !self.state.awaits_repair() && !self.reopening.is_planned();
        if has_keys {
            self.requests.follow_log(now, &self.state, out);
            if let Some(next) = self.requests.skip_lost_offsets(now, &mut self.state) {
                self.follow_up(now, next, out);
            }
        }
        if self.state.lifecycle.is_running() && self.state.log.is_intact() {
            self.requests.pass_deleted_batches(&mut self.state, out);
            self.requests.advance(&self.state, out);
            self.publish_leadership(now, out);
        }
        if has_keys {
            self.serve_keys(now, out);
        }
        if let Some(event) = self.members.settle(now, &self.state, self.replication.min_in_sync, out) {
            self.deliver(now, event, out);
        }
        self.requests.advance(&self.state, out);
        self.requests.expire(now, &self.state, out);
        self.tier(now, out);
        if self.state.lifecycle.phase() == Phase::Running && !self.state.log.is_truncating() {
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
        self.force.settle(now, &self.state, out);
        self.retire_if_outside(now, out);
        self.stop_if_drained(now, out);
        if self.reservation.settle(now, &self.state) {
            self.deliver_running(now, Event::Refetch, out);
        }
        self.state.log.watch_disk(now);
        self.serving.windows.follow(&self.state.raft);
        self.count_memory(now, out);
        self.schedule(now, out);
    }

    /// Applies retention. The replica runs, and its log is not being truncated.
    fn retain(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        // Only a leader applies retention. On a follower `deletable` is `None`: a follower deletes records only
        // when its leader reports a higher log start offset.
        let is_local = self.tiering.as_ref().is_none_or(|tiering| tiering.retains_locally(self.state.log.stored()));
        // A leader does not wait for its epoch to be committed, since full followers may need the room for that.
        let deletable = (is_local && self.state.leads()).then(|| self.state.raft.high_watermark());
        let remote = self.tiering.as_deref_mut().and_then(Tiering::take_expired);
        let expired = self.state.log.delete_old(now, deletable, out).max(remote);
        if let Some(wanted) = Queues::spare(&mut self.queues, now.instant, expired, &self.state, out) {
            let wanted = self.requests.below_locks(wanted, now, &self.state);
            let allowed = self.requests.deletable(wanted, &self.state);
            self.state.log.retain_from(now, wanted, allowed, out);
        }
        self.state.log.note_start();
        self.state.log.hurry(now);
    }

    /// The check of retention wakes an idle replica often enough for the early expiry of its producers.
    fn count_memory(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let leads = self.state.leads();
        let State { memory, log, view, lifecycle, .. } = &mut self.state;
        let epoch = view.leader().filter(|_| lifecycle.phase() == Phase::Running).map(|(_, epoch)| epoch);
        if let Some(report) = memory.settle(now.instant, epoch, leads, self.requests.key_memory(), log)
            && let Some(leader) = self.state.raft.leader().filter(|_| !self.state.is_elected())
        {
            send_memory_report(leader, report, out);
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
            send_memory_report(from, memory.answer(now.instant, from.broker, report, log), out);
        } else if view.leader() == Some((from.broker, report.epoch)) {
            memory.take_answer(report);
        }
    }

    /// Handles the deadlines that have passed.
    fn tick(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.is_running() && self.fetching.take_due(now) {
            self.deliver(now, Event::Refetch, out);
        }
        if let Some(epoch) = self.tiering.as_deref_mut().and_then(Tiering::take_forgotten_claim) {
            self.deliver_running(now, Event::EpochUsed(epoch), out);
        }
        self.state.log.retry_set_aside(now, out);
        while let Some(response) = self.serving.take_crowded(now, &self.state) {
            if let Some(served) = self.serving.serve(now, response, &self.state, &mut self.integrity, out) {
                self.deliver(now, served, out);
            }
        }
        if self.state.lifecycle.is_running() && self.state.raft.deadline() <= now.instant {
            self.deliver(now, Event::Timer, out);
        }
    }

    /// Ends leases, appends the batches that have waited for a key, and sends reads and refusals.
    fn serve_keys(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        for _ in 0..MAX_KEY_APPENDS {
            let contender = self.requests.next_contender(now, &mut self.state, out);
            let Some(next) = contender.or_else(|| self.requests.expire_key(now, &mut self.state)) else { break };
            self.follow_up(now, next, out);
        }
        // A write that has waited may have been appended and committed without its keys, which need a load then.
        if self.requests.awaits_keys(&self.state) && self.state.leads() {
            self.requests.follow_log(now, &self.state, out);
        }
        self.requests.release_held(now, &self.state, out);
    }

    /// Advances the compaction of the log, or suspends it while the log is being truncated, checked or repaired.
    fn compact(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let State { log, lifecycle, .. } = &mut self.state;
        let is_open = lifecycle.phase() == Phase::Running && !log.is_truncating() && !self.integrity.is_corrupt();
        if !is_open || log.stored().config().compaction.is_none() || !log.is_intact() {
            log.suspend_compaction(now, out);
        } else if log.compaction_deadline() <= now.instant {
            let removal_limit = self.removal_limit();
            self.state.log.compact(now, removal_limit, out);
        }
    }

    /// Uploads segments, deletes uploaded ones, and tells Raft which records are where.
    fn tier(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let Some(tiering) = &mut self.tiering else { return };
        if self.state.log.is_truncating() {
            tiering.interrupt();
        } else if self.state.lifecycle.phase() == Phase::Running && self.state.log.is_intact() {
            tiering.settle(now, &mut self.state, self.integrity.is_corrupt(), out);
        }
        let tiers = tiering.tiers(&self.state);
        if tiers != *self.state.raft.tiers() {
            self.deliver_running(now, Event::Tiers(tiers), out);
        }
    }

    /// Checks and repairs corrupt records, and lets another replica lead while this one is ineligible.
    fn keep_up(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let is_open = !self.state.log.is_truncating() && self.state.log.check_writable().is_ok();
        if self.state.lifecycle.phase() != Phase::Running || !is_open {
            return;
        }
        let yielding = self.eligibility.settle(now, &self.state, &self.integrity, &self.reservation.space);
        if let Some(is_ineligible) = yielding.ineligible {
            self.deliver(now, Event::Ineligible(is_ineligible), out);
        }
        if yielding.hands_over
            && let Some(to) = leadership::successor(&self.state)
        {
            self.deliver(now, Event::Transfer { to }, out);
        }
        self.integrity.settle(
            now,
            self.replication.gives_up_corrupt,
            self.tiering.as_deref_mut(),
            &mut self.state,
            out,
        );
    }

    /// Publishes the current leader, and answers the waiting requests that a leader change affects.
    fn publish_leadership(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let change = leadership::publish(&self.state);
        if change.has_changed {
            self.requests.wake_watchers(out);
        }
        if change.leads
            && self.state.raft.admission() != Err(Refusal::Transferring)
            && !self.requests.early_await_keys(&self.state)
        {
            for (from, op) in self.requests.take_early() {
                self.call(now, from, op, out);
            }
        }
        if change.led && !change.leads {
            self.requests.refuse_all(ErrorCode::NotLeaderOrFollower, out);
        }
        if !change.leads && !self.state.may_lead_soon() {
            self.requests.refuse_early(out);
        }
    }

    /// Requests a new timer if the next deadline is earlier than the current timer.
    fn schedule(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let mut next = self.requests.deadline().min(self.state.log.set_aside_deadline());
        if let Some(corrupt_range) = self.corrupt_range.as_ref().filter(|_| self.repairs_corrupt_range()) {
            next = next.min(corrupt_range.deadline());
        }
        if self.state.lifecycle.is_running() {
            let consensus = self.state.raft.deadline().min(self.members.deadline());
            next = next.min(consensus).min(self.fetching.deadline()).min(self.serving.deadline());
            next = next.min(self.reservation.deadline()).min(self.state.memory.deadline());
        }
        if self.state.lifecycle.phase() == Phase::Running && !self.state.log.is_truncating() {
            next = next.min(self.state.log.deadline()).min(self.integrity.deadline());
            next = next.min(self.eligibility.deadline(&self.state));
            next = next.min(self.state.log.compaction_deadline()).min(self.requests.keys_deadline(&self.state));
            next = next.min(self.tiering.as_ref().map_or(Instant::NEVER, |tiering| tiering.deadline()));
            next = next.min(self.queues.as_ref().map_or(Instant::NEVER, |queues| queues.deadline(&self.state)));
        }
        self.wake_at(timer_for(next, now.instant), out);
    }
}

fn send_memory_report(to: ReplicaKey, report: MemoryReport, out: &mut Vec<ReplicaEffect>) {
    out.push(ReplicaEffect::Send { to, message: Message::Memory(report), records: Bytes::new(), catch_up: false });
}

/// Returns the time of the timer for a deadline.
fn timer_for(deadline: Instant, now: Instant) -> Instant {
    if deadline >= now.after(COARSE_TIMER_THRESHOLD) {
        return deadline.as_micros().checked_next_multiple_of(1_000_000).map_or(deadline, Instant::from_micros);
    }
    // All due work is done. Enforce a minimum delay, so that a deadline in the past cannot make the host spin.
    deadline.max(now.after(MIN_TIMER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_distant_deadlines_are_rounded() {
        let at = Instant::from_micros;
        let timers = [at(0), at(2_500_000), at(300_000_001), Instant::NEVER].map(|deadline| timer_for(deadline, at(1)));
        assert_eq!(timers, [at(1_001), at(2_500_000), at(301_000_000), Instant::NEVER]);
    }
}
