//! Brokers that gossip over a network with delay, loss and partitions, in virtual time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use millrace_support::Scheduler;
use millrace_types::{BrokerId, DirectoryId, Instant, Random};
use uuid::Uuid;

use crate::PeerAddress;
use crate::gossip::{Digest, Gossip, GossipEffect, GossipEvent, GossipStatus, Location, MAX_PAYLOAD, Process, State};

/// The bytes that a datagram has besides its payload: 50 for encryption, and 28 for the UDP and IPv4 headers.
const OVERHEAD: usize = 50 + 28;

/// The interval at which each broker measures its load.
const MEASURE: Duration = Duration::from_secs(2);

pub(super) const fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

pub(super) fn location(id: i32) -> Location {
    let address = PeerAddress { host: format!("10.0.0.{id}"), port: 9192 };
    Location { directory: DirectoryId(Uuid::from_u128(7)), address }
}

enum Due {
    Datagram(Bytes),
    Timer,
    Measure,
}

struct Broker {
    gossip: Gossip,
    digest: Digest,
    timer: Instant,
    paused_until: Instant,
}

pub(super) struct Network {
    pub(super) now: Instant,
    /// The share of datagrams that are lost, in per cent.
    pub(super) loss: usize,
    /// The bytes that were sent, with all headers.
    pub(super) sent: usize,
    /// While this is `Some`, it records every datagram that is sent, as (receiver, payload).
    pub(super) tapped: Option<Vec<(i32, Bytes)>>,
    /// The brokers that any broker has ever listed as suspect or down, as (broker id, whether it was listed as down).
    pub(super) doubts: BTreeSet<(i32, bool)>,
    registered: BTreeSet<BrokerId>,
    brokers: BTreeMap<i32, Broker>,
    links: millrace_support::Network<i32>,
    sessions: BTreeSet<(i32, i32)>,
    queue: Scheduler<(i32, Due)>,
    random: Random,
}

impl Network {
    /// Creates a network in which the brokers 1 to `count` are registered, but none is running yet.
    pub(super) fn registered(count: i32, seed: u64) -> Self {
        Self {
            now: Instant::ZERO.after(seconds(1)),
            loss: 0,
            sent: 0,
            tapped: None,
            doubts: BTreeSet::new(),
            registered: (1..=count).map(BrokerId).collect(),
            brokers: BTreeMap::new(),
            links: millrace_support::Network::default(),
            sessions: BTreeSet::new(),
            queue: Scheduler::default(),
            random: Random::new(Random::seed(&[seed])),
        }
    }

    /// Starts the brokers 1 to `count`, and runs until all list each other as alive and the gossip about their start
    /// has died down.
    pub(super) fn settled(count: i32, seed: u64) -> Self {
        let mut network = Self::registered(count, seed);
        for id in 1..=count {
            network.start(id, 1, 1);
            let stagger = network.random.delay_below(seconds(2) / count.cast_unsigned());
            network.run(stagger);
        }
        network.until(seconds(1), "the brokers agree after the start", Self::agrees);
        let phase = network.random.delay_below(seconds(1));
        network.run(seconds(3) + phase);
        network
    }

    pub(super) fn start(&mut self, id: i32, start: u64, incarnation: u64) {
        let gossip = Gossip::new(Process { broker: BrokerId(id), start, incarnation }, self.random.number());
        let digest =
            Digest { metadata_epoch: start, stored_bytes: 1 << 36, bytes_per_second: 1 << 24, ..Digest::default() };
        self.brokers.insert(id, Broker { gossip, digest, timer: Instant::NEVER, paused_until: Instant::ZERO });
        self.step(id, GossipEvent::Brokers(self.registered.clone()));
        self.handle(id, Due::Measure);
        self.follow_sessions();
    }

    pub(super) fn kill(&mut self, id: i32) {
        self.brokers.remove(&id);
        self.follow_sessions();
    }

    /// Stops a process for a while. It then handles its timer before the datagrams that have arrived meanwhile.
    pub(super) fn pause(&mut self, id: i32, time: Duration) {
        let until = self.now.after(time);
        let broker = self.brokers.get_mut(&id).expect("it runs");
        broker.paused_until = until;
        broker.timer = until;
        self.push(until, id, Due::Timer);
    }

    pub(super) fn cut(&mut self, directions: impl IntoIterator<Item = (i32, i32)>) {
        for link in directions {
            self.links.block(link);
        }
        self.follow_sessions();
    }

    /// Partitions the network: the brokers 1 to `last` on one side, all others on the other.
    pub(super) fn split(&mut self, last: i32) {
        let others: Vec<i32> = self.brokers.keys().copied().filter(|id| *id > last).collect();
        self.cut((1..=last).flat_map(|one| others.iter().flat_map(move |other| [(one, *other), (*other, one)])));
    }

    pub(super) fn heal(&mut self) {
        self.links.heal();
        self.follow_sessions();
    }

    /// Begins and ends sessions to match the network. Two running brokers have a session exactly if they can reach each
    /// other in both directions.
    fn follow_sessions(&mut self) {
        let pairs = self.brokers.keys().flat_map(|one| self.brokers.keys().map(move |other| (*one, *other)));
        let works = |&(one, other): &(i32, i32)| one != other && self.links.is_connected(one, other);
        let sessions: BTreeSet<(i32, i32)> = pairs.filter(works).collect();
        let before = std::mem::replace(&mut self.sessions, sessions.clone());
        for (id, other) in before.difference(&sessions) {
            self.step(*id, GossipEvent::SessionDown(BrokerId(*other)));
        }
        for (id, other) in sessions.difference(&before) {
            self.step(*id, GossipEvent::SessionUp(BrokerId(*other)));
        }
    }

