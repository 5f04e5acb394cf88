//! Describes the groups that Apache Kafka hides from DescribeGroups and OffsetFetch: those of KIP-848, share groups and
//! streams groups.

use std::collections::BTreeMap;

use kafka_protocol::messages as m;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::ErrorCode;

use super::read::{check, unexpected};
use crate::error::{ClientError, Result};
use crate::model::admin::{GroupDescription, MemberDescription};
use crate::model::{OffsetAndMetadata, TopicPartition};
use crate::wire::text;

/// One request for each kind of group.
pub(crate) fn describe(group: &str) -> [RequestKind; 3] {
    let ids = || vec![text(group).into()];
    [
        RequestKind::ConsumerGroupDescribe(m::ConsumerGroupDescribeRequest::default().with_group_ids(ids())),
        RequestKind::ShareGroupDescribe(m::ShareGroupDescribeRequest::default().with_group_ids(ids())),
        RequestKind::StreamsGroupDescribe(m::StreamsGroupDescribeRequest::default().with_group_ids(ids())),
    ]
}

/// The three responses have different types with the same fields.
macro_rules! first_group {
    ($response:expr, $protocol_type:literal, |$group:ident| $assignor:expr, |$member:ident| $own:expr) => {{
        let missing = || ClientError::protocol("DescribeGroups", "the group is missing");
        let $group = $response.groups.first().ok_or_else(missing)?;
        check("DescribeGroups", $group.error_code, $group.error_message.as_deref())?;
        let members = $group.members.iter().map(|$member| {
            let (instance_id, assignment): (Option<&str>, Vec<TopicPartition>) = $own;
            MemberDescription {
                member_id: $member.member_id.to_string(),
                instance_id: instance_id.map(str::to_owned),
                client_id: $member.client_id.to_string(),
                host: $member.client_host.to_string(),
                assignment,
            }
        });
        GroupDescription {
            group: $group.group_id.to_string(),
            state: $group.group_state.to_string(),
            protocol_type: $protocol_type.to_owned(),
            assignor: $assignor.to_string(),
            coordinator: -1,
            members: members.collect(),
        }
    }};
}

/// Reads the response to a request of [`describe`]. Returns `None` if the cluster has no such group of that kind.
pub(crate) fn described(response: Result<ResponseKind>) -> Result<Option<GroupDescription>> {
    unless_absent(response.and_then(description))
}

fn description(response: ResponseKind) -> Result<GroupDescription> {
    Ok(match response {
        ResponseKind::ConsumerGroupDescribe(response) => {
            first_group!(response, "consumer", |group| group.assignor_name, |member| {
                let topics = member.assignment.topic_partitions.iter();
                (member.instance_id.as_deref(), topics.flat_map(|it| named(&it.topic_name, &it.partitions)).collect())
            })
        }
        ResponseKind::ShareGroupDescribe(response) => {
            first_group!(response, "share", |group| group.assignor_name, |member| {
                let topics = member.assignment.topic_partitions.iter();
                (None, topics.flat_map(|it| named(&it.topic_name, &it.partitions)).collect())
            })
        }
        // A member has tasks instead of partitions.
        ResponseKind::StreamsGroupDescribe(response) => {
            first_group!(response, "streams", |group| "", |member| (member.instance_id.as_deref(), Vec::new()))
        }
        _ => return unexpected("DescribeGroups"),
    })
}

fn named(topic: &m::TopicName, partitions: &[i32]) -> Vec<TopicPartition> {
    partitions.iter().map(|partition| TopicPartition::new(topic.as_str(), *partition)).collect()
}

/// The request for all start offsets of a share group.
pub(crate) fn share_offsets(group: &str) -> RequestKind {
    let group = DescribeShareGroupOffsetsRequestGroup::default().with_group_id(text(group).into()).with_topics(None);
    RequestKind::DescribeShareGroupOffsets(m::DescribeShareGroupOffsetsRequest::default().with_groups(vec![group]))
}

/// Reads the response to [`share_offsets`]. Any other kind of group has no offsets there.
pub(crate) fn start_offsets(response: Result<ResponseKind>) -> Result<BTreeMap<TopicPartition, OffsetAndMetadata>> {
    const API: &str = "DescribeShareGroupOffsets";
    let read = |response| {
        let ResponseKind::DescribeShareGroupOffsets(response) = response else { return unexpected(API) };
        let mut offsets = BTreeMap::new();
        for group in &response.groups {
            check(API, group.error_code, group.error_message.as_deref())?;
            for (topic, row) in group.topics.iter().flat_map(|it| it.partitions.iter().map(move |row| (it, row))) {
                check(API, row.error_code, row.error_message.as_deref())?;
                if row.start_offset >= 0 {
                    let partition = TopicPartition::new(topic.topic_name.as_str(), row.partition_index);
                    offsets.insert(partition, OffsetAndMetadata::from(row.start_offset));
                }
            }
        }
        Ok(offsets)
    };
    Ok(unless_absent(response.and_then(read))?.unwrap_or_default())
}

fn unless_absent<T>(outcome: Result<T>) -> Result<Option<T>> {
    match outcome {
        Err(ClientError::UnsupportedVersion { .. }) => Ok(None),
        Err(ClientError::Broker { code: ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion, .. }) => Ok(None),
        outcome => outcome.map(Some),
    }
}
