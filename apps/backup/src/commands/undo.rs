//! `millrace topic restore` and `millrace group restore`.

use std::pin::{Pin, pin};
use std::time::Duration;

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use millrace_backup::point_id;
use millrace_cli::CliResult;
use millrace_cli::admin::{AdminFlags, through, through_with};
use millrace_cli::connect::{ConnectFlags, block_on, key_value};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_REFUSED, EXIT_UNREACHABLE};
use millrace_cli::http::segment;
use millrace_cli::topic::plain;
use millrace_cli::undo::is_over;
use millrace_client::Admin;
use serde_json::{Value, json};
use tokio::time::{Sleep, sleep};

use super::remote::time;
use crate::service::{RestoreProgress, RestoreState, TopicRestore, TopicRestoreOrder};

/// The time between two looks at a restore.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The time for which a broker may search its points for a topic.
const SEARCH_TIME: Duration = Duration::from_mins(1);

pub(crate) const TOPIC_EXAMPLES: &str = "Examples:\n  millrace topic restore orders\n  \
    millrace topic restore orders --before -2h --as orders-earlier";
pub(crate) const GROUP_EXAMPLE: &str = "Example:\n  millrace group restore readers --before -2h --dry-run";

#[derive(Debug, Args)]
pub(crate) struct TopicRestoreArgs {
    /// Name of the topic in the point.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    topic: String,
    /// Give the topic another name. Groups then get no offsets.
    #[arg(long = "as", value_name = "NAME")]
    new_name: Option<String>,
    /// Id, name or path of the restore point [default: the newest with the topic].
    #[arg(long, conflicts_with = "before", allow_hyphen_values = true)]
    point: Option<String>,
    /// Take the newest point up to this time, such as -2h or 2026-01-31T14:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = millrace_cli::clock::time, allow_hyphen_values = true)]
    before: Option<i64>,
    /// Delete the topic that has the name now, once the copy is complete.
    #[arg(long)]
    replace: bool,
    /// Accept a point that lacks the newest records of some partitions, or jobs of the replaced topic.
    #[arg(long)]
    accept_loss: bool,
    /// Set a configuration key of the topic.
    #[arg(short = 's', long = "set", visible_short_alias = 'c', visible_alias = "config")]
    #[arg(value_name = "KEY=VALUE", value_parser = key_value)]
    configs: Vec<(String, String)>,
    /// Number of replicas [default: as in the point].
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Check the request and show its result, without a change.
    #[arg(long)]
    dry_run: bool,
    /// How long to wait for the topic. The cluster goes on afterwards.
    #[arg(long, value_name = "SECONDS", default_value_t = 600, value_parser = millrace_cli::values::seconds)]
    wait: u64,
}

#[derive(Debug, Args)]
pub(crate) struct GroupRestoreArgs {
    /// Id of the group.
    #[arg(value_parser = NonEmptyStringValueParser::new())]
    group: String,
    /// Id, name or path of the restore point.
    #[arg(long, conflicts_with = "before", required_unless_present = "before", allow_hyphen_values = true)]
    point: Option<String>,
    /// Take the newest point up to this time, such as -2h or 2026-01-31T14:00:00Z.
    #[arg(long, value_name = "TIME", value_parser = millrace_cli::clock::time, allow_hyphen_values = true)]
    before: Option<i64>,
    /// Topic whose offsets are moved; all by default.
    #[arg(long)]
    topic: Option<String>,
    /// Show the offsets without committing them. This also works while the group has members.
    #[arg(long)]
    dry_run: bool,
}

/// Runs `millrace topic restore`.
pub(crate) fn run_for_topic(connect: &ConnectFlags, args: &TopicRestoreArgs) -> CliResult {
    connected(connect, async |admin| restore_topic(connect, admin, args, plain(&args.configs)?).await)
}

/// Runs `millrace group restore`.
pub(crate) fn run_for_group(connect: &ConnectFlags, args: &GroupRestoreArgs) -> CliResult {
    connected(connect, async |admin| restore_group(connect, admin, args).await)
}

fn connected(connect: &ConnectFlags, work: impl AsyncFnOnce(&Admin) -> Result<(), CliError>) -> CliResult {
    block_on(async {
        let admin = connect.admin().await?;
        let result = work(&admin).await;
        admin.close().await;
        result
    })
}

