//! `OffsetFetch` (key 9): returns the committed offsets of a group, from version 8 on of several groups.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions, OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{ApiKey, OffsetFetchRequest, OffsetFetchResponse, TopicName};
use millrace_coordinator::{FetchOffsets, FetchedOffset, FetchedTopic, GroupRequest, GroupResponse, TopicPartitions};
use millrace_metadata::Image;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::{Permissions, Resource};
use super::groups::{self, Answered, string};
use super::{Api, Context, Step, lookup};
use crate::fault::{InjectedError, Part};
use crate::wire::{self, Frame, WireError};

/// The API `OffsetFetch`.
pub(super) const API: Api = Api { key: ApiKey::OffsetFetch, min: 1, advertised_min: 1, max: 10, handle };

/// From this version on, each topic has an id in place of its name.
const TOPIC_IDS_FROM: i16 = 10;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: OffsetFetchRequest = wire::decode(body, cx.version)?;
    if cx.version >= 8 { fetch_groups(cx, request) } else { fetch_one(cx, request) }
}

fn fetch_one(cx: &mut Context<'_>, request: OffsetFetchRequest) -> Result<Step, WireError> {
    let of_topic = |topic: OffsetFetchRequestTopic| (topic.name, topic.partition_indexes);
    let topics = request.topics.map(|topics| wanted(topics.into_iter().map(of_topic)));
    let asked = topics.clone();
    let filter = Filter::new(cx, topics.as_deref());
    let fetch = FetchOffsets {
        group: groups::text(&request.group_id),
        topics,
        require_stable: request.require_stable,
        member: None,
    };
    groups::ask(cx, Operation::Describe, &fetch.group.clone(), GroupRequest::Fetch(fetch), move |version, answer| {
        finish_one(version, filter.fetched(answer), asked.unwrap_or_default())
    })
}

fn finish_one(version: i16, fetched: Fetched, asked: Vec<TopicPartitions>) -> Result<Frame, WireError> {
    let response = match fetched {
        Ok(topics) => {
            OffsetFetchResponse::default().with_topics(topics.iter().map(|topic| old_topic(version, topic)).collect())
        }
        Err(error) if version >= 2 => OffsetFetchResponse::default().with_error_code(error.code()),
        // Version 1 has no top-level error code, only one per partition.
        Err(error) => {
            let refused = asked.into_iter().map(|topic| {
                let none = |partition| refused_offset(partition, error);
                FetchedTopic { name: topic.name, partitions: topic.partitions.into_iter().map(none).collect() }
            });
            OffsetFetchResponse::default().with_topics(refused.map(|topic| old_topic(version, &topic)).collect())
        }
    };
    wire::encode_body(&response, version)
}

fn fetch_groups(cx: &mut Context<'_>, request: OffsetFetchRequest) -> Result<Step, WireError> {
    let image = cx.image();
    let require_stable = request.require_stable;
    let mut responses = Vec::with_capacity(request.groups.len());
    let mut calls = Vec::new();
    let mut positions = Vec::new();
    let mut seen = BTreeSet::new();
    for OffsetFetchRequestGroup { group_id, member_id, member_epoch, mut topics, .. } in request.groups {
        if !seen.insert(group_id.clone()) {
            continue;
        }
        let mut response = OffsetFetchResponseGroup::default().with_group_id(group_id.clone());
        match groups::partition_for(cx, Operation::Describe, &group_id) {
            Ok(partition) => {
                if cx.version >= TOPIC_IDS_FROM
                    && let Some(topics) = &mut topics
                {
                    response.topics = name_topics(&image, topics);
                }
                let of_topic = |topic: OffsetFetchRequestTopics| (topic.name, topic.partition_indexes);
                let topics = topics.map(|topics| wanted(topics.into_iter().map(of_topic)));
                positions.push((responses.len(), Filter::new(cx, topics.as_deref())));
                let member = member_id.filter(|id| !id.is_empty() || member_epoch >= 0);
                let member = member.map(|id| (groups::text(&id), member_epoch));
                let fetch = FetchOffsets { group: groups::text(&group_id), topics, require_stable, member };
                calls.push((partition, GroupRequest::Fetch(fetch)));
            }
            Err(error) => response.error_code = error.code(),
        }
        responses.push(response);
    }
    groups::gather(cx, calls, move |version, answers| {
        for ((at, filter), answer) in positions.into_iter().zip(answers) {
            let Some(response) = responses.get_mut(at) else { continue };
            match filter.fetched(answer) {
                Ok(topics) if version >= TOPIC_IDS_FROM => {
                    let with_id = |topic: &FetchedTopic| {
                        Some(new_topic(topic).with_topic_id(image.topic(&topic.name)?.public_id().0))
                    };
                    // As in Kafka, the unknown topics come last.
                    let unknown = std::mem::take(&mut response.topics);
                    response.topics = topics.iter().filter_map(with_id).chain(unknown).collect();
                }
                Ok(topics) => response.topics = topics.iter().map(new_topic).collect(),
                Err(error) => {
                    response.error_code = error.code();
                    response.topics = Vec::new();
                }
            }
        }
        wire::encode_body(&OffsetFetchResponse::default().with_groups(responses), version)
    })
}

