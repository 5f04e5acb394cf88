//! Carries gossip datagrams and discovery requests between brokers. Both can be lost, delayed and reordered.
//!
//! A discovery request is one request and one response between brokers that have no session, used to join or to
//! announce an address.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_cluster::join::{AddressFinder, Answer, Answers, DiscoveryRequest, JoinEvent, Member, Reply};
use millrace_cluster::sessions::SessionsEvent;
use millrace_metadata::membership::Feature;
use millrace_metadata::{CommandResult, PeerAddress};
use millrace_node::host::{GossipInput, Message};
use millrace_types::BrokerId;

use crate::broker::{DiscoveryEvent, DiscoverySender, Entry, Event, Happening, Process};
use crate::queue::Micros;
use crate::world::machine::Duty;
use crate::world::{Phase, World};

/// The time after which a discovery request without an answer fails, in microseconds.
const DISCOVERY_TIMEOUT: Micros = 2_000_000;
/// How often a broker checks whether it should ask members that it cannot reach, in microseconds.
const GREET: Micros = 100_000;
/// The longest extra delay of a discovery request or a datagram while there are faults, in microseconds.
const LATE: Micros = 300_000;

/// The state of the discovery requests that one process sends and answers.
#[derive(Default)]
pub(in crate::world) struct DiscoveryState {
    /// The broker's identity, and its schedule for asking unreachable members. `None` if the broker has not joined
    /// a cluster yet, or runs the previous release.
    bound: Option<(Member, AddressFinder)>,
    last_discovery: u64,
    /// The unanswered discovery requests by their number. Each has its destination address, and the token by which
    /// `Joiner` matches the answer to its request.
    discoveries: BTreeMap<u64, (u64, PeerAddress)>,
    /// The brokers that have asked to join and wait for the metadata log's decision, by the token of the command.
    applicants: BTreeMap<u64, DiscoverySender>,
}

impl DiscoveryState {
    /// Resets the state when the process ends or has joined a cluster. Only the counter of discovery requests is kept.
    pub(in crate::world) fn close(&mut self) {
        *self = Self { last_discovery: self.last_discovery, ..Self::default() };
    }
}

impl World {
    /// Lets the broker that starts on machine `at`, and already belongs to a cluster, send and answer discovery
    /// requests.
    pub(in crate::world) fn start_discovery(&mut self, at: usize, process: &Process) {
        let machine = &mut self.brokers[at];
        if machine.release_level(&self.options) < Feature::DynamicMembership.level() {
            return;
        }
        let seeds = if let Entry::Join { seeds, .. } = &machine.entry { seeds.clone() } else { Vec::new() };
        let member = process.member(machine.peer.clone());
        machine.discovery_state.bound = Some((member.clone(), AddressFinder::new(member, seeds)));
        self.after(1, Happening::DiscoveryEvent(process.number(), Box::new(DiscoveryEvent::Greet)));
    }

    pub(in crate::world) fn on_discovery_event(&mut self, at: usize, event: DiscoveryEvent) {
        match event {
            DiscoveryEvent::Arrives(from, discovery) => self.answer_discovery(at, from, &discovery),
            DiscoveryEvent::Ends(number, answers) => self.end_discovery(at, number, answers),
            DiscoveryEvent::Timer(due) => self.unformatted_timer(at, due),
            DiscoveryEvent::Greet => self.greet(at),
        }
    }

