//! Notices a slow disk by the flushes of records. A single broker writes no heartbeats whose flushes it could time.

use std::time::Duration;

use millrace_storage::StatsSnapshot;
use millrace_types::Instant;
use parking_lot::Mutex;

/// The number of samples that must all be slow. Each has its own flushes, so one slow flush raises no alarm.
const SAMPLES: usize = 3;

/// How long the result holds without a further flush. The disk of an idle broker may have recovered.
const RECENT: Duration = Duration::from_secs(60);

/// The recent flush times. It must be sampled every few seconds.
#[derive(Debug, Default)]
pub(crate) struct FlushWatch(Mutex<Past>);

#[derive(Debug, Default)]
struct Past {
    stats: StatsSnapshot,
    /// The mean flush time in each of the last samples that had flushes.
    means: [Duration; SAMPLES],
    flushed_at: Instant,
}

impl FlushWatch {
    pub(crate) fn sample(&self, stats: StatsSnapshot, now: Instant) {
        let mut past = self.0.lock();
        let micros = stats.flush_micros.saturating_sub(past.stats.flush_micros);
        let Some(mean) = micros.checked_div(stats.groups.saturating_sub(past.stats.groups)) else { return };
        let [_, older, newer] = past.means;
        *past = Past { stats, means: [older, newer, Duration::from_micros(mean)], flushed_at: now };
    }

    /// Returns the shortest of the last mean flush times; `None` if there was no flush lately.
    pub(crate) fn flush_time(&self, now: Instant) -> Option<Duration> {
        let past = self.0.lock();
        past.means.into_iter().min().filter(|_| now.since(past.flushed_at) < RECENT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each sample is a number of flushes and their total milliseconds.
    fn millis_after(samples: &[(u64, u64)]) -> Option<u128> {
        let watch = FlushWatch::default();
        let mut stats = StatsSnapshot::default();
        let mut now = Instant::ZERO;
        for &(flushes, ms) in samples {
            stats.groups += flushes;
            stats.flush_micros += 1_000 * ms;
            now = now.after(Duration::from_secs(5));
            watch.sample(stats, now);
        }
        watch.flush_time(now).map(|time| time.as_millis())
    }

    #[test]
    fn only_repeated_and_recent_slow_flushes_count() {
        let slow = (3, 4_500);
        let fast = (1_000, 5_000);
        let idle = (0, 0);
        assert_eq!(millis_after(&[(1, 20_000), idle, idle]), Some(0));
        assert_eq!(millis_after(&[fast, slow, slow]), Some(5));
        assert_eq!(millis_after(&[fast, slow, idle, (1, 8_000), slow, idle]), Some(1_500));
        assert_eq!(millis_after(&[slow, slow, slow, fast]), Some(5));
        assert_eq!(millis_after(&[vec![slow; 3], vec![idle; 12]].concat()), None);
    }
}
