//! The results of the monitor, and the host's reports to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use millrace_raft::Conditions;
use millrace_types::{BrokerId, Instant};
use parking_lot::{Mutex, RwLock};

use super::verdict::{Degradation, Symptom};

/// Refusals of clients that are farther apart have nothing to do with each other.
const REFUSAL_GAP: Duration = Duration::from_secs(15);

/// The reason why a broker should leave the metadata's clients to others (rule V8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Handicap {
    /// It reaches no majority of the acceptors. This peer has only fallen silent, and so may have one.
    Isolated(Option<BrokerId>),
    /// It is drained, and a change of the metadata would fail here or take many seconds.
    Stuck,
    /// It is stuck, and a peer has newer metadata.
    Stale,
}

/// The latest measurements and verdicts. Any thread reads them.
#[derive(Debug, Default)]
pub struct Vitals {
    pub(super) latest: RwLock<Latest>,
    conditions: RwLock<Arc<Conditions>>,
    /// Counts the changes of `conditions`, so that a replica's step needs no lock.
    version: AtomicU64,
    pub(super) listeners: Mutex<Vec<(BrokerId, bool)>>,
    /// The first and the last refusal of a client since one was accepted.
    refusals: Mutex<Option<(Instant, Instant)>>,
    /// Whether an operator has asked to end this broker's drain since the last tick.
    wants_undrain: AtomicBool,
}

#[derive(Debug, Default)]
pub(super) struct Latest {
    pub(super) degraded: Vec<Degradation>,
    pub(super) is_cut_off: bool,
    pub(super) handicap: Option<Handicap>,
    pub(super) hidden: Option<BrokerId>,
    pub(super) flush_time: Duration,
    pub(super) round_trips: Vec<(BrokerId, Duration)>,
}

impl Vitals {
    /// The verdicts that this broker knows, its own included, by broker id.
    #[must_use]
    pub fn degraded(&self) -> Vec<Degradation> {
        self.latest.read().degraded.clone()
    }

    /// The degraded broker that should not lead.
    #[must_use]
    pub fn drained(&self) -> Option<BrokerId> {
        self.conditions.read().drained
    }

    /// Ends this broker's automatic drain with the next sample (rule V7).
    pub fn undrain(&self) {
        self.wants_undrain.store(true, Ordering::Relaxed);
    }

    pub(super) fn take_undrain(&self) -> bool {
        self.wants_undrain.swap(false, Ordering::Relaxed)
    }

    /// Whether `broker` is drained, and its disk or links are at fault now.
    #[must_use]
    pub fn is_slow(&self, broker: BrokerId) -> bool {
        self.conditions.read().verdict() == (Some(broker), true)
    }

    /// Whether other brokers may know leaders that this one cannot reach (rule V8).
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.latest.read().is_cut_off
    }

    /// This broker's handicap, if it has one.
    #[must_use]
    pub fn handicap(&self) -> Option<Handicap> {
        self.latest.read().handicap
    }

    /// The broker that could hardly complete a change of the metadata. Others take over its duties for the cluster.
    #[must_use]
    pub fn stuck(&self) -> Option<BrokerId> {
        self.latest.read().degraded.iter().find(|one| one.is_stuck()).map(|one| one.broker)
    }

    /// A broker whose clock is wrong now. A cloud store may refuse its requests, since their signatures have that time.
    #[must_use]
    pub fn wrong_clock(&self) -> Option<BrokerId> {
        let is_wrong = |one: &&Degradation| matches!(one.symptom, Symptom::Clock(_)) && !one.is_over;
        self.latest.read().degraded.iter().find(is_wrong).map(|one| one.broker)
    }

    /// Sets the verdicts until the next sample. Only tests call this.
    pub fn set_degraded(&self, degraded: Vec<Degradation>) {
        self.latest.write().degraded = degraded;
    }

    /// The broker that is stuck and leads nothing. Metadata omits it like a dead one.
    #[must_use]
    pub fn hidden(&self) -> Option<BrokerId> {
        self.latest.read().hidden
    }

    /// Sets the handicap until the next sample. Only tests call this.
    pub fn set_handicap(&self, handicap: Option<Handicap>) {
        self.latest.write().handicap = handicap;
    }

    /// The shortest flush of this broker's write-ahead log in the last 4 s.
    #[must_use]
    pub fn flush_time(&self) -> Duration {
        self.latest.read().flush_time
    }

    /// The round trip to each reachable peer.
    #[must_use]
    pub fn round_trips(&self) -> Vec<(BrokerId, Duration)> {
        self.latest.read().round_trips.clone()
    }

    /// Returns the conditions for replicas if they are newer than the version `known`, and updates that.
    pub fn newer_conditions(&self, known: &mut u64) -> Option<Arc<Conditions>> {
        let version = self.version.load(Ordering::Acquire);
        (std::mem::replace(known, version) != version).then(|| Arc::clone(&self.conditions.read()))
    }

    /// Publishes the conditions for replicas. Only the monitor and tests call this.
    pub fn set_conditions(&self, conditions: Arc<Conditions>) {
        *self.conditions.write() = conditions;
        self.version.fetch_add(1, Ordering::Release);
    }

    /// Takes for each peer whose listeners the host has reached before whether it still does.
    pub fn set_listeners(&self, listeners: Vec<(BrokerId, bool)>) {
        *self.listeners.lock() = listeners;
    }

    /// Notes that a new client was accepted, or was refused for a cause that would hit any client.
    pub fn note_client(&self, now: Instant, is_accepted: bool) {
        let mut refusals = self.refusals.lock();
        let first = refusals.filter(|(_, last)| now < last.after(REFUSAL_GAP)).map_or(now, |(first, _)| first);
        *refusals = (!is_accepted).then_some((first, now));
    }

    /// For how long this broker has refused all new clients.
    pub(super) fn refusing(&self, now: Instant) -> Duration {
        let refusals = self.refusals.lock().filter(|(_, last)| now < last.after(REFUSAL_GAP));
        refusals.map_or(Duration::ZERO, |(first, last)| last.since(first))
    }
}
