//! When a competing proposer holds a higher ballot, this broker forwards its commands to that proposer, which commits
//! them (M11).
//!
//! The upper limit of a proposer's random pause grows with the duration of the round that the proposer has lost, so
//! that a competitor can finish even on slow disks.
//!
//! - Forwarding requests have increasing numbers, so the receiver drops a repeated one. It sends no answer if the
//!   sender has restarted meanwhile, since the new process uses the same numbers again.
//! - A receiver with a slow disk returns the commands unexecuted, and the sender proposes them again itself. The disk
//!   counts as slow if the vote time (`pace.rs`) is 200 ms or more, or if a write has hung for 1 s.

use millrace_mutation::mutation;

use crate::command::Command;
use crate::identity::{Proposal, Proposer};
use crate::outcome::CommandResult;

use super::codec::forward_fits;
use super::core::Log;
use super::message::Message;
use super::request::{Origin, Request};
use super::round::Stage;

impl Log {
    /// Forwards the batch's commands to the competing proposer `to`. Returns `false` if that is not possible, for
    /// example because `to` is unreachable, or the commands are too large or were themselves forwarded to this broker.
    pub(super) fn forward_to(&mut self, to: Proposer) -> bool {
        let reachable = to != self.me && self.sessions.has(to);
        let Some(batch) = &self.batch else { return false };
        let local = batch.requests.iter().all(|(request, _)| matches!(request.origin, Origin::Local(_)));
        if !reachable || !local || batch.value.is_none() || batch.slot != self.head.epoch() + 1 {
            return false;
        }
        let commands: Vec<Command> =
            batch.requests.iter().flat_map(|(request, _)| request.commands.iter().cloned()).collect();
        if commands.len() != batch.requests.len() || !forward_fits(&commands) || !self.all_can_read(&commands) {
            return false;
        }
        let slot = batch.slot;
        let number = batch.number;
        self.number += 1;
        let id = self.number;
        let until = self.now.after(self.settings.forward_timeout);
        self.round.nacks.clear();
        self.round.resend = None;
        self.round.stage = Stage::Forwarded { to, id, until };
        self.send(to.broker, Message::Forward { id, slot, number, commands });
        true
    }

    /// Whether every broker can decode the commands. A receiver whose release lacks the feature of one command would
    /// drop the whole batch (membership U2).
    #[mutation(ForwardUnknownCommand => true)]
    fn all_can_read(&self, commands: &[Command]) -> bool {
        commands.iter().filter_map(Command::feature).all(|feature| self.head.membership().supports(feature))
    }

    pub(super) fn on_forward(&mut self, from: Proposer, id: u64, slot: u64, number: u64, commands: Vec<Command>) {
        let Some(session) = self.sessions.of(from) else { return };
        if session.has_forwarded(id) {
            return;
        }
        session.forwarded = session.forwarded.max(id);
        let room = self.queue.len() + commands.len() <= self.settings.max_queued;
        if !room || commands.is_empty() || !self.is_registered() || self.pace.delays_others(self.now, &self.settings) {
            self.send(from.broker, Message::Forwarded { id, outcome: None });
            return;
        }
        let deadline = self.now.after(self.settings.forward_timeout);
        self.queue.push_back(Request { origin: Origin::Forwarded { from, id, slot, number }, commands, deadline });
    }

    /// Gives queued commands back to their senders once this broker's disk turns out to be slow. No proposal of this
    /// broker that can still be chosen holds a queued command.
    pub(super) fn return_forwarded(&mut self) {
        while self.pace.delays_others(self.now, &self.settings)
            && let Some(at) = self.queue.iter().position(|request| matches!(request.origin, Origin::Forwarded { .. }))
            && let Some(request) = self.queue.remove(at)
        {
            self.answer(request.origin, 0, Vec::new());
        }
    }

    /// Whether the request's commands may be proposed in the next slot. Local commands always may. Forwarded commands
    /// were already proposed by their sender in `slot`, and must not be chosen twice. They may be proposed only if
    /// `slot` is still the next slot, or if a different entry is known to have been chosen in `slot` (M11).
    #[mutation(ForwardChosen => true)]
    pub(super) fn may_propose(&self, request: &Request) -> bool {
        let Origin::Forwarded { from, slot, number, .. } = request.origin else { return true };
        if slot == self.head.epoch() + 1 {
            return true;
        }
        let is_other = |chosen: Option<Proposal>| chosen != Some(Proposal { by: from, number });
        slot <= self.head.epoch() && self.tail.proposal(slot).is_some_and(is_other)
    }

    pub(super) fn on_forwarded(&mut self, from: Proposer, id: u64, outcome: Option<(u64, Vec<CommandResult>)>) {
        if !matches!(&self.round.stage, Stage::Forwarded { to, id: mine, .. } if *to == from && *mine == id) {
            return;
        }
        self.round.stage = Stage::Idle;
        let Some(batch) = self.batch.take() else { return };
        match outcome {
            Some((epoch, results)) if results.len() == batch.requests.len() => {
                let answered = batch.requests.into_iter().zip(results);
                let answered = answered.map(|((request, _), result)| (request, vec![result]));
                self.answer_when_durable(answered.collect(), epoch);
            }
            Some(_) => {
                self.batch = Some(batch);
                self.abandon_batch();
            }
            // The receiver did not execute the forwarded commands. Their slot is still undecided, so this broker's
            // original proposal may yet be chosen: retry that same proposal after a backoff.
            None if batch.slot == self.head.epoch() + 1 => {
                self.batch = Some(batch);
                self.back_off();
            }
            None => {
                self.batch = Some(batch);
                self.requeue();
            }
        }
    }

    /// Gives up on forwarded commands whose receiver has timed out or become unreachable. Their outcome is unknown.
    pub(super) fn on_forward_lost(&mut self) {
        self.round.stage = Stage::Idle;
        self.abandon_batch();
    }
}
