//! Parses times as people write them: dates, times ago, and seconds or milliseconds since 1970.
//!
//! A position more than an hour in the future is rejected as a probable mistake.

use std::fmt::Display;

use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};
use serde::{Deserialize, Serialize};

use crate::error::ServiceError;

/// The accepted time formats, for error messages.
const FORMS: &str = "a date such as 2026-01-31 or 2026-01-31T14:00:00+01:00 (UTC without a zone), a time \
                     ago such as -2h or -1d12h, or seconds or milliseconds since 1970";

/// The smallest numeric time accepted, apart from 0. Read as Unix seconds this is March 1973, so a smaller number is
/// probably a mistake.
const MIN_TIMESTAMP: i64 = 100_000_000;

/// How far in the future a time may be, in milliseconds. It matches the brokers' default limit for record timestamps.
const AHEAD_MAX: i64 = 60 * 60 * 1000;

/// Numbers in this range are probably seconds since 1970. As milliseconds, they would be before March 1973.
pub(crate) const SECONDS: std::ops::Range<i64> = MIN_TIMESTAMP..1_000 * MIN_TIMESTAMP;

/// A time in the body of a request.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected milliseconds since 1970, or a string with a time")]
pub enum Time {
    /// Since 1970.
    Milliseconds(i64),
    /// In a form of [`parse`].
    Text(String),
}

impl Time {
    /// Returns the milliseconds since 1970. An error names `field`.
    pub fn resolve(&self, field: &str, now: i64) -> Result<i64, ServiceError> {
        match self {
            Self::Milliseconds(number) => milliseconds(field, *number),
            Self::Text(text) => parse(text, now).map_err(|reason| ServiceError::bad(&format!("{field}: {reason}"))),
        }
    }
}

/// Returns the number of a `field` that counts milliseconds since 1970.
///
/// # Errors
/// The number is negative, or its size suggests another unit.
pub fn milliseconds(field: &str, number: i64) -> Result<i64, ServiceError> {
    let fault = match number {
        ..0 => "is negative".to_owned(),
        _ if SECONDS.contains(&number) => format!("looks like seconds; write {number}000"),
        _ if number >= 1_000 * SECONDS.end => "looks like microseconds or nanoseconds".to_owned(),
        _ => return Ok(number),
    };
    Err(ServiceError::bad(&format!("`{field}` counts milliseconds since 1970, but {number} {fault}")))
}

/// Whether a number could be meant as a time from September 2001 to 2099, in any unit or as a date without separators.
pub(crate) fn is_plausible(value: i64) -> bool {
    let text = value.to_string();
    let is_near = |at: Timestamp| (1_000_000_000..4_102_444_800).contains(&at.as_second());
    compact_date(&text).is_some() || number(&text).is_some_and(|found| found.is_ok_and(is_near))
}

/// Parses a time into milliseconds since 1970, which is also the unit of `now`.
///
/// # Errors
/// The text is not a time, or the time is before 1970 or in the future.
pub fn parse(text: &str, now: i64) -> Result<i64, String> {
    parse_at(text, now, AHEAD_MAX)
}

/// Like [`parse`], but the time may be in the future.
pub(crate) fn parse_any(text: &str, now: i64) -> Result<i64, String> {
    parse_at(text, now, i64::MAX)
}

fn parse_at(text: &str, now: i64, ahead_max: i64) -> Result<i64, String> {
    let now = Timestamp::from_millisecond(now).map_err(|error| error.to_string())?;
    let text = text.trim();
    let invalid = || format!("{text:?} is not a time; write {FORMS}");
    let found = match number(text) {
        Some(found) => found?,
        None if text.eq_ignore_ascii_case("now") => now,
        None => ago(text, now).or_else(|| date(text)).ok_or_else(invalid)?,
    };
    let at = found.as_millisecond();
    if at < 0 {
        return Err(format!("{text:?} is before 1970 ({found}); write {FORMS}"));
    }
    if at > now.as_millisecond().saturating_add(ahead_max) {
        return Err(format!("{text:?} is in the future: {}, and it is {} now", seconds(found), seconds(now)));
    }
    Ok(at)
}

fn seconds(at: Timestamp) -> impl Display {
    Timestamp::from_second(at.as_second()).unwrap_or(at)
}

/// Parses a Unix time, which may have a fraction. The magnitude selects the unit: seconds below 10^11, milliseconds
/// below 10^14, microseconds below 10^17, otherwise nanoseconds. `None` if the text is not a number.
fn number(text: &str) -> Option<Result<Timestamp, String>> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let is_number = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    if !is_number(whole) || !is_number(fraction) {
        return None;
    }
    // Eight digits may be a date without its hyphens.
    if let (8, Some(date)) = (text.len(), date(text)) {
        return Some(Ok(date));
    }
    if let Some(date) = compact_date(text) {
        return Some(Err(format!("{text:?} looks like a date without separators; write it as {date}")));
    }
    let too_large = || format!("{text:?} is too large for a time");
    let Ok(value) = whole.parse::<i64>() else { return Some(Err(too_large())) };
    if value > 0 && value < MIN_TIMESTAMP {
        return Some(Err(format!(
            "{text:?} is too small for seconds or milliseconds since 1970; write {FORMS}, or an early time as a date"
        )));
    }
    let unit: i128 = match value / MIN_TIMESTAMP {
        0..1_000 => 1_000_000_000,
        1_000..1_000_000 => 1_000_000,
        1_000_000..1_000_000_000 => 1_000,
        _ => 1,
    };
    let digits = format!("{fraction:0<9}");
    let part = digits.get(..9).and_then(|digits| digits.parse::<i128>().ok()).unwrap_or(0);
    let nanoseconds = i128::from(value) * unit + part * unit / 1_000_000_000;
    Some(Timestamp::from_nanosecond(nanoseconds).map_err(|_| too_large()))
}

