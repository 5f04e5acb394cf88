//! Common code of the group APIs: finds the coordinators, and collects their answers.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use millrace_cluster::calls::coordinator_partition;
use millrace_coordinator::{GroupRequest, GroupResponse};
use millrace_metadata::{CONSUMER_OFFSETS, Image};
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant};

use super::access::Resource;
use super::{Context, Step, gather};
use crate::call::{Answer, Call};
use crate::wire::{Frame, WireError};

/// The answer of a coordinator, or the error code if it could not answer.
pub(super) type Answered = Result<GroupResponse, ErrorCode>;

/// Returns the `__consumer_offsets` partition that stores `group`. Fails with `NOT_COORDINATOR` if the topic does not
/// exist yet. The client then sends FindCoordinator, which creates the topic.
pub(super) fn partition_of(image: &Image, group: &str) -> Result<i32, ErrorCode> {
    let partitions = image.topic(CONSUMER_OFFSETS).map_or(0, |topic| topic.partition_count());
    coordinator_partition(group, partitions).ok_or(ErrorCode::NotCoordinator)
}

/// Like [`partition_of`], for a client that needs the permission for `operation` on the group.
pub(super) fn partition_for(cx: &mut Context<'_>, operation: Operation, group: &str) -> Result<i32, ErrorCode> {
    cx.require(operation, Resource::Group(group))?;
    partition_of(&cx.image(), group)
}

/// Sends `request` to the coordinator of `group`, if the client may perform `operation` on the group. `finish` gets the
/// API version and the answer, and builds the response.
pub(super) fn ask<F>(
    cx: &mut Context<'_>,
    operation: Operation,
    group: &str,
    request: GroupRequest,
    finish: F,
) -> Result<Step, WireError>
where
    F: FnOnce(i16, Answered) -> Result<Frame, WireError> + Send + 'static,
{
    let waits = matches!(request, GroupRequest::Join(_) | GroupRequest::Sync(_));
    let request = with_client(cx, group, request);
    match partition_for(cx, operation, group) {
        // These wait for the other members, and then reveal subscriptions and assignments.
        Ok(partition) if waits => {
            let group = group.to_owned();
            gather::until(cx, std::iter::once(Call::Group(partition, request)), Instant::NEVER, move |cx, answers| {
                let answer = answers.into_iter().next().map_or(Err(ErrorCode::UnknownServerError), read);
                finish(cx.version, cx.confirm(operation, Resource::Group(&group)).and(answer)).map(Step::Reply)
            })
        }
        Ok(partition) => gather(cx, vec![(partition, request)], move |version, answers| {
            finish(version, answers.into_iter().next().unwrap_or(Err(ErrorCode::UnknownServerError)))
        }),
        Err(error) => Ok(Step::Reply(finish(cx.version, Err(error))?)),
    }
}

/// Adds the client to a request that can create `group`, while the room for groups may be short.
pub(super) fn with_client(cx: &Context<'_>, group: &str, request: GroupRequest) -> GroupRequest {
    use GroupRequest::{Commit, CommitInTransaction, ConsumerHeartbeat, Join, OfClient, Share, StreamsHeartbeat};
    let can_create = matches!(
        request,
        Join(_) | Commit(_) | CommitInTransaction(_) | ConsumerHeartbeat(_) | Share(_) | StreamsHeartbeat(_)
    );
    if !can_create || !cx.shared.group_pools.is_crowded() {
        return request;
    }
    let client = cx.connection.owner(&cx.shared.directory.image());
    OfClient { client, group: group.into(), request: Box::new(request) }
}

/// Checks that the client may be a member of `group`, and may describe all `topics` to which it subscribes.
pub(super) fn check_member(cx: &mut Context<'_>, group: &str, topics: Option<&[TopicName]>) -> Result<(), ErrorCode> {
    cx.require(Operation::Read, Resource::Group(group))?;
    topics.into_iter().flatten().try_for_each(|topic| cx.require(Operation::Describe, Resource::Topic(topic)))
}

/// Sends each request in `calls` to the coordinator of the given `__consumer_offsets` partition. `finish` gets the API
/// version and the answers, in the order of `calls`, and builds the response.
pub(super) fn gather<F>(cx: &mut Context<'_>, calls: Vec<(i32, GroupRequest)>, finish: F) -> Result<Step, WireError>
where
    F: FnOnce(i16, Vec<Answered>) -> Result<Frame, WireError> + Send + 'static,
{
    let calls = calls.into_iter().map(|(partition, request)| Call::Group(partition, request));
    gather::all(cx, calls, |version, answers| finish(version, answers.into_iter().map(read).collect()).map(Step::Reply))
}

/// Reads the answer of a group coordinator.
pub(super) fn read(answer: Answer) -> Answered {
    match answer {
        Answer::Group(GroupResponse::Failed(error)) | Answer::Gone(error) => Err(error),
        Answer::Group(response) => Ok(response),
        _ => Err(ErrorCode::UnknownServerError),
    }
}

/// Removes duplicates and keeps the order, so that repeating an item in a request causes no extra work.
pub(super) fn distinct<T: Ord + Clone>(values: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut seen = BTreeSet::new();
    values.into_iter().filter(|value| seen.insert(value.clone())).collect()
}

/// Copies a string of a request, so that keeping the string does not keep the request's whole buffer in memory.
pub(super) fn text(value: &StrBytes) -> Arc<str> {
    Arc::from(&**value)
}

/// Copies an optional string of a request.
pub(super) fn optional(value: Option<&StrBytes>) -> Option<Arc<str>> {
    value.map(text)
}

/// Returns a string for a response.
pub(super) fn string(value: &str) -> StrBytes {
    StrBytes::from_string(value.to_owned())
}

#[cfg(test)]
mod tests;
