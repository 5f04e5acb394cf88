//! `OffsetCommit` (key 8): commits the offsets of a group.

mod oldest;

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use kafka_protocol::messages::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use kafka_protocol::messages::{ApiKey, OffsetCommitRequest, OffsetCommitResponse};
use millrace_coordinator::{CommitOffset, CommitOffsets, CommitTopic, GroupRequest, GroupResponse};
use millrace_metadata::{Image, Topic};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Timestamp};

use super::access::Resource;
use super::groups::{self, Answered};
use super::{Api, Context, Step};
use crate::wire::{self, Frame, WireError};

/// The API `OffsetCommit`. Version 1 is decoded by hand, because Apache Kafka 4 removed it and the codec lacks it.
pub(super) const API: Api =
    Api { key: ApiKey::OffsetCommit, min: oldest::VERSION, advertised_min: oldest::VERSION, max: 10, handle };

/// From this version on, each topic has an id in place of its name.
const TOPIC_IDS_FROM: i16 = 10;

/// Decodes any version. Version 1 also has a timestamp for each partition.
pub(super) fn decode(body: Bytes, version: i16) -> Result<(OffsetCommitRequest, Vec<i64>), WireError> {
    Ok(match version {
        oldest::VERSION => oldest::decode(&body)?,
        version => (wire::decode::<OffsetCommitRequest>(body, version)?, Vec::new()),
    })
}

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let (request, timestamps) = decode(body, cx.version)?;
    let mut timestamps = timestamps.into_iter();
    let image = cx.image();
    let mut pending = Pending { response: OffsetCommitResponse::default(), slots: Vec::new() };
    let mut topics = Vec::new();
    let may_commit = cx.require(Operation::Read, Resource::Group(&request.group_id));
    for topic in request.topics {
        let known = may_commit.and_then(|()| known_topic(cx, &image, &topic));
        topics.extend(pending.add(cx, known, topic, &mut timestamps));
    }
    if topics.is_empty() {
        return Ok(Step::Reply(oldest::encode(&pending.response, cx.version)?));
    }
    let commit = CommitOffsets {
        group: groups::text(&request.group_id),
        member_id: groups::text(&request.member_id),
        instance_id: groups::optional(request.group_instance_id.as_ref()),
        generation: request.generation_id_or_member_epoch,
        retention: u64::try_from(request.retention_time_ms).ok().map(Duration::from_millis),
        knows_missing_group: cx.version >= 9,
        topics,
    };
    groups::ask(cx, Operation::Read, &commit.group.clone(), GroupRequest::Commit(commit), move |version, answer| {
        pending.finish(version, answer)
    })
}

fn known_topic<'a>(
    cx: &mut Context<'_>,
    image: &'a Image,
    topic: &OffsetCommitRequestTopic,
) -> Result<&'a Topic, ErrorCode> {
    if cx.version >= TOPIC_IDS_FROM {
        cx.topic_by_id_for(Operation::Read, image, topic.topic_id)
    } else {
        cx.topic_for(Operation::Read, image, &topic.name)
    }
}

/// A response that is being built.
struct Pending {
    response: OffsetCommitResponse,
    /// One entry for each topic that was sent to the coordinator: the topic's index in `response`, and the indexes
    /// within that topic of the partitions that were sent.
    slots: Vec<(usize, Vec<usize>)>,
}

impl Pending {
    /// Adds `topic` to the response, with an error for each unknown or refused partition. Returns the offsets of the
    /// other partitions, to be sent to the coordinator, or `None` if there are none.
    ///
    /// `timestamps` yields one commit timestamp per partition in version 1, and is empty in later versions.
    fn add(
        &mut self,
        cx: &Context<'_>,
        known: Result<&Topic, ErrorCode>,
        topic: OffsetCommitRequestTopic,
        timestamps: &mut impl Iterator<Item = Timestamp>,
    ) -> Option<CommitTopic> {
        let mut results = Vec::with_capacity(topic.partitions.len());
        let mut positions = Vec::new();
        let mut partitions = Vec::new();
        for (at, offset) in topic.partitions.into_iter().enumerate() {
            let partition = offset.partition_index;
            let commit_timestamp = timestamps.next().filter(|at| *at >= 0);
            let known = known.and_then(|known| cx.injected_in(&known.name, partition).map(|()| known));
            let exists = known.is_ok_and(|known| known.assignment(partition).is_some());
            let error =
                if exists { ErrorCode::None } else { known.err().unwrap_or(ErrorCode::UnknownTopicOrPartition) };
            results.push(
                OffsetCommitResponsePartition::default().with_partition_index(partition).with_error_code(error.code()),
            );
            if exists {
                positions.push(at);
                partitions.push(CommitOffset {
                    partition,
                    offset: offset.committed_offset,
                    leader_epoch: offset.committed_leader_epoch,
                    metadata: groups::optional(offset.committed_metadata.as_ref()).unwrap_or_default(),
                    commit_timestamp,
                });
            }
        }
        if !partitions.is_empty() {
            self.slots.push((self.response.topics.len(), positions));
        }
        let response = OffsetCommitResponseTopic::default().with_name(topic.name).with_topic_id(topic.topic_id);
        self.response.topics.push(response.with_partitions(results));
        let name = known.ok()?.name.clone();
        (!partitions.is_empty()).then_some(CommitTopic { name, partitions })
    }

    fn finish(mut self, version: i16, answer: Answered) -> Result<Frame, WireError> {
        let mut committed = match answer {
            Ok(GroupResponse::Commit(committed)) => Ok(committed.into_iter()),
            Ok(_) => Err(ErrorCode::UnknownServerError),
            Err(error) => Err(error),
        };
        for (topic, positions) in self.slots {
            let Some(slot) = self.response.topics.get_mut(topic) else { continue };
            let errors =
                committed.as_mut().map(|topics| topics.next().map(|topic| topic.partitions).unwrap_or_default());
            for (nth, at) in positions.into_iter().enumerate() {
                let error = match &errors {
                    Ok(errors) => errors.get(nth).map_or(ErrorCode::UnknownServerError, |(_, error)| *error),
                    Err(error) => **error,
                };
                if let Some(partition) = slot.partitions.get_mut(at) {
                    partition.error_code = error.code();
                }
            }
        }
        oldest::encode(&self.response, version)
    }
}
