//! Converts responses to the types of the public admin interface.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages as m;
use kafka_protocol::messages::ResponseKind;
use millrace_types::ErrorCode;

use super::request::resource_key;
use crate::core::assignor::protocol;
use crate::error::{ClientError, Result};
use crate::model::admin::{
    ClusterDescription, ConfigEntry, GroupDescription, GroupListing, MemberDescription, Outcomes, Resource,
    TopicDescription,
};
use crate::model::{Broker, OffsetAndMetadata, PartitionDescription, TopicPartition};

/// Returns `Ok` if the Kafka error code is 0, and a broker error otherwise.
pub(super) fn check(api: &'static str, code: i16, message: Option<&str>) -> Result<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(ClientError::broker_with(api, code, message)),
    }
}

pub(super) fn unexpected<T>(api: &'static str) -> Result<T> {
    Err(ClientError::protocol(api, "a response to another request"))
}

/// Adds the name of `topic` to an outcome that denies access to it.
fn on_topic<T>(topic: &str, outcome: Result<T>) -> Result<T> {
    outcome.map_err(|error| error.on_topic(topic))
}

/// Returns the outcome of each topic in CreateTopics, DeleteTopics and CreatePartitions.
pub(crate) fn topics(response: ResponseKind) -> Result<Outcomes<String, ()>> {
    let outcomes: Outcomes<String, ()> = match response {
        ResponseKind::CreateTopics(response) => {
            let row = |topic: m::create_topics_response::CreatableTopicResult| {
                let result = check("CreateTopics", topic.error_code, topic.error_message.as_deref());
                (topic.name.to_string(), result)
            };
            response.topics.into_iter().map(row).collect()
        }
        ResponseKind::DeleteTopics(response) => {
            let row = |topic: m::delete_topics_response::DeletableTopicResult| {
                let result = check("DeleteTopics", topic.error_code, topic.error_message.as_deref());
                (topic.name.map(|name| name.to_string()).unwrap_or_default(), result)
            };
            response.responses.into_iter().map(row).collect()
        }
        ResponseKind::CreatePartitions(response) => {
            let row = |topic: m::create_partitions_response::CreatePartitionsTopicResult| {
                let result = check("CreatePartitions", topic.error_code, topic.error_message.as_deref());
                (topic.name.to_string(), result)
            };
            response.results.into_iter().map(row).collect()
        }
        _ => return unexpected("topics"),
    };
    Ok(outcomes.into_iter().map(|(topic, outcome)| (topic.clone(), on_topic(&topic, outcome))).collect())
}

/// Converts a Metadata response into a cluster description and a list of topics. The topics are sorted by name.
pub(crate) fn metadata(response: ResponseKind) -> Result<(ClusterDescription, Outcomes<String, TopicDescription>)> {
    let ResponseKind::Metadata(response) = response else { return unexpected("Metadata") };
    let mut brokers: Vec<Broker> = response
        .brokers
        .iter()
        .map(|broker| Broker {
            id: broker.node_id.0,
            host: broker.host.to_string(),
            port: u16::try_from(broker.port).unwrap_or(0),
            rack: broker.rack.as_ref().map(|rack| rack.to_string()),
        })
        .collect();
    brokers.sort_by_key(|broker| broker.id);
    let cluster = ClusterDescription {
        cluster_id: response.cluster_id.as_ref().map(|id| id.to_string()),
        controller: response.controller_id.0,
        brokers,
    };
    let mut topics: Outcomes<String, TopicDescription> = response.topics.into_iter().map(topic).collect();
    topics.sort_by(|a, b| a.0.cmp(&b.0));
    Ok((cluster, topics))
}

