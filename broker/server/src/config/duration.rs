//! Reads a length of time in the same way on the command line and over HTTP.

use std::ops::RangeInclusive;
use std::time::Duration;

use jiff::{Span, SpanRelativeTo};
use millrace_metadata::config::RETENTION_MS;

/// Reads a time within `range_ms`, with the units of the configuration file, or in a form such as `PT30S` or
/// `00:00:30`.
///
/// A number other than 0 needs its unit, because seconds and milliseconds are both usual.
#[must_use]
pub fn duration(text: &str, range_ms: &RangeInclusive<i64>) -> Option<Duration> {
    let ms = as_setting(text).or_else(|| as_span(text)).filter(|ms| range_ms.contains(ms))?;
    ms.try_into().ok().map(Duration::from_millis)
}

fn as_setting(text: &str) -> Option<i64> {
    let is_clear = text == "0" || text.ends_with(char::is_alphabetic);
    RETENTION_MS.key.plain(text).ok().filter(|_| is_clear)?.parse().ok()
}

fn as_span(text: &str) -> Option<i64> {
    text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_the_form_of_a_setting_or_of_a_span() {
        let seconds = |text| duration(text, &(0..=86_400_000)).map(|time| time.as_secs());
        for text in ["90s", "90S", "90_000ms", "30s 1min", "1.5min", "1,5min", "1m30s", "PT1M30S", "00:01:30", "+90s"] {
            assert_eq!(seconds(text), Some(90), "{text}");
        }
        assert_eq!(["0", "0.5d", "P1D"].map(seconds), [0, 43_200, 86_400].map(Some));
        assert_eq!(["", "90", "-90s", "90s ago", "2d", "1mo", "soon"].map(seconds), [None; 7]);
    }

    #[test]
    fn no_unit_has_two_meanings() {
        let units = "ms msec millis s sec seconds m M min minutes h hr hours d days w weeks mo y";
        for text in units.split(' ').flat_map(|unit| [format!("2{unit}"), format!("1.5 {unit}")]) {
            assert!(as_setting(&text).zip(as_span(&text)).is_none_or(|(one, other)| one == other), "{text}");
        }
    }
}
