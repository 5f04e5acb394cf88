//! The lag that brokers measure, and its text. The Kafka protocol has no lag in seconds, so this asks the routes.

use std::time::Duration;

use millrace_client::Admin;
use millrace_services::command::Command;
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

/// Formats a number that may be unknown.
pub fn number(value: Option<i64>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Formats a lag in records as one word, so that a script can split the row.
pub(super) fn records(lag: Option<i64>, at_most: bool, at_least: bool) -> String {
    format!("{}{}", if lag.is_some_and(|lag| lag > 0) { mark(at_most, at_least) } else { "" }, number(lag))
}

/// Formats the lag of a group in seconds as one word.
pub(super) fn behind(seconds: Option<f64>, at_most: bool, at_least: bool) -> String {
    format!("{}{}", mark(at_most && at_least, at_least), age(seconds))
}

const fn mark(at_most: bool, at_least: bool) -> &'static str {
    match (at_most, at_least) {
        (true, true) => "~",
        (true, false) => "<=",
        (false, true) => ">=",
        (false, false) => "",
    }
}

/// Formats seconds as one word, with at most two units.
pub fn age(seconds: Option<f64>) -> String {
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
    use millrace_services::lag::Lag;

    use super::*;

    #[test]
    fn ages_and_upper_bounds_are_single_words() {
        let ages = [0.4, 59.9, 60.0, 3_661.0, 200_000.0].map(|seconds| age(Some(seconds)));
        assert_eq!(ages, ["0s", "59s", "1m00s", "1h01m", "2d07h"]);
        assert_eq!([Some(7), Some(0), None].map(|lag| records(lag, true, false)), ["<=7", "0", "-"]);
    }

    #[test]
    fn an_unknown_partition_makes_a_total_a_lower_bound() {
        let sum =
            |parts: [Option<i64>; 2]| Lag::total(parts.into_iter().map(|records| Lag { records, ..Lag::default() }));
        let sums = [[Some(3), Some(4)], [Some(7), None], [Some(0), None], [Some(0), Some(0)]].map(sum);
        assert_eq!(sums.map(|lag| records(lag.records, false, lag.records_at_least)), ["7", ">=7", "-", "0"]);
        assert_eq!([false, true].map(|at_most| behind(Some(7_200.0), at_most, true)), [">=2h00m", "~2h00m"]);
    }
}
