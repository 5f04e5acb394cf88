//! `millrace docs`: prints a reference table as Markdown, or the OpenAPI document.

use std::io::Write;

use clap::{Args, Command, ValueEnum};
use millrace_node::api::APIS;

use super::CliResult;

/// Arguments of `docs`.
#[derive(Debug, Args)]
pub struct DocsArgs {
    /// The table to print.
    table: Table,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Table {
    /// Every configuration key.
    Config,
    /// Every command with its flags.
    Cli,
    /// Every metric.
    Metrics,
    /// Every supported API with its versions.
    Apis,
    /// Every alert.
    Alerts,
    /// Every HTTP route.
    Routes,
    /// The OpenAPI document of the HTTP interface, as JSON.
    Openapi,
}

/// Prints the table as markdown.
///
/// # Errors
/// The output is closed.
pub(super) fn run(args: &DocsArgs, program: Command, routes: fn() -> String, openapi: fn() -> String) -> CliResult {
    let text = match args.table {
        Table::Config => millrace_metadata::config::markdown(),
        Table::Cli => crate::manual::markdown(program),
        Table::Metrics => metrics(),
        Table::Apis => apis(),
        Table::Alerts => crate::monitoring::alerts::markdown()?,
        Table::Routes => routes(),
        Table::Openapi => openapi(),
    };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

fn metrics() -> String {
    let mut text = String::from("| metric | kind | unit | labels | meaning |\n| --- | --- | --- | --- | --- |\n");
    for metric in millrace_server::metrics::all() {
        let unit = metric.unit.as_str();
        let labels = if metric.labels.is_empty() { "-" } else { metric.labels };
        text += &format!("| `{}` | {:?} | {unit} | {labels} | {} |\n", metric.name, metric.kind, metric.doc);
    }
    text
}

fn apis() -> String {
    let mut text = String::from("| key | API | versions | advertised |\n| --- | --- | --- | --- |\n");
    for api in APIS {
        let key = api.key as i16;
        let name = format!("{:?}", api.key);
        text += &format!("| {key} | {name} | {}-{} | {}-{} |\n", api.min, api.max, api.advertised_min, api.max);
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The highest API key in Kafka 4.4.
    const HIGHEST: i16 = 93;

    /// The API keys in the first column of a row: `1`, `1, 2` or `1 to 3, 5`. A column with other text has none.
    fn keys(row: &str) -> Vec<i16> {
        let column = row.strip_prefix("| ").and_then(|row| row.split(" |").next()).unwrap_or_default();
        let range = |part: &str| {
            let (first, last) = part.split_once(" to ").unwrap_or((part, part));
            Some(first.trim().parse().ok()?..=last.trim().parse().ok()?)
        };
        column.split(',').map(range).collect::<Option<Vec<_>>>().into_iter().flatten().flatten().collect()
    }

    #[test]
    fn every_api_is_supported_or_listed_with_a_reason() {
        let document = include_str!("../../../docs/compatibility.md");
        let section = document.split("\n## ").find(|section| section.starts_with("Not offered")).unwrap();
        let missing: Vec<i16> = section.lines().flat_map(keys).collect();
        let served: BTreeSet<i16> = APIS.iter().map(|api| api.key as i16).collect();
        let both: Vec<_> = missing.iter().filter(|key| served.contains(key)).collect();
        assert!(both.is_empty(), "supported, but listed as missing: {both:?}");
        let all: BTreeSet<i16> = missing.iter().chain(&served).copied().collect();
        assert_eq!(all, (0..=HIGHEST).collect(), "each has one row");
        assert_eq!(missing.len() + served.len(), all.len(), "no API has two rows");
    }
}
