//! Samples the disk and the links at each tick, exchanges reports with the peers, and publishes the results.
//!
//! - A sample of the disk is the time that the last flush of the WAL heartbeat took (N10).
//! - A sample of a link is the round trip of a *ping*. Pings use the connections that carry records, so a ping waits
//!   behind records, and is lost when they are.
//! - Every 20th ping has 2,000 bytes, and so have all pings for 5 s after a late one. That reveals a path which drops
//!   large packets, and shows other losses sooner.
//! - If a flush or ping is still under way, the time that it has taken so far counts as a sample. So a hang shows
//!   before it ends.
//! - If this process stands still, its flush and pings only seem slow. It discards them, and its peers measure the stall.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_mutation::mutation;
use millrace_raft::{BrokerSpeed, Conditions, ReplicaInstance};
use millrace_types::{BrokerId, Instant, Now};

use super::clock::{ClusterClock, PeerClock, origin};
use super::judge::Judge;
use super::link::{Link, PeerSession};
use super::message::{BROKEN, Message, Report};
use super::published::{Handicap, Latest, Vitals};
use super::samples::{INTERVAL, Peaks, SLOW, Samples, millis};
use super::symptoms::{Comparison, FACTOR};
use super::verdict::{Degradation, Symptom};

/// A broker is cut off after this long without a majority, or without a peer that others reach.
const ISOLATION: Duration = Duration::from_secs(4);
/// A peer that has started behind a cut link gets this long to take the blame for it.
const NEWCOMER: Duration = Duration::from_secs(6);
/// The timers of replicas follow times within this range. Their fixed parts cover shorter ones.
const MIN_TIME: Duration = Duration::from_millis(10);
const MAX_TIME: Duration = Duration::from_secs(30);
/// Timers that have followed a time above this must be shortened when that time falls.
const LONG_TIME: Duration = Duration::from_secs(1);
/// The process has stood still if it takes no step for this long: the time between two ticks, and a slow time.
const STANDSTILL: Duration = Duration::from_millis(350);
/// The bytes of a message that a sound link moves in a millisecond: two copies at 100 Mbit/s, and a margin.
const BYTES_PER_MILLI: usize = 5_000;
/// A message excuses the peaks that are under way within this time, if they are no higher than its transfer takes.
const TRANSFER_BEGINS: Duration = Duration::from_secs(1);

/// Whether a message of `bytes` can delay the pings of a sound link so much that it would seem slow.
#[must_use]
pub const fn is_large_transfer(bytes: usize) -> bool {
    bytes / BYTES_PER_MILLI > SLOW as usize
}

/// The state of this broker at a tick.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OwnState {
    /// `broker.degraded.drain.enable`.
    pub(crate) may_drain: bool,
    /// The epoch of its metadata.
    pub(crate) epoch: u64,
    /// Whether it is known to lead no partition.
    pub(crate) leads_nothing: bool,
    /// Whether it reaches a majority of the acceptors, which may be a minority of the brokers.
    pub(crate) can_decide: bool,
}

/// The results of a tick.
#[derive(Debug)]
pub(crate) struct Outgoing {
    /// The number of the tick, which selects the connection for the pings.
    pub(crate) number: u64,
    /// For the control connection of each peer that gets a ping.
    pub(crate) report: Bytes,
    pub(crate) pings: Vec<(BrokerId, Bytes)>,
    /// Whether idle replicas must learn of the conditions now, and Metadata responses may change.
    pub(crate) is_urgent: bool,
}

/// The measurements of one broker process.
#[derive(Debug)]
pub(crate) struct Monitor {
    me: BrokerId,
    vitals: Arc<Vitals>,
    clock: Arc<ClusterClock>,
    ticks: u64,
    next_tick: Instant,
    /// An earlier tick only reports a change of the sessions, since the windows of V1 and V5 count samples.
    next_sample: Instant,
    stepped_at: Instant,
    /// The milliseconds that the largest recent message may hold a link up, and until when that counts.
    transfer: (u32, Instant),
    flushes: Samples,
    flush_peaks: Peaks,
    flush_began: Option<Instant>,
    /// The time of the last flush, or `None` if it has failed.
    last_flush: Option<Duration>,
    links: BTreeMap<BrokerId, Link>,
    /// The peers without a session that have been down within [`NEWCOMER`], and the last time at which they were.
    down_at: BTreeMap<BrokerId, Instant>,
    judge: Judge,
    isolated_since: Option<Instant>,
    conditions: Arc<Conditions>,
}

