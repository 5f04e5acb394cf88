//! Records the chosen entries and the answers to clients. Checks that all brokers agree on the entries, and that the
//! answers match them (invariants I14 to I17).

use std::collections::BTreeMap;

use millrace_metadata::{Change, Command, CommandResult, Entry, Image, LocalState, TopicRecord, apply};
use millrace_types::ErrorCode;

use crate::world::Violated;

/// A command as its client sees it.
#[derive(Debug)]
struct Asked {
    at: u64,
    host: usize,
    name: String,
    command: Command,
    /// The highest metadata epoch in any answer received before this command was sent.
    floor: u64,
    answer: Option<(u64, u64, CommandResult)>,
}

pub(crate) struct History {
    /// The chosen entries from epoch 1, with the state after each.
    chosen: Vec<(Entry, Image)>,
    /// The states of forced generations that were seen, by epoch.
    pub(crate) forced: BTreeMap<u64, Image>,
    asked: BTreeMap<u64, Asked>,
    /// The highest metadata epoch in any answer so far.
    answered: u64,
    /// The time at which the fault-free phase began. Commands sent from then on must be answered.
    rest: u64,
}

fn violated(invariant: &'static str, text: String) -> Result<(), Violated> {
    Err(Violated { invariant, text })
}

impl History {
    pub(crate) const fn new() -> Self {
        Self { chosen: Vec::new(), forced: BTreeMap::new(), asked: BTreeMap::new(), answered: 0, rest: u64::MAX }
    }

    pub(crate) fn next_ticket(&self) -> u64 {
        self.asked.len() as u64 + 1
    }

    pub(crate) const fn last(&self) -> u64 {
        self.chosen.len() as u64
    }

    pub(crate) fn state(&self, epoch: u64) -> Option<&Image> {
        Some(&self.chosen.get(epoch.checked_sub(1)? as usize)?.1)
    }

    /// Checks entries that have become durable on a broker: all brokers have the same entry (I14) and the same hash
    /// (I15) at each epoch, and the resulting image is consistent (I16).
    pub(crate) fn applied(&mut self, after: &Image, entries: &[Entry]) -> Result<(), Violated> {
        if after.generation() > 0 {
            return self.replaced(after);
        }
        let first = after.epoch() - entries.len() as u64 + 1;
        for (epoch, entry) in (first..).zip(entries) {
            match self.chosen.get(epoch as usize - 1) {
                Some((known, _)) if known == entry => {}
                Some((known, _)) => return violated("I14", format!("epoch {epoch} is {entry:?}, and was {known:?}")),
                None => {
                    let mut image =
                        self.chosen.last().map_or_else(|| Image::new(LocalState::default()), |one| one.1.clone());
                    if image.epoch() + 1 != epoch {
                        return violated("I14", format!("epoch {epoch} was applied before the previous one"));
                    }
                    if let Err(error) = apply(&mut image, entry) {
                        return violated("I15", format!("epoch {epoch} does not apply: {error}"));
                    }
                    self.chosen.push((entry.clone(), image));
                }
            }
        }
        self.replaced(after)
    }

    /// Checks that a broker's durable image is consistent (I16), and matches the image that the chosen entries give for
    /// its epoch (I15).
    pub(crate) fn replaced(&mut self, image: &Image) -> Result<(), Violated> {
        if let Err(text) = image.check() {
            return violated("I16", text);
        }
        if image.generation() > 0 {
            let is_same = self.forced.entry(image.epoch()).or_insert_with(|| image.clone()).hash() == image.hash();
            return if is_same { Ok(()) } else { violated("I15", format!("epoch {} has two hashes", image.epoch())) };
        }
        match self.state(image.epoch()) {
            Some(known) if known.hash() == image.hash() => {}
            Some(known) => {
                return violated("I15", format!("epoch {}: {} and {}", image.epoch(), image.hash(), known.hash()));
            }
            None => return violated("I14", format!("epoch {} was never chosen", image.epoch())),
        }
        let known = self.state(image.epoch()).expect("just looked at");
        if known.acceptors() != image.acceptors() || known.proposal() != image.proposal() {
            return violated("I15", format!("epoch {}: the acceptors or the owner differ", image.epoch()));
        }
        Ok(())
    }

    pub(crate) fn asked(&mut self, at: u64, ticket: u64, host: usize, name: String, command: Command) {
        self.asked.insert(ticket, Asked { at, host, name, command, floor: self.answered, answer: None });
    }

