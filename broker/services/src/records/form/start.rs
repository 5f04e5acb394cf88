//! A position in a partition, as `consume --offset` takes it.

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
        let text = text.trim();
        let number = |digits: &str| digits.parse::<i64>().ok().filter(|_| digits.bytes().all(|b| b.is_ascii_digit()));
        // Accept kcat's spelling `s@TIME` as well as `@TIME`.
        if let Some(time) = text.strip_prefix("s@").or_else(|| text.strip_prefix('@')) {
            return parse_time(time).map(Self::Time);
        }
        match text.to_ascii_lowercase().as_str() {
            // Accepts the keywords of both Kafka's tools and kcat.
            "beginning" | "earliest" => return Ok(Self::Beginning),
            "end" | "latest" => return Ok(Self::End),
            _ => {}
        }
        if let Some(offset) = number(text) {
            return Ok(Self::At(offset));
        }
        if let Some(count) = text.strip_prefix('-').and_then(number) {
            return Ok(Self::Last(count));
        }
        parse_time(text)
            .map(Self::Time)
            .map_err(|error| format!("{error}; or an offset, beginning, end, or -N for the last N records"))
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
