//! `millrace group`: list, describe and delete consumer groups, and reset their offsets.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use millrace_client::{Admin, OffsetAndMetadata, OffsetSpec, TopicPartition};
use millrace_services::groups::{DeletedOffsets, LogOffsets, Target, mistaken_time, obstacle};
use millrace_services::streams::UNKNOWN_TOPOLOGY;
use serde_json::{Value, json};

use super::CliResult;
use super::admin::{through, through_with};
use super::connect::{ConnectFlags, block_on, partitions_of, settle, table};
use super::error::CliError;
use super::exit_code::EXIT_REFUSED;
use super::group_describe::describe;
use super::group_idle::{IdleFlags, delete_idle};
use super::group_streams;
use super::http::segment;
use super::lag::{self, behind, records};
use super::missing::{Kind, explain};

/// Flags of `millrace group`.
#[derive(Debug, Args)]
pub struct GroupArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    #[command(subcommand)]
    command: GroupCommand,
}

#[derive(Debug, Subcommand)]
enum GroupCommand {
    /// List the groups, with their lag of at most ten seconds ago.
    #[command(after_help = "Example:\n  millrace group list --json")]
    List,
    /// Show members, committed offsets and lag of groups.
    #[command(after_help = "Examples:\n  millrace group describe readers\n  millrace group describe --all")]
    Describe {
        /// Ids of the groups.
        #[arg(required_unless_present = "all")]
        groups: Vec<String>,
        /// All groups.
        #[arg(long, conflicts_with = "groups")]
        all: bool,
    },
    /// Delete groups that have no members.
    #[command(after_help = "Examples:\n  millrace group delete readers\n  \
                            millrace group delete --idle 1d --prefix test- --yes")]
    Delete {
        /// Ids of the groups.
        #[arg(required_unless_present = "idle", conflicts_with_all = ["idle", "prefix", "yes", "dry_run"])]
        groups: Vec<String>,
        #[command(flatten)]
        unused: IdleFlags,
    },
    /// Delete the offsets of a group in a topic that it no longer reads.
    #[command(after_help = "Example:\n  millrace group delete-offsets readers --topic orders")]
    DeleteOffsets {
        /// Id of the group.
        group: String,
        /// Name of the topic.
        #[arg(long)]
        topic: String,
    },
    /// Move the committed offsets of a group that has no members.
    #[command(after_help = "Examples:\n  millrace group reset-offsets readers --to-earliest --dry-run\n  \
                            millrace group reset-offsets readers --topic orders --to-timestamp -2h\n  \
                            millrace group reset-offsets readers --to-timestamp 2026-01-31T14:00:00+01:00")]
    #[command(alias = "reset")]
    ResetOffsets(ResetArgs),
}

#[derive(Debug, Args)]
struct ResetArgs {
    /// Id of the group.
    group: String,
    /// Topic whose offsets are moved; by default, all topics with committed offsets.
    #[arg(long)]
    topic: Option<String>,
    /// Partitions of the topic; all by default.
    #[arg(long, requires = "topic")]
    partition: Vec<i32>,
    #[command(flatten)]
    to: ResetTo,
    /// Show the new offsets without committing them. This also works while the group has members.
    #[arg(long)]
    dry_run: bool,
    /// Create the group as a share group if it does not exist.
    #[arg(long)]
    share: bool,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct ResetTo {
    /// To the log start offsets.
    #[arg(long)]
    to_earliest: bool,
    /// To the log end offsets.
    #[arg(long)]
    to_latest: bool,
    /// To this offset.
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// To the first records of this time or later: a date such as 2026-01-31 or 2026-01-31T14:00:00+01:00 (UTC without
    /// a zone), a time ago such as -2h or -1d12h, or seconds or milliseconds since 1970.
    #[arg(
        long,
        visible_alias = "to-datetime",
        value_name = "TIME",
        value_parser = crate::clock::time,
        allow_hyphen_values = true
    )]
    to_timestamp: Option<i64>,
    /// Forwards by this number of records, or backwards if it is negative.
    #[arg(long, value_name = "RECORDS", allow_negative_numbers = true)]
    shift_by: Option<i64>,
}

