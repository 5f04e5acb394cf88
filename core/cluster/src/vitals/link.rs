//! The measurements of the link to one process of a peer, and that peer's last report (rule V1).
//!
//! The shortest round trip to a peer is taken as that link's normal time, its *distance*. The *delay* of a link is the
//! part of a round trip that exceeds twice the distance. Routes can change, so a broker adopts a steadily longer round
//! trip as the new distance in two cases:
//!
//! - It has lasted for 20 s, and no broker has a verdict for its links. This does not apply while all its other peers
//!   are down, since it then has no second link to compare with.
//! - Other links are about as slow: the round trip is at most 1.5 times the distance to the nearest other peer, or 1.5
//!   times the shortest distance that the peers report.
//!
//! A lost session continues the peak of the late pings before it, so a stall counts once with any session timeout.

use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{BrokerSpeed, ReplicaInstance};
use millrace_types::{BrokerId, Instant};

use super::clock::PeerClock;
use super::message::{Message, Report};
use super::samples::{LONG, Peaks, SLOW, Samples, millis};

/// A ping counts as lost at this delay in milliseconds.
const LOST: u32 = 1_000;
/// The distance in milliseconds that is assumed until a ping is answered.
const FARTHEST: u32 = 300;
/// A steady delay for which no broker is blamed becomes the link's distance after this time.
const NEW_ROUTE: Duration = Duration::from_secs(20);
/// More than fits into an Ethernet frame.
const LARGE_PING: usize = 2_000;
const LARGE_PING_INTERVAL: Duration = Duration::from_secs(5);
/// A session that is lost so soon after this process stood still has ended for that reason.
const WAKING: Duration = Duration::from_secs(1);
/// A report or a reading of the peer's clock counts for this long.
const LIFETIME: Duration = Duration::from_secs(5);

/// The state of the session with a peer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerSession {
    pub(crate) broker: BrokerId,
    /// The peer's process, while the session is up.
    pub(crate) process: Option<ReplicaInstance>,
    /// The number of sessions so far.
    pub(crate) count: u64,
    /// Whether the peer's release has vitals.
    pub(crate) has_vitals: bool,
    /// Whether the metadata list the peer. Other brokers may not know it otherwise.
    pub(crate) is_registered: bool,
}

#[derive(Debug)]
pub(super) struct Link {
    pub(super) process: ReplicaInstance,
    /// The number of the session that was up at the last tick.
    session: Option<u64>,
    /// Since when there has been no session.
    pub(super) lost_at: Option<Instant>,
    /// Whether the last session has ended otherwise than by silence, as it does when the process dies.
    pub(super) was_closed: bool,
    delays: Samples,
    peaks: Peaks,
    /// The delay at the loss of the session, unless this process has caused that loss.
    outage: Option<u32>,
    /// The end of this process's last standstill.
    woke_at: Option<Instant>,
    round_trips: Samples,
    pub(super) distance: Option<u32>,
    /// The times of the pings that are neither answered nor lost, oldest first.
    pending: Vec<Instant>,
    /// The longest round trip since the last sample.
    longest: u32,
    delayed_since: Instant,
    large_at: Instant,
    /// All pings are large until this time.
    suspect_until: Instant,
    pub(super) report: Option<(Instant, Report)>,
    clock: Option<(Instant, PeerClock)>,
}

impl Link {
    pub(super) fn new(now: Instant, process: ReplicaInstance) -> Self {
        Self {
            process,
            session: None,
            lost_at: None,
            was_closed: false,
            delays: Samples::default(),
            peaks: Peaks::default(),
            outage: None,
            woke_at: None,
            round_trips: Samples::default(),
            distance: None,
            pending: Vec::new(),
            longest: 0,
            delayed_since: now,
            large_at: now.after(LARGE_PING_INTERVAL),
            suspect_until: Instant::ZERO,
            report: None,
            clock: None,
        }
    }

    pub(super) const fn is_up(&self) -> bool {
        self.session.is_some()
    }

    /// The delay that the link has steadily or repeatedly.
    pub(super) fn figure(&self) -> u32 {
        self.delays.steady().max(self.peaks.repeated())
    }