    pub(crate) fn answered(&mut self, at: u64, ticket: u64, epoch: u64, result: CommandResult) {
        self.answered = self.answered.max(epoch);
        let asked = self.asked.get_mut(&ticket).expect("it was asked");
        assert!(asked.answer.is_none(), "{ticket} is answered twice");
        asked.answer = Some((at, epoch, result));
    }

    pub(crate) const fn begin_rest(&mut self, now: u64) {
        self.rest = now;
    }

    /// Describes the first command that was sent after the faults ended, but is unanswered or has timed out. Returns
    /// `None` if there is no such command.
    pub(crate) fn late(&self) -> Option<String> {
        let asked = self.asked.iter().filter(|(_, asked)| asked.at >= self.rest);
        asked
            .filter(|(_, asked)| asked.answer.as_ref().is_none_or(|(_, epoch, _)| *epoch == 0))
            .map(|(ticket, asked)| format!("{ticket} at broker {} has the answer {:?}", asked.host + 1, asked.answer))
            .next()
    }

    /// Checks that every answer is consistent with the chosen entries, and that no command was carried out twice (I17).
    pub(crate) fn check(&self) -> Result<(), Violated> {
        for (ticket, asked) in &self.asked {
            if self.effects(*ticket) > 1 {
                return violated("I17", format!("{ticket} was carried out {} times", self.effects(*ticket)));
            }
            if let Some((_, epoch, result)) = &asked.answer
                && *epoch > 0
                && let Err(text) = self.explain(*ticket, asked, *epoch, result)
            {
                return violated("I17", format!("{ticket} {asked:?}: {text}"));
            }
        }
        Ok(())
    }

    /// Counts the chosen changes that the command with this `ticket` caused.
    fn effects(&self, ticket: u64) -> usize {
        let mark = ticket.to_string();
        let carries = |change: &&Change| match change {
            Change::CreateTopic(TopicRecord { overrides, .. }) | Change::SetTopicConfig { overrides, .. } => {
                overrides.get("retention.ms") == Some(&mark)
            }
            _ => false,
        };
        self.chosen.iter().flat_map(|(entry, _)| &entry.changes).filter(carries).count()
    }

    fn explain(&self, ticket: u64, asked: &Asked, epoch: u64, result: &CommandResult) -> Result<(), String> {
        let Some(after) = self.state(epoch) else { return Err("the epoch of its answer was never chosen".to_owned()) };
        if epoch < asked.floor {
            return Err(format!("epoch {} was in an answer before the command", asked.floor));
        }
        let blank = Image::new(LocalState::default());
        let before = self.state(epoch - 1).unwrap_or(&blank);
        let changes = &self.chosen[epoch as usize - 1].0.changes;
        let there = |image: &Image| image.topic(&asked.name).is_some();
        let created = changes.iter().any(|one| matches!(one, Change::CreateTopic(topic) if topic.name == asked.name));
        let deleted = changes.iter().any(|one| matches!(one, Change::DeleteTopic { .. }));
        let (ok, effect) = match result {
            CommandResult::CreatedTopics(items) => match &items[0].1 {
                Ok(topic) => {
                    let by_this = |change: &Change| matches!(change, Change::CreateTopic(one) if one.id == topic.id);
                    (changes.iter().any(by_this), true)
                }
                Err(error) if error.code == ErrorCode::TopicAlreadyExists => {
                    (there(before) || there(after) || created, false)
                }
                Err(error) => return Err(format!("unexpected: {error}")),
            },
            CommandResult::DeletedTopics(items) => match &items[0].1 {
                Ok(topic) => {
                    let by_this = |change: &Change| matches!(change, Change::DeleteTopic { id } if *id == topic.id);
                    return if changes.iter().any(by_this) { Ok(()) } else { Err("no such deletion".to_owned()) };
                }
                Err(_) => (!there(before) || !there(after) || deleted, false),
            },
            CommandResult::SetConfigs(items) => match &items[0].1 {
                Ok(()) => (self.effects(ticket) == 1, true),
                Err(_) => (!there(before) || !there(after) || deleted, false),
            },
            _ => return Ok(()),
        };
        if !ok {
            return Err("the state contradicts the answer".to_owned());
        }
        if effect != (self.effects(ticket) == 1) {
            return Err("the answer claims the opposite of what was done".to_owned());
        }
        if effect && epoch <= asked.floor {
            return Err(format!("its entry does not follow epoch {}, which was in an earlier answer", asked.floor));
        }
        let _ = &asked.command;
        Ok(())
    }
}
