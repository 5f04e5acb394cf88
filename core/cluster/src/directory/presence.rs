//! Tells any thread whether the other brokers may have missed this one (rule R29).
//!
//! The sessions note the time at each of their steps, which are at most a keepalive interval apart. After a stall, a
//! replica may run before the sessions do. It then finds an old note, and so learns of the stall by itself.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::{Instant, Now};

/// All threads read the note, so it is not written more often.
const NOTE_INTERVAL: Duration = Duration::from_millis(5);

/// The gaps between two notes that matter.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Gaps {
    /// From this gap on, a peer may have missed the broker's keepalives.
    pub(crate) absence: Duration,
    /// From this gap on, a peer may have ended its session.
    pub(crate) session: Duration,
}

#[derive(Debug, Default)]
struct SharedInstant(AtomicU64);

impl SharedInstant {
    fn get(&self) -> Instant {
        Instant::from_micros(self.0.load(Acquire))
    }

    fn set(&self, at: Instant) {
        self.0.store(at.as_micros(), Release);
    }
}

/// The times at which this broker was last running, and last absent. A broker without sessions is never absent.
///
/// The sessions write an absence before the note that ends it, and readers read the note first.
#[derive(Debug, Default)]
pub struct Presence {
    gaps: OnceLock<Gaps>,
    noted: SharedInstant,
    /// The monotonic clock stands still while a machine sleeps, and the wall clock does not.
    noted_wall: AtomicI64,
    absent: SharedInstant,
    outlasted_sessions: SharedInstant,
}

impl Presence {
    /// Notes that the sessions run. `raw` is the machine's time.
    pub(crate) fn note(&self, raw: Now, gaps: Gaps) {
        if self.gaps.get().is_some() {
            let gap = self.gap(raw);
            if gap < NOTE_INTERVAL {
                return;
            }
            if gap >= gaps.absence {
                self.absent.set(raw.instant);
            }
            if gap >= gaps.session {
                self.outlasted_sessions.set(raw.instant);
            }
        }
        self.noted.set(raw.instant);
        self.noted_wall.store(raw.wall, Release);
        self.gaps.get_or_init(|| gaps);
    }

    /// Notes that so many peers are silent that a partition may have lost its majority.
    pub(crate) fn note_isolation(&self, now: Instant) {
        if self.absent.get().after(NOTE_INTERVAL) <= now {
            self.absent.set(now);
        }
    }

    fn gap(&self, raw: Now) -> Duration {
        let by_wall = u64::try_from(raw.wall.saturating_sub(self.noted_wall.load(Acquire))).unwrap_or(0);
        raw.instant.since(self.noted.get()).max(Duration::from_millis(by_wall))
    }

    /// The latest time at which the other brokers may not have heard this one, or [`Instant::ZERO`].
    #[must_use]
    pub fn absent_at(&self, raw: Now) -> Instant {
        if self.is_note_overdue(raw) { raw.instant } else { self.absent.get() }
    }

    #[mutation(AwaitSessionsAfterStall => false)]
    fn is_note_overdue(&self, raw: Now) -> bool {
        self.gaps.get().is_some_and(|gaps| self.gap(raw) >= gaps.absence)
    }

    /// Whether the process has stood still between `since` and `now`, for so long that its sessions may have ended.
    #[must_use]
    pub fn has_outlasted_sessions(&self, since: Instant, now: Instant) -> bool {
        let Some(gaps) = self.gaps.get() else { return false };
        let is_unnoted = now.since(self.noted.get().max(since)) >= gaps.session;
        // A request that began after the stall, but before the next note, is not meant.
        is_unnoted || self.outlasted_sessions.get() >= since.after(gaps.session / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mutation::{Mutation, assert_noticed};

    const GAPS: Gaps = Gaps { absence: Duration::from_millis(300), session: Duration::from_millis(2_900) };

    fn at(ms: u64) -> Now {
        Now { instant: Instant::from_micros(1_000 * ms), wall: 1_700_000_000_000 + ms.cast_signed() }
    }

    fn running_until_one_second() -> Presence {
        let presence = Presence::default();
        assert_eq!(presence.absent_at(at(500)), Instant::ZERO);
        (5..=10).for_each(|tenths| presence.note(at(100 * tenths), GAPS));
        assert_eq!(presence.absent_at(at(1_299)), Instant::ZERO);
        presence
    }

    fn a_stall_shows_before_and_after_the_next_note() {
        let presence = running_until_one_second();
        assert_eq!(presence.absent_at(at(1_700)), at(1_700).instant);
        presence.note(at(1_710), GAPS);
        presence.note(at(1_800), GAPS);
        assert_eq!(presence.absent_at(at(1_850)), at(1_710).instant);
        assert!(!presence.has_outlasted_sessions(at(0).instant, at(1_850).instant));
    }

    #[test]
    fn a_stall_is_an_absence() {
        a_stall_shows_before_and_after_the_next_note();
        let broken = (Mutation::AwaitSessionsAfterStall, a_stall_shows_before_and_after_the_next_note as fn());
        assert_noticed("a_stall_is_an_absence", &[broken]);
    }

    #[test]
    fn a_sleep_shows_in_the_wall_clock() {
        let presence = running_until_one_second();
        assert_eq!(presence.absent_at(Now { wall: at(60_000).wall, ..at(1_010) }), at(1_010).instant);
        assert_eq!(presence.absent_at(Now { wall: 0, ..at(1_010) }), Instant::ZERO);
    }

    #[test]
    fn only_a_request_from_before_a_long_stall_has_outlasted_the_sessions() {
        let presence = running_until_one_second();
        for _ in 0..2 {
            assert!(presence.has_outlasted_sessions(at(1_050).instant, at(6_010).instant));
            assert!(!presence.has_outlasted_sessions(at(6_000).instant, at(6_010).instant));
            presence.note(at(6_005), GAPS);
        }
    }
}
