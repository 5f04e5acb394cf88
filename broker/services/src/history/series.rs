//! The points of one topic, group or broker: an hour in steps of 10 seconds, and a day in steps of 5 minutes.
//!
//! The graph of each figure is a *series* of 360 points for the last hour and 288 for the last day. A point of the day
//! is the mean of its samples, or their maximum for lag and latency.
//!
//! The series of a topic is keyed by topic id, so a new topic with the same name inherits no points. If the clock goes
//! back, the points after the new time are dropped.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// The time between two samples.
pub(crate) const SLOT_MS: i64 = 10_000;

/// The time of a sample, in units of [`SLOT_MS`] since 1970. All brokers so agree on the samples that belong together.
pub(super) type Slot = u32;

/// The points of one column in both rings.
const POINTS: usize = 360 + 288;

/// A figure as the upper three bytes of an `f32`. It is exact up to 65,536, and has five significant digits above.
type Point = [u8; 3];
const UNKNOWN: Point = [0xff; 3];

/// One of the two rings of a series.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, ToSchema)]
pub(super) enum Span {
    /// The last hour, in steps of 10 seconds.
    #[default]
    #[serde(rename = "1h", alias = "1H")]
    Hour,
    /// The last day, in steps of 5 minutes.
    #[serde(rename = "24h", alias = "24H", alias = "1d")]
    Day,
}

impl Span {
    /// The number of slots in a step.
    pub(super) const fn slots(self) -> Slot {
        match self {
            Self::Hour => 1,
            Self::Day => 30,
        }
    }

    /// The number of steps.
    pub(super) const fn steps(self) -> Slot {
        match self {
            Self::Hour => 360,
            Self::Day => 288,
        }
    }

    /// Returns all steps of the span that ends with `slot`.
    pub(super) const fn until(self, slot: Slot) -> RangeInclusive<Slot> {
        let last = slot / self.slots();
        last.saturating_sub(self.steps() - 1)..=last
    }

    const fn place(self, column: usize, step: Slot) -> usize {
        let ring = if matches!(self, Self::Day) { Self::Hour.steps() } else { 0 };
        column * POINTS + (ring + step % self.steps()) as usize
    }
}

/// One figure of a series.
#[derive(Debug, Clone, Copy)]
pub(super) struct Column {
    pub(super) name: &'static str,
    /// Whether the greatest value stands for several samples or brokers. Otherwise samples give their mean, and brokers
    /// their sum.
    pub(super) is_peak: bool,
}

/// Two rings for each column.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Series {
    /// The slot of the last sample. Both rings end there.
    pub(super) newest: Slot,
    points: Box<[Point]>,
}

impl Series {
    pub(super) fn new(columns: usize) -> Self {
        Self { newest: 0, points: vec![UNKNOWN; columns * POINTS].into() }
    }

    /// The size of [`Self::bytes`].
    pub(super) const fn size(columns: usize) -> usize {
        columns * POINTS * size_of::<Point>()
    }

    /// The inverse of [`Self::bytes`].
    pub(super) fn from_bytes(newest: Slot, bytes: &[u8]) -> Self {
        Self { newest, points: bytes.as_chunks().0.into() }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.points.as_flattened()
    }

    /// Stores a sample, and returns whether it differs from the previous one.
    ///
    /// Skipped slots become unknown. If the clock has gone back, the samples after `slot` are dropped.
    pub(super) fn put(&mut self, columns: &[Column], slot: Slot, values: &[Option<f64>]) -> bool {
        let before = std::mem::replace(&mut self.newest, slot);
        let mut differs = false;
        for (column, (Column { is_peak, .. }, value)) in columns.iter().zip(values).enumerate() {
            differs |= self.points[Span::Hour.place(column, before)] != pack(*value);
            for span in [Span::Hour, Span::Day] {
                let low = before.min(slot) / span.slots();
                let high = before.max(slot) / span.slots();
                for step in (low..high).take(span.steps() as usize) {
                    self.points[span.place(column, step + 1)] = UNKNOWN;
                }
            }
            self.points[Span::Hour.place(column, slot)] = pack(*value);
            let step = slot / Span::Day.slots();
            let samples = (step * Span::Day.slots()..=slot).filter_map(|slot| self.get(column, Span::Hour, slot));
            let (count, sum, peak) =
                samples.fold((0.0, 0.0, 0.0_f64), |(n, sum, peak), one| (n + 1.0, sum + one, peak.max(one)));
            self.points[Span::Day.place(column, step)] =
                pack((count > 0.0).then(|| if *is_peak { peak } else { sum / count }));
        }
        differs
    }

