//! Latency histograms, and medians, spreads and ratios over runs.

use hdrhistogram::Histogram;
use serde::Serialize;

/// Highest latency that the histogram distinguishes, in microseconds: one hour.
const LATENCY_US_MAX: u64 = 3_600_000_000;
/// The percentiles at which a latency curve is plotted.
const CURVE: &[f64] = &[
    0.0, 10.0, 20.0, 30.0, 40.0, 50.0, 60.0, 70.0, 75.0, 80.0, 85.0, 90.0, 92.5, 95.0, 96.0, 97.0, 98.0, 99.0, 99.3,
    99.5, 99.7, 99.8, 99.9, 99.93, 99.95, 99.97, 99.99, 99.995, 99.999, 100.0,
];

/// A distribution of latencies with three significant digits.
#[derive(Debug, Clone)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    #[allow(clippy::expect_used)]
    fn default() -> Self {
        Self(Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds are valid constants"))
    }
}

impl Latencies {
    /// Records a latency given in nanoseconds. Latencies above one hour are clamped.
    pub fn record_ns(&mut self, nanos: u64) {
        self.0.saturating_record(nanos / 1_000);
    }

    /// Records the same latency `count` times.
    pub fn record_many_ns(&mut self, nanos: u64, count: u64) {
        self.0.saturating_record_n(nanos / 1_000, count);
    }

    /// Adds another distribution.
    pub fn merge(&mut self, other: &Self) {
        // Adding histograms with equal bounds cannot fail.
        let _ = self.0.add(&other.0);
    }

    /// Returns the summary in microseconds.
    pub fn summary(&self) -> LatencySummary {
        let at = |percent: f64| self.0.value_at_percentile(percent);
        LatencySummary {
            count: self.0.len(),
            mean_us: self.0.mean(),
            min_us: self.0.min(),
            p50_us: at(50.0),
            p90_us: at(90.0),
            p99_us: at(99.0),
            p999_us: at(99.9),
            max_us: self.0.max(),
            curve: CURVE.iter().map(|percent| (*percent, at(*percent))).collect(),
        }
    }
}

/// Summary of a distribution of latencies, in microseconds.
#[derive(Debug, Clone, Serialize)]
#[allow(missing_docs)]
pub struct LatencySummary {
    pub count: u64,
    pub mean_us: f64,
    pub min_us: u64,
    pub p50_us: u64,
    pub p90_us: u64,
    pub p99_us: u64,
    pub p999_us: u64,
    pub max_us: u64,
    /// Pairs of percentile and microseconds.
    pub curve: Vec<(f64, u64)>,
}

impl LatencySummary {
    /// Whether there are enough samples for this percentile, such as 1,000 for 99.9.
    pub fn supports(&self, percent: f64) -> bool {
        percent <= 50.0 || self.count as f64 >= (100.0 / (100.0 - percent)).round()
    }

    /// Returns p50, p90, p99 and p99.9 in milliseconds, with a dash for each that has too few samples.
    pub fn percentiles_ms(&self) -> [String; 4] {
        [(50.0, self.p50_us), (90.0, self.p90_us), (99.0, self.p99_us), (99.9, self.p999_us)].map(|(percent, us)| {
            if self.supports(percent) { format!("{:.3}", us as f64 / 1e3) } else { "-".to_owned() }
        })
    }
}

/// Median, minimum and maximum of one measurement over several runs.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// The middle value, or the mean of the two middle ones.
    pub median: f64,
    /// The lowest value.
    pub min: f64,
    /// The highest value.
    pub max: f64,
}

impl Spread {
    /// Returns the spread of `values`, or `None` if there are none.
    pub fn of(values: &[f64]) -> Option<Self> {
        let mut sorted = values.to_vec();
        sorted.sort_by(f64::total_cmp);
        let min = *sorted.first()?;
        let max = *sorted.last()?;
        let middle = sorted.len() / 2;
        let high = *sorted.get(middle)?;
        let median = match sorted.len() % 2 {
            0 => (sorted.get(middle - 1)? + high) / 2.0,
            _ => high,
        };
        Some(Self { median, min, max })
    }
}

