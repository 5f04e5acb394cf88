//! `DescribeGroups` (key 15): state and members of groups, from all their coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{ApiKey, DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use millrace_coordinator::{GroupRequest, GroupResponse, GroupState, GroupType, Refusal};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Permissions;
use super::groups::{self, Answered, string};
use super::{Api, Context, Step, authorized};
use crate::wire::{self, WireError};

/// The API `DescribeGroups`.
pub(super) const API: Api = Api { key: ApiKey::DescribeGroups, min: 0, advertised_min: 0, max: 6, handle };

/// From this version on, a missing group is an error, and so is a group with the consumer protocol (KIP-1043).
///
/// Earlier versions describe such a group in classic terms. Kafka reports it as dead, which hides it from older tools.
const MISSING_IS_ERROR_FROM: i16 = 6;

fn handle(cx: &mut Context<'_>, body: Bytes) -> Result<Step, WireError> {
    let request: DescribeGroupsRequest = wire::decode(body, cx.version)?;
    let plan = Plan::new(cx, groups::distinct(request.groups), request.include_authorized_operations);
    let rights = cx.rights();
    let calls = plan.calls(GroupRequest::Describe);
    groups::gather(cx, calls, move |version, answers| {
        let results = plan.finish(answers, |response| match response {
            GroupResponse::Describe(found) => found,
            _ => Vec::new(),
        });
        let described = results.map(|(id, operations, result)| match result {
            Ok(group) if version >= MISSING_IS_ERROR_FROM && !is_classic(&group) => missing(&group),
            Ok(group) if has_hidden_topic(&group, &rights) => {
                DescribedGroup::default().with_error_code(ErrorCode::TopicAuthorizationFailed.code()).with_group_id(id)
            }
            Ok(group) => describe(&group, operations),
            Err(error) => DescribedGroup::default().with_error_code(error.code()).with_group_id(id),
        });
        wire::encode_body(&DescribeGroupsResponse::default().with_groups(described.collect()), version)
    })
}

/// The requested groups, split up by the coordinator that must be asked about them.
pub(super) struct Plan {
    groups: Vec<GroupId>,
    /// The authorized operations of each group.
    operations: Vec<i32>,
    /// For each partition of `__consumer_offsets`: the indexes in `groups` of the groups that it stores.
    asked: BTreeMap<i32, Vec<usize>>,
    /// The index in `groups` and the error code of each group that has no coordinator, or that the client may not
    /// describe.
    refused: Vec<(usize, ErrorCode)>,
}

impl Plan {
    pub(super) fn new(cx: &mut Context<'_>, groups: Vec<GroupId>, with_operations: bool) -> Self {
        let of = |group: &GroupId| if with_operations { authorized::group(cx, group) } else { authorized::UNKNOWN };
        let operations = groups.iter().map(of).collect();
        let mut plan = Self { groups: Vec::new(), operations, asked: BTreeMap::new(), refused: Vec::new() };
        for (at, group) in groups.iter().enumerate() {
            match groups::partition_for(cx, Operation::Describe, group) {
                Ok(partition) => plan.asked.entry(partition).or_default().push(at),
                Err(error) => plan.refused.push((at, error)),
            }
        }
        plan.groups = groups;
        plan
    }

    pub(super) fn calls(&self, request: fn(Vec<Arc<str>>) -> GroupRequest) -> Vec<(i32, GroupRequest)> {
        let ids = |positions: &Vec<usize>| {
            positions.iter().filter_map(|at| self.groups.get(*at)).map(|group| groups::text(group)).collect()
        };
        self.asked.iter().map(|(partition, positions)| (*partition, request(ids(positions)))).collect()
    }

    /// Returns each group with its authorized operations and its result, in the order of the request. `unpack` splits
    /// the response of one coordinator into the results for its groups.
    pub(super) fn finish<T>(
        self,
        answers: Vec<Answered>,
        unpack: fn(GroupResponse) -> Vec<T>,
    ) -> impl Iterator<Item = (GroupId, i32, Result<T, ErrorCode>)> {
        let mut results: BTreeMap<usize, _> = self.refused.into_iter().map(|(at, error)| (at, Err(error))).collect();
        for (positions, answer) in self.asked.into_values().zip(answers) {
            match answer {
                Ok(response) => results.extend(positions.into_iter().zip(unpack(response).into_iter().map(Ok))),
                Err(error) => results.extend(positions.into_iter().map(|at| (at, Err(error)))),
            }
        }
        let groups = self.groups.into_iter().zip(self.operations).enumerate();
        groups.map(move |(at, (id, operations))| {
            (id, operations, results.remove(&at).unwrap_or(Err(ErrorCode::UnknownServerError)))
        })
    }
}

/// Whether the group exists and uses the classic protocol. The state `Dead` always means that it does not exist.
fn is_classic(group: &millrace_coordinator::DescribedGroup) -> bool {
    group.state != GroupState::Dead && group.group_type == GroupType::Classic
}

/// Whether the broker has assigned a topic to a member that the client may not describe. `ConsumerGroupDescribe` and
/// `ShareGroupDescribe` refuse such a group, so this API must not reveal it either. As in Kafka, the assignments of a
/// classic group are not checked, since only its members know their format.
fn has_hidden_topic(group: &millrace_coordinator::DescribedGroup, rights: &Permissions) -> bool {
    let mut topics = group.members.iter().flat_map(|member| member.assigned_topics());
    group.group_type != GroupType::Classic && topics.any(|topic| !rights.sees_topic(&topic))
}

/// The refusal of a group whose members are assigned a topic that the client may not describe (KAFKA-18813).
pub(super) fn hidden_topic() -> Refusal {
    Refusal::new(ErrorCode::TopicAuthorizationFailed, "The group consumes a topic that the client may not describe.")
}

fn missing(group: &millrace_coordinator::DescribedGroup) -> DescribedGroup {
    let reason = if group.state == GroupState::Dead { "not found" } else { "is not a classic group" };
    DescribedGroup::default()
        .with_error_code(ErrorCode::GroupIdNotFound.code())
        .with_error_message(Some(string(&format!("Group {} {reason}.", group.group))))
        .with_group_id(GroupId(string(&group.group)))
        .with_group_state(string(GroupState::Dead.name()))
}

fn describe(group: &millrace_coordinator::DescribedGroup, operations: i32) -> DescribedGroup {
    let members = group.members.iter().map(|member| {
        DescribedGroupMember::default()
            .with_member_id(string(&member.member_id))
            .with_group_instance_id(member.instance_id.as_deref().map(string))
            .with_client_id(string(&member.client_id))
            .with_client_host(string(&member.client_host))
            .with_member_metadata(member.metadata.clone())
            .with_member_assignment(member.assignment.clone())
    });
    DescribedGroup::default()
        .with_group_id(GroupId(string(&group.group)))
        .with_group_state(string(group.state.name()))
        .with_protocol_type(string(&group.protocol_type))
        .with_protocol_data(string(&group.protocol))
        .with_members(members.collect())
        .with_authorized_operations(operations)
}
