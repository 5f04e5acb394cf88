//! The Paxos proposer. It proposes one batch at a time, in the first undecided slot (M4, M5).
//!
//! A ballot must never be reused for a different entry. After a write fails on a full disk, the broker can roll back to
//! a slot in which it has already proposed. So the process remembers its last ballot in a slot even after the round
//! ends.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Doubling};

use crate::ballot::{Ballot, Value};
use crate::identity::Proposer;

use super::core::Log;
use super::message::Message;
use super::round::{Promises, Stage};

impl Log {
    /// Starts a Paxos round for the batch's entry.
    ///
    /// A batch that changes nothing has no entry. Its round only decides an entry that some acceptor has already
    /// accepted, if there is one.
    pub(super) fn start_round(&mut self) {
        let value = self.batch.as_ref().and_then(|batch| batch.value.clone());
        let slot = self.head.epoch() + 1;
        let last = self.last_ballot.filter(|(used, _)| *used == slot).map(|(_, n)| n);
        let by = self.me;
        self.round.began = Some(self.now);
        match value {
            Some(value) if last.is_none() && self.owns_slot() => {
                self.last_ballot = Some((slot, 0));
                self.start_accepting(Ballot { n: 0, by }, value);
            }
            _ => {
                let n = self.round.highest.max(last.unwrap_or(0)).saturating_add(1);
                self.last_ballot = Some((slot, n));
                let ballot = Ballot { n, by };
                self.begin_stage(Stage::Preparing { ballot, promises: BTreeMap::new() });
            }
        }
    }

