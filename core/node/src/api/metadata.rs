//! `Metadata` (key 3): returns the brokers, and the topics with their partitions and leaders.

mod auto_create;
mod response;

use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{ApiKey, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::leaders::LeaderQuery;
use millrace_metadata::config::Difference;
use millrace_metadata::{CONSUMER_OFFSETS, Topic};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, TopicId};

use self::auto_create::PendingCreation;
use self::response::{Item, Listing, Options};
use super::access::Resource;
use super::answer::LARGE_RESPONSE_ITEMS;
use super::elections::{self, NeededLeaders};
use super::groups::distinct;
use super::{Api, Context, Step, referral};
use crate::fidelity;
use crate::wire::{self, WireError};

/// The API `Metadata`. Version 13 adds an error code for the whole response, which Kafka's brokers never set either.
pub(super) const API: Api = Api { key: ApiKey::Metadata, min: 0, advertised_min: 0, max: 13, handle };

/// The first version in which a request can identify a topic by its id (KIP-516).
const BY_ID: i16 = 12;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    elections::after(cx, body, question, answer)
}

/// The partitions whose leaders the response contains.
fn question(cx: &Context<'_>, body: Bytes) -> Result<NeededLeaders, WireError> {
    let request: MetadataRequest = wire::decode(body, cx.version)?;
    let topics = request.topics.filter(|topics| cx.version > 0 || !topics.is_empty());
    let Some(topics) = topics else { return Ok(NeededLeaders { asked: LeaderQuery::All, changes_nothing: true }) };
    let image = cx.image();
    let find = |topic: &MetadataRequestTopic| match &topic.name {
        Some(name) => image.topic(name),
        None => image.topic_by_public_id(TopicId(topic.topic_id)),
    };
    // Waiting for the election in a hidden topic would reveal that the topic exists.
    let is_visible = |topic: &&Arc<Topic>| cx.allows(Operation::Describe, Resource::Topic(&topic.name));
    let found: Vec<TopicId> = topics.iter().filter_map(find).filter(is_visible).map(|found| found.id).collect();
    // If the request names a missing topic, it may auto-create that topic. So the request is read-only only when all of
    // its topics exist.
    let changes_nothing = found.len() == topics.len();
    Ok(NeededLeaders { asked: LeaderQuery::Topics(found), changes_nothing })
}

fn answer(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: MetadataRequest = wire::decode(body, cx.version)?;
    let refusal = referral::refuse_topics(cx, request.allow_auto_topic_creation);
    let options = Options {
        topic_operations: request.include_topic_authorized_operations,
        cluster_operations: request.include_cluster_authorized_operations,
        brokers: Listing::for_client(cx),
    };
    // An empty list means all topics in version 0. In later versions, null means all topics, and an empty list means
    // none.
    let topics = request.topics.filter(|topics| cx.version > 0 || !topics.is_empty());
    let Some(topics) = topics else {
        fidelity::warn(cx.fidelity(), Difference::InternalTopics, CONSUMER_OFFSETS);
        return response::answer(cx, None, options);
    };
    let by_id = topics.iter().any(|topic| !topic.topic_id.is_nil());
    let early = cx.version < BY_ID;
    let nameless = |topic: &MetadataRequestTopic| topic.name.is_none() && (early || topic.topic_id.is_nil());
    if (early && by_id) || topics.iter().any(nameless) {
        // The request is invalid: one of its topics has neither name nor id, or has an id before version 12. As in
        // Kafka, all topics of the request get an error.
        let refused = topics.into_iter().map(|topic| refuse(cx.version, topic)).collect();
        return response::answer(cx, Some(refused), options);
    }
    if by_id {
        let image = cx.image();
        let known = topics
            .iter()
            .take(LARGE_RESPONSE_ITEMS)
            .filter_map(|topic| image.topic_by_public_id(TopicId(topic.topic_id)));
        cx.audit_refusals(Operation::Describe, known.map(|topic| Resource::Topic(&topic.name)));
        let items = distinct_if_few(topics.iter().map(|topic| topic.topic_id).collect());
        let items = items.into_iter().map(|id| Item::Id(TopicId(id))).collect();
        return response::answer(cx, Some(items), options);
    }
    let names = distinct_if_few(topics.into_iter().filter_map(|topic| topic.name.map(|name| name.0)).collect());
    cx.audit_refusals(Operation::Describe, names.iter().map(|name| Resource::Topic(name)));
    if !names.is_empty()
        && let Some(refusal) = refusal
    {
        if matches!(refusal, referral::Refusal::Close) {
            return Ok(Step::Close("other brokers have newer metadata"));
        }
        let items = names.into_iter().map(|name| Item::Error { name, error: ErrorCode::LeaderNotAvailable });
        return response::answer(cx, Some(items.collect()), options);
    }
    let may_create = cx.image().defaults().auto_create_topics
        && request.allow_auto_topic_creation
        && !cx.lacks_metadata()
        && !referral::leaves_creation_to_others(cx);
    if may_create {
        return PendingCreation::begin(cx, names, options);
    }
    response::answer(cx, Some(names.into_iter().map(Item::Name).collect()), options)
}

/// Deduplicates `values` if the list is short. [`response::answer`] deduplicates long lists on a worker thread.
fn distinct_if_few<T: Ord + Clone>(values: Vec<T>) -> Vec<T> {
    if values.len() < LARGE_RESPONSE_ITEMS { distinct(values) } else { values }
}

/// Returns the `INVALID_REQUEST` entry for `topic`, used when the whole request is rejected.
fn refuse(version: i16, topic: MetadataRequestTopic) -> Item {
    // Before version 12, the name in the response cannot be null.
    let unnamed = (version < BY_ID).then(StrBytes::default);
    let name = topic.name.map(|name| name.0).or(unnamed);
    Item::Refused { name, id: TopicId(topic.topic_id) }
}

#[cfg(test)]
mod tests;
