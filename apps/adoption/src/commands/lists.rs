//! The lists that several commands of an adoption print.

use clap::Args;
use millrace_cli::connect::table;
use millrace_cli::counted::counted;

use crate::service::{ConditionEffect, LeftOut, OffsetRange, UnmetCondition};

/// The flag of all commands that have a readiness check.
#[derive(Debug, Default, Args)]
pub(super) struct WaiveFlags {
    /// Go on although these conditions do not hold. A refusal names them, such as gaps or permissions.
    #[arg(long, value_name = "CONDITION", value_delimiter = ',')]
    pub(super) waive: Vec<String>,
}

/// The conditions that have not stopped a command.
pub(super) fn passed_over(unmet: &[UnmetCondition]) -> Vec<String> {
    let of = |effect| unmet.iter().filter(move |one| one.effect == effect).map(|one| &one.message);
    [section("Waived:", of(ConditionEffect::Waived)), section("Take note:", of(ConditionEffect::Noted))].concat()
}

/// Returns a title with indented items, or nothing if there are no items.
pub(super) fn section(title: &str, items: impl IntoIterator<Item = impl AsRef<str>>) -> Vec<String> {
    let items: Vec<String> = items.into_iter().map(|item| format!("  {}", item.as_ref())).collect();
    if items.is_empty() { items } else { [vec![String::new(), title.to_owned()], items].concat() }
}

/// Like [`section`], for the first of `count` items, and with the next step below them.
pub(super) fn finding(title: &str, mut items: Vec<String>, count: usize, advice: &str) -> Vec<String> {
    items.extend((count > items.len()).then(|| format!("and {} more", count - items.len())));
    items.extend((count > 0).then(|| format!("> {advice}")));
    section(title, items)
}

/// Returns a table, or nothing if there are no rows.
pub(super) fn rows<const N: usize>(heads: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    let all: Vec<Vec<String>> = [heads.map(str::to_owned)].into_iter().chain(rows).map(Vec::from).collect();
    if all.len() > 1 { table(&all) } else { Vec::new() }
}

pub(super) fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

pub(super) fn range(OffsetRange { topic, partition, from, to }: &OffsetRange) -> String {
    format!("{topic}-{partition}: offsets {from} to {}", to.saturating_sub(1))
}

pub(super) fn existing(names: &[String], count: usize) -> Vec<String> {
    let advice = "`millrace adopt recopy TOPIC` replaces the topic here by a mirror.";
    finding("Not mirrored, since the name exists here:", names.to_vec(), count, advice)
}

pub(super) fn left_out(settings: &[LeftOut]) -> Vec<String> {
    let line = |LeftOut { key, value, reason, topics, topic_count }: &LeftOut| {
        let topics = if *topic_count > 3 { counted(*topic_count as u64, "topic") } else { topics.join(", ") };
        format!("{key}={value} ({topics}): {reason}")
    };
    section("Settings that are not copied:", settings.iter().map(line))
}
