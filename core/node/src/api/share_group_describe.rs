//! `ShareGroupDescribe` (key 77): epochs, members and assignments of share groups.

use bytes::Bytes;
use kafka_protocol::messages::share_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ApiKey, ShareGroupDescribeRequest, ShareGroupDescribeResponse, TopicName};
use millrace_coordinator::{
    AssignedTopic, DescribedShareGroup, DescribedShareMember, GroupRequest, GroupResponse, Refusal, ShareRequest,
    ShareResponse,
};

use super::access::Permissions;
use super::describe_groups::{Plan, hidden_topic};
use super::groups::{self, string};
use super::share::offsets::explain;
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `ShareGroupDescribe`.
pub(super) const API: Api = Api { key: ApiKey::ShareGroupDescribe, min: 1, advertised_min: 1, max: 1, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ShareGroupDescribeRequest = wire::decode(body, cx.version)?;
    let plan = Plan::new(cx, groups::distinct(request.group_ids), request.include_authorized_operations);
    let rights = cx.rights();
    let calls = plan.calls(|ids| GroupRequest::Share(ShareRequest::Describe(ids)));
    groups::gather(cx, calls, move |version, answers| {
        let results = plan.finish(answers, |response| match response {
            GroupResponse::Share(ShareResponse::Describe(found)) => found,
            _ => Vec::new(),
        });
        let described = results.map(|(id, operations, result)| {
            let result = result.unwrap_or_else(|error| Err(error.into()));
            let group = match result.and_then(|group| visible(group, &rights)).map_err(explain) {
                Ok(group) => describe(group).with_authorized_operations(operations),
                Err((code, message)) => DescribedGroup::default().with_error_code(code).with_error_message(message),
            };
            group.with_group_id(id)
        });
        wire::encode_body(&ShareGroupDescribeResponse::default().with_groups(described.collect()), version)
    })
}

fn visible(group: DescribedShareGroup, rights: &Permissions) -> Result<DescribedShareGroup, Refusal> {
    let mut topics = group.members.iter().flat_map(|member| &member.assignment);
    if topics.all(|topic| rights.sees_topic(&topic.name)) { Ok(group) } else { Err(hidden_topic()) }
}

fn describe(group: DescribedShareGroup) -> DescribedGroup {
    let topic = |topic: AssignedTopic| {
        TopicPartitions::default()
            .with_topic_id(topic.id.0)
            .with_topic_name(TopicName(string(&topic.name)))
            .with_partitions(topic.partitions)
    };
    let member = |member: DescribedShareMember| {
        let topics = member.assignment.into_iter().map(topic).collect();
        Member::default()
            .with_member_id(string(&member.member_id))
            .with_rack_id(member.rack.as_deref().map(string))
            .with_member_epoch(member.epoch)
            .with_client_id(string(&member.client_id))
            .with_client_host(string(&member.client_host))
            .with_subscribed_topic_names(member.topics.iter().map(|name| TopicName(string(name))).collect())
            .with_assignment(Assignment::default().with_topic_partitions(topics))
    };
    DescribedGroup::default()
        .with_group_state(string(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.epoch)
        .with_assignor_name(string("simple"))
        .with_members(group.members.into_iter().map(member).collect())
}
