//! `DescribeShareGroupOffsets` (key 90): the lowest offset of each partition that a share group has not finished with.
//! Version 1 adds the lag (KIP-1226), for which the leaders of the partitions are asked.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use kafka_protocol::messages::{
    ApiKey, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse, GroupId, TopicName,
};
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::{GroupRequest, ShareOffset, ShareRequest, ShareTopic, TopicPartitions};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant, Offset, TopicPartition};

use super::access::{Permissions, Resource};
use super::groups::{self, string};
use super::share::offsets::{self, Offsets, explain};
use super::{Api, Context, Step, gather};
use crate::call::{Answer, Call};
use crate::wire::{self, WireError};

/// The API `DescribeShareGroupOffsets`.
pub(super) const API: Api = Api { key: ApiKey::DescribeShareGroupOffsets, min: 0, advertised_min: 0, max: 1, handle };

/// How long the leaders have to report their high watermarks. A lag is unknown without one.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// The most high watermarks that one request asks for. Transactions share the bound of routed calls with it.
const MAX_LAGS: usize = 10_000;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeShareGroupOffsetsRequest = wire::decode(body, cx.version)?;
    if cx.version == 0 && request.unknown_tagged_fields.contains_key(&millrace_protocol::CARRY_TAG) {
        return super::apps::carried::describe(cx, request);
    }
    let rights = cx.rights();
    let topic = |topic: DescribeShareGroupOffsetsRequestTopic| TopicPartitions {
        name: groups::text(&topic.topic_name),
        partitions: topic.partitions,
    };
    let mut seen = BTreeSet::new();
    let mut asked = Vec::new();
    let mut calls = Vec::new();
    // A group that is named twice is answered once, so that a small request cannot cause a huge response.
    for group in request.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        let partition = groups::partition_for(cx, Operation::Describe, &group.group_id);
        let named = group.topics.iter().flatten().map(|topic| Resource::Topic(&topic.topic_name));
        cx.audit_refusals(Operation::Describe, named);
        let is_named = group.topics.is_some();
        let topics = group.topics.map(|topics| topics.into_iter().map(topic).collect());
        let request = GroupRequest::Share(ShareRequest::DescribeOffsets(groups::text(&group.group_id), topics));
        calls.extend(partition.ok().map(|partition| Call::Group(partition, request)));
        asked.push((group.group_id, partition, is_named));
    }
    gather::until(cx, calls.into_iter(), Instant::NEVER, move |cx, answers| {
        let mut answers = answers.into_iter().map(groups::read);
        let described = asked.into_iter().map(|(id, partition, is_named)| {
            let answer = partition.and_then(|_| answers.next().unwrap_or(Err(ErrorCode::UnknownServerError)));
            (id, offsets::read(answer).map(|topics| visible(topics, &rights, is_named)))
        });
        respond(cx, described.collect())
    })
}

/// Asks for the high watermarks of the partitions that the groups have read, if the version has the lag, and responds.
fn respond(cx: &mut Context<'_>, groups: Vec<(GroupId, Offsets)>) -> Result<Step, WireError> {
    let with_lag = if cx.version >= 1 { &groups[..] } else { &[] };
    let read = with_lag.iter().flat_map(|(_, result)| partitions(result));
    let read: BTreeSet<TopicPartition> = read.filter_map(|(partition, _)| partition).collect();
    let read: Vec<TopicPartition> = read.into_iter().take(MAX_LAGS).collect();
    let calls = read.clone().into_iter().map(|partition| Call::Routed(RoutedCall::HighWatermark(partition)));
    let deadline = cx.now.instant.after(LEADER_WAIT);
    gather::until(cx, calls, deadline, move |cx, answers| {
        let ends: BTreeMap<_, _> = read.into_iter().zip(answers.into_iter().map(high_watermark)).collect();
        let lag = |(partition, offset): (Option<TopicPartition>, &ShareOffset)| {
            let end = partition.and_then(|partition| *ends.get(&partition)?);
            end.map_or(-1, |end| end.saturating_sub(offset.finished).max(0))
        };
        let lags: Vec<i64> = groups.iter().flat_map(|(_, result)| partitions(result)).map(lag).collect();
        let image = cx.image();
        let mut groups: Vec<Group> =
            groups.into_iter().map(|(id, result)| describe(id, offsets::with_public_ids(&image, result))).collect();
        let topics = groups.iter_mut().flat_map(|group| &mut group.topics);
        for (partition, lag) in topics.flat_map(|topic| &mut topic.partitions).zip(lags) {
            partition.lag = lag;
        }
        cx.reply(&DescribeShareGroupOffsetsResponse::default().with_groups(groups))
    })
}

/// Iterates over the offsets of a group, each with its partition if the group has read that.
fn partitions(result: &Offsets) -> impl Iterator<Item = (Option<TopicPartition>, &ShareOffset)> {
    result.iter().flatten().flat_map(|topic| {
        topic.partitions.iter().map(move |offset| {
            let id = if offset.start >= 0 { topic.id } else { None };
            (id.map(|id| TopicPartition::new(id, offset.partition)), offset)
        })
    })
}

fn high_watermark(answer: Answer) -> Option<Offset> {
    let RoutedAnswer::Data(body) = answer.routed() else { return None };
    body.first_chunk().copied().map(Offset::from_be_bytes)
}

/// Removes the offsets of the topics that the client may not describe. If the request names its topics, such a topic
/// gets an error. Otherwise it is left out.
fn visible(mut topics: Vec<ShareTopic>, rights: &Permissions, is_named: bool) -> Vec<ShareTopic> {
    topics.retain_mut(|topic| {
        if rights.sees_topic(&topic.name) {
            return true;
        }
        topic.id = None;
        for offset in &mut topic.partitions {
            *offset = ShareOffset::none(offset.partition, ErrorCode::TopicAuthorizationFailed);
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
        // Kafka reports the epoch 0 for a partition without a start offset.
        partition.with_start_offset(offset.start).with_leader_epoch(offset.leader_epoch.max(0))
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
