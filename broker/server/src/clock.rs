//! The only place that reads the machine's clocks.
//!
//! The state machines (cores) receive the time as an argument; all other parts of the broker use a [`Clock`].

use std::sync::LazyLock;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use millrace_types::{Instant, Now, Timestamp};

/// The process's clocks. All copies count from the same start.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: std::time::Instant,
}

impl Clock {
    /// Starts a clock at this moment.
    #[must_use]
    pub fn start() -> Self {
        Self { start: std::time::Instant::now() }
    }

    /// Reads the monotonic clock and the wall clock.
    #[must_use]
    pub fn now(&self) -> Now {
        Now { instant: self.instant(), wall: wall() }
    }

    /// Reads the monotonic clock.
    #[must_use]
    pub fn instant(&self) -> Instant {
        Instant::ZERO.after(self.start.elapsed())
    }

    /// Converts `at` to a deadline for the runtime's timers. Returns `None` if `at` is too far away to represent.
    #[must_use]
    pub(crate) fn deadline(&self, at: Instant) -> Option<std::time::Instant> {
        self.start.checked_add(Duration::from_micros(at.as_micros()))
    }
}

/// Returns for how long the machine has slept since the first call. The boot clock runs on in a sleep, and the monotonic
/// clock does not.
pub(crate) fn time_asleep() -> Duration {
    static START: LazyLock<(std::time::Instant, boot_time::Instant)> =
        LazyLock::new(|| (std::time::Instant::now(), boot_time::Instant::now()));
    let (monotonic, boot) = *START;
    boot.elapsed().saturating_sub(monotonic.elapsed())
}

/// Returns the milliseconds since the Unix epoch; 0 when the machine's clock is before it.
fn wall() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    Timestamp::try_from(since.as_millis()).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_converted_exactly() {
        let clock = Clock::start();
        let at = Instant::from_micros(1_500);
        assert_eq!(clock.deadline(at), Some(clock.start + Duration::from_micros(1_500)));
        assert!(clock.now().instant <= clock.instant(), "the monotonic clock went back");
    }
}
