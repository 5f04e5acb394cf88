//! Hosts the Raft state machine: delivers events to it, and dispatches each effect to the component that carries it
//! out. The documentation of `millrace_raft` lists the duties of a host.

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{Effect, Envelope, Event, Message, Record, Refusal};
use millrace_types::{Instant, Now, Offset};

use super::Replica;
use crate::event::ReplicaEffect;
use crate::lifecycle::Phase;
use crate::serving::{self, Response};

/// Whether a hard state write counts as done before it is durable. Always false, except under a mutation.
#[mutation(LeadBeforeDurable => true)]
#[mutation(CommitBeforeVolatile => matches!(_records, [Record::Volatile(true)]))]
fn counts_at_once(_records: &[Record]) -> bool {
    false
}

impl Replica {
    /// Delivers an event to the consensus, and carries out its effects in their order.
    pub(super) fn deliver(&mut self, now: Now, event: Event, out: &mut Vec<ReplicaEffect>) {
        // Events that result from an effect wait until the remaining effects have been carried out.
        let mut later_events = VecDeque::new();
        let mut effects = Vec::new();
        let mut next = Some(event);
        while let Some(event) = next {
            self.state.raft.step(now.instant, event, &mut effects);
            for effect in effects.drain(..) {
                if self.state.view.violation().is_some() {
                    return;
                }
                later_events.extend(self.carry_out(now, effect, out));
            }
            next = later_events.pop_front();
        }
    }

    /// Like [`Replica::deliver`], but drops the event unless the replica is running.
    pub(super) fn deliver_running(&mut self, now: Now, event: Event, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.is_running() {
            self.deliver(now, event, out);
        }
    }

    /// Like [`Replica::deliver_running`], but also delivers before the replica starts: Raft must know at startup which
    /// replicas are reachable.
    pub(super) fn deliver_from_start(&mut self, now: Now, event: Event, out: &mut Vec<ReplicaEffect>) {
        if self.state.lifecycle.phase() == Phase::Opened || self.state.lifecycle.is_running() {
            self.deliver(now, event, out);
        }
    }

    /// Notes the records of the only voter as committed when it learns of another broker's epoch. An operator has then
    /// forced that broker to lead, and it may lack them (rule R23).
    #[mutation(ForgetCommittedAlone)]
    fn note_committed_alone(&mut self, records: &[Record]) {
        let me = self.state.raft.me().key;
        let is_foreign = |record: &Record| matches!(record, Record::Vote { voted_for, .. } if *voted_for != Some(me));
        if self.state.is_alone() && records.iter().any(is_foreign) {
            self.state.log.note_all_committed();
        }
    }

    /// A busy follower learns of commits with a delay anyway, and saves a write for each of them within that delay.
    fn is_commit_note_due(&mut self, now: Now, high_watermark: Offset) -> bool {
        let is_busy = !self.state.is_elected() && high_watermark < self.state.log.stored().log_end();
        let is_due = !is_busy || self.next_commit_note <= now.instant;
        if is_due {
            self.next_commit_note = now.instant.after(self.timing.watermark_delay);
        }
        is_due
    }

    /// Dispatches a Raft effect to the component that carries it out. Returns the event that results immediately, if
    /// any.
    fn carry_out(&mut self, now: Now, effect: Effect, out: &mut Vec<ReplicaEffect>) -> Option<Event> {
        match effect {
            Effect::Write { token, records } => {
                let is_starting = self.state.lifecycle.phase() == Phase::Opened;
                let diverged_at = self.state.raft.diverged_at();
                self.note_committed_alone(&records);
                if let Err(failed) = self.state.log.write_hard_state(token, &records, is_starting, diverged_at, out) {
                    self.give_up(failed, out);
                }
                return counts_at_once(&records).then_some(Event::WriteDone { token });
            }
            Effect::Send { to, message } => {
                let is_streamed = matches!(&message, Message::FetchResponse(response) if response.stream != 0);
                let catch_up = is_streamed && self.state.raft.streams_backlog(to);
                out.push(ReplicaEffect::Send { to, message, records: Bytes::new(), catch_up });
            }
            Effect::Serve { to, response } => {
                return self.serving.serve(now, Response::new(to, response), &self.state, &mut self.integrity, out);
            }
            Effect::Append { upto, .. } => return Some(self.append_fetched(now, upto, out)),
            Effect::Truncate { .. } | Effect::Reset { .. } => self.state.log.truncate(out),
            Effect::Skip { .. } if self.waits_for_store(now) => return Some(Event::AppendRefused),
            Effect::Skip { tail, epoch_markers } => {
                self.state.log.skip(tail, epoch_markers, self.fetching.take_snapshot(), out)
            }
            Effect::RaiseLogStart { start } => self.follow_log_start(now, start, out),
            Effect::HighWatermark(high_watermark) => {
                self.state.log.set_high_watermark(high_watermark);
                // The only voter saves this write until another broker appears.
                if !self.state.is_alone() && self.is_commit_note_due(now, high_watermark) {
                    self.state.log.note_committed();
                }
            }
            Effect::InSync(in_sync) => {
                self.state.view.set_in_sync(in_sync.iter().map(|replica| replica.broker).collect());
                if self.state.raft.admission() == Err(Refusal::NotEnoughReplicas) {
                    self.requests.refuse_uncommitted(out);
                }
            }
            Effect::Recovered => self.state.log.recovered(out),
            Effect::Configured(members) => {
                tracing::debug!(partition = %self.state.partition(), version = members.id.version, "configuration changed");
                self.force.configured(&members, &self.state, out);
                self.state.view.set_configuration(members);
            }
            Effect::TransferRefused { to } => {
                tracing::debug!(partition = %self.state.partition(), %to, "leadership transfer failed");
                // A stopping leader resigns instead of trying another transfer.
                return (self.state.lifecycle.phase() == Phase::Stopping).then_some(Event::Resign);
            }
            Effect::ChangeRefused(change) => {
                tracing::debug!(partition = %self.state.partition(), ?change, "membership change refused");
            }
            // Nothing to do here: `publish_leadership` reads the leader from Raft at the end of the step.
            Effect::Leadership { .. } => {}
        }
        None
    }

