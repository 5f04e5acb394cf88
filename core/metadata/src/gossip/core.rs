//! The state machine of gossip.
//!
//! Gossip runs once the cluster has several brokers and its feature level is finalized. Timers stand still while the
//! process is paused, so it suspects nobody when it wakes up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foca::{Header, Member, Message, State};
use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant, Random};

use super::codec::decode;
use super::event::{GossipEffect, GossipEvent, GossipStatus};
use super::identity::{Identity, Process};
use super::packet::Packet;
use super::peer::Peer;
use super::report::{OwnReport, Report};
use super::swim::Swim;

/// Sets the interval between gossip rounds while updates are queued: the interval is this value times the number of
/// other brokers.
///
/// A large cluster has many updates, and waiting lets them share datagrams. In a small cluster, waiting would only
/// delay them.
const ROUND_PER_PEER: Duration = Duration::from_millis(10);

/// The interval between gossip rounds stops growing at this number of other brokers.
const MANY_PEERS: u32 = 20;

/// The minimum time between two gossip rounds. New information is passed on at once, unless the last round was less
/// than this long ago.
const MIN_ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// The gossip of one broker process.
#[derive(Debug)]
pub struct Gossip {
    swim: Swim,
    /// The other registered brokers.
    peers: BTreeMap<BrokerId, Peer>,
    /// The brokers with which this broker has a session (a live TCP link). A session may begin before the other broker
    /// is registered.
    sessions: BTreeSet<BrokerId>,
    own: OwnReport,
    random: Random,
    last_round: Instant,
    /// Whether this broker has learned something since the last round.
    has_changes: bool,
    /// Whether the result of `statuses` has changed in this step.
    has_changed: bool,
}

impl Gossip {
    /// Creates the gossip of the process `me`, which knows no other broker yet.
    #[must_use]
    pub fn new(me: Process, seed: u64) -> Self {
        let mut random = Random::new(seed);
        Self {
            swim: Swim::new(me, random.number()),
            peers: BTreeMap::new(),
            sessions: BTreeSet::new(),
            own: OwnReport::default(),
            random,
            last_round: Instant::ZERO,
            has_changes: false,
            has_changed: false,
        }
    }

    /// Returns the liveness and load of each broker, including this one. Omits brokers whose state is not known yet.
    pub fn statuses(&self) -> impl Iterator<Item = (BrokerId, GossipStatus)> {
        let own = GossipStatus { state: State::Alive, digest: self.own.last().map(|report| report.digest) };
        let others = self.peers.iter().filter_map(|(broker, peer)| Some((*broker, peer.status()?)));
        others.chain([(self.swim.me().broker(), own)])
    }

