//! Carries gossip datagrams and knocks between brokers. Both can be lost, delayed and reordered.
//!
//! A knock is one request and one response between brokers that have no session, used to join or to announce an
//! address.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_cluster::join::{Answer, Answers, Greeter, JoinEvent, Knock, Member, Reply};
use millrace_cluster::sessions::SessionsEvent;
use millrace_metadata::membership::Feature;
use millrace_metadata::{CommandResult, PeerAddress};
use millrace_node::host::{GossipInput, Message};
use millrace_types::BrokerId;

use crate::broker::{Entry, Event, Happening, Knocker, Knocking, Process};
use crate::queue::Micros;
use crate::world::machine::Duty;
use crate::world::{Phase, World};

/// The time after which a knock without an answer fails, in microseconds.
const KNOCK_TIMEOUT: Micros = 2_000_000;
/// How often a broker checks whether it should knock at members that it cannot reach, in microseconds.
const GREET: Micros = 100_000;
/// The longest extra delay of a knock or a datagram while there are faults, in microseconds.
const LATE: Micros = 300_000;

/// The state of the knocks that one process sends and answers.
#[derive(Default)]
pub(in crate::world) struct Door {
    /// The broker's identity, and its schedule for knocking at unreachable members. `None` if the broker has not joined
    /// a cluster yet, or runs the previous release.
    bound: Option<(Member, Greeter)>,
    last_knock: u64,
    /// The unanswered knocks by their number. Each has its destination address, and the token by which `Joiner` matches
    /// the answer to its request.
    knocks: BTreeMap<u64, (u64, PeerAddress)>,
    /// The brokers that have asked to join and wait for the metadata log's decision, by the token of the command.
    applicants: BTreeMap<u64, Knocker>,
}

impl Door {
    /// Resets the state when the process ends or has joined a cluster. Only the counter of knocks is kept.
    pub(in crate::world) fn close(&mut self) {
        *self = Self { last_knock: self.last_knock, ..Self::default() };
    }
}

impl World {
    /// Lets the broker that starts on machine `at`, and already belongs to a cluster, send and answer knocks.
    pub(in crate::world) fn open_door(&mut self, at: usize, process: &Process) {
        let machine = &mut self.brokers[at];
        if machine.release_level(&self.options) < Feature::DynamicMembership.level() {
            return;
        }
        let seeds = if let Entry::Join { seeds, .. } = &machine.entry { seeds.clone() } else { Vec::new() };
        let member = process.member(machine.peer.clone());
        machine.door.bound = Some((member.clone(), Greeter::new(member, seeds)));
        self.after(1, Happening::Knocking(process.number(), Box::new(Knocking::Greet)));
    }

    pub(in crate::world) fn knocking(&mut self, at: usize, event: Knocking) {
        match event {
            Knocking::Arrives(from, knock) => self.answer_knock(at, from, &knock),
            Knocking::Ends(number, answers) => self.end_knock(at, number, answers),
            Knocking::Timer(due) => self.blank_timer(at, due),
            Knocking::Greet => self.greet(at),
        }
    }

    /// The time that a knock, an answer or a datagram takes between two machines; `None` if it is lost.
    fn journey(&mut self, from: usize, to: usize) -> Option<Micros> {
        let has_faults = self.phase == Phase::Safety || self.is_founding_disturbed();
        let percent = self.options.membership.as_ref().filter(|_| has_faults).map_or(0, |one| one.loss_percent);
        if self.wires.is_blocked(from, to) || self.net_dice.chance(percent) {
            return None;
        }
        let late = if self.net_dice.chance(percent) { self.net_dice.below(LATE) } else { 0 };
        Some(self.wire_delay() + late)
    }

    pub(in crate::world) fn send_datagram(&mut self, at: usize, broker: BrokerId, payload: Bytes) {
        let Some(to) = self.address_of(at, broker) else { return };
        // A real broker rejects datagrams from another cluster, so deliver them only within one cluster.
        let cluster = |at: usize| self.brokers[at].process.as_deref().map(Process::cluster_id);
        if let (true, Some(delay)) = (cluster(at) == cluster(to), self.journey(at, to)) {
            let event = Event::Message(Message::Gossip(GossipInput::Datagram(payload)));
            self.after(delay, Happening::Broker(self.brokers[to].number(), event));
        }
    }