fn topic(topic: m::metadata_response::MetadataResponseTopic) -> (String, Result<TopicDescription>) {
    let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
    let numbers = |ids: &[m::BrokerId]| ids.iter().map(|id| id.0).collect();
    let mut partitions: Vec<PartitionDescription> = topic
        .partitions
        .iter()
        .map(|partition| PartitionDescription {
            partition: partition.partition_index,
            leader: partition.leader_id.0,
            leader_epoch: partition.leader_epoch,
            replicas: numbers(&partition.replica_nodes),
            in_sync: numbers(&partition.isr_nodes),
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    let described = TopicDescription {
        name: name.clone(),
        id: (!topic.topic_id.is_nil()).then(|| topic.topic_id.to_string()),
        internal: topic.is_internal,
        partitions,
    };
    let outcome = on_topic(&name, check("Metadata", topic.error_code, None));
    (name, outcome.map(|()| described))
}

/// Returns the configuration of each resource, in the order of `requested`.
pub(crate) fn configs(requested: &[Resource], response: ResponseKind) -> Result<Outcomes<Resource, Vec<ConfigEntry>>> {
    let ResponseKind::DescribeConfigs(response) = response else { return unexpected("DescribeConfigs") };
    let mut rows: BTreeMap<(i8, String), Result<Vec<ConfigEntry>>> = BTreeMap::new();
    for row in response.results {
        let entry = |config: m::describe_configs_response::DescribeConfigsResourceResult| ConfigEntry {
            name: config.name.to_string(),
            value: config.value.map(|value| value.to_string()),
            // Kafka's config sources for dynamically set values: 1 topic, 2 one broker, 3 all brokers, 8 group. A value
            // from any other source counts as a default.
            is_default: !matches!(config.config_source, 1 | 2 | 3 | 8),
            read_only: config.read_only,
            sensitive: config.is_sensitive,
        };
        let checked = check("DescribeConfigs", row.error_code, row.error_message.as_deref());
        let configs = checked.map(|()| row.configs.into_iter().map(entry).collect());
        rows.insert((row.resource_type, row.resource_name.to_string()), configs);
    }
    Ok(in_order(requested, rows, "DescribeConfigs"))
}

/// Returns the outcome of each resource in IncrementalAlterConfigs, in the order of `requested`.
pub(crate) fn altered(requested: &[Resource], response: ResponseKind) -> Result<Outcomes<Resource, ()>> {
    let ResponseKind::IncrementalAlterConfigs(response) = response else { return unexpected("AlterConfigs") };
    let row = |row: m::incremental_alter_configs_response::AlterConfigsResourceResponse| {
        let result = check("IncrementalAlterConfigs", row.error_code, row.error_message.as_deref());
        ((row.resource_type, row.resource_name.to_string()), result)
    };
    Ok(in_order(requested, response.responses.into_iter().map(row).collect(), "IncrementalAlterConfigs"))
}

fn in_order<T>(
    requested: &[Resource],
    mut rows: BTreeMap<(i8, String), Result<T>>,
    api: &'static str,
) -> Outcomes<Resource, T> {
    let row = |resource: &Resource| {
        let missing = || Err(ClientError::protocol(api, "a resource is missing"));
        let key = resource_key(resource);
        let outcome = rows.remove(&key).unwrap_or_else(missing);
        (resource.clone(), outcome.map_err(|error| error.on_topic(&key.1).on_group(&key.1)))
    };
    requested.iter().map(row).collect()
}

/// Returns the groups that one broker coordinates.
pub(crate) fn groups(response: ResponseKind) -> Result<Vec<GroupListing>> {
    let ResponseKind::ListGroups(response) = response else { return unexpected("ListGroups") };
    check("ListGroups", response.error_code, None)?;
    let row = |group: m::list_groups_response::ListedGroup| GroupListing {
        group: group.group_id.to_string(),
        protocol_type: group.protocol_type.to_string(),
        state: group.group_state.to_string(),
    };
    Ok(response.groups.into_iter().map(row).collect())
}

/// Returns the description of one group. `coordinator` is the id of the broker that coordinates it, or -1 if unknown.
pub(crate) fn group(response: ResponseKind, coordinator: i32) -> Result<GroupDescription> {
    let ResponseKind::DescribeGroups(response) = response else { return unexpected("DescribeGroups") };
    let missing = || ClientError::protocol("DescribeGroups", "the group is missing");
    let group = response.groups.into_iter().next().ok_or_else(missing)?;
    check("DescribeGroups", group.error_code, group.error_message.as_deref())?;
    let members = group.members.into_iter().map(|member| MemberDescription {
        member_id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        host: member.client_host.to_string(),
        assignment: assigned(member.member_assignment),
    });
    Ok(GroupDescription {
        group: group.group_id.to_string(),
        state: group.group_state.to_string(),
        protocol_type: group.protocol_type.to_string(),
        assignor: group.protocol_data.to_string(),
        coordinator,
        members: members.collect(),
    })
}

/// Returns one streams group, or `None` if the cluster has no such group or has switched streams groups off.
pub(crate) fn streams_group(
    response: ResponseKind,
) -> Result<Option<m::streams_group_describe_response::DescribedGroup>> {
    const API: &str = "StreamsGroupDescribe";
    let ResponseKind::StreamsGroupDescribe(response) = response else { return unexpected(API) };
    let group = response.groups.into_iter().next().ok_or_else(|| ClientError::protocol(API, "the group is missing"))?;
    if matches!(ErrorCode::from_code(group.error_code), ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion) {
        return Ok(None);
    }
    check(API, group.error_code, group.error_message.as_deref())?;
    Ok(Some(group))
}

/// Decodes a member's assignment into partitions. Returns an empty list if `bytes` is not in the consumer protocol's
/// format, as in other types of groups.
fn assigned(bytes: Bytes) -> Vec<TopicPartition> {
    if bytes.is_empty() { Vec::new() } else { protocol::read_assignment(bytes).unwrap_or_default() }
}

/// Checks that the group was deleted.
pub(crate) fn deleted_group(response: ResponseKind) -> Result<()> {
    let ResponseKind::DeleteGroups(response) = response else { return unexpected("DeleteGroups") };
    response.results.first().map_or(Ok(()), |group| check("DeleteGroups", group.error_code, None))
}

/// Returns the committed offsets of a group.
pub(crate) fn committed(response: ResponseKind) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>> {
    let ResponseKind::OffsetFetch(response) = response else { return unexpected("OffsetFetch") };
    let mut offsets = BTreeMap::new();
    let mut add = |topic: &Arc<str>, partition: i32, code: i16, found: OffsetAndMetadata| -> Result<()> {
        on_topic(topic, check("OffsetFetch", code, None))?;
        if found.offset >= 0 {
            offsets.insert(TopicPartition::new(Arc::clone(topic), partition), found);
        }
        Ok(())
    };
    let found = |offset, leader_epoch, metadata: Option<kafka_protocol::protocol::StrBytes>| OffsetAndMetadata {
        offset,
        leader_epoch,
        metadata: metadata.map(|text| text.to_string()).unwrap_or_default(),
    };
    if let Some(group) = response.groups.into_iter().next() {
        check("OffsetFetch", group.error_code, None)?;
        for topic in group.topics {
            let name = Arc::from(topic.name.0.as_str());
            for row in topic.partitions {
                let offset = found(row.committed_offset, row.committed_leader_epoch, row.metadata);
                add(&name, row.partition_index, row.error_code, offset)?;
            }
        }
        return Ok(offsets);
    }
    check("OffsetFetch", response.error_code, None)?;
    for topic in response.topics {
        let name = Arc::from(topic.name.0.as_str());
        for row in topic.partitions {
            let offset = found(row.committed_offset, row.committed_leader_epoch, row.metadata);
            add(&name, row.partition_index, row.error_code, offset)?;
        }
    }
    Ok(offsets)
}

/// Returns the outcome of each partition in OffsetCommit and OffsetDelete.
pub(crate) fn partitions(response: ResponseKind) -> Result<Outcomes<TopicPartition, ()>> {
    let mut rows = Vec::new();
    match response {
        ResponseKind::OffsetCommit(response) => {
            for topic in response.topics {
                let name: Arc<str> = Arc::from(topic.name.0.as_str());
                for row in topic.partitions {
                    let partition = TopicPartition::new(Arc::clone(&name), row.partition_index);
                    rows.push((partition, on_topic(&name, check("OffsetCommit", row.error_code, None))));
                }
            }
        }
        ResponseKind::OffsetDelete(response) => {
            check("OffsetDelete", response.error_code, None)?;
            for topic in response.topics {
                let name: Arc<str> = Arc::from(topic.name.0.as_str());
                for row in topic.partitions {
                    let partition = TopicPartition::new(Arc::clone(&name), row.partition_index);
                    rows.push((partition, on_topic(&name, check("OffsetDelete", row.error_code, None))));
                }
            }
        }
        _ => return unexpected("offsets"),
    }
    rows.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(rows)
}
