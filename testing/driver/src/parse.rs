//! Parsers of option values.

use std::time::Duration;

/// Parses a number of seconds, with an optional `s` suffix.
pub fn seconds(text: &str) -> Result<Duration, String> {
    let number: f64 = text.trim_end_matches('s').parse().map_err(|_| "expected a number of seconds".to_owned())?;
    Duration::try_from_secs_f64(number).map_err(|error| error.to_string())
}

/// Parses a number of milliseconds, with an optional `ms` suffix.
pub fn millis(text: &str) -> Result<Duration, String> {
    let number: f64 =
        text.trim_end_matches("ms").parse().map_err(|_| "expected a number of milliseconds".to_owned())?;
    Duration::try_from_secs_f64(number / 1e3).map_err(|error| error.to_string())
}

/// Parses `key=value`. The key must not be empty.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').filter(|(key, _)| !key.is_empty()).ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
