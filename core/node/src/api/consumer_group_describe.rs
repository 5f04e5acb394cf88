//! `ConsumerGroupDescribe` (key 69): epochs, members and assignments of groups that use the consumer protocol.

use bytes::Bytes;
use kafka_protocol::messages::consumer_group_describe_response::{Assignment, DescribedGroup, Member, TopicPartitions};
use kafka_protocol::messages::{ApiKey, ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, TopicName};
use millrace_coordinator::{
    AssignedTopic, DescribedConsumer, DescribedConsumerGroup, GroupRequest, GroupResponse, Refusal,
};

use super::access::Permissions;
use super::describe_groups::{Plan, hidden_topic};
use super::groups::{self, string};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `ConsumerGroupDescribe`.
pub(super) const API: Api = Api { key: ApiKey::ConsumerGroupDescribe, min: 0, advertised_min: 0, max: 1, handle };

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: ConsumerGroupDescribeRequest = wire::decode(body, cx.version)?;
    let plan = Plan::new(cx, groups::distinct(request.group_ids), request.include_authorized_operations);
    let rights = cx.rights();
    let calls = plan.calls(GroupRequest::DescribeConsumerGroups);
    groups::gather(cx, calls, move |version, answers| {
        let results = plan.finish(answers, |response| match response {
            GroupResponse::DescribeConsumerGroups(found) => found,
            _ => Vec::new(),
        });
        let described = results.map(|(id, operations, result)| {
            let result = result.unwrap_or_else(|error| Err(error.into()));
            let group = match result.and_then(|group| visible(group, &rights)) {
                Ok(group) => describe(group, version).with_authorized_operations(operations),
                Err(Refusal { error, message }) => DescribedGroup::default()
                    .with_error_code(error.code())
                    .with_error_message(message.as_deref().map(string)),
            };
            group.with_group_id(id)
        });
        wire::encode_body(&ConsumerGroupDescribeResponse::default().with_groups(described.collect()), version)
    })
}

fn visible(group: DescribedConsumerGroup, rights: &Permissions) -> Result<DescribedConsumerGroup, Refusal> {
    let mut topics = group.members.iter().flat_map(|member| member.assignment.iter().chain(&member.target));
    if topics.all(|topic| rights.sees_topic(&topic.name)) { Ok(group) } else { Err(hidden_topic()) }
}

fn describe(group: DescribedConsumerGroup, version: i16) -> DescribedGroup {
    let member = |member: DescribedConsumer| {
        Member::default()
            .with_member_id(string(&member.member_id))
            .with_instance_id(member.instance_id.as_deref().map(string))
            .with_rack_id(member.rack.as_deref().map(string))
            .with_member_epoch(member.epoch)
            .with_client_id(string(&member.client_id))
            .with_client_host(string(&member.client_host))
            .with_subscribed_topic_names(member.topics.iter().map(|name| TopicName(string(name))).collect())
            .with_subscribed_topic_regex(Some(string(member.pattern.as_deref().unwrap_or_default())))
            .with_assignment(assignment(member.assignment))
            .with_target_assignment(assignment(member.target))
            // The type is 0 for the classic protocol, 1 for the consumer protocol, and -1 for unknown (KIP-1099).
            .with_member_type(if version >= 1 { i8::from(!member.is_classic) } else { -1 })
    };
    DescribedGroup::default()
        .with_group_state(string(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_assignor_name(string(group.assignor.name()))
        .with_members(group.members.into_iter().map(member).collect())
}

fn assignment(topics: Vec<AssignedTopic>) -> Assignment {
    let topic = |topic: AssignedTopic| {
        TopicPartitions::default()
            .with_topic_id(topic.id.0)
            .with_topic_name(TopicName(string(&topic.name)))
            .with_partitions(topic.partitions)
    };
    Assignment::default().with_topic_partitions(topics.into_iter().map(topic).collect())
}
