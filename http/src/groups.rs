//! Describes a consumer group, with its lag.

use std::collections::BTreeMap;

use actix_web::get;
use actix_web::web::{Json, Path};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    DescribeGroupsRequest, DescribeGroupsResponse, FindCoordinatorRequest, GroupId, OffsetFetchRequest,
};
use kafka_protocol::protocol::StrBytes;
use millrace_metadata::CONSUMER_OFFSETS;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{BrokerId, ErrorCode};
use serde::Serialize;
use utoipa::ToSchema;

use super::caller::Caller;
use super::error::{ApiError, ErrorBody};
use super::offsets::{LATEST, Partitions, offsets};
use crate::route::{Need, Route};

/// A group in a list.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupSummary {
    /// The group id.
    pub(super) id: String,
    /// The group's state, such as `Stable`.
    pub(super) state: String,
    /// The protocol type of its members, `consumer` for consumers.
    pub(super) protocol_type: String,
    /// The protocol by which the group rebalances: `classic`, `consumer` (KIP-848), or `share` (KIP-932).
    pub(super) group_type: String,
}

/// A group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupDescription {
    /// The fields that also appear in the list of groups.
    #[serde(flatten)]
    summary: GroupSummary,
    /// The assignor in use.
    assignor: String,
    /// The group's members.
    members: Vec<Member>,
    /// The group's committed offsets. For a share group, these are the lowest offsets that it has not finished with.
    offsets: Vec<CommittedOffset>,
    /// The total lag in records; `null` while the lag of a partition is unknown.
    total_lag: Option<i64>,
}

/// A member of a group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Member {
    /// Its member id.
    id: String,
    /// The instance id of a static member.
    instance_id: Option<String>,
    /// The client id.
    client_id: String,
    /// The client's host.
    client_host: String,
}

/// An offset committed by a group.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct CommittedOffset {
    /// The topic.
    topic: String,
    /// The partition.
    partition: i32,
    /// The offset of the next record to read.
    offset: i64,
    /// The metadata text of the commit.
    metadata: Option<String>,
    /// The high watermark; `null` while the partition has no leader, or it does not answer.
    high_watermark: Option<i64>,
    /// The lag in records; `null` while the high watermark is unknown.
    lag: Option<i64>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(describe, Need::Login)]
}

/// A group with its members, its offsets and its lag.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 200, body = GroupDescription), (status = "default", body = ErrorBody)))]
#[get("/api/v1/groups/{id}")]
async fn describe(caller: Caller, id: Path<String>) -> Result<Json<GroupDescription>, ApiError> {
    caller.require(Operation::Describe, ResourceType::Group, &id)?;
    let group_id = GroupId(StrBytes::from_string(id.into_inner()));
    let missing = || {
        let message = format!("there is no group {}", group_id.as_str());
        ApiError::missing(ErrorCode::GroupIdNotFound, message)
    };
    if caller.shared.node.directory.image().topic(CONSUMER_OFFSETS).is_none() {
        // No coordinator exists until the cluster's first group is created.
        return Err(missing());
    }
    let coordinator = coordinator(&caller, &group_id).await?;
    let request = DescribeGroupsRequest::default().with_groups(vec![group_id.clone()]);
    let response = caller.ask(coordinator, &request, 5).await?;
    let group = response.groups.into_iter().next();
    let group = group.ok_or_else(|| ApiError::bad(&"the broker's response has no group"))?;
    ApiError::check(group.error_code, None)?;
    let offsets = committed(&caller, coordinator, group_id.clone()).await?;
    if group.group_state.as_str() == "Dead" && offsets.is_empty() {
        return Err(missing());
    }
    let is_finalized = caller.shared.node.directory.image().membership().is_finalized();
    let is_classic = is_classic(is_finalized, async |version| caller.ask(coordinator, &request, version).await).await?;
    let member = |member: kafka_protocol::messages::describe_groups_response::DescribedGroupMember| Member {
        id: member.member_id.to_string(),
        instance_id: member.group_instance_id.map(|id| id.to_string()),
        client_id: member.client_id.to_string(),
        client_host: member.client_host.to_string(),
    };
    Ok(Json(GroupDescription {
        summary: GroupSummary {
            id: group.group_id.to_string(),
            state: if is_classic { group.group_state.as_str() } else { consumer_state(&group.group_state) }.to_owned(),
            protocol_type: group.protocol_type.to_string(),
            group_type: match group.protocol_type.as_str() {
                _ if is_classic => "classic",
                "share" => "share",
                _ => "consumer",
            }
            .to_owned(),
        },
        assignor: group.protocol_data.to_string(),
        members: group.members.into_iter().map(member).collect(),
        total_lag: offsets.iter().map(|offset| offset.lag).sum(),
        offsets,
    }))
}

