//! The effective configuration of topics and brokers.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use millrace_client::core::raw::Target;
use millrace_host::Brokers;
use millrace_host::admin::{Resource, describe_configs};
use millrace_metadata::config::{
    DEAD_LETTER_USER, LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS, LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS, LOG_RETENTION_BYTES,
    MESSAGE_TIMESTAMP_AFTER_MAX_MS, MESSAGE_TIMESTAMP_BEFORE_MAX_MS, RETENTION_BYTES, SHARE_TOPICS, derived,
};
use millrace_types::acl::Operation;

use super::request::{ITEMS_PER_REQUEST, ask, check};
use super::topics::Cluster;
use crate::error::{Error, Result};

const API: &str = "DescribeConfigs";
/// The source of a value that is set on the topic.
const TOPIC_CONFIG: i8 = 1;
/// The source of a value that is set on the group.
const GROUP_CONFIG: i8 = 8;
/// The source of a value that is set neither on the topic nor on the broker.
const DEFAULT_CONFIG: i8 = 5;

/// The configuration of a topic or a broker.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// The effective values. Kafka hides secrets, and the values of keys that only a plugin knows.
    pub values: BTreeMap<String, String>,
    /// The keys that an operator has set, on the topic or on the broker.
    pub set: BTreeSet<String>,
    /// The keys that are set on the topic itself.
    pub own: BTreeSet<String>,
}

/// Reads the configuration of each of `topics`, in their order, with one request.
pub async fn configs(brokers: &dyn Brokers, cluster: &Cluster, topics: &[&str]) -> Result<Vec<Result<Config>>> {
    let mut rows = describe(brokers, cluster, Resource::Topic, topics).await?;
    Ok(topics.iter().map(|name| read(name, rows.remove(*name))).collect())
}

/// Reads the configuration of one of the brokers.
pub async fn broker_config(brokers: &dyn Brokers, cluster: &Cluster) -> Result<Config> {
    let name = cluster.brokers.first().map(i32::to_string).unwrap_or_default();
    read(&name, describe(brokers, cluster, Resource::Broker, &[&name]).await?.remove(&name))
}

/// Reads the values that are set on each of `groups`, in their order.
pub(crate) async fn group_configs(brokers: &dyn Brokers, cluster: &Cluster, groups: &[&str]) -> Vec<Result<Config>> {
    let mut all = Vec::new();
    for ids in groups.chunks(ITEMS_PER_REQUEST) {
        match describe(brokers, cluster, Resource::Group, ids).await {
            Ok(mut rows) => {
                for row in rows.values_mut() {
                    // The brokers set the user of the dead letters and the topics, and describe them as defaults.
                    row.configs.retain(|key| {
                        let has_value = key.value.as_deref().is_some_and(|value| !value.is_empty());
                        key.config_source == GROUP_CONFIG
                            || ([DEAD_LETTER_USER.name, SHARE_TOPICS.name].contains(&key.name.as_str()) && has_value)
                    });
                }
                all.extend(ids.iter().map(|id| read(id, rows.remove(*id)).map(mark_topics)));
            }
            Err(error) => {
                all.resize(groups.len(), Err(error));
                break;
            }
        }
    }
    all
}

async fn describe(
    brokers: &dyn Brokers,
    cluster: &Cluster,
    kind: Resource,
    names: &[&str],
) -> Result<BTreeMap<String, DescribeConfigsResult>> {
    // Brokers can have different defaults, so the values would alternate if any broker answered.
    let first = cluster.brokers.first().copied().map_or(Target::Any, Target::Broker);
    let response = ask!(brokers, first, DescribeConfigs, describe_configs(kind, names))?;
    Ok(response.results.into_iter().map(|row| (row.resource_name.to_string(), row)).collect())
}

/// Keeps the topics of a queue derived, if they are so at the source.
fn mark_topics(mut config: Config) -> Config {
    if !config.set.contains(SHARE_TOPICS.name) {
        derived::mark(&mut config.values, [SHARE_TOPICS.name.to_owned()].into());
    }
    config
}

fn read(name: &str, row: Option<DescribeConfigsResult>) -> Result<Config> {
    let row = row.ok_or_else(|| Error::malformed(API, "a resource is missing"))?;
    check(API, row.error_code, Operation::DescribeConfigs, name)?;
    let set = row.configs.iter().filter(|key| key.config_source != DEFAULT_CONFIG).map(|key| key.name.to_string());
    let values = row.configs.iter().filter_map(|key| Some((key.name.to_string(), key.value.as_ref()?.to_string())));
    let own = row.configs.iter().filter(|key| key.config_source == TOPIC_CONFIG).map(|key| key.name.to_string());
    let mut config = Config { values: values.collect(), set: set.collect(), own: own.collect() };
    config.modernize();
    Ok(config)
}

impl Config {
    /// Whether the cluster lists `key` without its value.
    #[must_use]
    pub fn hides(&self, key: &str) -> bool {
        self.set.contains(key) && !self.values.contains_key(key)
    }

    /// Whether the topic is written in format 0 or 1.
    #[must_use]
    pub fn has_old_format(&self) -> bool {
        let version = self.values.get("message.format.version");
        version.is_some_and(|version| ["0.8", "0.9", "0.10"].iter().any(|old| version.starts_with(old)))
    }

    /// The value of a numeric key.
    #[must_use]
    pub fn number(&self, key: &str) -> Option<i64> {
        self.values.get(key)?.trim().parse().ok()
    }

    /// Writes the values of older versions as today's, where that keeps their meaning.
    fn modernize(&mut self) {
        let of_topic =
            [MESSAGE_TIMESTAMP_AFTER_MAX_MS, MESSAGE_TIMESTAMP_BEFORE_MAX_MS, RETENTION_BYTES].map(|key| key.name);
        let of_broker = [LOG_MESSAGE_TIMESTAMP_AFTER_MAX_MS, LOG_MESSAGE_TIMESTAMP_BEFORE_MAX_MS, LOG_RETENTION_BYTES]
            .map(|key| key.name);
        for (prefix, [after, before, size]) in [("", of_topic), ("log.", of_broker)] {
            // Before Kafka 3.6 one key limited timestamps in both directions. Until 4.0 it is the default of the two.
            let old = format!("{prefix}message.timestamp.difference.max.ms");
            if let Some(limit) = self.values.remove(&old) {
                for new in [after, before] {
                    if self.number(new).is_none_or(|value| value == i64::MAX) {
                        self.values.insert(new.to_owned(), limit.clone());
                    }
                }
            }
            if self.number(size).is_some_and(|bytes| bytes < 0) {
                self.values.insert(size.to_owned(), "-1".to_owned());
            }
        }
    }
}
