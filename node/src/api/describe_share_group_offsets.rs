//! `DescribeShareGroupOffsets` (key 90): the lowest offset of each partition that a share group has not finished with.

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use kafka_protocol::messages::{
    ApiKey, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId, TopicName,
};
use millrace_coordinator::{GroupRequest, ShareOffset, ShareRequest, ShareTopic, TopicPartitions};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::{Resource, Rights};
use super::groups::{self, string};
use super::share::offsets::{self, Offsets, explain};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DescribeShareGroupOffsets`.
pub(super) const API: Api = Api { key: ApiKey::DescribeShareGroupOffsets, min: 0, advertised_min: 0, max: 0, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeShareGroupOffsetsRequest = wire::decode(body, cx.version)?;
    let rights = cx.rights();
    let topic = |topic: DescribeShareGroupOffsetsRequestTopic| TopicPartitions {
        name: groups::text(&topic.topic_name),
        partitions: topic.partitions,
    };
    let (mut seen, mut asked, mut calls) = (BTreeSet::new(), Vec::new(), Vec::new());
    // A group that is named twice is answered once, so that a small request cannot cause a huge response.
    for group in request.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        let partition = groups::partition_for(cx, Operation::Describe, &group.group_id);
        let named = group.topics.iter().flatten().map(|topic| Resource::Topic(&topic.topic_name));
        cx.audit_refusals(Operation::Describe, named);
        let is_named = group.topics.is_some();
        let topics = group.topics.map(|topics| topics.into_iter().map(topic).collect());
        let request = GroupRequest::Share(ShareRequest::DescribeOffsets(groups::text(&group.group_id), topics));
        calls.extend(partition.ok().map(|partition| (partition, request)));
        asked.push((group.group_id, partition, is_named));
    }
    groups::gather(cx, calls, move |version, answers| {
        let mut answers = answers.into_iter();
        let described = asked.into_iter().map(|(id, partition, is_named)| {
            let answer = partition.and_then(|_| answers.next().unwrap_or(Err(ErrorCode::UnknownServerError)));
            describe(id, offsets::read(answer).map(|topics| visible(topics, &rights, is_named)))
        });
        wire::encode_body(&DescribeShareGroupOffsetsResponse::default().with_groups(described.collect()), version)
    })
}

/// Removes the offsets of the topics that the client may not describe. If the request names its topics, such a topic
/// gets an error. Otherwise it is left out.
fn visible(mut topics: Vec<ShareTopic>, rights: &Rights, is_named: bool) -> Vec<ShareTopic> {
    topics.retain_mut(|topic| {
        if rights.sees_topic(&topic.name) {
            return true;
        }
        topic.id = None;
        for offset in &mut topic.partitions {
            (offset.start, offset.leader_epoch, offset.error) = (-1, -1, ErrorCode::TopicAuthorizationFailed);
        }
        is_named
    });
    topics
}

fn describe(id: GroupId, result: Offsets) -> Group {
    let partition = |offset: ShareOffset| {
        let mut partition = Partition::default().with_partition_index(offset.partition);
        if offset.error == ErrorCode::TopicAuthorizationFailed {
            (partition.error_code, partition.error_message) = explain(offset.error);
        }
        partition.with_start_offset(offset.start).with_leader_epoch(offset.leader_epoch)
    };
    let topic = |topic: ShareTopic| {
        Topic::default()
            .with_topic_name(TopicName(string(&topic.name)))
            .with_topic_id(topic.id.map(|id| id.0).unwrap_or_default())
            .with_partitions(topic.partitions.into_iter().map(partition).collect())
    };
    let mut group = Group::default().with_group_id(id);
    match result {
        Ok(topics) => group.topics = topics.into_iter().map(topic).collect(),
        Err(refusal) => (group.error_code, group.error_message) = explain(refusal),
    }
    group
}
