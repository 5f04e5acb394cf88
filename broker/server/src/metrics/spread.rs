//! A distribution of times that many threads add to without a lock.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The number of buckets for each doubling of the time. A percentile is thus at most an eighth too high.
const STEPS: u64 = 8;
/// The number of buckets. The last one begins at four hours.
const BUCKETS: usize = 256;

/// Counts times in buckets whose widths grow with the time.
#[derive(Debug)]
pub(crate) struct LatencyHistogram([AtomicU64; BUCKETS]);

impl Default for LatencyHistogram {
    fn default() -> Self {
        Self([const { AtomicU64::new(0) }; BUCKETS])
    }
}

impl LatencyHistogram {
    pub(super) fn add(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let shift = (micros / STEPS).checked_ilog2().unwrap_or(0);
        let bucket = usize::try_from(u64::from(shift) * STEPS + (micros >> shift)).unwrap_or(BUCKETS);
        self.0[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
    }

    /// Empties the distribution, and returns the end of the bucket that held its 99th percentile.
    pub(crate) fn take_p99(&self) -> Option<Duration> {
        let counts = self.0.each_ref().map(|count| count.swap(0, Relaxed));
        let mut slower = counts.iter().sum::<u64>() / 100;
        let bucket =
            counts.iter().rposition(|count| slower.checked_sub(*count).map(|rest| slower = rest).is_none())? as u64;
        let shift = (bucket / STEPS).saturating_sub(1);
        Some(Duration::from_micros((bucket - shift * STEPS + 1) << shift))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_ignores_one_in_a_hundred_and_is_at_most_an_eighth_too_high() {
        let spread = LatencyHistogram::default();
        for micros in [8, 15, 16, 999, 1_024, 250_000, 30_000_000] {
            let time = Duration::from_micros(micros);
            (0..98).for_each(|_| spread.add(Duration::ZERO));
            spread.add(time);
            spread.add(Duration::MAX);
            let found = spread.take_p99().expect("there are times");
            assert!(time < found && found <= time + time / 8, "{time:?}: {found:?}");
            assert_eq!(spread.take_p99(), None);
        }
    }
}
