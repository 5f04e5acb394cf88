//! The learner: it applies chosen entries in their order (M6, M12).

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant};

use crate::apply::apply_encoded;
use crate::ballot::Value;
use crate::chain::ChainHash;
use crate::entry::Entry;
use crate::identity::{Proposal, Proposer};
use crate::image::Image;
use crate::record::encoded_entry_record;

use super::core::Log;
use super::event::{Effect, HaltReason};
use super::message::Message;
use super::round::{Round, Stage};

impl Log {
    /// Applies `value`, the entry that was chosen for the next epoch. If the entry cannot be applied, halts the log and
    /// returns false.
    fn learn(&mut self, value: Value) -> bool {
        let mut after = self.head.clone();
        match apply_encoded(&mut after, &value) {
            Ok(entry) => {
                self.advance_head(value, entry, after);
                true
            }
            Err(error) => {
                self.halt(HaltReason::Entry { epoch: self.head.epoch() + 1, reason: error.to_string() });
                false
            }
        }
    }

    /// Applies the entry that this broker's round has chosen, and sends it to every reachable broker.
    pub(super) fn learn_and_broadcast(&mut self, value: Value) {
        let first = self.head.epoch() + 1;
        if !self.learn(value.clone()) {
            return;
        }
        let hash = self.head.hash();
        let brokers: Vec<_> = self.sessions.brokers().collect();
        for broker in brokers {
            self.send(broker, Message::Chosen { first, values: vec![value.clone()], hash });
        }
    }

    /// If this broker is the only acceptor and has accepted an entry, applies that entry once the acceptance is
    /// durable.
    ///
    /// One acceptance is a majority then, so the entry is chosen. Returns `true` if there is such an entry, even if it
    /// is not durable yet.
    pub(super) fn learn_own_cell(&mut self) -> bool {
        if !self.is_sole() {
            return false;
        }
        let accepted = self.cell.as_ref().and_then(|cell| cell.accepted.clone());
        let Some((ballot, value)) = accepted else { return false };
        if self.journal.has_accepted(self.head.epoch() + 1, ballot) {
            self.learn_and_broadcast(value);
        }
        true
    }

    /// Advances the head of the log by one entry. `after` is the image with that entry applied.
    pub(super) fn advance_head(&mut self, value: Value, entry: Entry, after: Image) {
        let record = match encoded_entry_record(&value, &after) {
            Ok(record) => record,
            Err(error) => {
                self.halt(HaltReason::Entry { epoch: after.epoch(), reason: error.to_string() });
                return;
            }
        };
        self.write_entry(record, entry, &after);
        self.tail.push(value, after.hash(), &self.settings);
        self.head = after;
        self.cell = None;
        self.finish_slot(self.head.proposal());
    }

    /// Ends the round once its slot is decided. If this broker's proposal was chosen, its commands are answered.
    /// Otherwise they are planned again, unless they were forwarded to another broker.
    pub(super) fn finish_slot(&mut self, chosen: Option<Proposal>) {
        let stage = std::mem::take(&mut self.round).stage;
        if self.batch.is_none() {
            return;
        }
        if self.is_own_proposal(chosen) {
            let epoch = self.head.epoch();
            let requests = self.batch.take().map_or_else(Vec::new, |batch| batch.requests);
            self.answer_when_durable(requests, epoch);
        } else if let Stage::Forwarded { .. } = stage {
            self.round = Round { stage, ..Round::default() };
        } else {
            self.requeue();
        }
    }

    /// Whether the chosen entry is this broker's own proposal, and so holds the commands of the batch (M11).
    #[mutation(ForgetOwnProposal => false)]
    fn is_own_proposal(&self, chosen: Option<Proposal>) -> bool {
        let own = self.batch.as_ref().filter(|batch| batch.value.is_some());
        own.is_some_and(|batch| chosen == Some(Proposal { by: self.me, number: batch.number }))
    }

    pub(super) fn on_chosen(&mut self, from: Proposer, first: u64, values: Vec<Value>, hash: ChainHash) {
        let last = first.saturating_add(values.len() as u64).saturating_sub(1);
        for (epoch, value) in (first..=last).zip(values) {
            let next = self.head.epoch() + 1;
            if epoch > next {
                break;
            }
            if epoch == next && !self.learn(value) {
                return;
            }
        }
        self.note_reach(from, last);
        self.check_hash(from, last, hash);
        self.on_fetch_answered(from);
    }

    /// Halts the log if the hash `other`, which the peer `from` reports for `epoch`, differs from this broker's hash. A
    /// mismatch means that `apply` is not deterministic or that two entries were chosen for one slot. Continuing would
    /// spread the inconsistency (M14).
    pub(super) fn check_hash(&mut self, from: Proposer, epoch: u64, other: ChainHash) {
        if let Some(own) = self.contradict(from, epoch, other) {
            let others: Vec<_> = self.sessions.brokers().filter(|broker| *broker != from.broker).collect();
            self.halt(HaltReason::Hash { epoch, own, other, from });
            for broker in others {
                self.report_split(broker);
            }
        }
    }

    /// Sends the hash at which the log has halted. A broker of the other history may meet nobody who still answers.
    pub(super) fn report_split(&mut self, to: BrokerId) {
        if let Some(HaltReason::Hash { epoch, own, .. }) = self.halted {
            self.out.push(Effect::Send { to, message: Message::Status { applied: epoch, hash: own } });
        }
    }

    /// Returns this broker's hash for `epoch` if it is not `other`, and then sends it to the peer. A peer that is
    /// behind cannot compare the hash of this broker's head, and would not learn of the split otherwise.
    fn contradict(&mut self, from: Proposer, epoch: u64, other: ChainHash) -> Option<ChainHash> {
        let own = if epoch == self.head.epoch() { Some(self.head.hash()) } else { self.tail.hash(epoch) };
        let hash = own.filter(|own| *own != other)?;
        self.send(from.broker, Message::Status { applied: epoch, hash });
        Some(hash)
    }

    /// Records that the peer `from` can serve entries up to `epoch`.
    pub(super) fn note_reach(&mut self, from: Proposer, epoch: u64) {
        if let Some(session) = self.sessions.of(from) {
            session.reaches = session.reaches.max(epoch);
        }
    }

    pub(super) fn on_status(&mut self, from: Proposer, applied: u64, hash: ChainHash) {
        if let Some(session) = self.sessions.of(from) {
            session.applied = session.applied.max(Some(applied));
            session.reaches = session.reaches.max(applied);
        }
        if applied == 0 {
            return;
        }
        if !self.has_forgotten(from) || self.is_restored() {
            self.check_hash(from, applied, hash);
        } else if self.contradict(from, applied, hash).is_some() {
            // The restored peer has decided entries of its own before it knew. Its log stops, and this one continues.
            self.sessions.set_apart(from);
        }
    }

    /// Sends this broker's durable epoch and its hash to all reachable brokers.
    pub(super) fn broadcast_status(&mut self) {
        if self.members.is_alone() && self.sessions.brokers().next().is_none() && !self.is_restored() {
            self.status_at = Instant::NEVER;
            return;
        }
        self.status_at = self.now.after(self.settings.status);
        let applied = self.durable.epoch();
        let hash = self.durable.hash();
        let brokers: Vec<_> = self.sessions.brokers().collect();
        for broker in brokers {
            self.send(broker, Message::Status { applied, hash });
        }
    }
}