impl Monitor {
    pub(crate) fn new(me: BrokerId, vitals: Arc<Vitals>, clock: Arc<ClusterClock>, is_alone: bool) -> Self {
        clock.start(is_alone);
        Self {
            me,
            vitals,
            clock,
            ticks: 0,
            next_tick: Instant::ZERO,
            next_sample: Instant::ZERO,
            stepped_at: Instant::ZERO,
            transfer: (0, Instant::ZERO),
            flushes: Samples::default(),
            flush_peaks: Peaks::default(),
            flush_began: None,
            last_flush: Some(Duration::ZERO),
            links: BTreeMap::new(),
            down_at: BTreeMap::new(),
            judge: Judge::default(),
            isolated_since: None,
            conditions: Arc::default(),
        }
    }

    /// When the next tick is due. A broker without peers has none.
    pub(crate) const fn deadline(&self) -> Instant {
        self.next_tick
    }

    /// Whether a peer that other brokers reach had no session at the last tick.
    pub(crate) fn has_cut_link(&self) -> bool {
        self.conditions.lost.iter().any(|(_, runs)| *runs)
    }

    pub(crate) fn peers_changed(&mut self, now: Instant) {
        self.next_tick = self.next_tick.min(now.after(INTERVAL));
    }

    /// Reports at once, since leaders may wait to learn whether the peer has died (rule V6).
    pub(crate) fn session_closed(&mut self, now: Instant, peer: BrokerId) {
        self.links.entry(peer).and_modify(|link| link.was_closed = true);
        self.next_tick = now;
    }

    /// Notes that a message of `bytes` is queued for a peer, or has arrived from one.
    #[mutation(BlameLargeRecord)]
    pub(crate) fn carried(&mut self, now: Instant, bytes: usize) {
        let time = u32::try_from(bytes / BYTES_PER_MILLI).unwrap_or(u32::MAX);
        if is_large_transfer(bytes) && time >= self.excused(now) {
            self.transfer = (time, now.after(TRANSFER_BEGINS));
        }
    }

    fn excused(&self, now: Instant) -> u32 {
        let (time, until) = self.transfer;
        if now < until { time } else { 0 }
    }

    /// Takes the time since the last step out of the measurements, if the process has stood still in it.
    #[mutation(MeasureOwnStall)]
    fn note_step(&mut self, now: Instant) {
        let pause = now.since(std::mem::replace(&mut self.stepped_at, now));
        if pause > STANDSTILL {
            self.flush_began = self.flush_began.map(|at| at.after(pause));
            self.links.values_mut().for_each(|link| link.woke(now));
        }
    }

    pub(crate) fn flush_begins(&mut self, now: Instant) {
        self.note_step(now);
        self.flush_began = Some(now);
    }

    pub(crate) fn flush_ended(&mut self, now: Instant, is_durable: bool) {
        self.note_step(now);
        let duration = self.flush_began.take().map(|began| now.since(began));
        self.last_flush = if is_durable { duration } else { None };
    }

    /// The link to `process`. Only the distance outlasts a restart of the peer, or a slow link would pass for one.
    fn link(&mut self, now: Instant, process: ReplicaInstance) -> &mut Link {
        let link = self.links.entry(process.key.broker).or_insert_with(|| Link::new(now, process));
        if link.process != process {
            let distance = if link.process.key == process.key { link.distance } else { None };
            *link = Link::new(now, process);
            link.distance = distance;
        }
        link
    }

    /// Takes a message, and returns the answer for the control connection. `raw` is the machine's time.
    pub(crate) fn receive(&mut self, raw: Now, from: ReplicaInstance, body: &Bytes) -> Option<Bytes> {
        let now = raw.instant;
        self.note_step(now);
        match Message::decode(body) {
            Ok(Message::Report(report)) => {
                let is_awaited = |(id, link): (&BrokerId, &Link)| {
                    report.link(*id) == BROKEN && link.lost_at.is_some_and(|at| self.runs(*id, at).is_none())
                };
                if self.links.get(&from.key.broker).is_some_and(Link::is_up) && self.links.iter().any(is_awaited) {
                    self.next_tick = now;
                }
                self.link(now, from).reported(now, report);
            }
            Ok(Message::Ping(sent)) => {
                return Some(Message::Pong { sent, wall: raw.wall, confirmed: self.clock.confirmed(now) }.encode(0));
            }
            Ok(Message::Pong { sent, wall, confirmed }) => {
                let clock = PeerClock { own: origin(now, wall), confirmed: confirmed.map(|wall| origin(now, wall)) };
                let sent = Instant::from_micros(sent);
                let is_unconfirmed = self.clock.confirmed(now).is_none();
                // A late answer makes the peer's clock look slow, which is only better than no clock.
                let is_timely = now.since(sent) < LONG_TIME * if is_unconfirmed { 10 } else { 1 };
                self.link(now, from).answered(now, sent, is_timely.then_some(clock));
                if is_unconfirmed {
                    self.compare_clocks(raw);
                }
            }
            Err(error) => tracing::warn!(broker = %from.key.broker, %error, "ignoring malformed vitals"),
        }
        None
    }

