//! Exponential backoff between retries.

use std::time::Duration;

use millrace_types::{Doubling, ErrorCode, Random};

use crate::config::ClientConfig;
use crate::error::ClientError;

/// Initial backoff while a coordinator is still writing the markers of the producer's previous transaction.
const MARKER_WAIT: Duration = Duration::from_millis(2);

/// Returns the initial backoff after `error`.
///
/// A producer that begins a transaction right after a commit often gets CONCURRENT_TRANSACTIONS. That state ends within
/// milliseconds, and the usual backoff would limit the producer to about ten transactions per second.
pub(crate) fn first_backoff(config: &ClientConfig, error: &ClientError) -> Duration {
    let is_brief = error.code() == Some(ErrorCode::ConcurrentTransactions);
    if is_brief { config.retry_backoff.min(MARKER_WAIT) } else { config.retry_backoff }
}

pub(crate) trait Backoff {
    /// Returns the backoff before attempt number `attempt` (from 0). It is `first`, doubled per attempt up to
    /// `longest`. Jitter of up to 20 % prevents clients that failed together from retrying together (KIP-580).
    fn backoff(&mut self, first: Duration, longest: Duration, attempt: u32) -> Duration;
}

impl Backoff for Random {
    fn backoff(&mut self, first: Duration, longest: Duration, attempt: u32) -> Duration {
        let doubled = Doubling { first, longest }.nth(attempt);
        let share = 80 + u32::try_from(self.below(41)).unwrap_or(0);
        doubled.saturating_mul(share) / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_doubles_up_to_its_limit() {
        let mut random = Random::new(1);
        let first = Duration::from_millis(100);
        let longest = Duration::from_secs(1);
        for (attempt, expected) in [(0, 100), (1, 200), (2, 400), (3, 800), (4, 1000), (40, 1000)] {
            let pause = random.backoff(first, longest, attempt).as_millis();
            assert!(pause >= expected * 4 / 5 && pause <= expected * 6 / 5, "{attempt}: {pause}");
        }
    }
}