/// Compares one measurement between two clusters.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Ratio {
    /// Median and spread on the first cluster.
    pub a: Spread,
    /// Median and spread on the second cluster.
    pub b: Spread,
    /// The median of `b` divided by the median of `a`, or `None` if the median of `a` is zero.
    pub b_by_a: Option<f64>,
    /// Lowest and highest ratio of `b` to `a` among the pairs of back-to-back runs.
    pub pairs: Option<(f64, f64)>,
}

impl Ratio {
    /// Compares the values of two clusters. `a[i]` and `b[i]` must come from back-to-back runs. Returns `None` if
    /// either slice is empty.
    pub fn of(a: &[f64], b: &[f64]) -> Option<Self> {
        let spread_a = Spread::of(a)?;
        let spread_b = Spread::of(b)?;
        let pairs: Vec<f64> = a.iter().zip(b).filter_map(|(a, b)| ratio(*b, *a)).collect();
        let pairs = Spread::of(&pairs).map(|spread| (spread.min, spread.max));
        Some(Self { a: spread_a, b: spread_b, b_by_a: ratio(spread_b.median, spread_a.median), pairs })
    }
}

/// Medians that differ by less than this factor count as equal, even if every run agrees.
const MARGIN: f64 = 1.05;
/// With fewer runs per cluster, their range says too little about the noise for a verdict.
pub const VERDICT_RUNS_MIN: usize = 3;

/// How the second cluster does beside the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// The second cluster wins.
    Better,
    /// The first cluster wins.
    Worse,
    /// The ranges of the runs overlap, or the medians are within 5 %.
    Unclear,
}

impl Verdict {
    /// Judges one measurement.
    pub fn of(a: Spread, b: Spread, lower_is_better: bool) -> Self {
        let is_below = |low: Spread, high: Spread| low.max < high.min && low.median * MARGIN < high.median;
        match (is_below(b, a), is_below(a, b)) {
            (false, false) => Self::Unclear,
            (is_lower, _) if is_lower == lower_is_better => Self::Better,
            _ => Self::Worse,
        }
    }

    /// The word for readers, which is also the class in the page's style.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Better => "better",
            Self::Worse => "worse",
            Self::Unclear => "unclear",
        }
    }
}

/// Returns `dividend / divisor`, or `None` if that is not finite.
pub fn ratio(dividend: f64, divisor: f64) -> Option<f64> {
    Some(dividend / divisor).filter(|ratio| ratio.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_match_the_recorded_latencies() {
        let mut latencies = Latencies::default();
        for micros in 1..=1000 {
            latencies.record_ns(micros * 1_000);
        }
        let summary = latencies.summary();
        assert_eq!((summary.count, summary.min_us, summary.p50_us, summary.p99_us), (1000, 1, 500, 990));
        assert_eq!((summary.max_us, summary.curve.last()), (1000, Some(&(100.0, 1000))));
        assert!(summary.supports(99.9) && !summary.supports(99.95));
        assert!((summary.mean_us - 500.5).abs() < 0.5);
    }

    #[test]
    fn a_latency_above_the_bound_is_counted() {
        let mut latencies = Latencies::default();
        latencies.record_ns(u64::MAX);
        let mut other = Latencies::default();
        other.record_ns(0);
        latencies.merge(&other);
        assert_eq!(latencies.summary().count, 2);
    }

    #[test]
    fn the_median_of_an_even_number_of_values_is_their_middle() {
        assert_eq!(Spread::of(&[3.0, 1.0, 2.0]), Some(Spread { median: 2.0, min: 1.0, max: 3.0 }));
        assert_eq!(Spread::of(&[4.0, 1.0, 2.0, 8.0]), Some(Spread { median: 3.0, min: 1.0, max: 8.0 }));
        assert_eq!(Spread::of(&[]), None);
    }

    #[test]
    fn ratios_are_computed_from_medians_and_from_pairs() {
        let ratio = Ratio::of(&[10.0, 20.0, 40.0], &[5.0, 30.0, 10.0]).unwrap();
        assert_eq!(ratio.b_by_a, Some(0.5));
        assert_eq!(ratio.pairs, Some((0.25, 1.5)));
    }

    #[test]
    fn a_zero_divisor_gives_no_ratio() {
        let ratio = Ratio::of(&[0.0], &[5.0]).unwrap();
        assert_eq!((ratio.b_by_a, ratio.pairs), (None, None));
        assert_eq!(Ratio::of(&[], &[1.0]), None);
    }
}