    fn compare_clocks(&self, raw: Now) {
        self.clock.compare(raw, &self.links.values().filter_map(|link| link.clock(raw.instant)).collect::<Vec<_>>());
    }

    /// Samples, judges and publishes.
    pub(crate) fn tick(&mut self, raw: Now, peers: &[PeerSession], state: OwnState) -> Outgoing {
        let now = raw.instant;
        self.note_step(now);
        if self.vitals.take_undrain() {
            self.judge.undrain(now);
        }
        let is_sampled = self.next_sample <= now;
        if is_sampled {
            self.next_sample = now.after(INTERVAL);
            self.sample(now);
        }
        self.ticks += 1;
        self.next_tick = self.next_sample;
        if peers.is_empty() {
            self.next_tick = Instant::NEVER;
            self.judge = Judge::default();
        }
        let mut own = self.report(now, peers, state);
        // Peers of an earlier release tell no time.
        let has_only_old_peers = self.links.is_empty() && peers.iter().any(|peer| peer.process.is_some());
        self.clock.start(peers.is_empty() || has_only_old_peers);
        self.compare_clocks(raw);
        self.note_deaths(now, peers);

        let (mut degraded, first_hand) = self.verdicts_of_others(now);
        let undrained = degraded.iter().chain(&self.judge.verdict).find(|one| one.undrained_seconds.is_some());
        let up = self.links.iter().filter(|(_, link)| link.is_up());
        let seen = Comparison {
            me: self.me,
            own: &own,
            flush: self.disk_figure(),
            reports: up.filter_map(|(id, link)| Some((*id, link.report(now)?))).collect(),
            peers: peers.iter().filter(|peer| peer.is_registered).map(|peer| peer.broker).collect(),
            drained: self.conditions.drained.or_else(|| undrained.map(|one| one.broker)),
            new_to: peers.iter().filter(|it| it.count == 0 && state.leads_nothing).map(|it| it.broker).collect(),
            newcomers: self.down_at.keys().copied().collect(),
            skew: self.clock.confirmed(now).map_or(0, |wall| raw.wall.saturating_sub(wall)),
            had_lost_listener: self
                .judge
                .verdict
                .is_some_and(|own| !own.is_over && own.symptom == Symptom::ListenerLost),
        };
        if is_sampled {
            self.judge.sample(now, &seen, &degraded, state.may_drain);
        }
        own.verdicts = degraded.iter().take(first_hand).copied().chain(self.judge.verdict).collect();
        degraded.extend(self.judge.verdict);
        degraded.sort_by_key(|one| one.broker);
        self.follow_routes(now, peers, &degraded);

        let is_urgent =
            self.publish_conditions(now, peers, &degraded) | self.publish(now, peers, degraded, &own, state);
        let up = self.links.iter_mut().filter(|(_, link)| link.is_up());
        let pings = up.map(|(id, link)| (*id, link.ping(now))).collect();
        Outgoing { number: self.ticks, report: Message::Report(own).encode(0), pings, is_urgent }
    }

    fn note_deaths(&mut self, now: Instant, peers: &[PeerSession]) {
        let recent = |peer: &PeerSession| {
            let is_down = self.runs(peer.broker, Instant::ZERO) == Some(false);
            let at = if is_down { now } else { *self.down_at.get(&peer.broker)? };
            (now < at.after(NEWCOMER)).then_some((peer.broker, at))
        };
        self.down_at = peers.iter().filter(|peer| peer.process.is_none()).filter_map(recent).collect();
    }

