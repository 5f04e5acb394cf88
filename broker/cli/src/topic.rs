//! `millrace topic`: create, list, describe, alter and delete topics.

use clap::{Args, Subcommand};
use millrace_client::admin::{ConfigChange, NewTopic, TopicDescription};
use millrace_client::{Admin, ClientError};
use millrace_metadata::config::topic_key;
use millrace_types::ErrorCode;
use serde_json::json;

use super::app::Apps;
use super::connect::{ConnectFlags, block_on, key_value, settle, table};
use super::error::CliError;
use super::exit_code::EXIT_REFUSED;
use super::missing::{Kind, explain};
use super::topic_describe::{describe, topic_json};
use super::{CliResult, undo};

/// Flags of `millrace topic`.
#[derive(Debug, Args)]
pub struct TopicArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    #[command(subcommand)]
    command: TopicCommand,
}

#[derive(Debug, Subcommand)]
enum TopicCommand {
    /// Create topics.
    #[command(after_help = "Example:\n  millrace topic create orders --partitions 4 --set retention.ms=3600000")]
    Create {
        /// Names of the topics.
        #[arg(required = true)]
        topics: Vec<String>,
        /// Number of partitions [default: the broker's num.partitions].
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
        /// Number of replicas [default: the broker's default.replication.factor].
        #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
        replication_factor: Option<i16>,
        /// Set a configuration key of the topic.
        #[arg(short = 's', long = "set", visible_short_alias = 'c', visible_alias = "config")]
        #[arg(value_name = "KEY=VALUE", value_parser = key_value)]
        configs: Vec<(String, String)>,
        /// Accept topics that already exist.
        #[arg(long)]
        if_not_exists: bool,
        /// Check the request without creating a topic.
        #[arg(long, visible_alias = "validate-only")]
        dry_run: bool,
    },
    /// List the topics.
    #[command(after_help = "Example:\n  millrace topic list --json")]
    List {
        /// Include internal topics.
        #[arg(long)]
        internal: bool,
    },
    /// Show partitions, offsets and configuration of topics.
    #[command(after_help = "Examples:\n  millrace topic describe orders payments\n  millrace topic describe --all")]
    Describe {
        /// Names of the topics.
        #[arg(required_unless_present = "all")]
        topics: Vec<String>,
        /// All topics except internal ones.
        #[arg(long, conflicts_with = "topics")]
        all: bool,
    },
    /// Change configuration or number of partitions of a topic.
    #[command(
        after_help = "Examples:\n  millrace topic alter orders --set retention.ms=3600000 --delete flush.messages\n  \
                            millrace topic alter orders --partitions 8"
    )]
    Alter {
        /// Name of the topic.
        topic: String,
        /// Set a configuration key.
        #[arg(
            short,
            long,
            visible_short_alias = 'c',
            visible_alias = "config",
            value_name = "KEY=VALUE",
            value_parser = key_value
        )]
        set: Vec<(String, String)>,
        /// Reset a configuration key to its default.
        #[arg(short, long, visible_alias = "delete-config", value_name = "KEY")]
        delete: Vec<String>,
        /// New number of partitions, larger than the current one.
        #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
        partitions: Option<i32>,
    },
    /// Show the bytes of each topic on the brokers' disks, the largest first.
    #[command(after_help = "Example:\n  millrace topic sizes --json")]
    Sizes,
    /// Delete the oldest records of a topic. Only an earlier restore point brings them back.
    #[command(after_help = "Examples:\n  millrace topic delete-records orders --before -2h\n  \
                            millrace topic delete-records orders --partition 3 --before 1000")]
    DeleteRecords {
        /// Name of the topic.
        topic: String,
        /// `end`, an offset, or a time such as -2h or 2026-01-31.
        #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
        before: String,
        /// The partition; all by default.
        #[arg(long, value_parser = clap::value_parser!(i32).range(0..))]
        partition: Option<i32>,
    },
    /// Delete topics with all their records, and say whether that can be undone.
    #[command(after_help = "Example:\n  millrace topic delete orders payments")]
    Delete {
        /// Names of the topics.
        #[arg(required = true)]
        topics: Vec<String>,
    },
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached.
pub(super) fn run(args: &TopicArgs, apps: Apps) -> CliResult {
    block_on(async {
        let admin = args.connect.admin().await?;
        let result = dispatch(&args.connect, &admin, &args.command, apps).await;
        admin.close().await;
        result
    })
}

async fn dispatch(connect: &ConnectFlags, admin: &Admin, command: &TopicCommand, apps: Apps) -> Result<(), CliError> {
    match command {
        TopicCommand::Create { topics, partitions, replication_factor, configs, if_not_exists, dry_run } => {
            let plain = plain(configs)?;
            let topic = |name: &String| {
                let mut topic = NewTopic::new(name, partitions.unwrap_or(-1));
                topic.replication_factor = replication_factor.unwrap_or(-1);
                topic.configs = plain.iter().cloned().collect();
                topic
            };
            let topics: Vec<NewTopic> = topics.iter().map(topic).collect();
            let mut outcomes = admin.create_topics(&topics, *dry_run).await?;
            if *if_not_exists {
                let exists = |error: &ClientError| error.code() == Some(ErrorCode::TopicAlreadyExists);
                outcomes.retain(|(_, outcome)| !outcome.as_ref().is_err_and(exists));
            }
            if !*dry_run && matches!(replication_factor, None | Some(-1 | 2)) {
                let created: Vec<&str> =
                    outcomes.iter().filter(|one| one.1.is_ok()).map(|one| one.0.as_str()).collect();
                warn_of_pairs(admin, &created).await;
            }
            settle(connect, if *dry_run { "valid" } else { "created" }, explain(admin, Kind::Topic, outcomes).await)
        }
        TopicCommand::List { internal } => list(connect, admin, *internal).await,
        // `all` can be ignored: with --all, `topics` is empty, which `describe` takes to mean all topics.
        TopicCommand::Describe { topics, all: _ } => describe(connect, admin, topics, apps).await,
        TopicCommand::Alter { topic, set, delete, partitions } => {
            alter(connect, admin, topic, set, delete, *partitions).await
        }
        TopicCommand::Sizes => super::topic_space::sizes(connect, admin).await,
        TopicCommand::DeleteRecords { topic, before, partition } => {
            super::topic_space::delete_records(connect, admin, topic, before, *partition).await
        }
        TopicCommand::Delete { topics } => undo::delete_topics(connect, admin, topics).await,
    }
}

