//! Settings of topics and brokers.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::config::topic_key;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::ServiceError;

/// The resource types "topic" and "broker" in Kafka's protocol.
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
/// The operation codes of Kafka's `IncrementalAlterConfigs`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// One setting.
#[derive(Debug, Serialize, Deserialize, ToSchema)]
pub struct ConfigValue {
    /// The key.
    key: String,
    /// The value in effect; `null` for a secret or a null.
    value: Option<String>,
    /// Where the value comes from: `topic`, `broker`, `cluster`, `static` or `default`.
    source: String,
    /// Whether it can only be changed by a restart.
    read_only: bool,
}

/// Returns every setting of a topic, or none if the caller may not read them.
pub async fn of_topic(caller: &Caller, name: &str) -> Result<Vec<ConfigValue>, ServiceError> {
    if !caller.may(Operation::DescribeConfigs, ResourceType::Topic, name) {
        return Ok(Vec::new());
    }
    describe(caller, TOPIC, name).await
}

/// Returns every setting of this broker, or none if the caller may not read them.
pub(super) async fn of_this_broker(caller: &Caller) -> Result<Vec<ConfigValue>, ServiceError> {
    if !caller.may(Operation::DescribeConfigs, ResourceType::Cluster, CLUSTER) {
        return Ok(Vec::new());
    }
    describe(caller, BROKER, &caller.me().to_string()).await
}

async fn describe(caller: &Caller, kind: i8, name: &str) -> Result<Vec<ConfigValue>, ServiceError> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(kind)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let response = caller.call(&request, 4).await?;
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

/// Sets and removes settings of a topic.
pub async fn alter_topic(
    caller: &Caller,
    name: &str,
    changes: BTreeMap<String, Option<String>>,
) -> Result<(), ServiceError> {
    let change = |(key, value): (String, Option<String>)| {
        AlterableConfig::default()
            .with_config_operation(if value.is_some() { SET } else { DELETE })
            .with_value(value.map(|value| plain(&key, value)))
            .with_name(StrBytes::from_string(key))
    };
    let resource = AlterConfigsResource::default()
        .with_resource_type(TOPIC)
        .with_resource_name(StrBytes::from_string(name.to_owned()))
        .with_configs(changes.into_iter().map(change).collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let response = caller.call(&request, 1).await?;
    for result in &response.responses {
        ServiceError::check(result.error_code, result.error_message.as_deref())?;
    }
    Ok(())
}

/// Converts a value with a unit to the plain number that Kafka's protocol expects, such as `7d` to milliseconds.
/// Returns `value` unchanged if it cannot be parsed or `key` is unknown, leaving the broker to report the error.
pub fn plain(key: &str, value: String) -> StrBytes {
    let read = topic_key(key).and_then(|key| key.plain(&value).ok());
    StrBytes::from_string(read.unwrap_or(value))
}

/// Returns the name of a configuration source (KIP-226).
fn source(number: i8) -> &'static str {
    match number {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "static",
        _ => "default",
    }
}
