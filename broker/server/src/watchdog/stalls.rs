//! Reports the times for which the whole process has stood still, as in a snapshot or a live migration of its machine.
//!
//! The other brokers see only silence, so this broker's log is the one place that can name the cause.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_types::Now;

/// Shorter delays are common on a busy machine, and no peer reacts to them.
const MIN_STALL: Duration = Duration::from_millis(400);

/// Finds stalls by the gaps between the checks of the watchdog.
pub(super) struct Stalls {
    last: Now,
    interval: Duration,
}

/// A gap between two checks.
#[derive(Debug, PartialEq, Eq)]
enum Stall {
    Process(Duration),
    /// Only the wall clock shows the gap.
    Machine(Duration),
}

impl Stalls {
    pub(super) const fn new(now: Now, interval: Duration) -> Self {
        Self { last: now, interval }
    }

    /// The stall has begun anywhere between two checks, so it is off by at most half an interval.
    fn find(&mut self, now: Now) -> Option<Stall> {
        let last = std::mem::replace(&mut self.last, now);
        let passed = now.instant.since(last.instant);
        let by_wall = Duration::from_millis(now.wall.saturating_sub(last.wall).try_into().unwrap_or(0));
        let stall = passed.saturating_sub(self.interval / 2);
        if by_wall.saturating_sub(passed) >= MIN_STALL {
            Some(Stall::Machine(by_wall.saturating_sub(self.interval / 2)))
        } else {
            (stall >= MIN_STALL).then_some(Stall::Process(stall))
        }
    }

    /// Logs and counts a stall since the previous call.
    pub(super) fn report(&mut self, now: Now, count: &AtomicU64) {
        match self.find(now) {
            Some(Stall::Process(stall)) => {
                count.fetch_add(1, Ordering::Relaxed);
                tracing::warn!(
                    "this process stood still for {} ms; look for a paused or migrated machine, swapping or a CPU limit",
                    stall.as_millis()
                );
            }
            Some(Stall::Machine(stall)) => tracing::info!(
                "this machine stood still for {} ms, as in a sleep, or its clock was set forward",
                stall.as_millis()
            ),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::Instant;

    use super::*;

    #[test]
    fn each_stall_is_found_once_with_its_length() {
        let at = |ms: u64, wall| Now { instant: Instant::from_micros(1_000 * ms), wall };
        let mut stalls = Stalls::new(at(0, 0), Duration::from_millis(100));
        assert_eq!(stalls.find(at(300, 300)), None);
        assert_eq!(stalls.find(at(1_050, 1_050)), Some(Stall::Process(Duration::from_millis(700))));
        assert_eq!(stalls.find(at(1_150, 1_150)), None);
        assert_eq!(stalls.find(at(1_250, 61_200)), Some(Stall::Machine(Duration::from_secs(60))));
        assert_eq!(stalls.find(at(1_350, 0)), None);
    }
}
