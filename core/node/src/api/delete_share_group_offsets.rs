//! `DeleteShareGroupOffsets` (key 92): makes a share group without members forget topics, so that
//! `share.auto.offset.reset` applies to them again.

use bytes::Bytes;
use kafka_protocol::messages::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as Topic;
use kafka_protocol::messages::{ApiKey, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, TopicName};
use millrace_coordinator::{Refusal, ShareRequest, ShareTopic};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::apps::guard;
use super::groups::{self, string};
use super::share::offsets::{self, Offsets, Topics, explain};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DeleteShareGroupOffsets`.
pub(super) const API: Api = Api { key: ApiKey::DeleteShareGroupOffsets, min: 0, advertised_min: 0, max: 0, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DeleteShareGroupOffsetsRequest = wire::decode(body, cx.version)?;
    guard::of_offset_deletions(cx, &request).check(cx, move |cx, refused| match guard::first(&refused) {
        Some(refusal) => cx.reply(&respond(Err(refusal), Vec::new())),
        None => change(cx, &request),
    })
}

fn change(cx: &mut Context<'_>, request: &DeleteShareGroupOffsetsRequest) -> Result<Step, WireError> {
    let topics = groups::distinct(request.topics.iter().map(|topic| (groups::text(&topic.topic_name), ())));
    let delete = |topics: Topics<()>| {
        ShareRequest::DeleteOffsets(
            groups::text(&request.group_id),
            topics.into_iter().map(|(name, ())| name).collect(),
        )
    };
    offsets::change(cx, Operation::Delete, &request.group_id, topics, delete, respond)
}

fn respond(result: Offsets, refused: Topics<()>) -> DeleteShareGroupOffsetsResponse {
    let refused = refused.into_iter().map(|(name, ())| {
        let (code, message) = explain(ErrorCode::TopicAuthorizationFailed);
        Topic::default().with_topic_name(TopicName(string(&name))).with_error_code(code).with_error_message(message)
    });
    let topic = |topic: ShareTopic| {
        let (code, message) = match (topic.id, topic.partitions.is_empty()) {
            (None, _) => explain(ErrorCode::UnknownTopicOrPartition),
            (_, true) => {
                explain(Refusal::new(ErrorCode::UnknownTopicOrPartition, "The group has no offsets in the topic."))
            }
            (_, false) => explain(ErrorCode::None),
        };
        Topic::default()
            .with_topic_name(TopicName(string(&topic.name)))
            .with_topic_id(topic.id.map(|id| id.0).unwrap_or_default())
            .with_error_code(code)
            .with_error_message(message)
    };
    let mut response = DeleteShareGroupOffsetsResponse::default();
    match result {
        Ok(topics) => response.responses = topics.into_iter().map(topic).chain(refused).collect(),
        Err(refusal) => (response.error_code, response.error_message) = explain(refusal),
    }
    response
}
