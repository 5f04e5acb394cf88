//! Decides when the high watermark alone is worth a fetch response.
//!
//! Such a response and the fetch after it double the messages of a small append. In a busy partition, the next records
//! carry the high watermark anyway. The first rise after a pause is sent at once.
//!
//! If the high watermark rises within 200 ms of its previous rise, the partition is busy, and the leader waits up to
//! 200 ms to send it together with the next records. There is no such delay if `replica.selector.class` lets consumers
//! read from followers.

use std::time::Duration;

use millrace_types::{Instant, Offset};

/// The last rise of the high watermark.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct WatermarkUpdate {
    high_watermark: Offset,
    /// A rise before this time makes the partition busy.
    busy_until: Instant,
    /// Whether the last rise waits for records until `busy_until`.
    is_held: bool,
}

impl WatermarkUpdate {
    pub(super) fn new(high_watermark: Offset) -> Self {
        Self { high_watermark, ..Self::default() }
    }

    pub(super) fn update(&mut self, now: Instant, high_watermark: Offset, delay: Duration) {
        let is_busy = now < self.busy_until;
        self.is_held &= is_busy;
        if high_watermark > self.high_watermark {
            *self = Self { high_watermark, busy_until: now.after(delay), is_held: is_busy };
        }
    }

    pub(super) const fn is_held(&self) -> bool {
        self.is_held
    }

    pub(super) const fn deadline(&self) -> Instant {
        if self.is_held { self.busy_until } else { Instant::NEVER }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rise_waits_only_if_it_follows_another_closely() {
        let mut news = WatermarkUpdate::new(0);
        let at = |millis: u64| Instant::from_micros(millis * 1_000);
        let mut update = |millis, high_watermark| {
            news.update(at(millis), high_watermark, Duration::from_millis(100));
            news.is_held().then(|| news.deadline())
        };
        assert_eq!(update(0, 1), None);
        assert_eq!(update(99, 2), Some(at(199)));
        assert_eq!(update(198, 2), Some(at(199)));
        assert_eq!(update(199, 2), None);
        assert_eq!(update(200, 3), None);
    }

    #[test]
    fn without_a_delay_nothing_waits() {
        let mut news = WatermarkUpdate::new(0);
        for high_watermark in 1..3 {
            news.update(Instant::ZERO, high_watermark, Duration::ZERO);
            assert!(!news.is_held());
        }
    }
}
