//! Begins a generation of the log, and follows one that another broker has begun (M16, M18).
//!
//! A generation begins as one snapshot whose epoch lies above all that the given-up history can reach. So a crash
//! leaves all of it or nothing, and the other brokers load it as they load any snapshot.
//!
//! The snapshot has the ordinary format, which older releases read, so forcing needs no feature level. A log can be
//! forced 100 times.
//!
//! - A broker whose log has halted at a split (M14) loads the snapshot too, and its log runs again.
//! - The new generation may have given a broker's id to another data directory. The old broker then gets no session,
//!   and so cannot load the snapshot. Instead, the answer to its discovery request names the generation, and the broker
//!   stops.
//! - Two logs that were forced separately into the same generation differ in their hashes, and so are a split (M14).
//! - The new generation may give a broker a partition that its own history lacked. The broker may have voted in that
//!   partition and forgotten it, so the replica starts as *recovering*, like one that has lost records (rule R11). A
//!   crash can come before the replica has stored that state. So each later start treats a replica in the same way if
//!   the metadata journal lists it, but it has no stored epoch.

use millrace_mutation::mutation;

use crate::acceptor_choice::acceptor_count;
use crate::apply::apply_encoded;
use crate::ballot::Value;
use crate::broker::Broker;
use crate::command::Command;
use crate::entry::Change;
use crate::force::{ForceRefusal, ForceResult, GENERATION_EPOCHS, generation_of};
use crate::identity::{Acceptor, Proposer};
use crate::image::Image;
use crate::outcome::CommandResult;
use crate::record::{hold_deletions, skip_numbers, snapshot_records};

use super::core::Log;
use super::event::{Event, HaltReason};
use super::maintenance_state::CatchUp;
use super::message::Message;
use super::request::{Origin, PendingAnswer, timed_out};
use super::round::{Round, Stage};

impl Log {
    /// Whether the log has halted at another history. An entry of that history may fail before the hashes are compared.
    pub(super) const fn is_split(&self) -> bool {
        matches!(self.halted, Some(HaltReason::Hash { .. } | HaltReason::Entry { .. }))
    }

    /// Handles the events of a forced recovery, which a split log takes part in too. Returns any other event.
    pub(super) fn intercept(&mut self, event: Event) -> Option<Event> {
        let is_split = self.is_split();
        match event {
            other if self.halted.is_some() && !is_split => return Some(other),
            Event::Commit { ticket, command: Command::Force(order) } => self.begin_survey(ticket, order),
            Event::Receive { from, message } if self.sessions.knows(from) => {
                return self.intercept_message(from, message).map(|message| Event::Receive { from, message });
            }
            Event::SessionUp(peer) if is_split => {
                self.sessions.up(peer, self.durable.epoch());
                self.report_split(peer.broker);
            }
            Event::SessionDown(broker) if is_split => self.sessions.down(broker),
            Event::Persisted { token } if is_split => self.on_persisted(token),
            Event::Refused { token } if is_split => self.on_refused(token),
            Event::Poisoned if is_split => {
                self.halted = None;
                self.halt(HaltReason::Poisoned);
            }
            other => return Some(other),
        }
        None
    }

    fn intercept_message(&mut self, from: Proposer, message: Message) -> Option<Message> {
        let own = if self.is_split() { self.durable.generation() } else { self.head.generation() };
        match message {
            Message::Survey { id, applied, hash } => self.on_survey(from, id, applied, hash),
            Message::Surveyed { id, standing } => self.on_surveyed(from, id, standing),
            Message::Status { applied, .. } if generation_of(applied) > own => {
                // The status comes again if a write delays the end of the split.
                if self.is_split() && self.journal.in_progress.is_none() {
                    self.end_split();
                }
                if !self.sessions.has(from) && !self.is_split() {
                    self.session_up(from);
                }
                return Some(message);
            }
            _ if self.is_given_up(from) => {}
            other => return Some(other),
        }
        None
    }

