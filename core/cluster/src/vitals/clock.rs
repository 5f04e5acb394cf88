//! The cluster's time, and the doubt that holds deletions back (rules V9, V10).
//!
//! A clock is kept as its *origin*: its time in milliseconds at the start of this process's monotonic clock. The origin
//! changes only when the clock jumps or drifts.
//!
//! If there are only two clocks and they differ, the one that agrees with the last confirmed time counts. A single
//! broker cannot notice that its clock has jumped while it was stopped, since that looks like a long stop. Brokers of
//! release 0.1.3 do not send their clocks. So during an upgrade from that release, the first upgraded broker treats its
//! clock as a single broker does.
//!
//! The *doubt* is the wall time minus the certain time. Before each step of a core, its host tells it the doubt, so
//! that the core can compute the certain time. Timestamps that a core writes use the wall time. The list shows which
//! time each kind of deletion uses:
//!
//! - Retention on the disk and in the store, eviction of uploaded segments: certain time. Limits of size still apply.
//! - Compaction's lags, tombstones and markers; idle producers: certain time.
//! - Objects in the store that a sweep spares for a time, old copies of compacted logs, the grace period of a purge:
//!   certain time.
//! - Offsets and their groups, histories of markers: certain time.
//! - Transaction timeouts, idle transactional ids: deadlines on the monotonic clock. A coordinator that loads its
//!   partition computes them from the certain time.
//! - Backups and restore points: they are pruned by count, and a new one always sorts last.
//! - The history of metrics: it stores no samples if the doubt is five minutes or more.
//! - Sessions, leases, locks on jobs: monotonic time, as always.
//! - Unfinished uploads to a directory or to HDFS: the machine's time. An upload whose file is removed is repeated.
//! - Delayed jobs: they become due by the wall time, which deletes nothing.
//!
//! The certain time depends on the situation:
//!
//! - The cluster's time is confirmed: that time.
//! - A broker with peers has received no other clock since its start: None, so it deletes nothing by age. For its first
//!   10 s, and while it reaches a peer, it also refuses no record for its timestamp.
//! - Two clocks differ, and neither was confirmed: The earlier one. The broker writes timestamps by the later one, and
//!   accepts a record's timestamp if it is valid by either.
//! - The clock of a single broker has jumped ahead: the time without the jump, for the length of the jump or an hour,
//!   whichever is shorter. The part of a jump that the machine has provably slept counts at once.
//!
//! When all clocks jump together, as after a sleep, each broker sees its own jump first. So it also accepts timestamps
//! that are valid by its own clock, until its peers still contradict that clock 10 s after the jump.

use std::fmt;
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Now, Timestamp};
use parking_lot::Mutex;

/// Clocks agree if they differ by at most so many milliseconds.
const TOLERANCE: u64 = 2_000;
/// A clock is wrong if it is off by more milliseconds.
pub(super) const MAX_SKEW: u64 = 30_000;
/// The longest time for which a single broker holds deletions back after a jump.
const MAX_HOLD: Duration = Duration::from_secs(3_600);
/// Each start waits for another clock. That is worth a report only after this time.
const USUAL_WAIT: Duration = Duration::from_secs(10);
/// So long after a jump of this machine's clock, all readings of the other clocks are newer than the jump.
const REFUTATION: Duration = Duration::from_secs(10);

/// The reason why a broker deletes less than its clock asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockHold {
    /// It is a member of a cluster, and has not heard another clock yet.
    Unconfirmed,
    /// Its clock and the only other one are this far apart.
    Disputed(Duration),
    /// It is alone, and its clock has jumped ahead by the first time. The hold ends after the second.
    Jumped(Duration, Duration),
}

/// Completes the sentence "Broker N holds deletions back: ...".
impl fmt::Display for ClockHold {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unconfirmed => write!(f, "no other broker has confirmed its clock since its start"),
            Self::Disputed(by) => write!(f, "its clock and the only other one are {} s apart", by.as_secs()),
            Self::Jumped(by, left) => {
                write!(f, "its clock has jumped ahead by {} s, and counts in {} s", by.as_secs(), left.as_secs())
            }
        }
    }
}

/// The origins of a peer's own clock, and of the cluster's time if the peer has had it confirmed.
#[derive(Debug, Clone, Copy)]
pub(super) struct PeerClock {
    pub(super) own: i64,
    pub(super) confirmed: Option<i64>,
}