    /// Whether this process proposed the last chosen entry, and so may skip the prepare phase in the next slot.
    ///
    /// A restarted broker loses this right. Its earlier process may already have sent an entry with ballot 0, and one
    /// ballot must never carry two different entries (M5).
    #[mutation(OwnerWithoutIncarnation => self.owner().is_some_and(|owner| owner.acceptor() == self.me.acceptor()))]
    #[mutation(OwnerWithoutDirectory => {
        self.owner().is_some_and(|owner| Proposer { directory: self.me.directory, ..owner } == self.me)
    })]
    fn owns_slot(&self) -> bool {
        self.owner() == Some(self.me)
    }

    fn start_accepting(&mut self, ballot: Ballot, value: Value) {
        if let Some(batch) = &mut self.batch
            && batch.value.as_ref() == Some(&value)
        {
            batch.sent = true;
        }
        self.begin_stage(Stage::Accepting { ballot, value, accepted: BTreeSet::new() });
    }

    /// Begins a stage and sends its request to every acceptor.
    pub(super) fn begin_stage(&mut self, stage: Stage) {
        self.round.stage = stage;
        self.round.nacks.clear();
        self.round.resend = Some((self.now.after(self.settings.resend), 0));
        for voter in self.voters() {
            self.ask(voter);
        }
    }

    /// Sends the current stage's request to `voter`, unless that voter has already answered.
    pub(super) fn ask(&mut self, voter: BrokerId) {
        let slot = self.head.epoch() + 1;
        let question = match &self.round.stage {
            Stage::Preparing { ballot, promises } if !promises.contains_key(&voter) => {
                Message::Prepare { slot, ballot: *ballot }
            }
            Stage::Accepting { ballot, value, accepted } if !accepted.contains(&voter) => {
                Message::Accept { slot, ballot: *ballot, value: value.clone() }
            }
            Stage::Barrier { id, open, undecided } if !open.contains(&voter) && !undecided.contains(&voter) => {
                Message::Query { id: *id, slot }
            }
            _ => return,
        };
        self.send(voter, question);
    }

    /// Sends the request again to the acceptors that have not answered. If a higher ballot blocks the round, the
    /// proposer forwards its batch or backs off instead.
    pub(super) fn ask_again(&mut self) {
        if !self.round.nacks.is_empty() {
            self.step_back();
            return;
        }
        if matches!(&self.round.stage, Stage::Barrier { undecided, .. } if !undecided.is_empty()) {
            // The read barrier is stuck: some acceptors have accepted an entry, and too few of the others have
            // answered. Decide the slot with a Paxos round instead, which any majority can complete.
            self.start_round();
            return;
        }
        let times = self.round.resend.map_or(0, |(_, times)| times + 1);
        let delay = Doubling { first: self.settings.resend, longest: self.settings.backoff_max }.nth(times.min(8));
        self.round.resend = Some((self.now.after(delay), times));
        for voter in self.voters() {
            self.ask(voter);
        }
    }

    pub(super) fn on_promise(&mut self, from: Proposer, slot: u64, ballot: Ballot, accepted: Option<(Ballot, Value)>) {
        if slot != self.head.epoch() + 1 || !self.is_voter(from) {
            return;
        }
        let quorum = self.needed();
        let Stage::Preparing { ballot: mine, promises } = &mut self.round.stage else { return };
        if *mine != ballot {
            return;
        }
        promises.insert(from.broker, (from, accepted));
        if !quorum.is_reached_by(promises.keys()) {
            return;
        }
        let promises = std::mem::take(promises);
        self.pace.note(self.round.began, self.now);
        let own = self.batch.as_ref().and_then(|batch| batch.value.clone());
        match entry_to_adopt(&promises).or(own) {
            Some(value) => self.start_accepting(ballot, value),
            None if self.head.epoch() == 0 => {
                let genesis = self.genesis(promises.values().map(|(from, _)| from.acceptor()).collect());
                if let Some(genesis) = genesis {
                    self.start_accepting(ballot, genesis);
                }
            }
            // There is no entry to propose: the round only checks that this broker's image is current (a read barrier).
            // A majority had accepted nothing when it promised. So no entry was chosen in this slot, and the check
            // passes.
            None => self.on_barrier_passed(),
        }
    }

    pub(super) fn on_accepted(&mut self, from: Proposer, slot: u64, ballot: Ballot) {
        if slot != self.head.epoch() + 1 || !self.is_voter(from) {
            return;
        }
        let quorum = self.needed();
        let Stage::Accepting { ballot: mine, value, accepted } = &mut self.round.stage else { return };
        if *mine != ballot {
            return;
        }
        accepted.insert(from.broker);
        if quorum.is_reached_by(accepted.iter()) {
            let value = value.clone();
            self.learn_and_broadcast(value);
        }
    }

    pub(super) fn on_nack(&mut self, from: Proposer, slot: u64, ballot: Ballot, promised: Ballot) {
        let (Stage::Preparing { ballot: mine, .. } | Stage::Accepting { ballot: mine, .. }) = &self.round.stage else {
            return;
        };
        if slot != self.head.epoch() + 1 || *mine != ballot || !self.is_voter(from) {
            return;
        }
        self.round.nacks.insert(from.broker, promised);
        if self.voters().len() - self.round.nacks.len() < self.quorum() {
            self.step_back();
        }
    }

    /// Yields to the competing proposer with the highest ballot. Forwards the batch to the competitor if possible, and
    /// otherwise backs off to let the competitor finish.
    fn step_back(&mut self) {
        let Some(highest) = self.round.nacks.values().max().copied() else { return };
        self.round.highest = self.round.highest.max(highest.n);
        if !self.forward_to(highest.by) {
            self.back_off();
        }
    }

    /// Pauses, so that a competitor can finish. Its round takes about as long as the lost one. With a fixed limit,
    /// proposers on slow disks would preempt each other for ever.
    pub(super) fn back_off(&mut self) {
        let times = self.round.backoffs.min(16);
        let lost = self.round.began.take().map_or(Duration::ZERO, |began| self.now.since(began));
        let usual = Doubling { first: self.settings.backoff_min, longest: self.settings.backoff_max };
        let measured = Doubling { first: lost, longest: self.pace.commit_timeout(&self.settings) / 2 };
        let limit = usual.nth(times).max(measured.nth(times));
        self.round.backoffs += 1;
        let delay = self.random.delay_below(limit).max(self.pace.least_backoff(&self.settings));
        self.round.nacks.clear();
        self.round.resend = None;
        self.round.stage = Stage::BackingOff { until: self.now.after(delay) };
    }

    /// Retries the batch after a backoff. If the slot was decided in the meantime, the commands are planned again.
    pub(super) fn resume(&mut self) {
        self.round.stage = Stage::Idle;
        match &self.batch {
            Some(batch) if batch.slot == self.head.epoch() + 1 => self.start_round(),
            Some(_) => self.requeue(),
            None => {}
        }
    }
}

/// Returns the entry that was accepted with the highest ballot among `promises`, or `None` if no acceptor reported an
/// entry. This entry might already be chosen, so the proposer must propose it instead of its own (M4).
#[mutation(AdoptAnyAccepted => {
    accepted_entries(promises).min_by_key(|(ballot, _)| *ballot).map(|(_, entry)| entry.clone())
})]
#[mutation(AdoptNothing => None)]
fn entry_to_adopt(promises: &Promises) -> Option<Value> {
    accepted_entries(promises).max_by_key(|(ballot, _)| *ballot).map(|(_, entry)| entry.clone())
}

fn accepted_entries(promises: &Promises) -> impl Iterator<Item = &(Ballot, Value)> {
    promises.values().filter_map(|(_, accepted)| accepted.as_ref())
}
