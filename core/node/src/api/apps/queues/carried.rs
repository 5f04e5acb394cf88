//! The requests about the offsets of share groups that have [`CARRY_TAG`]. They read and set the state of deliveries,
//! which is in the same tagged field of each partition (queues Q19).

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::messages::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as Group, DescribeShareGroupOffsetsResponsePartition as Partition,
    DescribeShareGroupOffsetsResponseTopic as Topic,
};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsResponse, TopicName,
};
use millrace_coordinator::{
    CarriedStates, FetchedOffset, FetchedTopic, GroupRequest, GroupResponse, Refusal, ShareRequest,
};
use millrace_metadata::membership::Feature;
use millrace_protocol::CARRY_TAG;
use millrace_types::acl::Operation;
use millrace_types::{ErrorCode, Instant};

use crate::api::access::{Permissions, Resource};
use crate::api::groups::{self, string};
use crate::api::share::offsets::{self, Offsets, Topics, explain};
use crate::api::{Context, Step, gather};
use crate::call::Call;
use crate::wire::WireError;

/// The most bytes of states in one response, so that clients take it. Further partitions have only start offsets.
const MAX_STATE_BYTES: usize = 48 << 20;

/// Describes all partitions of the groups.
pub(in crate::api) fn describe(
    cx: &mut Context<'_>,
    request: DescribeShareGroupOffsetsRequest,
) -> Result<Step, WireError> {
    let mut seen = BTreeSet::new();
    let mut asked = Vec::new();
    let mut calls = Vec::new();
    for group in request.groups.into_iter().filter(|group| seen.insert(group.group_id.clone())) {
        let partition = groups::partition_for(cx, Operation::Describe, &group.group_id);
        let request = GroupRequest::Share(ShareRequest::Export(groups::text(&group.group_id)));
        calls.extend(partition.ok().map(|partition| Call::Group(partition, request)));
        asked.push((group.group_id, partition));
    }
    gather::until(cx, calls.into_iter(), Instant::NEVER, move |cx, answers| {
        let mut answers = answers.into_iter().map(groups::read);
        let rights = cx.rights();
        let mut room = MAX_STATE_BYTES;
        let mut response = DescribeShareGroupOffsetsResponse::default();
        for (id, partition) in asked {
            let mut group = Group::default().with_group_id(id);
            match partition.and_then(|_| answers.next().unwrap_or(Err(ErrorCode::UnknownServerError))) {
                Ok(GroupResponse::Fetch(all)) => {
                    let visible = all.topics.into_iter().filter(|topic| rights.sees_topic(&topic.name));
                    group.topics = visible.map(|topic| describe_topic(topic, &rights, &mut room)).collect();
                }
                other => {
                    let error = other.err().unwrap_or(ErrorCode::UnknownServerError);
                    (group.error_code, group.error_message) = explain(error);
                }
            }
            response.groups.push(group);
        }
        cx.reply(&response)
    })
}

fn describe_topic(topic: FetchedTopic, rights: &Permissions, room: &mut usize) -> Topic {
    // A state has the timestamps of records, and hashes of their keys.
    let may_read = rights.allows(Operation::Read, Resource::Topic(&topic.name));
    let row = |one: FetchedOffset| {
        let mut row = Partition::default().with_partition_index(one.partition).with_start_offset(one.offset);
        if may_read && let Some(left) = room.checked_sub(one.metadata.len()) {
            *room = left;
            row.unknown_tagged_fields.insert(CARRY_TAG, Bytes::copy_from_slice(one.metadata.as_bytes()));
        }
        row
    };
    let named = Topic::default().with_topic_name(TopicName(string(&topic.name)));
    named.with_partitions(topic.partitions.into_iter().map(row).collect())
}

/// Gives a group without members its deliveries, after an earlier request has set its start offsets.
pub(in crate::api) fn resume(cx: &mut Context<'_>, request: &AlterShareGroupOffsetsRequest) -> Result<Step, WireError> {
    let respond = |result: Offsets, refused: Topics<CarriedStates>| {
        let error = if refused.is_empty() { ErrorCode::None } else { ErrorCode::TopicAuthorizationFailed };
        let (code, message) = explain(result.err().unwrap_or_else(|| error.into()));
        AlterShareGroupOffsetsResponse::default().with_error_code(code).with_error_message(message)
    };
    if !cx.image().membership().supports(Feature::SlowJobs) {
        let text = "The state of deliveries needs a finalized upgrade: run `millrace cluster finalize`.";
        return cx.reply(&respond(Err(Refusal::new(ErrorCode::UnsupportedVersion, text)), Vec::new()));
    }
    let topics = request.topics.iter().map(|topic| {
        let rows = topic.partitions.iter();
        let rows = rows.filter_map(|it| Some((it.partition_index, it.unknown_tagged_fields.get(&CARRY_TAG)?.clone())));
        (groups::text(&topic.topic_name), rows.collect::<CarriedStates>())
    });
    let ask = |topics| ShareRequest::Resume(groups::text(&request.group_id), topics);
    offsets::change(cx, Operation::Read, &request.group_id, topics.collect(), ask, respond)
}