/// Corrects the readings of the machine's clock. It changes none before [`ClusterClock::start`].
#[derive(Debug, Default)]
pub struct ClusterClock {
    is_started: AtomicBool,
    /// A reading with this origin needs no correction, and so no lock.
    plain: AtomicI64,
    state: Mutex<State>,
    time_asleep: OnceLock<fn() -> Duration>,
}

#[derive(Debug, Default)]
struct State {
    is_alone: bool,
    confirmed: Option<i64>,
    /// The other clock, while there are only two and neither is confirmed.
    rival: Option<i64>,
    /// The origin to which the clock of a single broker has jumped, and when.
    jump: Option<(i64, Instant)>,
    first_reading: Option<Instant>,
    hold: Option<ClockHold>,
    /// The origin of this machine's clock, and the first comparison that has found it.
    compared: Option<(i64, Instant)>,
    /// That origin, once it has been compared for [`REFUTATION`].
    settled: Option<i64>,
    /// The milliseconds of sleep that `confirmed` includes.
    slept: i64,
    /// The first reading after the last sleep.
    woke_at: Instant,
}

impl ClusterClock {
    /// Begins to check the clock, or changes whether the broker `is_alone`, with no other clock to compare.
    #[mutation(TrustOwnClock)]
    pub fn start(&self, is_alone: bool) {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.is_alone, is_alone) != is_alone || !self.is_started.load(Relaxed) {
            self.plain.store(i64::MIN, Relaxed);
            self.is_started.store(true, Relaxed);
            // A broker that was alone has only confirmed itself.
            state.confirmed.take_if(|_| !is_alone);
        }
    }

    /// Takes the host's function for the total time in which the machine has slept and the monotonic clock has not run.
    pub fn prove_sleep_by(&self, time_asleep: fn() -> Duration) {
        self.time_asleep.get_or_init(|| time_asleep);
    }

    /// Replaces the machine's wall clock in `raw` by the cluster's time.
    #[must_use]
    pub fn correct(&self, raw: Now) -> Now {
        self.read(raw).0
    }

    /// The milliseconds by which the corrected time may be ahead. `raw` is the machine's time.
    #[must_use]
    pub fn doubt(&self, raw: Now) -> i64 {
        self.read(raw).1
    }

    /// The milliseconds by which the machine's time `raw` is ahead of the `corrected` one, while it may yet prove right.
    #[must_use]
    #[mutation(RefuseAfterSleep => 0)]
    pub fn unrefuted_lead(&self, raw: Now, corrected: Now) -> i64 {
        let is_open = || {
            let own = origin(raw.instant, raw.wall);
            let state = self.state.lock();
            state.confirmed.is_some() && state.settled.is_none_or(|settled| own.abs_diff(settled) > TOLERANCE)
        };
        if raw.wall != corrected.wall && is_open() { raw.wall.saturating_sub(corrected.wall) } else { 0 }
    }

    /// The reason for the doubt at the last reading, if an operator should know it.
    #[must_use]
    pub fn last_hold(&self) -> Option<ClockHold> {
        self.state.lock().hold
    }

    /// Whether the last reading was within the usual wait for another clock after a start.
    #[must_use]
    pub fn is_starting(&self) -> bool {
        let state = self.state.lock();
        state.confirmed.is_none() && state.hold.is_none()
    }

    /// Returns the results of [`ClusterClock::correct`] and [`ClusterClock::doubt`].
    #[must_use]
    pub fn read(&self, raw: Now) -> (Now, i64) {
        let own = origin(raw.instant, raw.wall);
        if !self.is_started.load(Relaxed) || own.abs_diff(self.plain.load(Relaxed)) <= TOLERANCE {
            return (raw, 0);
        }
        let mut state = self.state.lock();
        state.note_sleep(raw.instant, self.time_asleep.get().map_or(Duration::ZERO, |read| read()));
        let (doubt, hold) = if state.is_alone { state.doubt_alone(raw.instant, own) } else { state.doubt(raw, own) };
        match (std::mem::replace(&mut state.hold, hold), hold) {
            (None, Some(hold)) => tracing::warn!("this broker holds deletions back: {hold}"),
            (Some(_), None) => tracing::info!("this broker no longer holds deletions back"),
            _ => {}
        }
        let confirmed = if doubt == 0 { state.confirmed } else { None };
        self.plain.store(confirmed.unwrap_or(i64::MIN), Relaxed);
        // A stamp that is too early would expire as soon as the dispute ends, so the later clock stamps.
        let later = state.rival.filter(|rival| state.confirmed.is_none() && *rival > own);
        let skew = confirmed.or(later).map(|it| own.saturating_sub(it)).filter(|skew| skew.unsigned_abs() > TOLERANCE);
        (Now { wall: raw.wall.saturating_sub(skew.unwrap_or(0)), ..raw }, doubt)
    }

    /// The cluster's time, if another broker has confirmed it.
    pub(super) fn confirmed(&self, now: Instant) -> Option<Timestamp> {
        let state = self.state.lock();
        if state.is_alone {
            return None;
        }
        state.confirmed.map(|confirmed| confirmed.saturating_sub(origin(now, 0)))
    }

    /// Derives the cluster's time from this machine's clock and those of the `peers`.
    pub(super) fn compare(&self, raw: Now, peers: &[PeerClock]) {
        let own = origin(raw.instant, raw.wall);
        let mut state = self.state.lock();
        let mut clocks: Vec<i64> = peers.iter().map(|peer| peer.own).chain([own]).collect();
        match peers {
            [] => return,
            [peer] => match state.confirmed.or(peer.confirmed) {
                Some(earlier) => clocks.push(earlier),
                None if own.abs_diff(peer.own) > MAX_SKEW => return state.rival = Some(peer.own),
                None => {}
            },
            _ => {}
        }
        state.compared.take_if(|(before, _)| own.abs_diff(*before) > TOLERANCE);
        let (_, since) = *state.compared.get_or_insert((own, raw.instant));
        state.settled = (since.after(REFUTATION) <= raw.instant).then_some(own);
        clocks.sort_unstable();
        state.confirmed = clocks.get((clocks.len() - 1) / 2).copied();
        self.plain.store(i64::MIN, Relaxed);
    }
}

