//! Estimates the time that an operation still needs, from its recent rate (membership P9).
//!
//! The bytes left are those of the planned moves, plus those that running moves have yet to copy. The time left is
//! estimated from the speed of the last 30 s, but respects the operation's rate limit.

use std::collections::VecDeque;
use std::time::Duration;

use millrace_metadata::moves::REPLICA_BYTES;
use millrace_types::Instant;

/// The rate is taken over this time.
pub(super) const WINDOW: Duration = Duration::from_secs(30);

/// The time of each recent progress report and the bytes that were left to copy then, oldest first.
#[derive(Debug, Default)]
pub(super) struct Estimate {
    samples: VecDeque<(Instant, u64)>,
}

impl Estimate {
    /// Records the `partitions` and `bytes` that are left, and returns the estimated time left, or `None` without
    /// recent progress.
    ///
    /// Each partition counts as `REPLICA_BYTES` of extra work, since moving an empty partition takes time too. But
    /// such partitions move first and fast, which says nothing about records. So `bytes` never take less time than at
    /// the operation's limit of `rate` bytes per second.
    pub(super) fn sample(&mut self, now: Instant, partitions: u64, bytes: u64, rate: u64) -> Option<Duration> {
        let left = bytes.saturating_add(partitions.saturating_mul(REPLICA_BYTES));
        while self.samples.get(1).is_some_and(|(at, _)| at.after(WINDOW) <= now) {
            self.samples.pop_front();
        }
        self.samples.push_back((now, left));
        let (since, before) = self.samples.front().copied()?;
        let done = before.checked_sub(left).filter(|done| *done > 0)?;
        let at_recent_pace = now.since(since).as_secs_f64() * left as f64 / done as f64;
        Duration::try_from_secs_f64(at_recent_pace.max(bytes as f64 / rate.max(1) as f64)).ok()
    }

    /// Whether the remaining work has not shrunk during the last `WINDOW`.
    pub(super) fn is_stalled(&self) -> bool {
        let ends = self.samples.front().zip(self.samples.back());
        ends.is_some_and(|((since, before), (now, left))| since.after(WINDOW) <= *now && left >= before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_partitions_that_have_moved_do_not_shorten_the_time_of_a_throttled_copy() {
        let mut estimate = Estimate::default();
        let at = |seconds| Instant::ZERO.after(Duration::from_secs(seconds));
        assert_eq!(estimate.sample(at(0), 40, 30_000_000, 500_000), None);
        assert_eq!(estimate.sample(at(2), 6, 29_000_000, 500_000), Some(Duration::from_secs(58)));
    }
}