    /// Whether this broker knows of a later generation, and `from` is still in the given-up one. Two such brokers may be
    /// a majority of its acceptors.
    #[mutation(VoteInGivenUpHistory => false)]
    fn is_given_up(&self, from: Proposer) -> bool {
        let last = (self.head.generation() + 1).saturating_mul(GENERATION_EPOCHS) - 1;
        let is_later = self.sessions.get(from.broker).is_some_and(|session| session.reaches > last);
        !is_later && self.sessions.ahead_of(last).is_some()
    }

    /// Lets a halted log run again from its durable state. No write may be in progress.
    fn end_split(&mut self) {
        self.halted = None;
        self.journal.pending.clear();
        self.head = self.durable.clone();
        self.tail.truncate(self.durable.epoch());
        self.cell.clone_from(&self.journal.cell);
        self.round = Round::default();
        self.catch_up = CatchUp::default();
        self.status_at = self.now.after(self.settings.status);
    }

    /// Ends the work of the given-up history, whose results the new one may lack.
    pub(super) fn leave_generation(&mut self) {
        self.fail_pending_answers(&timed_out());
        if matches!(self.round.stage, Stage::Forwarded { .. }) {
            self.on_forward_lost();
        }
        self.catch_up.served = None;
        for peer in self.sessions.take_apart() {
            self.session_up(peer);
        }
    }

    /// Replaces the journal by the first state of the next generation, and answers `ticket` when that is durable.
    pub(super) fn begin_generation(&mut self, ticket: u64, accepted: Option<Value>, keeps_deleting: bool) {
        let forced = self.forced_image(accepted).and_then(|(kept, mut image)| {
            let held = hold_deletions(&mut image, |_| !keeps_deleting).ok()?;
            image.epoch = first_epoch_after(&image);
            let records = snapshot_records(&image).ok()?;
            Some((kept, image, records, held))
        });
        let Some((kept_epoch, image, records, held)) = forced else {
            return self.answer_survey(ticket, ForceResult::Refused(ForceRefusal::NotHere));
        };
        if self.is_split() {
            self.end_split();
        }
        let epoch = image.epoch();
        let generation = image.generation();
        let acceptors = image.acceptors().iter().map(|acceptor| acceptor.broker).collect();
        self.install(image, records);
        let results = vec![CommandResult::Force(ForceResult::Forced { generation, kept_epoch, acceptors, held })];
        self.pending_answers.push_back(PendingAnswer { epoch, origin: Origin::Local(ticket), results });
        self.start_write();
    }

    /// Returns the last kept epoch, and the state with the survivors as acceptors. Returns `None` if the `accepted` entry
    /// leaves no survivor registered.
    fn forced_image(&mut self, accepted: Option<Value>) -> Option<(u64, Image)> {
        let mut image = self.durable.clone();
        if let Some(value) = accepted {
            apply_encoded(&mut image, &value).ok()?;
        }
        let kept_epoch = image.epoch();
        skip_numbers(&mut image);
        let mut changes = Vec::new();
        let mut acceptors: Vec<Acceptor> = Vec::new();
        for process in self.survivors() {
            let Some(known) = image.broker(process.broker).filter(|known| known.directory == process.directory) else {
                continue;
            };
            acceptors.push(process.acceptor());
            // A restored survivor has made no promise in the new generation, so it counts at once (M15).
            if known.incarnation < process.incarnation && self.has_forgotten(process) {
                changes.push(Change::RegisterBroker(Broker { incarnation: process.incarnation, ..known.clone() }));
            }
        }
        acceptors.truncate(acceptor_count(acceptors.len()));
        acceptors.sort_unstable();
        changes.push(Change::SetAcceptors { acceptors });
        // The entry names this process, so two forced states of one generation differ in their hashes.
        apply_encoded(&mut image, &self.encode(changes).1?).ok()?;
        Some((kept_epoch, image))
    }
}

/// The first epoch of the next generation. A lost acceptor that returns is behind it, whatever entries it has.
#[mutation(ForceWithoutLeap => image.epoch())]
fn first_epoch_after(image: &Image) -> u64 {
    (image.generation() + 1) * GENERATION_EPOCHS
}
