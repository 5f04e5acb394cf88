//! The load generator's monotonic clock, which counts nanoseconds from its first use, and sleep functions.

use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

static START: OnceLock<Instant> = OnceLock::new();

/// Nanoseconds since the clock's start.
pub fn now_ns() -> u64 {
    let start = START.get_or_init(Instant::now);
    u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// Sleeps until the clock has reached `moment`.
pub fn sleep_until(moment: u64) {
    let now = now_ns();
    if moment > now {
        std::thread::sleep(Duration::from_nanos(moment - now));
    }
}

/// Blocks the current thread for `time`.
pub fn pause(time: Duration) {
    sleep_until(now_ns() + u64::try_from(time.as_nanos()).unwrap_or(0));
}

/// The time that has passed since `moment` of the tool's clock.
pub fn since(moment: u64) -> Duration {
    Duration::from_nanos(now_ns().saturating_sub(moment))
}

/// Waits for the next tick, and returns when it was due. Latencies from that moment include the time in which a full
/// buffer held the sender up. They omit the 2 ms by which tokio's timer may be late anyway.
pub async fn next_due(ticks: &mut tokio::time::Interval) -> u64 {
    let late = ticks.tick().await.elapsed().saturating_sub(Duration::from_millis(2));
    now_ns().saturating_sub(nanos(late))
}

/// Minimizes this thread's timer slack. By default, the kernel may extend each sleep by 50 us, which would show as
/// latency. Does nothing if the kernel has no such setting.
pub fn sleep_precisely() {
    let thread = std::fs::read_link("/proc/thread-self").ok();
    let id = thread.as_ref().and_then(|path| path.file_name()).and_then(|id| id.to_str());
    if let Some(id) = id {
        let _ = std::fs::write(format!("/proc/{id}/timerslack_ns"), "1");
    }
}

/// Milliseconds since the Unix epoch.
pub fn unix_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The schedule of a run, as `now_ns` timestamps. Only the part after the warm-up is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Window {
    /// When the load starts.
    pub start: u64,
    /// When the warm-up ends.
    pub from: u64,
    /// When the load ends.
    pub until: u64,
}

impl Window {
    /// A window that starts at `start`.
    pub fn new(start: u64, warm_up: Duration, duration: Duration) -> Self {
        let from = start.saturating_add(nanos(warm_up));
        Self { start, from, until: from.saturating_add(nanos(duration)) }
    }

    /// Whether `moment` is in the measured part of the run: after the warm-up, and before the load ends.
    pub fn contains(&self, moment: u64) -> bool {
        (self.from..self.until).contains(&moment)
    }

    /// Whether a request was waiting at any time in the measured part. A stall across either end then has a latency.
    pub fn overlaps(&self, begun: u64, ended: u64) -> bool {
        begun < self.until && ended >= self.from
    }

    /// Length of the measurement window, in seconds.
    pub fn seconds(&self) -> f64 {
        (self.until - self.from) as f64 / 1e9
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_excludes_the_warm_up_and_the_end() {
        let window = Window::new(100, Duration::from_nanos(50), Duration::from_nanos(200));
        assert_eq!((window.from, window.until), (150, 350));
        assert!(!window.contains(149) && window.contains(150) && window.contains(349) && !window.contains(350));
    }

    #[test]
    fn the_clock_does_not_run_backwards() {
        let first = now_ns();
        assert!(now_ns() >= first);
    }
}
