//! Settings of topics and brokers.

use std::collections::BTreeMap;

use kafka_protocol::protocol::StrBytes;
use millrace_host::admin::{Resource, alter_configs, describe_configs};
use millrace_metadata::config::{broker_key, group_key, topic_key};
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use millrace_types::{BrokerId, ErrorCode};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::{Reply, ServiceError};

/// One setting.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigValue {
    /// The key.
    pub key: String,
    /// The value in effect; `null` for a secret or a null.
    pub value: Option<String>,
    /// Where the value comes from: `topic`, `group`, `broker`, `cluster`, `static` or `default`.
    pub source: String,
    /// Whether it can only be changed by a restart.
    pub read_only: bool,
}

/// Returns every setting of a topic, or none if the caller may not read them.
pub async fn of_topic(caller: &Caller, name: &str) -> Result<Vec<ConfigValue>, ServiceError> {
    if !caller.may(Operation::DescribeConfigs, ResourceType::Topic, name) {
        return Ok(Vec::new());
    }
    describe(caller, caller.me(), Resource::Topic, name).await
}

/// Returns every setting of this broker, or none if the caller may not read them.
pub(super) async fn of_this_broker(caller: &Caller) -> Result<Vec<ConfigValue>, ServiceError> {
    if !caller.may(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER) {
        return Ok(Vec::new());
    }
    describe(caller, caller.me(), Resource::Broker, &caller.me().to_string()).await
}

/// A change of the settings of the cluster, or of one broker.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterChange {
    /// The broker; by default all.
    pub broker: Option<i32>,
    /// The settings by key: a value sets the key, and `null` returns it to the value of the configuration.
    #[serde(default, deserialize_with = "crate::input::changes")]
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    pub configs: BTreeMap<String, Option<String>>,
    /// Log levels by logger, until `broker` stops. `root` stands for all loggers.
    #[serde(default, deserialize_with = "crate::input::map")]
    pub log_levels: BTreeMap<String, String>,
}

fn registered(caller: &Caller, broker: Option<i32>) -> Result<BrokerId, ServiceError> {
    let id = broker.map_or_else(|| caller.me(), BrokerId);
    let missing = || ServiceError::missing(ErrorCode::BrokerIdNotRegistered, format!("there is no broker {id}"));
    caller.node.directory.image().broker(id).map(|_| id).ok_or_else(missing)
}

/// Returns every setting of a broker, by default of this one.
pub fn of_broker(caller: &Caller, broker: Option<i32>) -> Reply<'_, Vec<ConfigValue>> {
    Box::pin(async move {
        let id = registered(caller, broker)?;
        describe(caller, id, Resource::Broker, &id.to_string()).await
    })
}

/// Changes settings while the brokers run.
pub fn alter_cluster(caller: &Caller, ClusterChange { broker, configs, log_levels }: ClusterChange) -> Reply<'_, ()> {
    Box::pin(async move {
        let id = registered(caller, broker)?;
        let name = broker.map(|id| id.to_string()).unwrap_or_default();
        let keys = configs.keys().chain(log_levels.keys()).map(String::as_str).collect::<Vec<_>>().join(", ");
        // Kafka's request deletes an unknown key without a word, which would hide a typing error.
        if let Some((key, _)) = configs.iter().find(|(key, value)| value.is_none() && broker_key(key).is_none()) {
            return Err(ServiceError::bad(&format!("Unknown broker config name: {key}")));
        }
        match (configs.is_empty(), log_levels.is_empty()) {
            (false, true) => alter(caller, caller.me(), Resource::Broker, &name, configs, false).await?,
            (true, false) if broker.is_some() => {
                let levels = log_levels.into_iter().map(|(logger, level)| (logger, Some(level.to_ascii_uppercase())));
                alter(caller, id, Resource::BrokerLogger, &name, levels.collect(), false).await?;
            }
            _ => return Err(ServiceError::bad(&"name either `configs`, or `log_levels` and their `broker`")),
        }
        let whose = broker.map_or_else(|| "the cluster".to_owned(), |id| format!("broker {id}"));
        caller.changed(format!("changed settings of {whose}: {keys}"));
        Ok(())
    })
}

async fn describe(caller: &Caller, to: BrokerId, kind: Resource, name: &str) -> Result<Vec<ConfigValue>, ServiceError> {
    let request = describe_configs(kind, &[name]);
    let response =
        if to == caller.me() { caller.call(&request, 4).await? } else { caller.ask(to, &request, 4).await? };
    let mut values = Vec::new();
    for result in response.results {
        ServiceError::check(result.error_code, result.error_message.as_deref())?;
        values.extend(result.configs.into_iter().map(|config| ConfigValue {
            key: config.name.to_string(),
            value: config.value.map(|value| value.to_string()),
            source: source(config.config_source).to_owned(),
            read_only: config.read_only,
        }));
    }
    values.sort_by(|a, b| a.key.cmp(&b.key));
    Ok(values)
}

/// Sets and removes settings of a topic, or only checks them.
pub async fn alter_topic(
    caller: &Caller,
    name: &str,
    changes: BTreeMap<String, Option<String>>,
    validate_only: bool,
) -> Result<(), ServiceError> {
    alter(caller, caller.me(), Resource::Topic, name, changes, validate_only).await
}

/// Returns every setting of a group. A group can have settings before its first member joins.
pub async fn of_group(caller: &Caller, id: &str) -> Result<Vec<ConfigValue>, ServiceError> {
    describe(caller, caller.me(), Resource::Group, id).await
}

/// Sets and removes settings of a group, or only checks them.
pub async fn alter_group(
    caller: &Caller,
    id: &str,
    changes: BTreeMap<String, Option<String>>,
    validate_only: bool,
) -> Result<(), ServiceError> {
    if let Some(key) = changes.keys().find(|key| group_key(key).is_none()) {
        return Err(ServiceError::bad(&format!("Unknown group config name: {key}")));
    }
    alter(caller, caller.me(), Resource::Group, id, changes, validate_only).await
}

async fn alter(
    caller: &Caller,
    to: BrokerId,
    kind: Resource,
    name: &str,
    changes: BTreeMap<String, Option<String>>,
    validate_only: bool,
) -> Result<(), ServiceError> {
    let values = changes.iter().map(|(key, value)| (key.as_str(), value.clone().map(|value| plain(key, value))));
    let request = alter_configs(kind, name, values).with_validate_only(validate_only);
    let response =
        if to == caller.me() { caller.call(&request, 1).await? } else { caller.ask(to, &request, 1).await? };
    for result in &response.responses {
        ServiceError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// Converts a value with a unit to the plain number that Kafka's protocol expects, such as `7d` to milliseconds.
/// Returns `value` unchanged if it cannot be parsed or `key` is unknown, leaving the broker to report the error.
pub fn plain(key: &str, value: String) -> StrBytes {
    let read =
        topic_key(key).or_else(|| broker_key(key)).or_else(|| group_key(key)).and_then(|key| key.plain(&value).ok());
    StrBytes::from_string(read.unwrap_or(value))
}

/// Returns the name of a configuration source (KIP-226).
fn source(number: i8) -> &'static str {
    match number {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "static",
        8 => "group",
        _ => "default",
    }
}