    /// A message of another replica has arrived.
    pub(super) fn receive(&mut self, now: Now, envelope: Envelope, records: Bytes, out: &mut Vec<ReplicaEffect>) {
        let is_running = self.state.lifecycle.is_running();
        if !is_running || !self.state.raft.is_taking_part() {
            serving::refuse_fetch(&envelope, out);
        }
        if self.repairs_corrupt_range() && self.state.lifecycle.phase() == Phase::Opened {
            return self.receive_before_corrupt_range(now, &envelope, records, out);
        }
        if !is_running || self.state.lifecycle.is_retired() {
            // Drop the message. A retired replica has been removed from the partition and its log is about to be
            // deleted, so it must not vote or acknowledge.
            return;
        }
        match envelope.message {
            Message::Memory(report) => self.receive_memory_report(now, envelope.from.key, report, out),
            Message::Repair(request) => self.integrity.read_for_repair(&envelope, request, &self.state, out),
            Message::RepairResponse(response) => {
                self.integrity.borrowed(now, &envelope, response, records, &mut self.state);
            }
            _ => self.receive_for_consensus(now, envelope, records, out),
        }
    }

    /// Publishes how far the log is compacted. Also tells Raft that, and whether the log is corrupt.
    pub(super) fn report_compaction(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        if self.state.is_elected() && self.state.lifecycle.is_running() {
            self.state.log.limit_compaction_to_end(out);
        }
        let compacted = self.state.log.compacted();
        let is_corrupt = self.integrity.is_corrupt();
        self.state.view.set_compaction(self.state.log.stored().config().compaction.is_some(), compacted.removals);
        if compacted != self.state.raft.compacted() {
            self.deliver_from_start(now, Event::Compacted(compacted), out);
        }
        if is_corrupt != self.state.raft.is_corrupt() {
            self.deliver_from_start(now, Event::Corrupt(is_corrupt), out);
        }
        self.report_prefix(now, out);
    }

    /// Tells Raft whether the log is a partial copy that may resume. Raft must know that before it fetches again.
    pub(super) fn report_prefix(&mut self, now: Now, out: &mut Vec<ReplicaEffect>) {
        let prefix = self.state.log.prefix();
        if prefix != self.state.raft.prefix() {
            self.deliver_from_start(now, Event::Prefix(prefix), out);
        }
    }

    /// Writes the log start offset learned from another replica to the WAL.
    ///
    /// The offset is applied and reported only once it is durable. The leader answers DeleteRecords when every in-sync
    /// replica has reported the offset, and a crash must not undo the deletion after that.
    #[mutation(DeleteBeforeDurable => self.raise_log_start(now, start, out))]
    #[cfg_attr(not(any(test, feature = "mutations")), expect(unused_variables, reason = "the mutation needs the time"))]
    fn follow_log_start(&mut self, now: Now, start: Offset, out: &mut Vec<ReplicaEffect>) {
        self.state.log.write_log_start(start, out);
    }

    /// Makes the new log start offset visible, now that it is durable.
    pub(super) fn raise_log_start(&mut self, now: Now, start: Offset, out: &mut Vec<ReplicaEffect>) {
        if let Some(start) = self.state.log.raise_start(now, start) {
            self.deliver_running(now, Event::LogStart { start }, out);
            // A fetch session reads an idle partition only when its watch fires, and its reader may follow this offset.
            self.requests.wake_watchers(out);
            // The leader's DeleteRecords waits for the next fetch, and the refused records may fit now.
            if self.state.log.stored().is_disk_full() && self.fetching.deadline() != Instant::NEVER {
                self.fetching.pause_until(now.instant.after(self.state.log.first_pause()));
            }
        }
    }

    /// Disables Raft after a disk failure, and tells the followers that this replica no longer leads.
    pub(super) fn poison_consensus(&mut self, out: &mut Vec<ReplicaEffect>) {
        let mut effects = Vec::new();
        // The time does not matter: a poisoned replica never requests votes.
        self.state.raft.step(Instant::ZERO, Event::Poisoned, &mut effects);
        for effect in effects {
            if let Effect::Send { to, message } = effect {
                out.push(ReplicaEffect::Send { to, message, records: Bytes::new(), catch_up: false });
            }
        }
    }
}
