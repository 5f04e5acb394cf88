//! The requests about topics and settings that several services send. The caller judges their error codes.

use kafka_protocol::messages as m;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::StrBytes;

use crate::requests::text;

/// The operation codes of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A kind of resource that has settings, with its code in Kafka's protocol.
#[derive(Debug, Clone, Copy)]
#[allow(missing_docs, reason = "Kafka's protocol defines them")]
pub enum Resource {
    Topic = 2,
    Broker = 4,
    BrokerLogger = 8,
    Group = 32,
}

/// Asks for the brokers, and for the leaders of `topics`. A missing topic is not created.
pub fn metadata(topics: &[&str]) -> m::MetadataRequest {
    let rows = topics.iter().map(|name| MetadataRequestTopic::default().with_name(Some(text(name).into())));
    m::MetadataRequest::default().with_topics(Some(rows.collect())).with_allow_auto_topic_creation(false)
}

/// Creates a topic. A count of -1 stands for the broker's default.
pub fn create_topic<'a>(
    name: &str,
    partitions: i32,
    replicas: i16,
    configs: impl Iterator<Item = (&'a str, StrBytes)>,
) -> m::CreateTopicsRequest {
    let rows = configs.map(|(key, value)| CreatableTopicConfig::default().with_name(text(key)).with_value(Some(value)));
    let topic = CreatableTopic::default().with_name(text(name).into()).with_configs(rows.collect());
    let topic = topic.with_num_partitions(partitions).with_replication_factor(replicas);
    m::CreateTopicsRequest::default().with_topics(vec![topic])
}

/// Asks for all settings of the resources with these `names`.
pub fn describe_configs(kind: Resource, names: &[&str]) -> m::DescribeConfigsRequest {
    let row = DescribeConfigsResource::default().with_resource_type(kind as i8).with_configuration_keys(None);
    let rows = names.iter().map(|name| row.clone().with_resource_name(text(name)));
    m::DescribeConfigsRequest::default().with_resources(rows.collect())
}

/// Sets the keys that have a value, and deletes the others.
pub fn alter_configs<'a>(
    kind: Resource,
    name: &str,
    changes: impl Iterator<Item = (&'a str, Option<StrBytes>)>,
) -> m::IncrementalAlterConfigsRequest {
    let rows = changes.map(|(key, value)| {
        let operation = if value.is_some() { SET } else { DELETE };
        AlterableConfig::default().with_name(text(key)).with_config_operation(operation).with_value(value)
    });
    let resource = AlterConfigsResource::default().with_resource_type(kind as i8).with_resource_name(text(name));
    m::IncrementalAlterConfigsRequest::default().with_resources(vec![resource.with_configs(rows.collect())])
}
