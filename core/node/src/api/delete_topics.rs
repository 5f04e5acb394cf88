//! `DeleteTopics` (key 20): deletes topics by name, from version 6 on also by id (KIP-516).
//!
//! When a broker applies the deletion, it tells its group coordinators to delete the topics' committed offsets
//! ([`crate::metadata_core::MetadataEffect::ForgetTopics`]). The broker that serves the request tells its coordinators
//! before it responds.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::delete_topics_response::DeletableTopicResult;
use kafka_protocol::messages::{ApiKey, DeleteTopicsRequest, DeleteTopicsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::{Command, CommandResult, DeleteTopics, DeletedTopic, ItemError, Outcome, TopicRef};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicId};

use super::access::Resource;
use super::groups::string;
use super::metadata_call::{self, error_of};
use super::refused_topics::RefusedTopics;
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `DeleteTopics`.
pub(super) const API: Api = Api { key: ApiKey::DeleteTopics, min: 1, advertised_min: 1, max: 6, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DeleteTopicsRequest = wire::decode(body, cx.version)?;
    let (mut topics, mut results) = wanted(&request);
    results.extend(refuse(cx, &mut topics));
    if topics.is_empty() {
        return cx.reply(&DeleteTopicsResponse::default().with_responses(results));
    }
    let command = Command::DeleteTopics(DeleteTopics { topics: topics.clone() });
    let finish = move |cx: &Context<'_>, result| {
        let outcomes = match result {
            CommandResult::DeletedTopics(outcomes) => outcomes,
            other => {
                let error = before_disabled(cx.version, error_of(other));
                topics.into_iter().map(|topic| (topic, Err(error.clone()))).collect()
            }
        };
        results.extend(outcomes.into_iter().map(|(topic, outcome)| result_of(topic, outcome)));
        wire::encode_body(&DeleteTopicsResponse::default().with_responses(results), cx.version)
    };
    metadata_call::send_timed(cx, command, request.timeout_ms, Box::new(finish))
}

/// Returns the topics to delete, and an error result for each entry that gives both a name and an id, or neither.
fn wanted(request: &DeleteTopicsRequest) -> (Vec<TopicRef>, Vec<DeletableTopicResult>) {
    let mut topics: Vec<TopicRef> = request.topic_names.iter().map(|name| TopicRef::Name(name.to_string())).collect();
    let mut results = Vec::new();
    for topic in &request.topics {
        let text = match (&topic.name, topic.topic_id.is_nil()) {
            (Some(name), true) => {
                topics.push(TopicRef::Name(name.to_string()));
                continue;
            }
            (None, false) => {
                topics.push(TopicRef::Id(TopicId(topic.topic_id)));
                continue;
            }
            (Some(_), false) => "You may not specify both topic name and topic id.",
            (None, true) => "Neither topic name nor id were specified.",
        };
        results.push(
            DeletableTopicResult::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_error_code(ErrorCode::InvalidRequest.code())
                .with_error_message(Some(StrBytes::from_static_str(text))),
        );
    }
    (topics, results)
}

/// Removes the topics that the client may not delete from `topics`, and returns their results.
fn refuse(cx: &mut Context<'_>, topics: &mut Vec<TopicRef>) -> Vec<DeletableTopicResult> {
    let image = cx.image();
    let deletes_any = cx.allows(Operation::Delete, Resource::Cluster);
    let mut by_name = RefusedTopics::default();
    let mut by_id = BTreeMap::new();
    topics.retain(|topic| match topic {
        TopicRef::Name(name) if by_name.injects(cx, name) => false,
        TopicRef::Name(name) => {
            let is_visible = deletes_any || cx.may(Operation::Describe, Resource::Topic(name));
            if is_visible && cx.may_administer(Operation::Delete, name) {
                return true;
            }
            let is_missing = is_visible && image.topic(name).is_none();
            let error =
                if is_missing { ErrorCode::UnknownTopicOrPartition } else { ErrorCode::TopicAuthorizationFailed };
            by_name.add(name, error);
            false
        }
        TopicRef::Id(id) => {
            let (error, name) = match image.topic_by_public_id(*id).map(|topic| &*topic.name) {
                Some(name) if cx.may_administer(Operation::Delete, name) => match cx.injected(Resource::Topic(name)) {
                    Ok(()) => return true,
                    Err(error) => (error, Some(TopicName(string(name)))),
                },
                Some(name) => {
                    let is_visible = cx.allows(Operation::Describe, Resource::Topic(name));
                    (ErrorCode::TopicAuthorizationFailed, is_visible.then(|| TopicName(string(name))))
                }
                None if deletes_any => return true,
                // The metadata core may know the id although this broker lags, and would delete the topic unchecked.
                None => (ErrorCode::UnknownTopicId, None),
            };
            let result = result_of(TopicRef::Id(*id), Err(ItemError::new(error, error.message())));
            by_id.insert(*id, result.with_name(name));
            false
        }
    });
    let by_name = by_name.outcomes().map(|(name, outcome)| result_of(TopicRef::Name(name), outcome));
    by_name.chain(by_id.into_values()).collect()
}

/// Replaces `TOPIC_DELETION_DISABLED` with `INVALID_REQUEST` below version 3, because older clients do not know
/// `TOPIC_DELETION_DISABLED`.
fn before_disabled(version: i16, error: ItemError) -> ItemError {
    if version < 3 && error.code == ErrorCode::TopicDeletionDisabled {
        return ItemError::new(ErrorCode::InvalidRequest, error.message);
    }
    error
}

fn result_of(topic: TopicRef, outcome: Outcome<DeletedTopic>) -> DeletableTopicResult {
    let name = |name: String| Some(TopicName(StrBytes::from_string(name)));
    match outcome {
        Ok(deleted) => DeletableTopicResult::default().with_name(name(deleted.name)).with_topic_id(deleted.id.0),
        Err(ItemError { code, message }) => {
            let result = match topic {
                TopicRef::Name(asked) => DeletableTopicResult::default().with_name(name(asked)),
                TopicRef::Id(id) => DeletableTopicResult::default().with_name(None).with_topic_id(id.0),
            };
            result.with_error_code(code.code()).with_error_message(Some(StrBytes::from_string(message)))
        }
    }
}

#[cfg(test)]
mod tests;
