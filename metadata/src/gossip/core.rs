//! The state machine of gossip.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use foca::{Header, Member, Message, State};
use millrace_mutation::mutation;
use millrace_types::{BrokerId, Instant, Random};

use super::codec::Wire;
use super::event::{GossipEffect, GossipEvent, Standing};
use super::identity::{Identity, Process};
use super::packet::Packet;
use super::peer::Peer;
use super::report::{OwnReport, Report};
use super::swim::Swim;

/// The time between two rounds while rumours are queued, for each other broker. A large cluster has many rumours, which
/// share datagrams if they wait. In a small one, waiting would only delay them.
const ROUND_PER_PEER: Duration = Duration::from_millis(10);

/// The number of other brokers from which on the rounds get no slower.
const MANY_PEERS: u32 = 20;

/// The least time between two rounds. News is passed on at once unless a round has just been sent.
const NEWS_ROUND: Duration = Duration::from_millis(20);

/// The gossip of one broker process.
#[derive(Debug)]
pub struct Gossip {
    swim: Swim,
    /// The other registered brokers.
    peers: BTreeMap<BrokerId, Peer>,
    /// The brokers with a session. A session may begin before its broker is registered.
    sessions: BTreeSet<BrokerId>,
    own: OwnReport,
    random: Random,
    last_round: Instant,
    /// Whether this broker has learned something since the last round.
    has_news: bool,
    /// Whether the standings have changed in this step.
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
            has_news: false,
            has_changed: false,
        }
    }

    /// The brokers of which gossip has an opinion, this one included.
    pub fn standings(&self) -> impl Iterator<Item = (BrokerId, Standing)> {
        let own = Standing { state: State::Alive, digest: self.own.last().map(|report| report.digest) };
        let others = self.peers.iter().filter_map(|(broker, peer)| Some((*broker, peer.standing()?)));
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
                    (self.has_news, self.has_changed) = (true, true);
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
            (self.last_round, self.has_news) = (now, false);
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
        let interval = if self.has_news { NEWS_ROUND } else { ROUND_PER_PEER * peers };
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
        // The receiver is another broker if two brokers have swapped their addresses.
        if packet.header.dst.broker() != me.broker() || !self.is_peer(packet.header.src.broker()) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&packet.header.src.broker()) {
            peer.note_datagram();
        }
        std::mem::take(&mut packet.reports).into_iter().for_each(|report| self.learn(report, out));
        self.answer_verdict(&packet.verdict);
        // A sender that knows an earlier identity of this broker gets an answer, and learns the new one from it.
        packet.header.dst = self.swim.me();
        packet.members.retain(|member| *member.id() == packet.header.dst || self.is_peer(member.id().broker()));
        self.detect(&packet);
    }

    /// Membership G8: the failure detector also probes on behalf of others, so a broken link makes nobody a suspect.
    #[mutation(NoIndirectProbe => match packet.header.message {
        Message::PingReq { .. } => (),
        _ => self.swim.receive(&packet.message()),
    })]
    fn detect(&mut self, packet: &Packet) {
        self.swim.receive(&packet.message());
    }

    /// Only registered brokers are listed. Otherwise brokers that lag would bring a removed one back.
    #[mutation(GossipOfRemoved => broker != self.swim.me().broker())]
    fn is_peer(&self, broker: BrokerId) -> bool {
        self.peers.contains_key(&broker)
    }

    /// Every datagram tells its receiver whether it is suspected, since the rumour may have been lost in a cut.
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
            (self.has_news, self.has_changed) = (true, true);
            out.push(GossipEffect::Learned(report));
        }
    }

    fn list_members(&mut self, now: Instant) {
        for member in self.swim.members() {
            if self.peers.get_mut(&member.id().broker()).is_some_and(|peer| peer.list(member)) {
                (self.has_news, self.has_changed) = (true, true);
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
            // The answer lists the brokers that the third one reaches.
            let living = self.swim.members().filter(|member| member.state() == State::Alive);
            let living: Vec<Identity> = living.map(|member| *member.id()).collect();
            living.get(self.random.below(living.len())).inspect(|third| self.swim.announce(**third));
        }
    }

    fn datagram(&self, to: Identity, message: &[u8]) -> Option<GossipEffect> {
        let header: Header<Identity> = Wire::get(&mut &*message).ok()?;
        if !self.is_peer(to.broker()) {
            return None;
        }
        let listed = self.peers.get(&to.broker()).and_then(Peer::member).filter(|member| *member.id() == to);
        let verdict = listed.cloned().unwrap_or_else(|| Member::alive(to));
        // A broker that has just started would otherwise wait half a minute for the reports of the others.
        let own = self.own.last().filter(|_| matches!(header.message, Message::Announce | Message::Feed));
        Some(GossipEffect::Send { to: to.broker(), payload: Packet::encode(&verdict, own, message) })
    }
}