    /// Discards the pings that were under way while this process stood still.
    pub(super) fn woke(&mut self, now: Instant) {
        self.woke_at = Some(now);
        self.pending.clear();
    }

    /// Pings may wait for `excused` milliseconds behind a large record, and their peak is then no fault.
    pub(super) fn sample(&mut self, now: Instant, excused: u32) {
        let usual = 2 * self.distance.unwrap_or(FARTHEST);
        let age = |sent: &Instant| millis(now.since(*sent));
        let round_trip = std::mem::take(&mut self.longest).max(self.pending.first().map_or(0, age));
        self.round_trips.add(round_trip);
        let delay = round_trip.saturating_sub(usual);
        self.delays.add(delay);
        let outage = self.outage.zip(self.lost_at).map_or(0, |(before, at)| before + age(&at));
        self.peaks.add(now, delay.max(outage), excused);
        self.pending.retain(|sent| age(sent) < usual + LOST);
        if delay > SLOW {
            self.suspect_until = now.after(LARGE_PING_INTERVAL);
        }
    }

    /// Takes the number of the session that is up.
    pub(super) fn set_session(&mut self, now: Instant, session: Option<u64>) {
        self.lost_at = session.is_none().then(|| self.lost_at.unwrap_or(now));
        self.was_closed &= session.is_none();
        if std::mem::replace(&mut self.session, session).is_some_and(|before| Some(before) != session) {
            let is_own_fault = self.woke_at.is_some_and(|at| now < at.after(WAKING));
            self.outage = (!is_own_fault).then(|| self.delays.worst().max(LONG));
            self.peaks.add(now, self.outage.unwrap_or(0), 0);
            self.pending.clear();
        }
    }

    /// Accepts a delay that all links share. Otherwise the brokers that restart would measure none, and blame the rest.
    /// `nearest` is the shortest distance of the other links, which may have accepted the delay earlier.
    pub(super) fn follow_route(&mut self, now: Instant, may_be_fault: bool, nearest: u32) {
        let is_shared = self.round_trips.best(1) <= nearest + nearest / 2;
        if (may_be_fault && !is_shared) || self.delays.best(1) == 0 {
            self.delayed_since = now;
        } else if is_shared || self.delayed_since.after(NEW_ROUTE) <= now {
            self.distance = Some(self.round_trips.best(1).min(LOST));
        }
    }

    pub(super) fn ping(&mut self, now: Instant) -> Bytes {
        self.pending.push(now);
        let is_large = self.large_at <= now || now < self.suspect_until;
        if is_large {
            self.large_at = now.after(LARGE_PING_INTERVAL);
        }
        Message::Ping(now.as_micros()).encode(if is_large { LARGE_PING } else { 0 })
    }

    pub(super) fn answered(&mut self, now: Instant, sent: Instant, clock: Option<PeerClock>) {
        let round_trip = millis(now.since(sent));
        self.pending.retain(|one| *one != sent);
        if self.woke_at <= Some(sent) {
            self.longest = self.longest.max(round_trip);
        }
        self.distance = Some(self.distance.unwrap_or(LOST).min(round_trip));
        self.clock = clock.map(|clock| (now, clock)).or(self.clock);
    }

    pub(super) fn reported(&mut self, now: Instant, report: Report) {
        self.report = Some((now, report));
    }

    pub(super) fn report(&self, now: Instant) -> Option<&Report> {
        self.report.as_ref().filter(|(at, _)| now < at.after(LIFETIME)).map(|(_, report)| report)
    }

    pub(super) fn clock(&self, now: Instant) -> Option<PeerClock> {
        self.clock.filter(|(at, _)| now < at.after(LIFETIME)).map(|(_, clock)| clock)
    }

    pub(super) fn speed(&self, now: Instant) -> BrokerSpeed {
        let distance = self.distance.unwrap_or(0);
        let times = [distance, self.round_trips.best(1).max(distance), self.report(now).map_or(0, |it| it.flush)];
        let [distance, round_trip, flush] = times.map(|time| Duration::from_millis(time.into()));
        BrokerSpeed { distance, round_trip, flush }
    }
}