/// Fills in the names of topics that are given by id. Removes the unknown topics, and returns the responses for them.
fn name_topics(image: &Image, topics: &mut Vec<OffsetFetchRequestTopics>) -> Vec<OffsetFetchResponseTopics> {
    let mut unknown = Vec::new();
    topics.retain_mut(|topic| match lookup::topic_by_id(image, topic.topic_id) {
        Ok(known) => {
            topic.name = TopicName(string(&known.name));
            true
        }
        Err(error) => {
            let partitions =
                topic.partition_indexes.iter().map(|partition| refused_offset(*partition, error)).collect();
            unknown.push(new_topic(&FetchedTopic { name: "".into(), partitions }).with_topic_id(topic.topic_id));
            false
        }
    });
    unknown
}

fn refused_offset(partition: i32, error: ErrorCode) -> FetchedOffset {
    FetchedOffset { partition, offset: -1, leader_epoch: -1, metadata: "".into(), error }
}

/// Returns the partitions to fetch, without duplicates. A duplicate takes only four bytes in the request, but could add
/// kilobytes of offset metadata to the response.
fn wanted(topics: impl Iterator<Item = (TopicName, Vec<i32>)>) -> Vec<TopicPartitions> {
    let mut seen = BTreeMap::<TopicName, BTreeSet<i32>>::new();
    let fresh = |(name, partitions): (TopicName, Vec<i32>)| {
        let seen = seen.entry(name.clone()).or_default();
        let partitions = partitions.into_iter().filter(|partition| seen.insert(*partition)).collect();
        TopicPartitions { name: groups::text(&name), partitions }
    };
    topics.map(fresh).collect()
}

/// The offsets of one group, or its error.
type Fetched = Result<Vec<FetchedTopic>, ErrorCode>;

/// Removes the offsets of the topics that the client may not describe from a coordinator's answer.
struct Filter {
    rights: Permissions,
    /// Whether the request names its topics. Such a topic gets an error, and any other is left out.
    is_named: bool,
    injected: Option<Box<InjectedError>>,
}

impl Filter {
    fn new(cx: &mut Context<'_>, named: Option<&[TopicPartitions]>) -> Self {
        cx.audit_refusals(Operation::Describe, named.into_iter().flatten().map(|topic| Resource::Topic(&topic.name)));
        Self { rights: cx.rights(), is_named: named.is_some(), injected: cx.connection.injected.clone() }
    }

    fn fetched(&self, answer: Answered) -> Fetched {
        let GroupResponse::Fetch(mut fetched) = answer? else { return Err(ErrorCode::UnknownServerError) };
        fetched.topics.retain_mut(|topic| {
            let is_visible = self.rights.sees_topic(&topic.name);
            let injected = self.injected.as_ref().and_then(|error| error.check(Part::Topic(&topic.name)).err());
            let error = if is_visible { injected } else { Some(ErrorCode::TopicAuthorizationFailed) };
            let Some(error) = error else { return true };
            for offset in &mut topic.partitions {
                *offset = refused_offset(offset.partition, error);
            }
            is_visible || self.is_named
        });
        Ok(fetched.topics)
    }
}

fn old_topic(version: i16, topic: &FetchedTopic) -> OffsetFetchResponseTopic {
    let partitions = topic.partitions.iter().map(|offset| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(offset.partition)
            .with_committed_offset(offset.offset)
            .with_committed_leader_epoch(if version >= 5 { offset.leader_epoch } else { -1 })
            .with_metadata(Some(string(&offset.metadata)))
            .with_error_code(offset.error.code())
    });
    OffsetFetchResponseTopic::default().with_name(TopicName(string(&topic.name))).with_partitions(partitions.collect())
}

fn new_topic(topic: &FetchedTopic) -> OffsetFetchResponseTopics {
    let partitions = topic.partitions.iter().map(|offset| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(offset.partition)
            .with_committed_offset(offset.offset)
            .with_committed_leader_epoch(offset.leader_epoch)
            .with_metadata(Some(string(&offset.metadata)))
            .with_error_code(offset.error.code())
    });
    OffsetFetchResponseTopics::default().with_name(TopicName(string(&topic.name))).with_partitions(partitions.collect())
}