/// Parses `YYYYMMDDhhmm` or `YYYYMMDDhhmmss` in the years 1970 to 2099. The user hardly means such a number as
/// milliseconds since 1970: read that way, it would be a time in 1976 or centuries ahead.
fn compact_date(text: &str) -> Option<DateTime> {
    let (day, time) =
        text.split_at_checked(8).filter(|(_, time)| matches!(time.len(), 4 | 6) && !time.contains('.'))?;
    format!("{day}T{time}").parse().ok().filter(|date: &DateTime| (1970..2100).contains(&date.year()))
}

/// Parses a duration before now: `-2h`, `2 hours ago`, `2h` or `P2D`. A duration without a sign means the past, since
/// no record comes from the future.
fn ago(text: &str, now: Timestamp) -> Option<Timestamp> {
    let span: Span = text.parse().ok().filter(|_| !text.starts_with('+'))?;
    now.to_zoned(TimeZone::UTC).checked_sub(span.abs()).ok().map(|at| at.timestamp())
}

/// Parses a date, with or without a time of day and a time zone.
fn date(text: &str) -> Option<Timestamp> {
    let mut text = text.replace('/', "-");
    for name in [" UTC", " GMT"] {
        if let Some(before) = text.strip_suffix(name) {
            text = format!("{before}Z");
        }
    }
    // Remove the space that the `date` command and git print before the UTC offset, as in `14:00:00 +0100`.
    text = text.replace(" +", "+").replace(" -", "-");
    let after_date = text.get(10..).unwrap_or_default();
    if after_date.contains(['+', '-', 'Z', 'z', '[']) {
        return text.parse().ok();
    }
    // A date without a zone is in UTC, as in Kafka's tools.
    let date: DateTime = text.parse().ok()?;
    date.to_zoned(TimeZone::UTC).ok().map(|at| at.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The current time in these tests: 2026-01-31T12:00:00Z, in milliseconds since 1970.
    const NOW: i64 = 1_769_860_800_000;
    const HOUR: i64 = 3_600_000;

    fn read(text: &str) -> Result<i64, String> {
        parse(text, NOW)
    }

    #[test]
    fn the_size_of_a_number_gives_its_unit() {
        for text in ["1769860800", "1769860800000", "1769860800000000", "1769860800000000000", "1769860800.0"] {
            assert_eq!(read(text), Ok(NOW), "{text}");
        }
        assert_eq!(read("1769860799.25"), Ok(NOW - 750), "as Python prints the time");
        assert_eq!(read("0"), Ok(0), "the first record");
        assert_eq!(read("100000000"), Ok(100_000_000_000));
        assert_eq!(read("100000000000"), Ok(100_000_000_000));
    }

    #[test]
    fn dates_are_read_as_utc_unless_they_name_a_zone() {
        for text in [
            "2026-01-31T12:00:00.000",
            "2026-01-31 12:00",
            "2026-01-31T12:00Z",
            "2026-01-31T13:00:00+01:00",
            "2026-01-31 07:00:00 -0500",
            "2026-01-31 12:00:00 UTC",
            "2026/01/31 12:00:00",
            "now",
        ] {
            assert_eq!(read(text), Ok(NOW), "{text}");
        }
        assert_eq!(read("2026-01-31"), Ok(NOW - 12 * HOUR));
        assert_eq!(read("20260131"), Ok(NOW - 12 * HOUR));
        assert_eq!(read("1970-01-01T00:00:05Z"), Ok(5000), "a date may be an early time");
    }

    #[test]
    fn a_number_in_a_body_has_one_unit() {
        let resolve = |time: Time| time.resolve("before", NOW).ok();
        assert_eq!(
            [NOW, NOW / 1_000, NOW * 1_000, -1].map(Time::Milliseconds).map(resolve),
            [Some(NOW), None, None, None]
        );
        assert_eq!(resolve(Time::Text("-1h".to_owned())), Some(NOW - HOUR));
        assert_eq!([NOW, NOW / 1_000, 20_260_131, 202_601_311_200].map(is_plausible), [true; 4]);
        assert_eq!([0, 5_000, 999_999_999, i64::MAX].map(is_plausible), [false; 4]);
    }

    #[test]
    fn times_ago_are_read() {
        for text in ["-2h", "2h", "2 hours ago", "-120m", "-1h60m", "PT2H", "-PT2H"] {
            assert_eq!(read(text), Ok(NOW - 2 * HOUR), "{text}");
        }
        assert_eq!(read("-1d12h"), Ok(NOW - 36 * HOUR));
        assert_eq!(read("-1w"), Ok(NOW - 7 * 24 * HOUR));
    }

    #[test]
    fn an_impossible_time_is_refused_with_its_cause() {
        for (text, cause) in [
            ("12345", "too small"),
            ("202601311200", "write it as 2026-01-31T12:00:00"),
            ("20260131120005", "write it as 2026-01-31T12:00:05"),
            ("20261331120000", "in the future: 2612"),
            ("2027-01-31", "in the future: 2027-01-31T00:00:00Z, and it is 2026-01-31T12:00:00Z now"),
            ("1969-12-31", "before 1970"),
            ("99999999999999999999999999999999999999999999", "too large"),
            ("+2h", "is not a time"),
            ("31.01.2026", "is not a time"),
            ("2026-01-31T12:00:00+99:00", "is not a time"),
            ("2026-13-01", "is not a time"),
            ("-5", "is not a time"),
            ("yesterday", "-2h"),
            ("", "is not a time"),
        ] {
            let error = read(text).expect_err(text);
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