    fn follow_routes(&mut self, now: Instant, peers: &[PeerSession], degraded: &[Degradation]) {
        let up = self.links.iter().filter(|(_, link)| link.is_up());
        let mut distances: Vec<_> = up.map(|(id, link)| (link.distance.unwrap_or(0), *id)).collect();
        distances.sort_unstable();
        // Two brokers have no other link to compare theirs with, until a third returns.
        let is_unjudged = peers.len() > 1 && distances.len() < 2;
        let may_be_fault = is_unjudged || degraded.iter().any(|one| one.symptom.is_of_link());
        // One peer alone may have restarted behind slow links, and taken them for distances.
        let of_peers = self.links.values().map(|link| link.report(now).map_or(0, |report| report.nearest));
        let among_peers = if distances.len() > 1 { of_peers.min().unwrap_or(0) } else { 0 };
        for (id, link) in &mut self.links {
            let nearest = distances.iter().find(|(_, other)| other != id).map_or(0, |(distance, _)| *distance);
            link.follow_route(now, may_be_fault, nearest.max(among_peers));
        }
    }

    fn sample(&mut self, now: Instant) {
        let flush = millis(self.last_flush.max(self.flush_began.map(|at| now.since(at))).unwrap_or_default());
        self.flushes.add(flush);
        let excused = self.excused(now);
        self.flush_peaks.add(now, flush, excused);
        self.links.values_mut().for_each(|link| link.sample(now, excused));
    }

    fn disk_figure(&self) -> u32 {
        self.flushes.steady().max(self.flush_peaks.repeated())
    }

    /// Returns this broker's report, without verdicts.
    fn report(&mut self, now: Instant, peers: &[PeerSession], state: OwnState) -> Report {
        self.links.retain(|id, _| peers.iter().any(|peer| peer.broker == *id && peer.has_vitals));
        let mut links = Vec::new();
        for peer in peers {
            let link = match peer.process.filter(|_| peer.has_vitals) {
                Some(process) => Some(self.link(now, process)),
                None => self.links.get_mut(&peer.broker),
            };
            let figure = link.map_or(0, |link| {
                link.set_session(now, peer.process.map(|_| peer.count));
                link.figure()
            });
            let figure = peer.process.map_or(BROKEN, |_| figure);
            links.extend((figure > SLOW / FACTOR).then_some((peer.broker, figure)));
        }
        Report {
            flush: self.flushes.worst(),
            disk: self.last_flush.map_or(BROKEN, |_| self.disk_figure().max(self.flushes.best(1))),
            refusing: millis(self.vitals.refusing(now)),
            links,
            listeners: self.vitals.listeners.lock().clone(),
            verdicts: Vec::new(),
            epoch: state.epoch,
            nearest: self.links.values().filter_map(|link| link.distance).min().unwrap_or(0),
            is_hidden: state.leads_nothing && matches!(self.vitals.handicap(), Some(Handicap::Stuck | Handicap::Stale)),
        }
    }

    /// Returns the verdicts of the other brokers, and how many of the first have come from the brokers themselves. Only
    /// those are passed on, so that none outlives its broker.
    fn verdicts_of_others(&self, now: Instant) -> (Vec<Degradation>, usize) {
        let reports: BTreeMap<_, _> = self.links.iter().filter_map(|(id, it)| Some((*id, it.report(now)?))).collect();
        let own = reports.iter().filter_map(|(id, report)| report.verdicts.iter().find(|one| one.broker == *id));
        let mut verdicts: Vec<Degradation> = own.copied().collect();
        let first_hand = verdicts.len();
        for heard in reports.values().flat_map(|report| &report.verdicts) {
            let is_known = reports.contains_key(&heard.broker) || verdicts.iter().any(|one| one.broker == heard.broker);
            verdicts.extend((heard.broker != self.me && !is_known).then_some(*heard));
        }
        (verdicts, first_hand)
    }

    /// Whether `peer`, with which this broker has lost its session, still runs. `None` until a third broker has told.
    fn runs(&self, peer: BrokerId, lost_at: Instant) -> Option<bool> {
        let reaches = |link: &Link| match link.report.as_ref()? {
            (_, report) if report.link(peer) == BROKEN => Some(false),
            // The third broker may notice a death a little later than this one.
            (at, _) => (lost_at.after(INTERVAL) <= *at).then_some(true),
        };
        self.links.values().filter(|link| link.is_up()).filter_map(reaches).max()
    }