impl ResetTo {
    fn target(&self) -> Target {
        let given = self.to_offset.map(Target::Offset).or_else(|| self.shift_by.map(Target::Shift));
        let end = if self.to_earliest { Target::Earliest } else { Target::Latest };
        given.or_else(|| self.to_timestamp.map(Target::Time)).unwrap_or(end)
    }
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached.
pub(super) fn run(args: &GroupArgs) -> CliResult {
    block_on(async {
        let admin = args.connect.admin().await?;
        let result = dispatch(&args.connect, &admin, &args.command).await;
        admin.close().await;
        result
    })
}

async fn dispatch(connect: &ConnectFlags, admin: &Admin, command: &GroupCommand) -> Result<(), CliError> {
    match command {
        GroupCommand::List => list(connect, admin).await,
        // `all` can be ignored: with --all, `groups` is empty, which `describe` takes to mean all groups.
        GroupCommand::Describe { groups, all: _ } => describe(connect, admin, groups).await,
        GroupCommand::Delete { groups, unused } if groups.is_empty() => delete_idle(connect, admin, unused).await,
        GroupCommand::Delete { groups, .. } => {
            let names: Vec<&str> = groups.iter().map(String::as_str).collect();
            let outcomes = admin.delete_groups(&names).await?;
            settle(connect, "deleted", explain(admin, Kind::Group, outcomes).await)
        }
        GroupCommand::DeleteOffsets { group, topic } => {
            let path = format!("groups/{}/offsets?topic={}", segment(group), segment(topic));
            let deleted: DeletedOffsets = through(admin, "DELETE", &path).await?;
            connect.print(&json!(deleted), || {
                format!("deleted {} offset(s) of {group} in {topic}", deleted.partitions.len())
            })
        }
        GroupCommand::ResetOffsets(args) => reset(connect, admin, args).await,
    }
}

async fn list(connect: &ConnectFlags, admin: &Admin) -> Result<(), CliError> {
    let groups = admin.list_groups().await?;
    let sampled = lag::measured(admin, "groups", connect.timeout()).await;
    let sampled = sampled["groups"].as_array().into_iter().flatten();
    let sampled: BTreeMap<&str, &Value> = sampled.filter_map(|row| Some((row["id"].as_str()?, row))).collect();
    let mut rows = vec![["GROUP", "STATE", "TYPE", "LAG", "BEHIND"].map(str::to_owned).to_vec()];
    for group in groups {
        let row = sampled.get(group.group.as_str()).copied().unwrap_or(&Value::Null);
        let lag = row["lag"].as_i64();
        let at_most = row["lag_at_most"] == true;
        let seconds = row["lag_seconds"].as_f64();
        let at_least = row["lag_at_least"] == true;
        let seconds_at_least = row["lag_seconds_at_least"] == true;
        if connect.json {
            let document = json!({
                "group": group.group,
                "protocol_type": group.protocol_type,
                "state": group.state,
                "lag": lag,
                "lag_at_most": at_most,
                "lag_at_least": at_least,
                "lag_seconds": seconds,
                "lag_seconds_at_least": seconds_at_least,
            });
            connect.print(&document, String::new)?;
        }
        let lag = records(lag, at_most, at_least);
        let seconds = behind(seconds, at_most, seconds_at_least);
        rows.push(vec![group.group, group.state, group.protocol_type, lag, seconds]);
    }
    if connect.json {
        return Ok(());
    }
    connect.print(&json!(null), || table(&rows))
}

async fn reset(connect: &ConnectFlags, admin: &Admin, args: &ResetArgs) -> Result<(), CliError> {
    let described = admin.describe_groups(&[&args.group]).await?.pop().map(|(_, group)| group);
    let mut described = described.transpose().map_err(|error| CliError::about(&args.group, &error))?;
    let streams = match &mut described {
        Some(group) => group_streams::complete(admin, group).await,
        None => Ok(None),
    };
    if let Some(text) =
        described.as_ref().and_then(|group| obstacle(&format!("group {}", args.group), group.members.len()))
    {
        if !args.dry_run {
            return Err(CliError::with_code(EXIT_REFUSED, text));
        }
        super::complain(&text);
    }
    let path = format!("groups/{}", segment(&args.group));
    let is_share = described.is_some_and(|group| group.protocol_type == "share");
    let committed = if is_share { starts(admin, &path).await? } else { admin.group_offsets(&args.group).await? };
    let partitions = match &args.topic {
        Some(topic) => partitions_of(admin, topic, &args.partition).await?,
        // Only this case needs the right to the whole topology. The coordinator refuses a group with members anyway.
        None => {
            let what = format!("{UNKNOWN_TOPOLOGY} (--topic resets one topic)");
            let streams = streams.map_err(|error| CliError::about(&what, &error))?;
            let left_out = streams.map(|details| details.repartition_topics).unwrap_or_default();
            committed.keys().filter(|at| !left_out.contains(&*at.topic)).cloned().collect()
        }
    };
    if partitions.is_empty() {
        let hint = "name the topic with --topic";
        return Err(CliError::missing(format!("group {} has no committed offsets; {hint}", args.group)));
    }
    let target = args.to.target();
    let logs = LogOffsets::look_up(target, async |spec: OffsetSpec| find(admin, &partitions, spec).await).await?;
    let old = |partition: &TopicPartition| committed.get(partition).map(|committed| committed.offset);
    let targets: BTreeMap<TopicPartition, i64> =
        partitions.iter().filter_map(|at| Some((at.clone(), logs.resolve(at, target, old(at))?.0))).collect();
    // The route refuses this. Scripts of earlier releases may reach the end with any large offset.
    if let Some(number) = mistaken_time(target, targets.values().copied()) {
        super::complain(&format!(
            "the offset {number} is outside the logs, and looks like a time; a time needs --to-timestamp"
        ));
    }
    for (partition, offset) in &targets {
        let before = old(partition);
        let document = json!({
            "topic": &*partition.topic,
            "partition": partition.partition,
            "before": before,
            "after": offset,
            "dry_run": args.dry_run,
        });
        let before = before.map_or_else(|| "none".to_owned(), |offset| offset.to_string());
        connect.print(&document, || format!("{partition}: {before} -> {offset}"))?;
    }
    if args.dry_run {
        return Ok(());
    }
    if is_share || args.share {
        let row = |(at, offset): (TopicPartition, i64)| json!({"topic": &*at.topic, "partition": at.partition, "offset": offset});
        let body = json!({"offsets": Vec::from_iter(targets.into_iter().map(row)), "share": true});
        return through_with::<Value>(admin, "PATCH", &format!("{path}/offsets"), Some(body)).await.map(drop);
    }
    let offsets = targets.into_iter().map(|(partition, offset)| (partition, OffsetAndMetadata::from(offset))).collect();
    for (partition, outcome) in admin.alter_group_offsets(&args.group, &offsets).await? {
        outcome.map_err(|error| CliError::about(&partition.to_string(), &error))?;
    }
    Ok(())
}

/// Returns the start offsets of the share group at `path`, which the client crate cannot read.
async fn starts(admin: &Admin, path: &str) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>, CliError> {
    let group: Value = through(admin, "GET", path).await?;
    let start = |row: &Value| {
        let partition = TopicPartition::new(row["topic"].as_str()?, row["partition"].as_i64()?.try_into().ok()?);
        Some((partition, row["offset"].as_i64().filter(|offset| *offset >= 0)?.into()))
    };
    Ok(group["offsets"].as_array().into_iter().flatten().filter_map(start).collect())
}

async fn find(
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<BTreeMap<TopicPartition, i64>, CliError> {
    let specs = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    let found = admin.offsets(&specs).await?.into_iter();
    found
        .map(|(partition, found)| match found {
            Ok(found) => Ok((partition, found.offset)),
            Err(error) => Err(CliError::about(&partition.to_string(), &error)),
        })
        .collect()
}
