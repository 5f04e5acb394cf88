//! The state of a share group in one partition, as restore points and links carry it (queues Q19).
//!
//! It is a text, which takes the place of a commit's metadata. It has no locks, members or leader epochs, since they
//! mean nothing in another cluster.
//!
//! ```text
//! version 0, next, the topic's first partition count, and for each span of unfinished jobs:
//! distance from the previous span, length, delivery count, 4 * place + hold, due time XOR the previous one, key hash
//! ```
//!
//! A number has five bits in each character, the lowest first. Its last character counts from `]`, the others from `#`.

use std::ops::Range;

use bytes::Bytes;
use millrace_types::{Offset, Timestamp};

const VERSION: i64 = 0;
const MORE: u8 = b'#';
const LAST: u8 = b']';

/// Partition numbers of one topic, each with the text of its [`Deliveries`].
pub type CarriedStates = Vec<(i32, Bytes)>;

/// The unfinished jobs of a share group in one partition. All other offsets below `next` are finished.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deliveries {
    pub(crate) next: Offset,
    pub(crate) first_partitions: i32,
    /// They ascend, are not empty, do not overlap, and lie below `next`.
    pub(crate) spans: Vec<Span>,
}

/// Consecutive jobs with one state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) offsets: Range<Offset>,
    pub(crate) count: i16,
    pub(crate) place: Place,
    pub(crate) hold: Hold,
    pub(crate) due: Timestamp,
    pub(crate) key: u64,
}

/// The event for which the jobs of a span wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    Nothing,
    Backoff,
    Rejected,
    Exhausted,
}

/// Where the coordinator keeps the jobs of a span. Delayed and parked jobs are single, and only they have keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    Flight,
    Delayed,
    Parked,
    /// At most 64 jobs, none of which is due before the span's time.
    Surplus,
}

const HOLDS: [Hold; 4] = [Hold::Nothing, Hold::Backoff, Hold::Rejected, Hold::Exhausted];
/// Each place with its longest span.
const PLACES: [(Place, i64); 4] =
    [(Place::Flight, i64::MAX), (Place::Delayed, 1), (Place::Parked, 1), (Place::Surplus, 64)];

fn put(text: &mut String, numbers: &[i64]) {
    for number in numbers {
        let mut rest = number.cast_unsigned();
        while rest >= 32 {
            text.push(char::from(MORE + (rest % 32) as u8));
            rest /= 32;
        }
        text.push(char::from(LAST + (rest % 32) as u8));
    }
}

fn take(text: &mut &[u8]) -> Option<i64> {
    let mut number = 0;
    for shift in (0..64).step_by(5) {
        let byte = *text.split_off_first()?;
        let digit = byte.checked_sub(if byte < LAST { MORE } else { LAST }).filter(|digit| *digit < 32)?;
        number |= i64::from(digit) << shift;
        if byte >= LAST {
            return Some(number);
        }
    }
    None
}

/// Takes a number that is not negative. The limit keeps sums from overflowing.
fn take_size(text: &mut &[u8]) -> Option<i64> {
    take(text).filter(|number| (0..1 << 61).contains(number))
}

impl Deliveries {
    /// Reads a state. Returns `None` for any other text, such as the empty one of a mere start offset.
    #[must_use]
    pub fn decode(mut text: &[u8]) -> Option<Self> {
        let text = &mut text;
        take(text).filter(|version| *version == VERSION)?;
        let next = take_size(text)?;
        let first_partitions = i32::try_from(take_size(text)?).ok()?;
        let mut spans = Vec::new();
        let mut end: Offset = 0;
        let mut due: Timestamp = 0;
        while !text.is_empty() {
            let first = end + take_size(text)?;
            let length = take_size(text)?;
            let count = i16::try_from(take_size(text)?).ok()?.min(i16::MAX - 1);
            let kind = usize::try_from(take(text)?).ok()?;
            let (place, longest) = *PLACES.get(kind / 4)?;
            let hold = *HOLDS.get(kind % 4)?;
            end = first + length;
            due ^= take(text)?;
            if !(1..=longest).contains(&length) || end > next || due < 0 {
                return None;
            }
            spans.push(Span { offsets: first..end, count, place, hold, due, key: take(text)?.cast_unsigned() });
        }
        Some(Self { next, first_partitions, spans })
    }

