//! `DescribeTopicPartitions` (key 75): topics with their partitions, in pages (KIP-966).

mod page;

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponseTopic;
use kafka_protocol::messages::{ApiKey, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse, TopicName};
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::leaders::LeaderQuery;
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use self::page::Page;
use super::access::Resource;
use super::answer::Source;
use super::elections::{self, NeededLeaders};
use super::{Api, Context, Step, authorized};
use crate::wire::{self, WireError};

/// The API `DescribeTopicPartitions`.
pub(super) const API: Api = Api { key: ApiKey::DescribeTopicPartitions, min: 0, advertised_min: 0, max: 0, handle };

/// The first topic and partition of a page.
struct Start {
    topic: String,
    partition: i32,
}

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    elections::hold(cx, body, question, answer)
}

/// The partitions whose leaders the response contains.
fn question(cx: &Context<'_>, body: Bytes) -> Result<NeededLeaders, WireError> {
    let request: DescribeTopicPartitionsRequest = wire::decode(body, cx.version)?;
    let image = cx.image();
    let named = request.topics.iter().filter_map(|topic| image.topic(&topic.name));
    // Waiting for the election in a hidden topic would reveal that the topic exists.
    let visible = named.filter(|topic| cx.allows(Operation::Describe, Resource::Topic(&topic.name)));
    let ids = visible.map(|topic| topic.id).collect();
    let asked = if request.topics.is_empty() { LeaderQuery::All } else { LeaderQuery::Topics(ids) };
    Ok(NeededLeaders { asked, changes_nothing: true })
}

fn answer(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeTopicPartitionsRequest = wire::decode(body.clone(), cx.version)?;
    cx.audit_refusals(Operation::Describe, request.topics.iter().map(|topic| Resource::Topic(&topic.name)));
    let limit = limit(cx, &request);
    let size = limit.min(cx.image().partition_count());
    cx.answer(
        API.key,
        size,
        Source::Directory,
        || Bytes::copy_from_slice(&body),
        move |cx| describe(cx, request, limit),
    )
}

/// Returns the maximum number of partitions in one response.
fn limit(cx: &Context<'_>, request: &DescribeTopicPartitionsRequest) -> usize {
    let wanted = usize::try_from(request.response_partition_limit).unwrap_or(0);
    wanted.min(cx.settings.max_request_partition_size_limit).max(1)
}

fn describe(
    cx: &Context<'_>,
    request: DescribeTopicPartitionsRequest,
    limit: usize,
) -> DescribeTopicPartitionsResponse {
    let start = match &request.cursor {
        None => Start { topic: String::new(), partition: 0 },
        Some(cursor) => Start { topic: cursor.topic_name.to_string(), partition: cursor.partition_index },
    };
    // If the request names topics, the cursor's topic must be one of them.
    let among = request.topics.is_empty() || request.topics.iter().any(|topic| topic.name.as_str() == start.topic);
    if request.cursor.is_some() && (!among || start.partition < 0) {
        return refused(request);
    }
    let image = cx.image();
    let mut page = Page::new(cx, &image, limit);
    let is_visible = |name: &str| cx.allows(Operation::Describe, Resource::Topic(name));
    if request.topics.is_empty() {
        let from = image.topics().filter(|topic| *topic.name >= *start.topic && is_visible(&topic.name));
        for topic in from {
            if !page.add(&topic.name, start.first_of(&topic.name)) {
                break;
            }
        }
    } else {
        let names: BTreeSet<&str> = request.topics.iter().map(|topic| topic.name.as_str()).collect();
        let (visible, hidden): (Vec<&str>, Vec<&str>) =
            names.range(start.topic.as_str()..).copied().partition(|name| is_visible(name));
        for name in hidden {
            page.refuse(name);
        }
        for name in visible {
            if !page.add(name, start.first_of(name)) {
                break;
            }
        }
    }
    page.finish()
}

impl Start {
    /// Returns the first partition of `topic` on this page.
    fn first_of(&self, topic: &str) -> i32 {
        if topic == self.topic { self.partition } else { 0 }
    }
}

/// Builds the response for an invalid cursor. The API has no top-level error code, so every topic gets
/// `INVALID_REQUEST`.
fn refused(request: DescribeTopicPartitionsRequest) -> DescribeTopicPartitionsResponse {
    let names: BTreeSet<TopicName> = request.topics.into_iter().map(|topic| topic.name).collect();
    let topics = names.into_iter().map(|name| failed(name, ErrorCode::InvalidRequest)).collect();
    DescribeTopicPartitionsResponse::default().with_topics(topics)
}

fn failed(name: TopicName, error: ErrorCode) -> DescribeTopicPartitionsResponseTopic {
    DescribeTopicPartitionsResponseTopic::default()
        .with_name(Some(name))
        .with_error_code(error.code())
        .with_topic_authorized_operations(authorized::UNKNOWN)
}

fn topic_name(name: &str) -> TopicName {
    TopicName(StrBytes::from_string(name.to_owned()))
}

#[cfg(test)]
mod tests;
