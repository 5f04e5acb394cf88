//! `millrace topic describe`: shows partitions, offsets and configuration. Requests are batched across topics.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::{ConfigEntry, Resource, TopicDescription};
use millrace_client::{Admin, OffsetSpec, TopicPartition};
use serde_json::json;

use super::app::Apps;
use super::connect::{ConnectFlags, Failures, table};
use super::error::CliError;
use super::missing::{Kind, explain};
use super::{offsets, topic_tiers};

/// The maximum number of topics per DescribeConfigs request. This keeps the response to a few megabytes.
const TOPICS_PER_REQUEST: usize = 1000;

/// Prints the topics in `names`, or all non-internal topics if `names` is empty.
pub(super) async fn describe(
    connect: &ConnectFlags,
    admin: &Admin,
    names: &[String],
    apps: Apps,
) -> Result<(), CliError> {
    let mut failures = Failures::default();
    let mut topics = Vec::new();
    if names.is_empty() {
        topics.extend(admin.list_topics().await?.into_iter().filter(|topic| !topic.internal));
    } else {
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let described = admin.describe_topics(&names.into_iter().collect::<Vec<_>>()).await?;
        for (_, described) in explain(admin, Kind::Topic, described).await {
            topics.extend(failures.keep(described));
        }
    }
    let mut configs = configs(admin, &topics).await?;
    let led = offsets::led(&topics);
    let ends = offsets::find(connect, admin, &led, OffsetSpec::Latest).await?;
    // Look up start offsets only for the partitions whose end offset was found. The others have just failed, and the
    // command would wait for them a second time.
    let answered: Vec<TopicPartition> = ends.offsets.keys().cloned().collect();
    let starts = offsets::find(connect, admin, &answered, OffsetSpec::Earliest).await?;
    let mut additions = Vec::new();
    for app in apps {
        additions.extend(failures.keep(app.describe_topics(admin, &topics).await));
    }
    for topic in &topics {
        // The topic may have been deleted since its metadata was fetched.
        let Some(configs) = failures.keep(configs.remove(&topic.name).unwrap_or(Ok(Vec::new()))) else { continue };
        let partition = |number: i32| TopicPartition::new(topic.name.as_str(), number);
        let mut document = topic_json(topic);
        document["configs"] = configs.iter().map(config_json).collect();
        let offsets = topic.partitions.iter().map(|p| {
            let key = partition(p.partition);
            json!({"partition": p.partition, "start": starts.offsets.get(&key), "end": ends.offsets.get(&key)})
        });
        document["offsets"] = offsets.collect();
        let tiers = failures.keep(topic_tiers::fetch(admin, &topic.name, &configs).await).unwrap_or_default();
        if !tiers.is_empty() {
            document["tiers"] = json!(tiers);
        }
        let notes: Vec<_> = additions.iter().filter_map(|of_app| of_app.get(&topic.name)).collect();
        for note in &notes {
            document[note.field] = note.value.clone();
        }
        connect.print(&document, || {
            let notes = notes.iter().map(|note| note.line.clone()).collect();
            [text(topic, &configs, &starts.offsets, &ends.offsets), notes, topic_tiers::text(&tiers)].concat()
        })?;
    }
    failures.keep(ends.failed.or(starts.failed).map_or(Ok(()), Err));
    failures.end()
}

/// The configuration of each topic.
async fn configs(
    admin: &Admin,
    topics: &[TopicDescription],
) -> Result<BTreeMap<String, Result<Vec<ConfigEntry>, CliError>>, CliError> {
    let mut configs = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resources: Vec<Resource> = topics.iter().map(|topic| Resource::Topic(topic.name.clone())).collect();
        let described = admin.describe_configs(&resources).await?;
        configs.extend(topics.iter().zip(described).map(|(topic, (_, configs))| {
            (topic.name.clone(), configs.map_err(|error| CliError::about(&topic.name, &error)))
        }));
    }
    Ok(configs)
}

fn text(
    topic: &TopicDescription,
    configs: &[ConfigEntry],
    starts: &BTreeMap<TopicPartition, i64>,
    ends: &BTreeMap<TopicPartition, i64>,
) -> Vec<String> {
    let offset = |offsets: &BTreeMap<TopicPartition, i64>, partition: i32| {
        let found = offsets.get(&TopicPartition::new(topic.name.as_str(), partition));
        found.map_or_else(|| "-".to_owned(), ToString::to_string)
    };
    let heads = ["PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN-SYNC", "START", "END"];
    let mut rows = vec![heads.iter().map(ToString::to_string).collect()];
    rows.extend(topic.partitions.iter().map(|p| {
        vec![
            p.partition.to_string(),
            p.leader.to_string(),
            p.leader_epoch.to_string(),
            numbers(&p.replicas),
            numbers(&p.in_sync),
            offset(starts, p.partition),
            offset(ends, p.partition),
        ]
    }));
    let set = section("configuration set for this topic or the cluster:", configs.iter().filter(|one| !one.is_default));
    let is_unusual = |one: &&ConfigEntry| {
        one.is_default
            && millrace_metadata::config::topic_key(&one.name).is_some_and(|key| key.default_text() != one.value)
    };
    let derived = section("derived, or from the brokers' files:", configs.iter().filter(is_unusual));
    let id = topic.id.as_deref().unwrap_or("-");
    [vec![format!("topic {}  id {id}", topic.name)], table(&rows), set, derived].concat()
}

/// The lines of `configs` under their `title`, if there are any.
fn section<'a>(title: &str, configs: impl Iterator<Item = &'a ConfigEntry>) -> Vec<String> {
    let mut lines: Vec<String> =
        configs.map(|config| format!("  {}={}", config.name, config.value.as_deref().unwrap_or(""))).collect();
    if !lines.is_empty() {
        lines.insert(0, title.to_owned());
    }
    lines
}

fn numbers(ids: &[i32]) -> String {
    ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

/// A topic and its partitions as JSON.
pub(super) fn topic_json(topic: &TopicDescription) -> serde_json::Value {
    let partition = |p: &millrace_client::PartitionDescription| {
        json!({
            "partition": p.partition,
            "leader": p.leader,
            "leader_epoch": p.leader_epoch,
            "replicas": p.replicas,
            "in_sync": p.in_sync,
        })
    };
    let partitions: Vec<serde_json::Value> = topic.partitions.iter().map(partition).collect();
    json!({"topic": topic.name, "id": topic.id, "internal": topic.internal, "partitions": partitions})
}

fn config_json(config: &ConfigEntry) -> serde_json::Value {
    json!({"name": config.name, "value": config.value, "default": config.is_default, "read_only": config.read_only})
}
