//! The machine-readable report, as JSON.

use super::Report;

/// The report as indented JSON.
pub(crate) fn render(report: &Report) -> String {
    // Serialization fails only for non-string map keys or a failing `Serialize` impl; the report has neither.
    serde_json::to_string_pretty(report).unwrap_or_else(|error| format!("{{\"error\": \"{error}\"}}"))
}
