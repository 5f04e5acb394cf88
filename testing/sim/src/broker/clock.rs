//! The clocks of a machine: a monotonic one that drifts, and a wall clock that can jump.

use millrace_types::{Instant, Now};

use crate::queue::Micros;

/// The wall-clock time at virtual time 0, in milliseconds.
const WALL: i64 = 1_700_000_000_000 - 1_000;
const MILLION: i128 = 1_000_000;

/// The clocks of a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Clock {
    /// The drift in microseconds per second, negative for a slow clock. Its magnitude is below one million.
    pub drift: i64,
    /// How far the wall clock is ahead, in milliseconds.
    pub ahead: i64,
    /// How far the monotonic clock has jumped ahead.
    pub skipped: Micros,
}

impl Clock {
    /// Returns the readings of this machine's clocks at simulation time `at`.
    #[must_use]
    pub fn now(&self, at: Micros) -> Now {
        let shown = i128::from(at) + i128::from(at) * i128::from(self.drift) / MILLION;
        let shown = u64::try_from(shown).unwrap_or(at);
        let millis = i64::try_from(shown / 1_000).unwrap_or(0);
        Now { instant: Instant::from_micros(shown + self.skipped), wall: WALL + self.ahead + millis }
    }

    /// Returns the earliest simulation time at which this clock shows `instant`.
    #[must_use]
    pub fn moment(&self, instant: Instant) -> Micros {
        let shown = i128::from(instant.as_micros().saturating_sub(self.skipped));
        let scaled = shown * MILLION;
        let rate = MILLION + i128::from(self.drift);
        let mut at = u64::try_from(scaled / rate).unwrap_or(Micros::MAX);
        while self.now(at).instant < instant {
            at += 1;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timer_is_due_at_the_first_moment_that_shows_it() {
        for drift in [-50_000, -3, 0, 7, 20_000] {
            let clock = Clock { drift, ..Clock::default() };
            for shown in [1, 999, 1_000_000, 12_345_678_901] {
                let at = clock.moment(Instant::from_micros(shown));
                assert!(clock.now(at).instant.as_micros() >= shown);
                assert!(clock.now(at - 1).instant.as_micros() < shown);
            }
        }
    }
}
