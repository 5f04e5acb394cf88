//! The lag that brokers measure, and its text. The Kafka protocol has no lag in seconds, so this asks the routes.

use std::time::Duration;

use millrace_client::Admin;
use millrace_http::commands::Command;
use serde_json::Value;

use super::kafka_route;

/// Returns the response of `GET /api/v1/PATH`, or `null` if there is none in time, as from Apache Kafka or an older
/// release. The commands then show what the Kafka protocol tells.
pub(super) async fn measured(admin: &Admin, path: &str, timeout: Duration) -> Value {
    let command = Command { method: "GET".to_owned(), path: format!("/api/v1/{path}"), body: None };
    match tokio::time::timeout(timeout, kafka_route::exchange(admin, &command)).await {
        Ok(Ok(Some((200, body)))) => body,
        _ => Value::Null,
    }
}

pub(super) fn number(value: Option<i64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a lag in records as one word, so that a script can split the row.
pub(super) fn records(lag: Option<i64>, at_most: bool) -> String {
    format!("{}{}", if at_most && lag.is_some_and(|lag| lag > 0) { "<=" } else { "" }, number(lag))
}

/// Formats seconds as one word, with at most two units.
pub(super) fn age(seconds: Option<f64>) -> String {
    match seconds.map(|seconds| seconds as u64) {
        None => "-".to_owned(),
        Some(seconds @ ..60) => format!("{seconds}s"),
        Some(seconds @ ..3_600) => format!("{}m{:02}s", seconds / 60, seconds % 60),
        Some(seconds @ ..86_400) => format!("{}h{:02}m", seconds / 3_600, seconds / 60 % 60),
        Some(seconds) => format!("{}d{:02}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ages_and_upper_bounds_are_single_words() {
        let ages = [0.4, 59.9, 60.0, 3_661.0, 200_000.0].map(|seconds| age(Some(seconds)));
        assert_eq!(ages, ["0s", "59s", "1m00s", "1h01m", "2d07h"]);
        assert_eq!([Some(7), Some(0), None].map(|lag| records(lag, true)), ["<=7", "0", "-"]);
    }
}
