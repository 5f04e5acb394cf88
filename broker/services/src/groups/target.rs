//! The rules of a reset of offsets. `millrace group reset-offsets` applies them too, since it also serves Kafka.

use std::ops::RangeInclusive;

use millrace_types::{Offset, Timestamp};

use crate::time;

pub(super) const MEMBERS: &str = "stop them first, since they would overwrite the offsets";

/// The place to which a reset moves a group.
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

    /// Reads the forms of `to`. The error is a text for the user.
    pub(crate) fn parse(text: &str, now: Timestamp) -> Result<Self, String> {
        let text = text.trim();
        match (text.to_ascii_lowercase().as_str(), text.parse()) {
            ("earliest" | "beginning" | "start", _) => Ok(Self::Earliest),
            ("latest" | "end", _) => Ok(Self::Latest),
            (_, Ok(by)) if text.starts_with(['+', '-']) => Ok(Self::Shift(by)),
            (_, Ok(offset)) => Ok(Self::Offset(offset)),
            _ => time::parse(text.strip_prefix('@').unwrap_or(text), now).map(Self::Time).map_err(|reason| {
                format!(
                    "`to` takes earliest, latest, an offset such as 1000, a shift such as -100, or a time: {reason}"
                )
            }),
        }
    }
}

/// Returns the reason why the offsets of `group` cannot be reset while it has so many members.
#[must_use]
pub fn obstacle(group: &str, members: usize) -> Option<String> {
    match members {
        0 => None,
        1 => Some(format!("{group} has a member; stop it first, since it would overwrite the offsets")),
        count => Some(format!("{group} has {count} members; {MEMBERS}")),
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
        for text in ["@1700000000", "2023-11-14T22:13:20Z"] {
            assert_eq!(parse(text), Ok(Target::Time(1_700_000_000_000)));
        }
        assert!(parse("soon").expect_err("no form").contains("a shift such as"));
    }
}
