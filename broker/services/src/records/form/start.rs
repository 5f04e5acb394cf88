//! A position in a partition, as `consume --offset` takes it.

use crate::position::Target;
use crate::time;

/// The position at which reading starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// At this offset.
    At(i64),
    /// At the first record.
    Beginning,
    /// After the last record.
    End,
    /// At the last N records of each partition.
    Last(i64),
    /// At the first record whose timestamp is at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl Start {
    /// Parses a position at the time `now`. The error is a text for the user.
    pub fn parse(text: &str, now: i64) -> Result<Self, String> {
        Self::parse_with(text, &|time| time::parse(time, now))
    }

    /// Parses the position at which reading ends. That may be a time in the future.
    pub(crate) fn parse_end(text: &str, now: i64) -> Result<Self, String> {
        Self::parse_with(text, &|time| time::parse_any(time, now))
    }

    fn parse_with(text: &str, parse_time: &dyn Fn(&str) -> Result<i64, String>) -> Result<Self, String> {
        let forms = "an offset, beginning, end, or -N for the last N records";
        match Target::parse_with(text, parse_time).map_err(|error| format!("{error}; or {forms}"))? {
            Target::Earliest => Ok(Self::Beginning),
            Target::Latest => Ok(Self::End),
            Target::Offset(offset) => Ok(Self::At(offset)),
            Target::Time(time) => Ok(Self::Time(time)),
            Target::Shift(by) if text.contains('-') => Ok(Self::Last(by.saturating_neg())),
            Target::Shift(_) => Err(format!("{text:?} is a shift, which only a reset takes; write a time, {forms}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_are_read() {
        let parse = |text| Start::parse(text, 1_800_000_000_000);
        assert_eq!(parse("5"), Ok(Start::At(5)));
        assert_eq!(parse("-5"), Ok(Start::Last(5)));
        for (text, start) in [
            ("beginning", Start::Beginning),
            ("earliest", Start::Beginning),
            ("end", Start::End),
            ("latest", Start::End),
            ("@1700000000", Start::Time(1_700_000_000_000)),
            ("@1700000000000", Start::Time(1_700_000_000_000)),
            ("s@1700000000000", Start::Time(1_700_000_000_000)),
            ("@2023-11-14T22:13:20Z", Start::Time(1_700_000_000_000)),
            ("2023-11-14T22:13:20Z", Start::Time(1_700_000_000_000)),
        ] {
            assert_eq!(parse(text), Ok(start), "{text}");
        }
        assert!(matches!(parse("-2h"), Ok(Start::Time(_))));
        for text in ["x", "--5x", "@5", "+5", "", "-"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
