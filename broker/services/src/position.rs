//! The parser of positions in a partition, for reads, resets and deletions, over HTTP and on the command line.

use std::ops::RangeInclusive;

use millrace_types::{Offset, Timestamp};

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// This offset.
    Offset(Offset),
    /// This many offsets after the commit, or after the log start offset if there is no commit.
    Shift(i64),
    /// The first record of this time or later.
    Time(Timestamp),
}

impl Target {
    /// Returns the new offset in a partition, which lies within `log`. `by_time` is the offset that the leader has found
    /// for [`Target::Time`], and is negative if no record is that late.
    #[must_use]
    pub fn offset(self, log: RangeInclusive<Offset>, committed: Option<Offset>, by_time: Offset) -> Offset {
        let (start, end) = log.into_inner();
        let wanted = match self {
            Self::Earliest => start,
            Self::Offset(offset) => offset,
            Self::Shift(by) => committed.unwrap_or(start).saturating_add(by),
            Self::Time(_) if by_time >= 0 => by_time,
            Self::Latest | Self::Time(_) => end,
        };
        wanted.clamp(start, end.max(start))
    }

    /// Parses a position, whose time must not be in the future. The error says why the text is no time.
    pub(crate) fn parse(text: &str, now: Timestamp) -> Result<Self, String> {
        Self::parse_with(text, &|time| crate::time::parse(time, now))
    }

    /// Takes the words of Kafka's tools and of kcat. A bare number is an offset, and a time only after `@` or `s@`.
    pub(crate) fn parse_with(
        text: &str,
        parse_time: &dyn Fn(&str) -> Result<Timestamp, String>,
    ) -> Result<Self, String> {
        let text = text.trim();
        match (text.to_ascii_lowercase().as_str(), text.parse()) {
            ("earliest" | "beginning" | "start", _) => Ok(Self::Earliest),
            ("latest" | "end", _) => Ok(Self::Latest),
            (_, Ok(by)) if text.starts_with(['+', '-']) => Ok(Self::Shift(by)),
            (_, Ok(offset)) => Ok(Self::Offset(offset)),
            _ => {
                let time = text.strip_prefix("s@").or_else(|| text.strip_prefix('@')).unwrap_or(text);
                // In a query, the `+` of a time zone arrives as a space unless the client has escaped it.
                let with_zone = || {
                    let (time, zone) = time.rsplit_once(' ').filter(|(time, _)| time.contains(':'))?;
                    parse_time(&format!("{time}+{zone}")).ok()
                };
                parse_time(time).or_else(|error| with_zone().ok_or(error)).map(Self::Time)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_leads_into_the_log() {
        let parse = |text: &str| Target::parse(text, 1_800_000_000_000);
        let offset = |text: &str, committed| parse(text).expect(text).offset(10..=20, committed, -1);
        let texts = [" Earliest", "LATEST", "12", "5", "99", "+2", "-2", "-9", "+9223372036854775807", "-2h"];
        assert_eq!(texts.map(|text| offset(text, Some(15))), [10, 20, 12, 10, 20, 17, 13, 10, 20, 20]);
        assert_eq!(offset("+2", None), 12);
        assert_eq!(Target::Time(1).offset(10..=20, None, 14), 14);
        for text in ["@1700000000", "s@1700000000000", "2023-11-14T23:13:20 01:00", "2023-11-14T22:13:20Z"] {
            assert_eq!(parse(text), Ok(Target::Time(1_700_000_000_000)));
        }
        assert!(parse("soon").expect_err("no form").contains("is not a time"));
    }
}