    /// The text of the state.
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        let mut end: Offset = 0;
        let mut due: Timestamp = 0;
        put(&mut text, &[VERSION, self.next, i64::from(self.first_partitions)]);
        for span in &self.spans {
            put(&mut text, &[span.offsets.start - end, span.offsets.end - span.offsets.start, i64::from(span.count)]);
            put(&mut text, &[4 * span.place as i64 + span.hold as i64, span.due ^ due, span.key.cast_signed()]);
            end = span.offsets.end;
            due = span.due;
        }
        text
    }

    /// Fits the state in `text` to a log with this `end`. New jobs there would otherwise count as finished.
    #[must_use]
    pub fn cut(text: &str, end: Offset) -> String {
        Self::decode(text.as_bytes()).map(|state| state.moved(|offset| offset.min(end)).encode()).unwrap_or_default()
    }

    /// Moves each offset by `to`, which must keep their order and widen no span. Spans that become empty are dropped.
    #[must_use]
    pub fn moved(mut self, to: impl Fn(Offset) -> Offset) -> Self {
        self.next = to(self.next);
        self.spans.retain_mut(|span| {
            span.offsets = to(span.offsets.start)..to(span.offsets.end);
            !span.offsets.is_empty()
        });
        self
    }

    /// Inserts `count` finished offsets at `at`, which moves all later jobs. A state that ends below `at` stays.
    #[must_use]
    pub fn with_finished(mut self, at: Offset, count: Offset) -> Self {
        let split = |span: &Span| {
            let Range { start, end } = span.offsets;
            [start..end.min(at), start.max(at) + count..end + count].map(|offsets| Span { offsets, ..span.clone() })
        };
        self.spans = self.spans.iter().flat_map(split).filter(|span| !span.offsets.is_empty()).collect();
        self.next += if self.next < at { 0 } else { count };
        self
    }

    /// Whether a job among `offsets` is unfinished, although the group has read all of them.
    #[must_use]
    pub fn awaits(&self, offsets: Range<Offset>) -> bool {
        let overlaps = |span: &Span| span.offsets.start < offsets.end && offsets.start < span.offsets.end;
        offsets.end <= self.next && self.spans.iter().any(overlaps)
    }

    /// The lowest offset that is not finished.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.spans.first().map_or(self.next, |span| span.offsets.start)
    }

    /// Whether the start offset says it all.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        self.spans.is_empty()
    }

    /// The number of finished offsets, counted from offset 0.
    #[must_use]
    pub fn finished(&self) -> i64 {
        self.next - self.spans.iter().map(|span| span.offsets.end - span.offsets.start).sum::<i64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> Deliveries {
        let delayed =
            Span { offsets: 3..4, count: 0, place: Place::Delayed, hold: Hold::Nothing, due: 1 << 40, key: u64::MAX };
        let failed = Span { offsets: 50..60, count: 2, place: Place::Flight, hold: Hold::Backoff, due: 77, key: 0 };
        Deliveries { next: 1_000, first_partitions: 2, spans: vec![delayed, failed] }
    }

    #[test]
    fn a_state_ends_where_its_log_does() {
        let cut = |end| Deliveries::decode(Deliveries::cut(&state().encode(), end).as_bytes()).unwrap();
        assert_eq!(cut(1_000), state());
        let found = [55, 4, 2].map(cut).map(|it| (it.start(), it.next, it.finished()));
        assert_eq!(found, [(3, 55, 49), (3, 4, 3), (2, 2, 2)]);
        assert_eq!(Deliveries::cut("", 5), "");
    }

    #[test]
    fn finished_offsets_move_the_later_jobs_and_widen_no_span() {
        let with = |at| {
            let moved = Deliveries::decode(state().with_finished(at, 2).encode().as_bytes()).unwrap();
            (moved.next, Vec::from_iter(moved.spans.into_iter().map(|span| span.offsets)))
        };
        assert_eq!(with(3), (1_002, vec![5..6, 52..62]));
        assert_eq!(with(4), (1_002, vec![3..4, 52..62]));
        assert_eq!(with(55), (1_002, vec![3..4, 50..55, 57..62]));
        assert_eq!([1_000, 1_001].map(|at| with(at).0), [1_002, 1_000]);
        assert_eq!([4..50, 4..51, 4..1_001].map(|offsets| state().awaits(offsets)), [false, true, false]);
    }

    #[test]
    fn a_damaged_text_is_refused_or_valid() {
        let text = state().encode().into_bytes();
        for (at, byte) in (0..text.len()).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut damaged = text.clone();
            damaged[at] = byte;
            assert!(Deliveries::decode(&damaged).is_none_or(|it| (it.start()..=it.next).contains(&it.finished())));
        }
    }
}
