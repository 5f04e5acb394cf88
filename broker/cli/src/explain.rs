//! `millrace explain`: tells why partitions are unavailable, under-replicated or slow.

use clap::Args;
use indicatif::HumanCount;
use millrace_services::explain::{Explanation, Health};
use millrace_types::shell::fill;
use serde_json::json;

use super::CliResult;
use super::admin::AdminFlags;
use super::connect::{print, quietly};
use super::http::segment;

/// The number of partitions that are explained in full. The others get one line each, since they usually have the same
/// causes.
const DETAILED_MAX: usize = 5;

/// Flags of `millrace explain`.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  millrace explain orders 3")]
pub struct ExplainArgs {
    /// Name of the topic.
    topic: String,
    /// Number of the partition; all by default, the worst first.
    #[arg(value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    #[command(flatten)]
    flags: AdminFlags,
}

/// Runs the command.
///
/// # Errors
/// The topic or partition does not exist, or the broker cannot be reached. An unhealthy partition is no error.
pub(super) fn run(args: &ExplainArgs) -> CliResult {
    let partition = args.partition.map(|number| format!("/partitions/{number}")).unwrap_or_default();
    let path = format!("topics/{}{partition}/explain", segment(&args.topic));
    let explanation: Explanation = args.flags.ask("GET", &path, None)?;
    quietly(print(args.flags.json, &json!(explanation), || text(&explanation)))
}

fn text(Explanation { topic, counts, partitions, omitted, notes, .. }: &Explanation) -> Vec<String> {
    let mut lines = Vec::new();
    if partitions.len() > 1 {
        let counts =
            counts.iter().rev().map(|(health, count)| format!("{} {}", HumanCount(*count as u64), health.name()));
        lines.push(format!("The partitions of {topic}: {}.", counts.collect::<Vec<_>>().join(", ")));
    }
    lines.extend(notes.iter().cloned());
    for (at, one) in partitions.iter().enumerate() {
        lines.push(format!("{topic}-{} is {}. {}", one.partition, one.health.name(), one.summary));
        if at < DETAILED_MAX {
            lines.extend(one.findings.iter().map(|finding| format!("    {finding}")));
            lines.extend(one.advice.iter().map(|advice| format!("  > {advice}")));
        }
    }
    if *omitted > 0 {
        lines.push(format!("{} more partitions are not shown.", HumanCount(*omitted as u64)));
    }
    if *omitted > 0 || partitions.get(DETAILED_MAX).is_some_and(|one| one.health != Health::Healthy) {
        lines.push(fill("`millrace explain TOPIC PARTITION` explains any partition in full.", &[("TOPIC", topic)]));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_worst_partitions_are_explained_in_full() {
        let partition = |number| json!({"partition": number, "health": "slow", "summary": "It waits.", "findings": ["F."], "advice": ["A."]});
        let explanation = json!({
            "topic": "t", "broker_id": 1, "counts": {"healthy": 9_993, "slow": 7}, "omitted": 9_993, "notes": ["N."],
            "partitions": (0..7).map(partition).collect::<Vec<_>>(),
        });
        let text = text(&serde_json::from_value(explanation).expect("an explanation")).join("\n");
        let head = "The partitions of t: 7 slow, 9,993 healthy.\nN.\nt-0 is slow. It waits.\n    F.\n  > A.\nt-1 is";
        assert!(text.starts_with(head), "{text}");
        assert!(text.contains("t-5 is slow. It waits.\nt-6 is slow. It waits.\n9,993 more partitions"), "{text}");
    }
}