    /// The time that a discovery request, an answer or a datagram takes between two machines; `None` if it is lost.
    fn journey(&mut self, from: usize, to: usize) -> Option<Micros> {
        let has_faults = self.phase == Phase::Safety || self.is_founding_disturbed();
        let percent = self.options.membership.as_ref().filter(|_| has_faults).map_or(0, |one| one.loss_percent);
        if self.wires.is_blocked(from, to) || self.net_rng.chance(percent) {
            return None;
        }
        let late = if self.net_rng.chance(percent) { self.net_rng.below(LATE) } else { 0 };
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

    pub(super) fn discovery(&mut self, at: usize, token: u64, address: PeerAddress, discovery: DiscoveryRequest) {
        let to = self.machine_at(&address);
        let machine = &mut self.brokers[at];
        machine.discovery_state.last_discovery += 1;
        let from = DiscoverySender {
            machine: at,
            process: machine.number(),
            discovery: machine.discovery_state.last_discovery,
        };
        machine.discovery_state.discoveries.insert(from.discovery, (token, address));
        self.after(DISCOVERY_TIMEOUT, ends(from, Err("no answer in time".to_owned())));
        let Some(to) = to else { return };
        // A discovery request opens a TCP connection, so it is also lost if only the route back is blocked.
        let Some(delay) = self.journey(at, to).filter(|_| !self.wires.is_blocked(to, at)) else { return };
        match self.brokers[to].number() {
            0 if self.brokers[to].off => {}
            0 => self.after(delay, ends(from, Err("the connection was refused".to_owned()))),
            process => self
                .after(delay, Happening::DiscoveryEvent(process, Box::new(DiscoveryEvent::Arrives(from, discovery)))),
        }
    }

    fn answer_discovery(&mut self, at: usize, from: DiscoverySender, discovery: &DiscoveryRequest) {
        let machine = &mut self.brokers[at];
        let answer = match (&mut machine.unformatted, &machine.discovery_state.bound, machine.process.as_deref()) {
            (Some(unformatted), ..) => unformatted.core.answer(discovery),
            (None, Some((member, _)), Some(process)) => match member.answer(process.directory(), discovery) {
                Reply::Answer { answer, has_changes } => {
                    self.follow_contacts(at, has_changes);
                    Some(answer)
                }
                Reply::Submit(command) => {
                    let token = self.give_command(at, *command);
                    self.brokers[at].discovery_state.applicants.insert(token, from);
                    return;
                }
            },
            // The previous release does not know discovery requests, and closes the connection.
            (None, ..) => None,
        };
        self.send_answer(at, from, answer);
    }

    /// Sends `result` to the broker that has asked to join, if one waits for the command `token`.
    pub(super) fn answer_applicant(&mut self, at: usize, token: u64, result: &CommandResult) {
        let machine = &mut self.brokers[at];
        let (Some(from), Some((member, _))) =
            (machine.discovery_state.applicants.remove(&token), &machine.discovery_state.bound)
        else {
            return;
        };
        let answer = machine.process.as_deref().map(|process| member.admitted(process.directory(), result));
        self.send_answer(at, from, answer);
    }

    fn send_answer(&mut self, at: usize, to: DiscoverySender, answer: Option<Answer>) {
        let answers = answer.map(|answer| vec![answer]).ok_or_else(|| "the connection was closed".to_owned());
        if let Some(delay) = self.journey(at, to.machine) {
            self.after(delay, ends(to, answers));
        }
    }

    fn end_discovery(&mut self, at: usize, number: u64, answers: Answers) {
        let moment = self.micros();
        let machine = &mut self.brokers[at];
        let Some((token, address)) = machine.discovery_state.discoveries.remove(&number) else { return };
        let verdicts = answers.iter().flatten().filter_map(Answer::bound).map(|bound| &bound.verdict);
        let verdicts: Vec<_> = verdicts.collect();
        let failure = answers.as_ref().err();
        self.trace.line(moment, format_args!("{} has asked {address}: {verdicts:?} {failure:?}", machine.peer));
        let (Some((_, address_finder)), Some(process)) =
            (&mut machine.discovery_state.bound, machine.process.as_deref())
        else {
            return self.step_unformatted(at, JoinEvent::Answered { token, answers });
        };
        let greeted =
            address_finder.answered(machine.clock.now(moment).instant, process.directory(), &address, &answers);
        let directory = process.key().directory;
        self.follow_contacts(at, greeted.has_changes);
        if greeted.is_removed {
            let is_removed = self.newest.as_ref().is_some_and(|image| image.membership().has_removed(directory));
            if !is_removed && self.brokers[at].duty == Duty::Member {
                self.history.violated("removed", format!("{directory} is told that it was removed, but was not"));
            }
            self.retire(at);
        }
    }

    fn follow_contacts(&mut self, at: usize, has_changes: bool) {
        if has_changes {
            let event = Event::Sessions(vec![SessionsEvent::BrokersChanged]);
            self.after(0, Happening::Broker(self.brokers[at].number(), event));
        }
    }

    fn greet(&mut self, at: usize) {
        let moment = self.micros();
        let machine = &mut self.brokers[at];
        let (Some((_, address_finder)), Some(process)) =
            (&mut machine.discovery_state.bound, machine.process.as_deref())
        else {
            return;
        };
        // A real broker stops shortly after it sees its own removal. The random choice models that delay.
        if process.image().membership().has_removed(process.key().directory) && self.fault_rng.chance(50) {
            return self.retire(at);
        }
        let due = address_finder.due(machine.clock.now(moment).instant, process.directory());
        let discovery = address_finder.discovery();
        self.queue.push(moment + GREET, Happening::DiscoveryEvent(process.number(), Box::new(DiscoveryEvent::Greet)));
        for address in due {
            self.discovery(at, 0, address, discovery.clone());
        }
    }
}

/// Builds the event that delivers `answers`, or a failure, to the process that sent the discovery request.
fn ends(to: DiscoverySender, answers: Answers) -> Happening {
    Happening::DiscoveryEvent(to.process, Box::new(DiscoveryEvent::Ends(to.discovery, answers)))
}