    /// The time at which the host must deliver [`GossipEvent::Timer`]. Every step can change it.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.peers.values().map(Peer::deadline).fold(self.swim.deadline().min(self.next_round()), Instant::min)
    }

    /// Handles an event, and appends the effects to `out`.
    pub fn step(&mut self, now: Instant, event: GossipEvent, out: &mut Vec<GossipEffect>) {
        self.swim.advance(now);
        let me = self.swim.me().process;
        match event {
            GossipEvent::Brokers(brokers) => self.follow(now, &brokers),
            GossipEvent::Registered(start) if start > me.start => self.swim.rename(Process { start, ..me }),
            GossipEvent::Registered(_) => {}
            GossipEvent::SessionUp(broker) => self.set_session(broker, true),
            GossipEvent::SessionDown(broker) => self.set_session(broker, false),
            GossipEvent::Measured(digest, location) => {
                let report = Report { process: me, number: 0, digest, location };
                if let Some(report) = self.own.offer(now, report, self.peers.len() + 1) {
                    self.swim.spread(report);
                    self.has_changes = true;
                    self.has_changed = true;
                }
            }
            GossipEvent::Datagram(payload) => match Packet::decode(&payload) {
                Ok(packet) => self.receive(packet, out),
                Err(_) => out.push(GossipEffect::Malformed),
            },
            GossipEvent::Timer => self.swim.fire_timers(),
        }
        self.list_members(now);
        self.greet(now);
        if self.next_round() <= now {
            self.last_round = now;
            self.has_changes = false;
            self.swim.gossip();
        }
        for (to, message) in self.swim.take_messages() {
            out.extend(self.datagram(to, &message));
        }
        if std::mem::take(&mut self.has_changed) {
            out.push(GossipEffect::Changed);
        }
    }

    fn next_round(&self) -> Instant {
        let peers = u32::try_from(self.peers.len()).unwrap_or(u32::MAX).clamp(2, MANY_PEERS);
        let interval = if self.has_changes { MIN_ROUND_INTERVAL } else { ROUND_PER_PEER * peers };
        if self.swim.has_rumours() { self.last_round.after(interval) } else { Instant::NEVER }
    }

    fn set_session(&mut self, broker: BrokerId, is_up: bool) {
        if is_up {
            self.sessions.insert(broker);
        } else {
            self.sessions.remove(&broker);
        }
        if let Some(peer) = self.peers.get_mut(&broker) {
            peer.set_session(is_up);
        }
    }

    fn follow(&mut self, now: Instant, brokers: &BTreeSet<BrokerId>) {
        for (_, removed) in self.peers.extract_if(.., |broker, _| !brokers.contains(broker)) {
            removed.member().inspect(|member| self.swim.forget(*member.id()));
            self.has_changed = true;
        }
        for broker in brokers.iter().filter(|broker| **broker != self.swim.me().broker()) {
            self.peers.entry(*broker).or_insert_with(|| Peer::new(now, self.sessions.contains(broker)));
        }
        self.swim.resize(self.peers.len() + 1);
    }

    fn receive(&mut self, mut packet: Packet, out: &mut Vec<GossipEffect>) {
        let me = self.swim.me();
        // Drop the datagram if its sender is not registered, or if it is addressed to another broker. A misaddressed
        // datagram arrives when two brokers have swapped their addresses.
        if packet.header.dst.broker() != me.broker() || !self.is_peer(packet.header.src.broker()) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&packet.header.src.broker()) {
            peer.note_datagram();
        }
        for report in std::mem::take(&mut packet.reports) {
            self.learn(report, out);
        }
        self.answer_verdict(&packet.verdict);
        // The sender may have addressed an earlier identity of this broker. Readdress the message to the current
        // identity, so that it is answered. The sender learns the new identity from the answer.
        packet.header.dst = self.swim.me();
        packet.members.retain(|member| *member.id() == packet.header.dst || self.is_peer(member.id().broker()));
        self.detect(&packet);
    }

    /// Passes a message to the failure detector, including requests to ping a third broker. Thanks to these indirect
    /// probes, one broken link does not make a live broker look dead (membership G8).
    #[mutation(NoIndirectProbe => match packet.header.message {
        Message::PingReq { .. } => (),
        _ => self.swim.receive(&packet.message()),
    })]
    fn detect(&mut self, packet: &Packet) {
        self.swim.receive(&packet.message());
    }

    /// Whether `broker` is another registered broker. Gossip about any other id is ignored. Otherwise a broker with
    /// outdated metadata could gossip a removed broker back into the member list.
    #[mutation(GossipOfRemoved => broker != self.swim.me().broker())]
    fn is_peer(&self, broker: BrokerId) -> bool {
        self.peers.contains_key(&broker)
    }

    /// Refutes `verdict`, the sender's view of this broker, if it says suspect or down.
    ///
    /// Every datagram carries a verdict. Otherwise this broker might never learn that it is suspected, because a
    /// network partition can lose the gossip that says so.
    #[mutation(IgnoreVerdict)]
    fn answer_verdict(&mut self, verdict: &Member<Identity>) {
        if *verdict.id() == self.swim.me() && verdict.state() != State::Alive {
            self.swim.answer(verdict.clone());
        }
    }

    fn learn(&mut self, report: Report, out: &mut Vec<GossipEffect>) {
        let Some(peer) = self.peers.get_mut(&report.process.broker) else { return };
        if peer.report.as_ref().is_none_or(|known| report.replaces(known)) {
            self.swim.spread(&report);
            peer.report = Some(report.clone());
            self.has_changes = true;
            self.has_changed = true;
            out.push(GossipEffect::Learned(report));
        }
    }

    fn list_members(&mut self, now: Instant) {
        for member in self.swim.members() {
            if self.peers.get_mut(&member.id().broker()).is_some_and(|peer| peer.list(member)) {
                self.has_changes = true;
                self.has_changed = true;
            }
        }
        for peer in self.peers.values_mut() {
            self.has_changed |= peer.end_search(now);
        }
    }

    fn greet(&mut self, now: Instant) {
        let mut is_searching = false;
        for (broker, peer) in self.peers.iter_mut().filter(|(_, peer)| peer.next_greeting() <= now) {
            if peer.needs_greeting() {
                let unknown = Identity::first(Process { broker: *broker, start: 0, incarnation: 0 });
                self.swim.announce(peer.member().map_or(unknown, |member| *member.id()));
            } else {
                is_searching = true;
            }
            peer.note_greeting(now);
        }
        if is_searching {
            // Some registered broker is still unknown, and there is no session with it. Ask a random live broker for
            // its member list, which may include the missing broker.
            let living = self.swim.members().filter(|member| member.state() == State::Alive);
            let living: Vec<Identity> = living.map(|member| *member.id()).collect();
            living.get(self.random.below(living.len())).inspect(|third| self.swim.announce(**third));
        }
    }

    fn datagram(&self, to: Identity, message: &[u8]) -> Option<GossipEffect> {
        let header: Header<Identity> = decode(message).ok()?;
        if !self.is_peer(to.broker()) {
            return None;
        }
        let listed = self.peers.get(&to.broker()).and_then(Peer::member).filter(|member| *member.id() == to);
        let verdict = listed.cloned().unwrap_or_else(|| Member::alive(to));
        // Attach this broker's load report to `Announce` (a request for the member list) and to its answer, `Feed`.
        // Otherwise a broker that has just started would wait up to 30 s for the other brokers' next reports.
        let own = if matches!(header.message, Message::Announce | Message::Feed) { self.own.last() } else { None };
        Some(GossipEffect::Send { to: to.broker(), payload: Packet::encode(&verdict, own, message) })
    }
}