impl State {
    /// Advances the time of a single broker by a sleep. A cluster follows the majority of its clocks instead.
    #[mutation(DoubtSleep)]
    fn note_sleep(&mut self, now: Instant, total: Duration) {
        let total = i64::try_from(total.as_millis()).unwrap_or(self.slept);
        let slept = total - std::mem::replace(&mut self.slept, total);
        if self.is_alone {
            self.confirmed = self.confirmed.map(|confirmed| confirmed.saturating_add(slept));
            if slept.unsigned_abs() > TOLERANCE {
                self.woke_at = now;
            }
        }
    }

    fn doubt(&mut self, raw: Now, own: i64) -> (i64, Option<ClockHold>) {
        let is_long = raw.instant.since(*self.first_reading.get_or_insert(raw.instant)) > USUAL_WAIT;
        match (self.confirmed, self.rival.map(|rival| own.saturating_sub(rival).saturating_abs())) {
            (Some(_), _) => (0, None),
            (None, Some(apart)) => (apart, Some(ClockHold::Disputed(Duration::from_millis(apart.unsigned_abs())))),
            (None, None) => (raw.wall, is_long.then_some(ClockHold::Unconfirmed)),
        }
    }

    fn doubt_alone(&mut self, now: Instant, own: i64) -> (i64, Option<ClockHold>) {
        // A thread that has read the clock before a sleep must not be taken for a jump back.
        if now < self.woke_at && self.hold.is_none() {
            return (0, None);
        }
        let ahead = own.saturating_sub(self.confirmed.unwrap_or(own)).max(0);
        self.jump.take_if(|(to, _)| own.abs_diff(*to) > TOLERANCE);
        let by = Duration::from_millis(ahead.unsigned_abs());
        let (_, since) = *self.jump.get_or_insert((own, now));
        let left = by.min(MAX_HOLD).saturating_sub(now.since(since));
        if ahead.unsigned_abs() <= TOLERANCE || left.is_zero() {
            self.confirmed = Some(own);
            self.jump = None;
            return (0, None);
        }
        (ahead, Some(ClockHold::Jumped(by, left)))
    }
}

/// The origin of a clock that shows `wall` at the moment `at`.
pub(super) const fn origin(at: Instant, wall: Timestamp) -> i64 {
    wall.saturating_sub((at.as_micros() / 1_000).cast_signed())
}
