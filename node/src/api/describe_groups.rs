//! `DescribeGroups` (key 15): state and members of groups, from all their coordinators.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use kafka_protocol::messages::{ApiKey, DescribeGroupsRequest, DescribeGroupsResponse, GroupId};
use millrace_coordinator::{GroupRequest, GroupResponse, GroupState, GroupType};
use millrace_types::ErrorCode;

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
    let operations = if request.include_authorized_operations { authorized::GROUP } else { authorized::UNKNOWN };
    let plan = Plan::new(cx, groups::distinct(request.groups));
    let calls = plan.calls(GroupRequest::Describe);
    groups::gather(cx, calls, move |version, answers| {
        let results = plan.finish(answers, |response| match response {
            GroupResponse::Describe(found) => found,
            _ => Vec::new(),
        });
        let described = results.map(|(id, result)| match result {
            Ok(group) if version >= MISSING_IS_ERROR_FROM && !is_classic(&group) => missing(&group),
            Ok(group) => describe(&group, operations),
            Err(error) => DescribedGroup::default().with_error_code(error.code()).with_group_id(id),
        });
        wire::encode_body(&DescribeGroupsResponse::default().with_groups(described.collect()), version)
    })
}

/// The requested groups, split up by the coordinator that must be asked about them.
pub(super) struct Plan {
    groups: Vec<GroupId>,
    /// For each partition of `__consumer_offsets`: the indexes in `groups` of the groups that it stores.
    asked: BTreeMap<i32, Vec<usize>>,
    /// The index in `groups` and the error code of each group that has no coordinator.
    refused: Vec<(usize, ErrorCode)>,
}

impl Plan {
    pub(super) fn new(cx: &Context<'_>, groups: Vec<GroupId>) -> Self {
        let image = cx.directory.image();
        let mut plan = Self { groups: Vec::new(), asked: BTreeMap::new(), refused: Vec::new() };
        for (at, group) in groups.iter().enumerate() {
            match groups::partition_of(&image, group) {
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

    /// Returns each group with its result, in the order of the request. `unpack` splits the response of one coordinator
    /// into the results for its groups.
    pub(super) fn finish<T>(
        self,
        answers: Vec<Answered>,
        unpack: fn(GroupResponse) -> Vec<T>,
    ) -> impl Iterator<Item = (GroupId, Result<T, ErrorCode>)> {
        let mut results: BTreeMap<usize, _> = self.refused.into_iter().map(|(at, error)| (at, Err(error))).collect();
        for (positions, answer) in self.asked.into_values().zip(answers) {
            match answer {
                Ok(response) => results.extend(positions.into_iter().zip(unpack(response).into_iter().map(Ok))),
                Err(error) => results.extend(positions.into_iter().map(|at| (at, Err(error)))),
            }
        }
        let groups = self.groups.into_iter().enumerate();
        groups.map(move |(at, id)| (id, results.remove(&at).unwrap_or(Err(ErrorCode::UnknownServerError))))
    }
}

/// Whether the group exists and uses the classic protocol. The state `Dead` always means that it does not exist.
fn is_classic(group: &millrace_coordinator::DescribedGroup) -> bool {
    group.state != GroupState::Dead && group.group_type == GroupType::Classic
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
