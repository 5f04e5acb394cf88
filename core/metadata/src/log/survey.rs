//! Compares the logs of the reachable brokers, and checks an operator's order against them (M16).
//!
//! No broker can verify that the other acceptors are lost, so it trusts the operator on that. It checks that the log
//! does not work without the order, and that no reachable broker knows more than the new generation keeps.
//!
//! A log that has split into two histories (M14) can be forced without a lost majority. The operator then chooses the
//! history to keep by naming a broker that has it, and must send the order to that broker. The order is refused if a
//! reachable broker has more entries of that history. It is also refused if the named broker's log has halted because
//! of the split, while a majority with the other history still works.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant};

use crate::ballot::Value;
use crate::chain::ChainHash;
use crate::force::{ComparedLog, ForceOrder, ForceRefusal, ForceResult, LogEnd, MAX_GENERATION, generation_of};
use crate::identity::Proposer;
use crate::outcome::CommandResult;

use super::core::Log;
use super::event::Effect;
use super::message::{Message, Standing};
use super::request::{Origin, storage_failed};

/// A request that waits for the reports of the other brokers.
#[derive(Debug)]
pub(super) struct Survey {
    id: u64,
    ticket: u64,
    order: Option<ForceOrder>,
    reports: BTreeMap<Proposer, Standing>,
    ask_at: Instant,
    until: Instant,
}

impl Survey {
    pub(super) fn deadline(&self) -> Instant {
        self.ask_at.min(self.until)
    }
}

impl Log {
    pub(super) fn begin_survey(&mut self, ticket: u64, order: Option<ForceOrder>) {
        if self.survey.is_some() {
            return self.answer_survey(ticket, ForceResult::Refused(ForceRefusal::UnderWay));
        }
        // An order may have to fetch entries first.
        let timeout = if order.is_some() { self.settings.commit_timeout } else { self.settings.forward_timeout };
        self.number += 1;
        let id = self.number;
        let ask_at = self.now;
        let until = self.now.after(timeout);
        self.survey = Some(Survey { id, ticket, order, reports: BTreeMap::new(), ask_at, until });
    }

    pub(super) fn on_survey(&mut self, from: Proposer, id: u64, applied: u64, hash: ChainHash) {
        let has_same_history = self.tail.hash(applied) == Some(hash);
        let message = Message::Surveyed { id, standing: Standing { has_same_history, ..self.standing() } };
        self.out.push(Effect::Send { to: from.broker, message });
    }

    pub(super) fn on_surveyed(&mut self, from: Proposer, id: u64, standing: Standing) {
        if !standing.is_split {
            self.note_reach(from, standing.applied);
        }
        if let Some(survey) = self.survey.as_mut().filter(|survey| survey.id == id) {
            survey.reports.insert(from, standing);
        }
    }

    /// A halted log reports its durable state, since its head may have entries of the other history.
    fn standing(&self) -> Standing {
        let is_split = self.is_split();
        let (image, cell) = if is_split { (&self.durable, &self.journal.cell) } else { (&self.head, &self.cell) };
        Standing {
            applied: image.epoch(),
            hash: image.hash(),
            topics: image.topic_count() as u64,
            accepted: cell.as_ref().and_then(|cell| cell.accepted.clone()),
            is_split,
            has_majority: !is_split && self.reaches_quorum(),
            has_same_history: true,
        }
    }

    /// Answers the request once the reports suffice, or its time is over. Until then, asks the silent brokers.
    pub(super) fn advance_survey(&mut self) {
        let Some(mut survey) = self.survey.take() else { return };
        if self.halted.is_some() && !self.is_split() {
            return self.answer_failure(Origin::Local(survey.ticket), &storage_failed());
        }
        survey.reports.retain(|process, _| self.sessions.knows(*process));
        survey.reports.insert(self.me, self.standing());
        let silent: Vec<Proposer> = self.sessions.processes().filter(|one| !survey.reports.contains_key(one)).collect();
        let is_over = survey.until <= self.now;
        match survey.order.as_ref().map(|order| self.check_order(order, &survey.reports)) {
            None if is_over || silent.is_empty() => {
                let logs = self.compared(&survey.reports);
                return self.answer_survey(survey.ticket, ForceResult::Compared(logs));
            }
            None => {}
            Some(Err(ForceRefusal::Silent(_))) if !is_over => {}
            Some(Err(refusal)) => return self.answer_survey(survey.ticket, ForceResult::Refused(refusal)),
            Some(Ok(())) => {
                let accepted = self.accepted_by(&survey.reports);
                let keeps_deleting = survey.order.is_some_and(|order| order.keeps_deleting);
                return self.begin_generation(survey.ticket, accepted, keeps_deleting);
            }
        }
        if survey.ask_at <= self.now {
            survey.ask_at = self.now.after(self.settings.status);
            let message = Message::Survey { id: survey.id, applied: self.durable.epoch(), hash: self.durable.hash() };
            let ask = |one: &Proposer| Effect::Send { to: one.broker, message: message.clone() };
            self.out.extend(silent.iter().map(ask));
        }
        self.survey = Some(survey);
    }

    pub(super) fn answer_survey(&mut self, ticket: u64, result: ForceResult) {
        self.answer(Origin::Local(ticket), 0, vec![CommandResult::Force(result)]);
    }

    /// This process and the reachable ones, as far as they run on their registered data directories.
    pub(super) fn survivors(&self) -> Vec<Proposer> {
        let is_registered = |one: &Proposer| {
            self.durable.broker(one.broker).is_some_and(|registered| registered.directory == one.directory)
        };
        [self.me].into_iter().chain(self.sessions.processes()).filter(is_registered).collect()
    }

