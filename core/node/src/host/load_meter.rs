//! Derives a broker's load from the sizes of its logs, so that the produce path needs no counter for it.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_types::{Instant, TopicPartition};

/// The number of measurements over which the rate is averaged.
const WINDOW: usize = 8;

/// A measurement looks at every log, so it stays valid this long for each: 2 s for 4,000 logs.
const VALID_PER_LOG: Duration = Duration::from_micros(500);

/// Measures the stored bytes, and the rate at which the logs grow.
#[derive(Debug, Default)]
pub(super) struct LoadMeter {
    sizes: BTreeMap<TopicPartition, u64>,
    /// The last `WINDOW` measurements. Each holds its time, and the cumulative growth of all logs up to that time, in
    /// bytes.
    grown: VecDeque<(Instant, u64)>,
    /// The last result, and the end of its validity.
    last: Option<((u64, u64), Instant)>,
}

impl LoadMeter {
    /// Returns the stored bytes, and their growth per second. Calls `sizes` unless the last result is still valid.
    pub(super) fn load(&mut self, now: Instant, sizes: impl FnOnce() -> BTreeMap<TopicPartition, u64>) -> (u64, u64) {
        if let Some((load, _)) = self.last.filter(|(_, until)| now < *until) {
            return load;
        }
        let load = self.measure(now, sizes());
        self.last = Some((load, now.after(VALID_PER_LOG * u32::try_from(self.sizes.len()).unwrap_or(u32::MAX))));
        load
    }

    /// Takes the current size of each log. Returns their total, and their growth in bytes per second.
    ///
    /// Growth is counted per log. If a log has shrunk through retention, it counts as not having grown since the last
    /// call, and the other logs are unaffected. A log that is measured for the first time also counts as not having
    /// grown.
    fn measure(&mut self, now: Instant, sizes: BTreeMap<TopicPartition, u64>) -> (u64, u64) {
        let growth = sizes.iter().filter_map(|(partition, size)| size.checked_sub(*self.sizes.get(partition)?));
        let total = growth.fold(self.grown.back().map_or(0, |(_, total)| *total), u64::saturating_add);
        let (since, before) = self.grown.front().copied().unwrap_or((now, total));
        if self.grown.len() == WINDOW {
            self.grown.pop_front();
        }
        self.grown.push_back((now, total));
        self.sizes = sizes;
        let rate = (u128::from(total - before) * 1_000).checked_div(now.since(since).as_millis()).unwrap_or(0);
        (self.sizes.values().copied().fold(0, u64::saturating_add), rate.try_into().unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use millrace_types::TopicId;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn only_appends_count_and_only_for_a_while() {
        let mut meter = LoadMeter::default();
        let mut measure = |second: u64, sizes: &[u64]| {
            let partitions = (0..).map(|partition| TopicPartition { topic: TopicId(Uuid::nil()), partition });
            meter.measure(Instant::from_micros(second * 1_000_000), partitions.zip(sizes.iter().copied()).collect())
        };
        assert_eq!(measure(0, &[5_000, 100]), (5_100, 0));
        assert_eq!(measure(2, &[1_000, 300, 9_000]), (10_300, 100), "one shrinks, one grows, one is opened");
        let rates: Vec<u64> = (2..=9).map(|step| measure(2 * step, &[1_000, 300]).1).collect();
        assert_eq!(rates, [50, 33, 25, 20, 16, 14, 12, 0]);
    }

    #[test]
    fn many_logs_are_measured_less_often() {
        let partitions = (0..20_000).map(|partition| TopicPartition { topic: TopicId(Uuid::nil()), partition });
        let mut meter = LoadMeter::default();
        let stored = [1, 9, 11].map(|second| {
            let sizes = || partitions.clone().map(|partition| (partition, second)).collect();
            meter.load(Instant::from_micros(second * 1_000_000), sizes).0
        });
        assert_eq!(stored, [20_000, 20_000, 220_000]);
    }
}