/// Whether a group uses the classic protocol. `ask` sends `DescribeGroups` in the given version to its coordinator.
///
/// Version 5 describes every group in classic terms, while version 6 refuses consumer and share groups. Until
/// an upgrade is finalized all groups are classic, and the coordinator may be too old for version 6.
async fn is_classic(
    is_finalized: bool,
    ask: impl AsyncFnOnce(i16) -> Result<DescribeGroupsResponse, ApiError>,
) -> Result<bool, ApiError> {
    Ok(!is_finalized || ask(6).await?.groups.iter().all(|group| group.error_code != ErrorCode::GroupIdNotFound.code()))
}

/// Translates the state that `DescribeGroups` reports for a group with the consumer protocol into that protocol's term.
fn consumer_state(classic: &str) -> &str {
    match classic {
        "PreparingRebalance" => "Assigning",
        "CompletingRebalance" => "Reconciling",
        same => same,
    }
}

/// Returns the coordinator of a group.
async fn coordinator(caller: &Caller, group: &GroupId) -> Result<BrokerId, ApiError> {
    let request = FindCoordinatorRequest::default().with_coordinator_keys(vec![group.0.clone()]);
    let response = caller.call(&request, 4).await?;
    let found = response.coordinators.into_iter().next();
    let found = found.ok_or_else(|| ApiError::bad(&"the broker's response has no group"))?;
    ApiError::check(found.error_code, found.error_message.as_deref())?;
    Ok(BrokerId(found.node_id.0))
}

/// Returns every committed offset of the group, by topic and partition.
async fn committed(caller: &Caller, coordinator: BrokerId, group: GroupId) -> Result<Vec<CommittedOffset>, ApiError> {
    let group = OffsetFetchRequestGroup::default().with_group_id(group).with_topics(None);
    let response = caller.ask(coordinator, &OffsetFetchRequest::default().with_groups(vec![group]), 8).await?;
    let mut found: BTreeMap<(String, i32), (i64, Option<String>)> = BTreeMap::new();
    for group in response.groups {
        ApiError::check(group.error_code, None)?;
        for topic in group.topics {
            let known = topic.partitions.into_iter().filter(|partition| partition.committed_offset >= 0);
            found.extend(known.map(|partition| {
                let metadata = partition.metadata.map(|text| text.to_string()).filter(|text| !text.is_empty());
                ((topic.name.to_string(), partition.partition_index), (partition.committed_offset, metadata))
            }));
        }
    }
    let mut wanted = Partitions::new();
    for (topic, partition) in found.keys() {
        wanted.entry(topic.clone()).or_default().push(*partition);
    }
    let ends = offsets(caller, &wanted, LATEST).await;
    let committed = |((topic, partition), (offset, metadata)): ((String, i32), _)| {
        let high_watermark = ends.get(&(topic.clone(), partition)).copied();
        let lag = high_watermark.map(|end| end.saturating_sub(offset).max(0));
        CommittedOffset { topic, partition, offset, metadata, high_watermark, lag }
    };
    Ok(found.into_iter().map(committed).collect())
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::describe_groups_response::DescribedGroup;

    use super::*;

    #[test]
    fn a_coordinator_is_asked_for_version_6_only_after_the_upgrade_is_finalized() {
        let ask = |is_finalized, max_version: i16, error: ErrorCode| {
            let coordinator = async |version: i16| {
                let group = DescribedGroup::default().with_error_code(if version >= 6 { error.code() } else { 0 });
                let response = DescribeGroupsResponse::default().with_groups(vec![group]);
                if version <= max_version { Ok(response) } else { Err(ApiError::bad(&"unsupported version")) }
            };
            actix_rt::System::new().block_on(is_classic(is_finalized, coordinator)).ok()
        };
        assert_eq!(ask(false, 5, ErrorCode::None), Some(true), "a coordinator of release 0.1.0");
        assert_eq!(ask(true, 6, ErrorCode::None), Some(true));
        assert_eq!(ask(true, 6, ErrorCode::GroupIdNotFound), Some(false));
    }
}
