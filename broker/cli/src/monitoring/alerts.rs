//! The table of alerts, as rules for Prometheus and as Markdown.

use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize)]
struct Table {
    alert: Vec<Alert>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Alert {
    name: String,
    expression: String,
    /// How long the expression must hold; without it the alert fires at once.
    lasting: Option<String>,
    severity: String,
    meaning: String,
    /// A template of Prometheus, which replaces the meaning in notifications.
    summary: Option<String>,
    action: String,
    /// A page below `docs/` with more.
    page: Option<String>,
}

fn all() -> Result<Vec<Alert>, toml::de::Error> {
    toml::from_str(include_str!("alerts.toml")).map(|table: Table| table.alert)
}

/// Returns a rule file. Its texts are quoted as JSON, which is YAML too.
pub(super) fn rules() -> Result<String, toml::de::Error> {
    let rule = |Alert { name, expression, lasting, severity, meaning, summary, action, page }| {
        let more = page.map_or_else(String::new, |page| format!(" See docs/{page}."));
        let expression = json!(expression);
        let summary = json!(summary.unwrap_or(meaning));
        let action = json!(action + &more);
        let lines = [
            format!("- alert: {name}"),
            format!("  expr: {expression}"),
            format!("  for: {}", lasting.as_deref().unwrap_or("0s")),
            format!("  labels: {{severity: {severity}}}"),
            "  annotations:".to_owned(),
            format!("    summary: {summary}"),
            format!("    description: {action}"),
        ];
        lines.map(|line| format!("      {line}\n")).concat()
    };
    Ok(format!("groups:\n  - name: millrace\n    rules:\n{}", all()?.into_iter().map(rule).collect::<String>()))
}

/// Returns the table of `docs/reference/alerts.md`.
pub(crate) fn markdown() -> Result<String, toml::de::Error> {
    let row = |Alert { name, expression, lasting, severity, meaning, action, page, .. }| {
        let lasting = lasting.map_or_else(String::new, |time| format!(" for {time}"));
        let more = page.map_or_else(String::new, |page| format!(" [More](../{page})."));
        format!("| {name}, {severity} | `{}`{lasting} | {meaning} | {action}{more} |\n", expression.replace('|', "\\|"))
    };
    let rows: String = all()?.into_iter().map(row).collect();
    Ok(format!("| alert | fires if | meaning | action |\n| --- | --- | --- | --- |\n{rows}"))
}
