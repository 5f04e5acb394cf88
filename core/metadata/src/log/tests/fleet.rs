//! A cluster of metadata logs on a network without delay or loss, for tests in which brokers come and go.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_types::{BrokerId, Instant};

use super::process;
use crate::broker::{Broker, PeerAddress};
use crate::command::Command;
use crate::image::{Image, LocalState};
use crate::log::{Effect, Event, Log, LogOptions, Member, Members, Message, Settings};
use crate::membership::FEATURE_LEVEL;
use crate::outcome::CommandResult;
use crate::record::Replay;

/// The running brokers of one cluster.
#[derive(Default)]
pub(super) struct Fleet {
    pub(super) logs: BTreeMap<i32, Log>,
    /// Every message that was sent.
    pub(super) sent: Vec<Message>,
    /// Brokers whose journal writes never complete.
    pub(super) stalled: Vec<i32>,
    /// Whether a log may halt without failing the test.
    pub(super) may_halt: bool,
    /// The brokers that the write-ahead log of a starting broker names.
    pub(super) met: Vec<BrokerId>,
    pub(super) journals: BTreeMap<i32, Vec<Vec<u8>>>,
    incarnations: BTreeMap<i32, u64>,
    events: VecDeque<(i32, Event)>,
    answers: BTreeMap<u64, CommandResult>,
    tickets: u64,
    micros: u64,
}

/// The registration of broker `id` with this release.
pub(super) fn broker(id: i32) -> Broker {
    let peer = Some(PeerAddress { host: format!("b{id}"), port: 9792 });
    Broker { directory: process(id).directory, peer, feature_level: FEATURE_LEVEL, ..crate::image::tests::broker(id) }
}

/// A cluster file with the brokers 1 to `count`.
pub(super) fn file(count: i32) -> Members {
    Members::new((1..=count).map(|id| (BrokerId(id), Member { host: "h".to_owned(), port: 1 })).collect())
}

impl Fleet {
    /// A cluster that broker 1 has founded alone, and that the brokers 2 to `count` have then joined.
    pub(super) fn grown(count: i32) -> Self {
        let mut fleet = Self::default();
        fleet.start(broker(1), Members::alone(BrokerId(1)));
        for id in 2..=count {
            fleet.start(broker(id), Members::joined());
        }
        fleet.pass(6);
        fleet
    }

    /// Starts a broker from its journal, and connects it to all others.
    pub(super) fn start(&mut self, mut broker: Broker, members: Members) {
        let id = broker.id.0;
        self.stop(id);
        broker.incarnation = *self.incarnations.entry(id).and_modify(|last| *last += 1).or_insert(1);
        let mut replay = Replay::new(LocalState {
            broker: Some(broker.id),
            release_level: broker.feature_level,
            ..LocalState::default()
        });
        for record in self.journals.entry(id).or_default().iter() {
            replay.feed(record).unwrap();
        }
        let options =
            LogOptions { cluster_id: "c".to_owned(), broker, members, settings: Settings::default(), seed: 7 };
        let mut log = Log::new(options, replay.restore().unwrap());
        log.remember_peers(self.met.clone());
        self.events.push_back((id, Event::Start));
        for (other, running) in &self.logs {
            self.events.extend([(*other, Event::SessionUp(log.me)), (id, Event::SessionUp(running.me))]);
        }
        self.logs.insert(id, log);
        self.settle();
    }

    /// Makes the next start of broker `id` begin a restoration.
    pub(super) fn declare_restored(&mut self, id: i32) {
        *self.incarnations.entry(id).or_default() += 1 << millrace_types::START_BITS;
    }

    /// Empties the disk of the stopped broker `id`.
    pub(super) fn wipe(&mut self, id: i32) {
        self.journals.remove(&id);
        self.incarnations.remove(&id);
    }

    pub(super) fn stop(&mut self, id: i32) {
        if self.logs.remove(&id).is_some() {
            self.events.extend(self.logs.keys().map(|other| (*other, Event::SessionDown(BrokerId(id)))));
            self.settle();
        }
    }

    /// Lets `seconds` pass.
    pub(super) fn pass(&mut self, seconds: u64) {
        let end = self.now().after(Duration::from_secs(seconds));
        while self.now() < end {
            self.micros += 50_000;
            let now = self.now();
            let due = self.logs.iter().filter(|(_, log)| log.deadline() <= now);
            self.events.extend(due.map(|(id, _)| (*id, Event::Timer)));
            self.settle();
        }
    }

    /// Queues a command at broker `id`, and returns the ticket to pass to `answer`. The command runs when events are
    /// next delivered, for example in `answer` or `pass`.
    pub(super) fn submit(&mut self, id: i32, command: Command) -> u64 {
        self.tickets += 1;
        self.events.push_back((id, Event::Commit { ticket: self.tickets, command }));
        self.tickets
    }

    /// Returns the answer to the command `ticket`, if it arrives without time passing.
    pub(super) fn answer(&mut self, ticket: u64) -> Option<CommandResult> {
        self.settle();
        self.answers.get(&ticket).cloned()
    }

    /// Submits a command at broker `id`, and returns its answer.
    pub(super) fn ask(&mut self, id: i32, command: Command) -> CommandResult {
        let ticket = self.submit(id, command);
        self.answer(ticket).expect("an answer without time passing")
    }

    pub(super) fn image(&self, id: i32) -> &Image {
        self.logs[&id].image()
    }

    /// The acceptors according to broker `id`.
    pub(super) fn acceptors(&self, id: i32) -> Vec<i32> {
        self.image(id).acceptors().iter().map(|acceptor| acceptor.broker.0).collect()
    }

    fn now(&self) -> Instant {
        Instant::from_micros(self.micros)
    }

    fn settle(&mut self) {
        let now = self.now();
        while let Some((id, event)) = self.events.pop_front() {
            let Some(log) = self.logs.get_mut(&id) else { continue };
            let from = log.me;
            let mut effects = Vec::new();
            log.step(now, event, &mut effects);
            for effect in effects {
                match effect {
                    Effect::Send { to, message } => {
                        self.sent.push(message.clone());
                        self.events.push_back((to.0, Event::Receive { from, message }));
                    }
                    Effect::Persist { token, records, snapshot } => self.write(id, token, records, snapshot),
                    Effect::Replace { token, snapshot } => self.write(id, token, Vec::new(), Some(snapshot)),
                    Effect::Answer { ticket, result, .. } => drop(self.answers.insert(ticket, result)),
                    Effect::Halted(why) => assert!(self.may_halt, "broker {id} halted: {why}"),
                    Effect::Applied { .. } | Effect::Replaced { .. } => {}
                }
            }
        }
    }

    fn write(&mut self, id: i32, token: u64, records: Vec<Vec<u8>>, snapshot: Option<Vec<Vec<u8>>>) {
        if self.stalled.contains(&id) {
            return;
        }
        let journal = self.journals.entry(id).or_default();
        journal.extend(records);
        if let Some(snapshot) = snapshot {
            *journal = snapshot;
        }
        self.events.push_back((id, Event::Persisted { token }));
    }
}