/// Orders the restore and waits for it. `configs` are those of `args` in Kafka's form.
async fn restore_topic(
    connect: &ConnectFlags,
    admin: &Admin,
    args: &TopicRestoreArgs,
    configs: Vec<(String, String)>,
) -> Result<(), CliError> {
    let order = TopicRestoreOrder {
        new_name: args.new_name.clone(),
        point: args.point.clone(),
        before: args.before.map(millrace_services::time::Time::Milliseconds),
        replace: args.replace,
        accept_loss: args.accept_loss,
        configs: configs.into_iter().collect(),
        replication_factor: args.replication_factor,
        dry_run: args.dry_run,
    };
    let flags = AdminFlags::of(connect).waiting_longer(SEARCH_TIME);
    let path = format!("topics/{}/restore", segment(&args.topic));
    let restore: TopicRestore = flags.send("POST", &path, Some(json!(order))).await?;
    if !args.dry_run {
        await_topic(admin, &restore, pin!(sleep(Duration::from_secs(args.wait)))).await?;
    }
    connect.print(&json!(restore), || {
        let TopicRestore { name, point, taken_at, partitions, groups, changelogs, expired, .. } = &restore;
        let verb = if args.dry_run { "would restore" } else { "restored" };
        let mut lines = vec![format!("{verb} {name} as of {} from point {}", time(*taken_at), point_id(point))];
        lines.extend(
            args.replace.then(|| {
                format!("  in place of any present {name}, whose records after its last restore point are lost")
            }),
        );
        lines.push("  without the transactions that ended later, even if other topics have their records".to_owned());
        let ranges = partitions.iter().enumerate();
        lines.extend(ranges.map(|(number, one)| format!("  partition {number}: offsets {} to {}", one.start, one.end)));
        lines.extend((!groups.is_empty()).then(|| format!("  with the offsets of: {}", groups.join(", "))));
        lines.extend(changelogs.iter().map(|name| format!("  {}", not_rewound(name))));
        lines.extend((*expired > 0).then(|| {
            format!("  retention may delete {expired} of these offsets at once; --config retention.ms=-1 keeps them")
        }));
        lines
    })
}

fn not_rewound(changelog: &str) -> String {
    format!("not rewound {changelog}: restore it from the same point, or Kafka Streams keeps its later state")
}

async fn await_topic(admin: &Admin, restore: &TopicRestore, mut until: Pin<&mut Sleep>) -> Result<(), CliError> {
    let TopicRestore { name, point, epoch, .. } = restore;
    let path = format!("topics/{}/restore?epoch={epoch}", segment(name));
    let failed = |cause: String| Err(CliError::with_code(EXIT_REFUSED, format!("the restore of {name}: {cause}")));
    loop {
        let cause = match through::<RestoreProgress>(admin, "GET", &path).await {
            Ok(RestoreProgress { point: Some(other), .. }) if other != *point => {
                return failed(format!("one from {other} has taken its place"));
            }
            Ok(progress) => match progress.state {
                RestoreState::Done => return Ok(()),
                RestoreState::Failed => return failed(progress.failure.unwrap_or_default()),
                RestoreState::Copying => "its records are being copied".to_owned(),
                RestoreState::Starting => "a partition has no leader".to_owned(),
            },
            Err(error) if error.code == EXIT_UNREACHABLE => error.to_string(),
            Err(error) => return Err(error),
        };
        if is_over(until.as_mut()).await {
            let text = format!("{name} is not restored yet: {cause}\n  The brokers go on, and log any obstacle.");
            return Err(CliError::with_code(EXIT_UNREACHABLE, text));
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn restore_group(connect: &ConnectFlags, admin: &Admin, args: &GroupRestoreArgs) -> Result<(), CliError> {
    let GroupRestoreArgs { group, point, before, topic, dry_run } = args;
    let order = json!({"point": point, "before": before, "topic": topic, "dry_run": dry_run});
    let done: Value = through_with(admin, "POST", &format!("groups/{}/restore", segment(group)), Some(order)).await?;
    connect.print(&done, || {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let verb = if *dry_run { "would restore" } else { "restored" };
        let mut lines = vec![format!("{verb} the offsets of {group} from point {}", point_id(&text(&done["point"])))];
        for row in done["offsets"].as_array().into_iter().flatten() {
            let old = row["old"].as_i64().map_or_else(|| "none".to_owned(), |offset| offset.to_string());
            lines.push(format!("{}-{}: {old} -> {}", text(&row["topic"]), row["partition"], row["offset"]));
        }
        let skipped = done["skipped"].as_array().into_iter().flatten();
        lines.extend(skipped.map(|name| format!("skipped {}: the topic of the point was deleted", text(name))));
        let unchecked = done["unchecked"].as_array().into_iter().flatten();
        let risk = "if its log has lost records since the point, these offsets may skip newer ones";
        lines.extend(unchecked.map(|name| format!("not checked {}: {risk}", text(name))));
        let changelogs = done["changelogs"].as_array().into_iter().flatten();
        lines.extend(changelogs.map(|name| not_rewound(&text(name))));
        lines.extend(done["blocked_by"].as_str().map(str::to_owned));
        lines
    })
}