    /// Applies `change` to the digest (metadata epoch and load) of broker `id`, and passes the result to its gossip at
    /// once.
    pub(super) fn change(&mut self, id: i32, change: impl FnOnce(&mut Digest)) {
        let digest = &mut self.brokers.get_mut(&id).expect("it runs").digest;
        change(digest);
        let event = GossipEvent::Measured(*digest, Some(location(id)));
        self.step(id, event);
    }

    pub(super) fn step(&mut self, id: i32, event: GossipEvent) {
        let Some(broker) = self.brokers.get_mut(&id) else { return };
        let mut effects = Vec::new();
        broker.gossip.step(self.now, event, &mut effects);
        if effects.contains(&GossipEffect::Changed) {
            let doubted = broker.gossip.statuses().filter(|(_, status)| status.state != State::Alive);
            self.doubts.extend(doubted.map(|(other, status)| (other.0, status.state == State::Down)));
        }
        let deadline = broker.gossip.deadline().max(self.now);
        if std::mem::replace(&mut broker.timer, deadline) != deadline && deadline != Instant::NEVER {
            self.push(deadline, id, Due::Timer);
        }
        for effect in effects {
            assert_ne!(effect, GossipEffect::Malformed);
            if let GossipEffect::Send { to, payload } = effect {
                self.send(id, to.0, payload);
            }
        }
    }

    fn send(&mut self, from: i32, to: i32, payload: Bytes) {
        assert!(payload.len() <= MAX_PAYLOAD && from != to);
        self.sent += payload.len() + OVERHEAD;
        if let Some(tapped) = &mut self.tapped {
            tapped.push((to, payload.clone()));
        }
        if !self.links.is_blocked((from, to)) && self.random.below(100) >= self.loss {
            let delay = Duration::from_micros(200) + self.random.delay_below(Duration::from_millis(5));
            self.push(self.now.after(delay), to, Due::Datagram(payload));
        }
    }

    fn push(&mut self, at: Instant, id: i32, due: Due) {
        self.queue.push(at.as_micros(), (id, due));
    }

    fn handle(&mut self, id: i32, due: Due) {
        let Some(broker) = self.brokers.get_mut(&id) else { return };
        let resumed = broker.paused_until;
        let now = self.now;
        match due {
            due if now < resumed => self.push(resumed, id, due),
            Due::Datagram(payload) => self.step(id, GossipEvent::Datagram(payload)),
            Due::Timer if broker.timer <= now => {
                broker.timer = Instant::NEVER;
                self.step(id, GossipEvent::Timer);
                assert!(self.brokers[&id].timer > now, "a timer leaves nothing due");
            }
            Due::Timer => {}
            Due::Measure => {
                self.change(id, |_| {});
                self.push(now.after(MEASURE), id, Due::Measure);
            }
        }
    }

    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now.after(time);
        while let Some((at, (id, due))) = self.queue.pop_until(end.as_micros()) {
            self.now = Instant::from_micros(at);
            self.handle(id, due);
        }
        self.now = end;
    }

    /// Runs until `condition` holds, and returns the virtual time that this took.
    pub(super) fn until(&mut self, limit: Duration, what: &str, condition: impl Fn(&Self) -> bool) -> Duration {
        let began = self.now;
        while !condition(self) {
            assert!(self.now.since(began) < limit, "not within {limit:?}: {what}");
            self.run(Duration::from_millis(10));
        }
        self.now.since(began)
    }

    pub(super) fn status(&self, id: i32, of: i32) -> Option<GossipStatus> {
        self.brokers[&id].gossip.statuses().find(|(other, _)| other.0 == of).map(|(_, status)| status)
    }

    /// Whether all running brokers list `of` in this state.
    pub(super) fn all_list(&self, of: i32, state: State) -> bool {
        self.brokers.keys().all(|id| self.status(*id, of).is_some_and(|status| status.state == state))
    }

    /// Whether broker `id` has already put its current digest (metadata epoch and load) into a report.
    pub(super) fn has_reported(&self, id: i32) -> bool {
        self.status(id, id).is_some_and(|status| status.digest == Some(self.brokers[&id].digest))
    }

    /// Whether all running brokers have the current digest (metadata epoch and load) of broker `of`.
    pub(super) fn all_know(&self, of: i32) -> bool {
        let digest = Some(self.brokers[&of].digest);
        self.brokers.keys().all(|id| self.status(*id, of).is_some_and(|status| status.digest == digest))
    }

    /// Whether all running brokers list each other as alive, and have each other's current digests.
    pub(super) fn agrees(&self) -> bool {
        let is_right = |(other, status): &(BrokerId, GossipStatus)| {
            let present = |other: &Broker| GossipStatus { state: State::Alive, digest: Some(other.digest) };
            self.brokers.get(&other.0).map(present) == Some(*status)
        };
        self.brokers.values().all(|broker| broker.gossip.statuses().filter(is_right).count() == self.brokers.len())
    }
}