    /// The peers without a session, each with whether it runs. One counts as dead if no broker can tell.
    fn lost(&self, peers: &[PeerSession]) -> Vec<(BrokerId, bool)> {
        let can_learn = self.links.values().any(Link::is_up);
        let fate = |peer: &PeerSession| {
            let never_met = (peer.count == 0 && peer.is_registered).then_some(Instant::ZERO);
            let lost_at =
                self.links.get(&peer.broker).and_then(|link| link.lost_at).or(never_met).filter(|_| can_learn);
            Some((peer.broker, lost_at.map_or(Some(false), |at| self.runs(peer.broker, at))?))
        };
        peers.iter().filter(|peer| peer.process.is_none()).filter_map(fate).collect()
    }

    /// Returns whether idle replicas have to act on the change.
    fn publish_conditions(&mut self, now: Instant, peers: &[PeerSession], degraded: &[Degradation]) -> bool {
        let counted = |time: Duration| if time < MIN_TIME { Duration::ZERO } else { time.min(MAX_TIME) };
        let flush = Duration::from_millis(self.flushes.worst().into());
        let own = (self.me, BrokerSpeed { flush, ..BrokerSpeed::default() });
        let speeds = self.links.iter().map(|(id, link)| (*id, link.speed(now))).chain([own]).map(|(id, it)| {
            let [distance, round_trip, flush] = [it.distance, it.round_trip, it.flush].map(counted);
            (id, BrokerSpeed { distance, round_trip, flush })
        });
        let mut speeds: Vec<_> = speeds.filter(|(_, speed)| *speed != BrokerSpeed::default()).collect();
        speeds.sort_by_key(|(id, _)| *id);
        let drained = degraded.iter().filter(|one| one.is_drained).max_by_key(|one| one.rank());
        let next = Conditions {
            speeds,
            finished_flush: counted(self.last_flush.unwrap_or_default()),
            lost: self.lost(peers),
            drained: drained.map(|one| one.broker),
            is_drained_slow: drained.is_some_and(|one| one.delays(self.me)),
        };
        let has_recovered = |(id, before): &(BrokerId, BrokerSpeed)| {
            before.response_time() > LONG_TIME.max(4 * next.speed(*id).response_time())
        };
        let is_urgent = next.verdict() != self.conditions.verdict() || self.conditions.speeds.iter().any(has_recovered);
        if next != *self.conditions || self.ticks == 1 {
            self.conditions = Arc::new(next);
            self.vitals.set_conditions(Arc::clone(&self.conditions));
        }
        is_urgent
    }

    /// Returns whether Metadata responses change.
    fn publish(
        &mut self,
        now: Instant,
        peers: &[PeerSession],
        degraded: Vec<Degradation>,
        own: &Report,
        state: OwnState,
    ) -> bool {
        let members = || peers.iter().filter(|peer| peer.is_registered);
        let lacks_majority = 2 * members().filter(|peer| peer.process.is_none()).count() > members().count();
        let is_cut = |peer: &PeerSession| peer.process.is_none() && self.runs(peer.broker, Instant::ZERO) == Some(true);
        self.isolated_since = (lacks_majority || members().any(is_cut)).then(|| self.isolated_since.unwrap_or(now));
        let is_cut_off = self.isolated_since.is_some_and(|since| since.after(ISOLATION) <= now);
        let up = self.links.iter().filter(|(_, link)| link.is_up());
        let round_trips = up.map(|(id, link)| (*id, link.speed(now).round_trip)).collect();
        let handicap = self.handicap(now, is_cut_off && !state.can_decide, own.epoch);
        let report_of = |id| if id == self.me { Some(own) } else { self.links.get(&id)?.report(now) };
        let hidden = self.conditions.drained.filter(|id| report_of(*id).is_some_and(|report| report.is_hidden));
        let latest = Latest {
            degraded,
            is_cut_off,
            handicap,
            hidden,
            flush_time: Duration::from_millis(self.flushes.best(4).into()),
            round_trips,
        };
        let before = std::mem::replace(&mut *self.vitals.latest.write(), latest);
        (before.is_cut_off, before.handicap, before.hidden) != (is_cut_off, handicap, hidden)
    }

    fn handicap(&self, now: Instant, is_isolated: bool, epoch: u64) -> Option<Handicap> {
        if is_isolated {
            let silent = self.links.iter().find(|(_, link)| !link.is_up() && !link.was_closed);
            return Some(Handicap::Isolated(silent.map(|(id, _)| *id)));
        }
        self.judge.verdict.filter(Degradation::is_stuck)?;
        let newest = self.links.values().filter_map(|link| link.report(now)).map(|report| report.epoch).max()?;
        Some(if newest > epoch { Handicap::Stale } else { Handicap::Stuck })
    }
}
