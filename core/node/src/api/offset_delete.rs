//! `OffsetDelete` (key 47): deletes committed offsets of topics that no member of the group consumes (KIP-496).

use bytes::Bytes;
use kafka_protocol::messages::offset_delete_response::{OffsetDeleteResponsePartition, OffsetDeleteResponseTopic};
use kafka_protocol::messages::{ApiKey, OffsetDeleteRequest, OffsetDeleteResponse};
use millrace_coordinator::{DeleteOffsets, GroupRequest, GroupResponse, TopicPartitions};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::groups::{self, Answered};
use super::{Api, Context, Step};
use crate::wire::{self, Frame, WireError};

/// The API `OffsetDelete`.
pub(super) const API: Api = Api { key: ApiKey::OffsetDelete, min: 0, advertised_min: 0, max: 0, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: OffsetDeleteRequest = wire::decode(body, cx.version)?;
    if let Err(error) = cx.require(Operation::Delete, Resource::Group(&request.group_id)) {
        return failed(cx.version, error).map(Step::Reply);
    }
    let image = cx.image();
    let mut response = OffsetDeleteResponse::default();
    let mut topics = Vec::new();
    for topic in request.topics {
        let found = cx.topic_for(Operation::Read, &image, &topic.name);
        let mut results = Vec::new();
        let mut partitions = Vec::new();
        for number in topic.partitions.iter().map(|partition| partition.partition_index) {
            let known = found.and_then(|topic| topic.assignment(number).ok_or(ErrorCode::UnknownTopicOrPartition));
            if known.is_ok() {
                partitions.push(number);
            }
            let error = known.err().unwrap_or(ErrorCode::None);
            results.push(
                OffsetDeleteResponsePartition::default().with_partition_index(number).with_error_code(error.code()),
            );
        }
        if !partitions.is_empty() {
            topics.push(TopicPartitions { name: groups::text(&topic.name), partitions });
        }
        response.topics.push(OffsetDeleteResponseTopic::default().with_name(topic.name).with_partitions(results));
    }
    let delete = DeleteOffsets { group: groups::text(&request.group_id), topics };
    groups::ask(
        cx,
        Operation::Delete,
        &delete.group.clone(),
        GroupRequest::DeleteOffsets(delete),
        move |version, answer| finish(version, answer, response),
    )
}

fn finish(version: i16, answer: Answered, mut response: OffsetDeleteResponse) -> Result<Frame, WireError> {
    let deleted = match answer {
        Ok(GroupResponse::DeleteOffsets(deleted)) => deleted,
        Ok(_) => return failed(version, ErrorCode::UnknownServerError),
        Err(error) => return failed(version, error),
    };
    // The coordinator was asked for the partitions that have no error yet, in their order.
    let rows = response.topics.iter_mut().flat_map(|topic| &mut topic.partitions);
    let asked = rows.filter(|row| row.error_code == ErrorCode::None.code());
    for (row, (_, error)) in asked.zip(deleted.into_iter().flat_map(|topic| topic.partitions)) {
        row.error_code = error.code();
    }
    wire::encode_body(&response, version)
}

fn failed(version: i16, error: ErrorCode) -> Result<Frame, WireError> {
    wire::encode_body(&OffsetDeleteResponse::default().with_error_code(error.code()), version)
}
