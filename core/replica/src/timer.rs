//! The one timer of a replica.

use std::time::Duration;

use millrace_types::Instant;

use crate::event::ReplicaEffect;

/// The shortest time that a timer is set to.
const MIN_TIMER: Duration = Duration::from_millis(1);
/// A timer for this long or longer is rounded up to a whole second. The periodic checks of thousands of idle partitions
/// then wake their thread once a second, not once each.
const COARSE_TIMER_THRESHOLD: Duration = Duration::from_secs(60);

/// The time at which the host was last asked to wake the replica.
#[derive(Debug)]
pub(crate) struct Timer(Instant);

impl Timer {
    pub(crate) const UNSET: Self = Self(Instant::NEVER);

    /// Asks the host to wake the replica at `at`, unless an earlier timer is already set.
    pub(crate) fn wake_at(&mut self, at: Instant, out: &mut Vec<ReplicaEffect>) {
        if at < self.0 {
            self.0 = at;
            out.push(ReplicaEffect::Timer(at));
        }
    }

    /// As [`Self::wake_at`], for the earliest deadline at the end of a step.
    pub(crate) fn wake_for(&mut self, deadline: Instant, now: Instant, out: &mut Vec<ReplicaEffect>) {
        self.wake_at(timer_for(deadline, now), out);
    }
}

/// Returns the time of the timer for a deadline.
fn timer_for(deadline: Instant, now: Instant) -> Instant {
    if deadline >= now.after(COARSE_TIMER_THRESHOLD) {
        return deadline.as_micros().checked_next_multiple_of(1_000_000).map_or(deadline, Instant::from_micros);
    }
    // All due work is done. Enforce a minimum delay, so that a deadline in the past cannot make the host spin.
    deadline.max(now.after(MIN_TIMER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_distant_deadlines_are_rounded() {
        let at = Instant::from_micros;
        let timers = [at(0), at(2_500_000), at(300_000_001), Instant::NEVER].map(|deadline| timer_for(deadline, at(1)));
        assert_eq!(timers, [at(1_001), at(2_500_000), at(301_000_000), Instant::NEVER]);
    }
}
