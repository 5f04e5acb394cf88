//! Plans, starts and ends the link to the source.

use clap::Args;
use indicatif::DecimalBytes;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::print;
use millrace_cli::counted::counted;
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_REFUSED;
use millrace_cli::http::segment;
use serde_json::json;

use super::lists::{cell, existing, finding, left_out, passed_over, rows, section};
use crate::service::{AdoptionPlan, AdoptionReadiness, NewLink, PlannedTopic};

/// Flags of `millrace adopt` without a command.
#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct LinkArgs {
    /// Addresses of the source, separated by commas. Each broker reads TLS and the login for it from the file of
    /// adopt.client.properties, by default adopt.properties in its data directory.
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    from: Vec<String>,
    /// Regular expression for the whole names of the topics [default: that of the running link, or all topics].
    #[arg(long, value_name = "PATTERN")]
    topics: Option<String>,
    /// Regular expression for the whole names of topics to leave out [default: that of the running link, or none].
    /// A vendor's own topics, such as __amazon_msk_canary, are left out unless --topics spells their prefix.
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Name of the link in messages [default: that of the running link, or source].
    #[arg(long)]
    name: Option<String>,
    /// Change nothing, and list what would be copied and what cannot be.
    #[arg(long, visible_alias = "plan")]
    dry_run: bool,
}

pub(super) fn start(flags: &AdminFlags, args: &LinkArgs) -> Result<(), CliError> {
    let addresses = args.from.iter().map(|one| one.trim().to_owned()).filter(|one| !one.is_empty()).collect();
    let exclude = (!args.exclude.is_empty()).then(|| args.exclude.join("|"));
    let link = NewLink { addresses, pattern: args.topics.clone(), exclude, name: args.name.clone() };
    let (method, path) = if args.dry_run { ("POST", "adoption/plan") } else { ("PUT", "adoption") };
    let plan: AdoptionPlan = flags.ask(method, path, Some(&json!(link)))?;
    print(flags.json, &json!(plan), || text(&plan, args.dry_run))?;
    if plan.obstacles.is_empty() {
        return Ok(());
    }
    Err(CliError::with_code(EXIT_REFUSED, format!("the link cannot start:\n  {}", plan.obstacles.join("\n  "))))
}

fn text(plan: &AdoptionPlan, is_plan: bool) -> Vec<String> {
    let partitions = plan.topics.iter().map(|topic| topic.partitions).sum();
    let counts = [plan.topics.len(), partitions, plan.groups, plan.acls, plan.quotas];
    let counts = counts.into_iter().zip(["topic", "partition", "group", "ACL", "quota"]);
    let counts: Vec<String> = counts.map(|(count, noun)| counted(count as u64, noun)).collect();
    let size = plan.bytes.map(|bytes| format!("; {} for each replica", DecimalBytes(bytes))).unwrap_or_default();
    let row =
        |topic: &PlannedTopic| [topic.name.clone(), topic.partitions.to_string(), cell(topic.bytes.map(DecimalBytes))];
    let users = &plan.missing_users;
    let next = match (is_plan, plan.obstacles.is_empty()) {
        (true, true) => "Nothing was changed. The same command without --dry-run starts the copy.",
        (true, false) => "Nothing was changed.",
        (false, _) => "This cluster follows the source. `millrace adopt status` shows the progress.",
    };
    [
        vec![format!("The source is cluster {}, with {}.", plan.cluster_id, counted(plan.brokers as u64, "broker"))],
        vec![format!("To copy: {}{size}.", counts.join(", "))],
        rows(["TOPIC", "PARTITIONS", "SIZE"], plan.topics.iter().filter(|_| is_plan).map(row)),
        existing(&plan.existing, plan.existing.len()),
        section("Left out, as a vendor's own topics or by --exclude:", &plan.excluded),
        left_out(&plan.left_out),
        finding("Users that need a password here:", users.clone(), users.len(), "`millrace user add NAME` adds one."),
        section("Permissions that are missing at the source:", &plan.missing_permissions),
        section("Not carried:", &plan.not_carried),
        section("Warnings:", &plan.warnings),
        section(
            "These would stop a promotion now:",
            plan.unmet.iter().filter(|one| one.blocks()).map(|one| &one.message),
        ),
        passed_over(&plan.unmet),
        vec![String::new(), next.to_owned()],
    ]
    .concat()
}

pub(super) fn end(flags: &AdminFlags, keep_mirrors: bool, waive: &[String]) -> Result<(), CliError> {
    let path = format!("adoption?keep_mirrors={keep_mirrors}&report=true&waive={}", segment(&waive.join(",")));
    let AdoptionReadiness { unmet, .. } = flags.ask("DELETE", &path, None)?;
    let text = || [vec!["ended the link".to_owned()], passed_over(&unmet)].concat();
    print(flags.json, &json!({"result": "ended", "unmet": unmet}), text)
}
