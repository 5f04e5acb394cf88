//! `StreamsGroupDescribe` (key 89): the topology, epochs, members and tasks of streams groups (KIP-1071).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::streams_group_describe_response::{
    Assignment, DescribedGroup, Endpoint, KeyValue, Member, Subtopology, TaskIds, TopicInfo, Topology,
};
use kafka_protocol::messages::{ApiKey, StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, TopicName};
use millrace_coordinator::streams::{self, DescribedStreamsGroup, DescribedStreamsMember, InternalTopic, Role, Task};
use millrace_coordinator::{GroupRequest, GroupResponse, Refusal};

use super::access::Permissions;
use super::describe_groups::{Plan, hidden_topic};
use super::groups::{self, string};
use super::{Api, Context, Step};
use crate::wire::{self, WireError};

/// The API `StreamsGroupDescribe`.
pub(super) const API: Api = Api { key: ApiKey::StreamsGroupDescribe, min: 0, advertised_min: 0, max: 1, handle };

/// The status of a topology's full description that the broker does not have. Kafka stores it in a plugin (KIP-1331).
const NOT_STORED: i8 = 1;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: StreamsGroupDescribeRequest = wire::decode(body, cx.version)?;
    let description_status = if request.include_topology_description { NOT_STORED } else { 0 };
    let plan = Plan::new(cx, groups::distinct(request.group_ids), request.include_authorized_operations);
    let rights = cx.rights();
    let calls = plan.calls(GroupRequest::DescribeStreamsGroups);
    groups::gather(cx, calls, move |version, answers| {
        let results = plan.finish(answers, |response| match response {
            GroupResponse::DescribeStreamsGroups(found) => found,
            _ => Vec::new(),
        });
        let described = results.map(|(id, operations, result)| {
            let result = result.unwrap_or_else(|error| Err(error.into()));
            let group = match result.and_then(|group| visible(group, &rights)) {
                Ok(group) => describe(&group, version)
                    .with_authorized_operations(operations)
                    .with_topology_description_status(description_status),
                Err(Refusal { error, message }) => DescribedGroup::default()
                    .with_error_code(error.code())
                    .with_error_message(message.as_deref().map(string)),
            };
            group.with_group_id(id)
        });
        wire::encode_body(&StreamsGroupDescribeResponse::default().with_groups(described.collect()), version)
    })
}

fn visible(group: DescribedStreamsGroup, rights: &Permissions) -> Result<DescribedStreamsGroup, Refusal> {
    let sees_all = group.topology.topics().into_iter().all(|name| rights.sees_topic(name));
    if sees_all { Ok(group) } else { Err(hidden_topic()) }
}

fn describe(group: &DescribedStreamsGroup, version: i16) -> DescribedGroup {
    let parts = group.topology.subtopologies.iter().map(|(id, part)| subtopology(id, part));
    let topology = Topology::default().with_epoch(group.topology.epoch).with_subtopologies(Some(parts.collect()));
    DescribedGroup::default()
        .with_group_state(string(group.state.name()))
        .with_group_epoch(group.epoch)
        .with_assignment_epoch(group.assignment_epoch)
        .with_topology(Some(topology))
        .with_members(group.members.iter().map(member).collect())
        .with_assignor_name((version >= 1).then(|| string(streams::ASSIGNOR)))
}

fn subtopology(id: &str, part: &streams::Subtopology) -> Subtopology {
    let name = |name: &Arc<str>| TopicName(string(name));
    let topic = |topic: &InternalTopic| {
        TopicInfo::default()
            .with_name(name(&topic.name))
            .with_partitions(topic.partitions)
            .with_replication_factor(topic.replication_factor)
            .with_topic_configs(pairs(&topic.configs))
    };
    Subtopology::default()
        .with_subtopology_id(string(id))
        .with_source_topics(part.sources.iter().map(name).collect())
        .with_repartition_sink_topics(part.repartition_sinks.iter().map(name).collect())
        .with_state_changelog_topics(part.changelogs.iter().map(topic).collect())
        .with_repartition_source_topics(part.repartition_sources.iter().map(topic).collect())
}

fn member(member: &DescribedStreamsMember) -> Member {
    let settings = &member.settings;
    let endpoint = |it: &streams::Endpoint| Endpoint::default().with_host(string(&it.host)).with_port(it.port);
    Member::default()
        .with_member_id(string(&member.member_id))
        .with_member_epoch(member.epoch)
        .with_instance_id(settings.instance_id.as_deref().map(string))
        .with_rack_id(settings.rack.as_deref().map(string))
        .with_client_id(string(&settings.client_id))
        .with_client_host(string(&settings.client_host))
        .with_topology_epoch(settings.topology_epoch)
        .with_process_id(string(&settings.process_id))
        .with_user_endpoint(settings.endpoint.as_ref().map(endpoint))
        .with_client_tags(pairs(&settings.tags))
        .with_assignment(assignment(&member.assignment))
        .with_target_assignment(assignment(&member.target))
}

fn assignment(tasks: &BTreeSet<Task>) -> Assignment {
    let list = |(id, partitions): (Arc<str>, Vec<i32>)| {
        TaskIds::default().with_subtopology_id(string(&id)).with_partitions(partitions)
    };
    Assignment::default()
        .with_active_tasks(Task::by_subtopology(tasks, Role::Active).into_iter().map(list).collect())
        .with_standby_tasks(Task::by_subtopology(tasks, Role::Standby).into_iter().map(list).collect())
}

fn pairs(pairs: &BTreeMap<Arc<str>, Arc<str>>) -> Vec<KeyValue> {
    pairs.iter().map(|(key, value)| KeyValue::default().with_key(string(key)).with_value(string(value))).collect()
}