    pub(super) fn get(&self, column: usize, span: Span, step: Slot) -> Option<f64> {
        let [high, middle, low] = *self.points.get(span.place(column, step))?;
        let value = f64::from(f32::from_be_bytes([high, middle, low, 0]));
        (span.until(self.newest).contains(&step) && value.is_finite()).then_some(value)
    }
}

fn pack(value: Option<f64>) -> Point {
    let Some(value) = value.filter(|value| *value >= 0.0) else { return UNKNOWN };
    // The addition rounds to the nearest point.
    let [high, middle, low, _] = ((value.min(1e30) as f32).to_bits() + 0x80).to_be_bytes();
    [high, middle, low]
}

#[cfg(test)]
mod tests {
    use super::*;

    const COLUMNS: [Column; 2] = [Column { name: "rate", is_peak: false }, Column { name: "lag", is_peak: true }];
    /// A slot at which a step of the day begins.
    const START: Slot = 180_000_000;

    fn filled(slots: impl IntoIterator<Item = Slot>) -> Series {
        let mut series = Series::new(2);
        for slot in slots {
            series.put(&COLUMNS, START + slot, &[Some(f64::from(slot)); 2]);
        }
        series
    }

    fn known(series: &Series, span: Span) -> Vec<f64> {
        (START / span.slots() - 1_000..(START + 50_000) / span.slots())
            .filter_map(|step| series.get(0, span, step))
            .collect()
    }

    #[test]
    fn the_rings_hold_exactly_the_last_hour_and_the_last_day() {
        let series = filled(0..9_000);
        assert_eq!(known(&series, Span::Hour), (8_640..9_000).map(f64::from).collect::<Vec<_>>());
        let means = (12..300).map(|step| f64::from(step) * 30.0 + 14.5);
        assert_eq!(known(&series, Span::Day), means.collect::<Vec<_>>());
        assert_eq!(series.get(1, Span::Day, START / 30 + 12), Some(389.0), "a peak is not averaged");
    }

    #[test]
    fn a_pause_leaves_a_gap_and_never_shows_the_previous_round() {
        assert_eq!(known(&filled((0..360).chain([717])), Span::Hour), [358.0, 359.0, 717.0]);
        assert_eq!(known(&filled([0, 1, 2, 90]), Span::Day), [1.0, 90.0]);
        assert_eq!(known(&filled((0..100).chain([40_000])), Span::Day), [40_000.0]);
    }

    #[test]
    fn a_clock_that_goes_back_drops_the_future() {
        let series = filled([1, 2, 3, 70, 71, 2]);
        assert_eq!((known(&series, Span::Hour), known(&series, Span::Day)), (vec![1.0, 2.0], vec![1.5]));
        let mut series = Series::new(2);
        for slot in [Slot::MAX, 0, Slot::MAX] {
            series.put(&COLUMNS, slot, &[Some(1.0), None]);
            assert_eq!([0, 1].map(|column| series.get(column, Span::Hour, slot)), [Some(1.0), None]);
        }
    }

    #[test]
    fn a_point_has_five_digits_and_nonsense_is_unknown() {
        let mut series = Series::new(1);
        let mut stored = |value| {
            series.put(&COLUMNS[..1], START, &[Some(value)]);
            series.get(0, Span::Hour, START)
        };
        assert_eq!([0.0, 65_535.0, f64::NAN, -1.0].map(&mut stored), [Some(0.0), Some(65_535.0), None, None]);
        for value in [0.001, 205_177.0, 9e18] {
            assert!(stored(value).is_some_and(|found| (found / value - 1.0).abs() < 2e-5), "{value}");
        }
    }

    #[test]
    fn an_equal_sample_is_no_change() {
        let mut series = filled([5]);
        assert!(!series.put(&COLUMNS, START + 6, &[Some(5.0); 2]));
        assert!(series.put(&COLUMNS, START + 7, &[Some(5.0), None]));
    }
}