    fn compared(&self, reports: &BTreeMap<Proposer, Standing>) -> Vec<ComparedLog> {
        let survivors = self.survivors();
        let compare = |process: Proposer| ComparedLog {
            broker: process.broker,
            is_survivor: survivors.contains(&process),
            is_acceptor: self.durable.acceptors().contains(&process.acceptor()),
            end: reports.get(&process).map(|report| LogEnd {
                epoch: report.applied,
                hash: report.hash.to_string(),
                topics: report.topics,
                has_accepted: report.accepted.is_some(),
                is_split: report.is_split,
            }),
        };
        let mut logs: Vec<ComparedLog> = self.sessions.processes().chain([self.me]).map(compare).collect();
        logs.sort_by_key(|log| log.broker);
        logs
    }

    fn check_order(&self, order: &ForceOrder, reports: &BTreeMap<Proposer, Standing>) -> Result<(), ForceRefusal> {
        let survivors = self.survivors();
        let silent = survivors.iter().find(|one| !reports.contains_key(*one)).map(|one| one.broker);
        let is_split = self.shows_split(reports);
        let writing = self.journal.in_progress.is_some().then_some(self.me.broker);
        if let Some(broker) = silent.or_else(|| self.ahead_in(reports, is_split)).or(writing) {
            return Err(ForceRefusal::Silent(broker));
        }
        if !survivors.contains(&self.me) {
            return Err(ForceRefusal::NotHere);
        }
        match order.history_of {
            _ if !is_split => self.check_majority_is_lost(reports)?,
            None => return Err(ForceRefusal::Split),
            Some(other) if other != self.me.broker => return Err(ForceRefusal::OtherHistory(other)),
            Some(_) => self.check_history(reports)?,
        }
        check_names(&order.survivors, &survivors)?;
        // A process that has just started has not met all running brokers yet.
        let missed = self.now.since(self.minority_since.or(self.started).unwrap_or(self.now));
        if !is_split && missed < self.settings.commit_timeout {
            return Err(ForceRefusal::Recent(self.settings.commit_timeout.saturating_sub(missed).as_secs() + 1));
        }
        if self.durable.generation() >= MAX_GENERATION { Err(ForceRefusal::Exhausted) } else { Ok(()) }
    }

    /// Whether this generation has two histories. A broker of an earlier one follows by itself.
    fn shows_split(&self, reports: &BTreeMap<Proposer, Standing>) -> bool {
        let own = &self.durable;
        let mut current = reports.values().filter(|report| generation_of(report.applied) == own.generation());
        current.any(|report| report.is_split || (report.applied == own.epoch() && report.hash != own.hash()))
    }

    /// A broker whose entries this one must fetch first. In a split log, only a later generation counts.
    #[mutation(ForceShortHistory => None)]
    fn ahead_in(&self, reports: &BTreeMap<Proposer, Standing>, is_split: bool) -> Option<BrokerId> {
        let is_ahead = |applied: u64| {
            generation_of(applied) > self.durable.generation() || (!is_split && applied > self.durable.epoch())
        };
        reports.iter().find(|(_, report)| is_ahead(report.applied)).map(|(process, _)| process.broker)
    }

    /// Refuses if any broker at the head reaches a majority. This one may merely be cut off from it.
    #[mutation(ForceBesideMajority => Ok(()))]
    fn check_majority_is_lost(&self, reports: &BTreeMap<Proposer, Standing>) -> Result<(), ForceRefusal> {
        let working = reports.iter().find(|(_, report)| report.has_majority && report.applied >= self.durable.epoch());
        working.map_or(Ok(()), |(process, _)| Err(ForceRefusal::MajorityReachable(process.broker)))
    }

    /// Refuses the history of this broker if another one has more of it, or if it has halted beside a working log.
    fn check_history(&self, reports: &BTreeMap<Proposer, Standing>) -> Result<(), ForceRefusal> {
        for (process, report) in reports {
            if report.has_same_history && report.applied > self.durable.epoch() {
                return Err(ForceRefusal::LongerHistory(process.broker));
            }
            if report.has_majority && self.is_split() {
                return Err(ForceRefusal::MajorityReachable(process.broker));
            }
        }
        Ok(())
    }

    /// The entry of the highest ballot that a broker has accepted after the kept history. The lost acceptors may have
    /// chosen it, and its client may have its answer.
    #[mutation(ForceDropsAccepted => None)]
    fn accepted_by(&self, reports: &BTreeMap<Proposer, Standing>) -> Option<Value> {
        let end = (self.durable.epoch(), self.durable.hash());
        let current = reports.values().filter(|report| (report.applied, report.hash) == end);
        let highest = current.filter_map(|report| report.accepted.as_ref()).max_by_key(|(ballot, _)| *ballot);
        highest.map(|(_, value)| value.clone())
    }
}

/// Checks that the operator sees the same survivors as this broker.
#[mutation(ForceWithoutSurvivor => Ok(()))]
fn check_names(named: &[BrokerId], survivors: &[Proposer]) -> Result<(), ForceRefusal> {
    if let Some(unknown) = named.iter().find(|id| survivors.iter().all(|one| one.broker != **id)) {
        return Err(ForceRefusal::Unknown(*unknown));
    }
    let left_out = survivors.iter().find(|one| !named.contains(&one.broker));
    left_out.map_or(Ok(()), |one| Err(ForceRefusal::LeftOut(one.broker)))
}
