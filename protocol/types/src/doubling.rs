//! The pauses between repeated attempts.

use std::time::Duration;

/// A pause that doubles with each failure, up to a limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Doubling {
    /// The pause after the first failure.
    pub first: Duration,
    /// The limit of all pauses, the first one included.
    pub longest: Duration,
}

impl Doubling {
    /// Returns the pause that follows `previous`. The first pause follows [`Duration::ZERO`].
    #[must_use]
    pub fn after(self, previous: Duration) -> Duration {
        previous.saturating_mul(2).max(self.first).min(self.longest)
    }

    /// Returns the pause that has doubled `times` times.
    #[must_use]
    pub fn nth(self, times: u32) -> Duration {
        let factor = 1_u32.checked_shl(times).unwrap_or(u32::MAX);
        self.first.saturating_mul(factor).min(self.longest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSES: Doubling = Doubling { first: Duration::from_secs(1), longest: Duration::from_secs(5) };

    #[test]
    fn both_forms_double_up_to_the_limit() {
        let mut previous = Duration::ZERO;
        for (times, seconds) in [(0, 1), (1, 2), (2, 4), (3, 5), (4, 5)] {
            previous = PAUSES.after(previous);
            assert_eq!(previous, Duration::from_secs(seconds));
            assert_eq!(PAUSES.nth(times), previous);
        }
    }

    #[test]
    fn no_number_of_failures_overflows() {
        assert_eq!(PAUSES.nth(u32::MAX), PAUSES.longest);
        assert_eq!(PAUSES.after(Duration::MAX), PAUSES.longest);
    }
}