/// Warns of new topics whose two replicas have no witness. The topics exist, so a failed question is no error.
async fn warn_of_pairs(admin: &Admin, created: &[&str]) {
    for (name, topic) in admin.describe_topics(created).await.unwrap_or_default() {
        if !topic.is_ok_and(|topic| topic.partitions.iter().any(|one| one.replicas.len() == 2)) {
            continue;
        }
        let path = format!("topics/{name}/partitions");
        let partitions = super::admin::through::<Vec<serde_json::Value>>(admin, "GET", &path).await;
        if partitions.is_ok_and(|all| all.iter().any(|one| one["witness"].is_null())) {
            super::complain(&format!(
                "warning: {name} has two replicas and no witness, so it stops when either of their brokers does. \
                 `millrace cluster status` names the remedy."
            ));
        }
    }
}

async fn list(connect: &ConnectFlags, admin: &Admin, internal: bool) -> Result<(), CliError> {
    let topics: Vec<TopicDescription> =
        admin.list_topics().await?.into_iter().filter(|topic| internal || !topic.internal).collect();
    if connect.json {
        return topics.iter().try_for_each(|topic| connect.print(&topic_json(topic), String::new));
    }
    let mut rows = vec![vec!["TOPIC".to_owned(), "PARTITIONS".to_owned(), "REPLICAS".to_owned()]];
    rows.extend(topics.iter().map(|topic| {
        let replicas = topic.partitions.first().map_or(0, |partition| partition.replicas.len());
        vec![topic.name.clone(), topic.partitions.len().to_string(), replicas.to_string()]
    }));
    connect.print(&json!(null), || table(&rows))
}

async fn alter(
    connect: &ConnectFlags,
    admin: &Admin,
    topic: &str,
    set: &[(String, String)],
    delete: &[String],
    partitions: Option<i32>,
) -> Result<(), CliError> {
    if set.is_empty() && delete.is_empty() && partitions.is_none() {
        return Err(CliError::new("nothing to alter; use --set, --delete or --partitions"));
    }
    let mut changes: Vec<ConfigChange> =
        plain(set)?.into_iter().map(|(key, value)| ConfigChange::Set(key, value)).collect();
    changes.extend(delete.iter().map(|key| ConfigChange::Delete(key.clone())));
    if !changes.is_empty() {
        undo::configure_topic(connect, admin, topic, changes).await?;
    }
    if let Some(count) = partitions {
        let outcomes = admin.create_partitions(&[(topic, count)], false).await?;
        settle(connect, "extended", explain(admin, Kind::Topic, outcomes).await)?;
    }
    Ok(())
}

/// Splits one argument into key-value pairs. As in Kafka's tools, an argument may hold several settings, such as
/// `retention.ms=7d,segment.bytes=1GiB`. A comma separates settings only if it is followed by a known key and `=`.
fn split_settings(key: &str, value: &str) -> Vec<(String, String)> {
    let mut pairs = vec![(key.to_owned(), String::new())];
    for (number, part) in value.split(',').enumerate() {
        match part.split_once('=').filter(|(key, _)| number > 0 && topic_key(key.trim()).is_some()) {
            Some((key, value)) => pairs.push((key.to_owned(), value.to_owned())),
            None => {
                let comma = if number == 0 { "" } else { "," };
                pairs.last_mut().into_iter().for_each(|(_, value)| value.extend([comma, part]));
            }
        }
    }
    pairs
}

/// Converts values with units to Kafka's form, such as `retention.ms=7d` to milliseconds. Unknown keys are passed on
/// unchanged, for the cluster to check.
pub fn plain(configs: &[(String, String)]) -> Result<Vec<(String, String)>, CliError> {
    let one = |(key, value): &(String, String)| match topic_key(key.trim()) {
        None => Ok((key.clone(), value.clone())),
        Some(known) => match known.plain(value) {
            Ok(value) => Ok((known.name.to_owned(), value)),
            Err(error) => Err(CliError::with_code(EXIT_REFUSED, error.to_string())),
        },
    };
    configs.iter().flat_map(|(key, value)| split_settings(key, value)).map(|pair| one(&pair)).collect()
}

#[cfg(test)]
mod tests {
    use super::split_settings;

    #[test]
    fn an_argument_may_contain_several_settings() {
        for (value, expected) in [
            ("7d", vec![("retention.ms", "7d")]),
            ("7d,segment.bytes=1GiB", vec![("retention.ms", "7d"), ("segment.bytes", "1GiB")]),
            (
                "compact,delete, max.message.bytes=9",
                vec![("retention.ms", "compact,delete"), (" max.message.bytes", "9")],
            ),
            ("a,b=c", vec![("retention.ms", "a,b=c")]),
        ] {
            let pairs: Vec<(String, String)> =
                expected.into_iter().map(|(a, b)| (a.to_owned(), b.to_owned())).collect();
            assert_eq!(split_settings("retention.ms", value), pairs, "{value}");
        }
    }
}