    pub(super) fn knock(&mut self, at: usize, token: u64, address: PeerAddress, knock: Knock) {
        let to = self.machine_at(&address);
        let machine = &mut self.brokers[at];
        machine.door.last_knock += 1;
        let from = Knocker { machine: at, process: machine.number(), knock: machine.door.last_knock };
        machine.door.knocks.insert(from.knock, (token, address));
        self.after(KNOCK_TIMEOUT, ends(from, Err("no answer in time".to_owned())));
        let Some(to) = to else { return };
        // A knock opens a TCP connection, so it is also lost if only the route back is blocked.
        let Some(delay) = self.journey(at, to).filter(|_| !self.wires.is_blocked(to, at)) else { return };
        match self.brokers[to].number() {
            0 if self.brokers[to].off => {}
            0 => self.after(delay, ends(from, Err("the connection was refused".to_owned()))),
            process => self.after(delay, Happening::Knocking(process, Box::new(Knocking::Arrives(from, knock)))),
        }
    }

    fn answer_knock(&mut self, at: usize, from: Knocker, knock: &Knock) {
        let machine = &mut self.brokers[at];
        let answer = match (&mut machine.blank, &machine.door.bound, machine.process.as_deref()) {
            (Some(blank), ..) => blank.core.answer(knock),
            (None, Some((member, _)), Some(process)) => match member.answer(process.directory(), knock) {
                Reply::Answer { answer, has_news } => {
                    self.follow_contacts(at, has_news);
                    Some(answer)
                }
                Reply::Submit(command) => {
                    let token = self.give_command(at, *command);
                    self.brokers[at].door.applicants.insert(token, from);
                    return;
                }
            },
            // The previous release does not know knocks, and closes the connection.
            (None, ..) => None,
        };
        self.send_answer(at, from, answer);
    }

    /// Sends `result` to the broker that has asked to join, if one waits for the command `token`.
    pub(super) fn answer_applicant(&mut self, at: usize, token: u64, result: &CommandResult) {
        let machine = &mut self.brokers[at];
        let (Some(from), Some((member, _))) = (machine.door.applicants.remove(&token), &machine.door.bound) else {
            return;
        };
        let answer = machine.process.as_deref().map(|process| member.admitted(process.directory(), result));
        self.send_answer(at, from, answer);
    }

    fn send_answer(&mut self, at: usize, to: Knocker, answer: Option<Answer>) {
        let answers = answer.map(|answer| vec![answer]).ok_or_else(|| "the connection was closed".to_owned());
        if let Some(delay) = self.journey(at, to.machine) {
            self.after(delay, ends(to, answers));
        }
    }

    fn end_knock(&mut self, at: usize, number: u64, answers: Answers) {
        let (moment, machine) = (self.micros(), &mut self.brokers[at]);
        let Some((token, address)) = machine.door.knocks.remove(&number) else { return };
        let verdicts = answers.iter().flatten().filter_map(Answer::bound).map(|bound| &bound.verdict);
        let (verdicts, failure): (Vec<_>, _) = (verdicts.collect(), answers.as_ref().err());
        self.trace.line(moment, format_args!("{} has knocked at {address}: {verdicts:?} {failure:?}", machine.peer));
        let (Some((_, greeter)), Some(process)) = (&mut machine.door.bound, machine.process.as_deref()) else {
            return self.step_blank(at, JoinEvent::Answered { token, answers });
        };
        let greeted = greeter.answered(machine.clock.now(moment).instant, process.directory(), &address, &answers);
        let directory = process.key().directory;
        self.follow_contacts(at, greeted.has_news);
        if greeted.is_removed {
            let is_removed = self.newest.as_ref().is_some_and(|image| image.membership().has_removed(directory));
            if !is_removed && self.brokers[at].duty == Duty::Member {
                self.history.violated("removed", format!("{directory} is told that it was removed, but was not"));
            }
            self.retire(at);
        }
    }

    fn follow_contacts(&mut self, at: usize, has_news: bool) {
        if has_news {
            let event = Event::Sessions(vec![SessionsEvent::BrokersChanged]);
            self.after(0, Happening::Broker(self.brokers[at].number(), event));
        }
    }

    fn greet(&mut self, at: usize) {
        let (moment, machine) = (self.micros(), &mut self.brokers[at]);
        let (Some((_, greeter)), Some(process)) = (&mut machine.door.bound, machine.process.as_deref()) else { return };
        // A real broker stops shortly after it sees its own removal. The random choice models that delay.
        if process.image().membership().has_removed(process.key().directory) && self.fault_dice.chance(50) {
            return self.retire(at);
        }
        let (due, knock) = (greeter.due(machine.clock.now(moment).instant, process.directory()), greeter.knock());
        self.queue.push(moment + GREET, Happening::Knocking(process.number(), Box::new(Knocking::Greet)));
        for address in due {
            self.knock(at, 0, address, knock.clone());
        }
    }
}

/// Builds the event that delivers `answers`, or a failure, to the process that sent the knock.
fn ends(to: Knocker, answers: Answers) -> Happening {
    Happening::Knocking(to.process, Box::new(Knocking::Ends(to.knock, answers)))
}
