//! The parts that the services for groups share.

use bytes::Bytes;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::{GroupId, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;
use millrace_protocol::IDLE_TAG;
use millrace_types::{BrokerId, ErrorCode};
use serde::Serialize;
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::ServiceError;
use crate::lag::coordinators;
use crate::lag::positions::{self, Group};

/// The fields that a group has both in the list and on its own.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct GroupSummary {
    /// The group id.
    pub(super) id: String,
    /// The group's state, such as `Stable`. A streams group is `NotReady` while its topics are missing or do not fit.
    pub(super) state: String,
    /// The protocol type of its members, `consumer` for consumers.
    pub(super) protocol_type: String,
    /// The protocol by which the group rebalances: `classic`, `consumer` (KIP-848), `share` (KIP-932), or `streams`
    /// (KIP-1071).
    pub(super) group_type: String,
}

/// A group as its coordinator lists it.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) summary: GroupSummary,
    pub(super) idle_seconds: Option<u64>,
}

/// Returns the groups of one coordinator.
pub(super) async fn listed(caller: &Caller, broker: BrokerId) -> Result<Vec<Listed>, ServiceError> {
    let request = ListGroupsRequest::default().with_unknown_tagged_field(IDLE_TAG, Bytes::new());
    let response = coordinators::read(caller, broker, &request, 5).await?;
    ServiceError::check(response.error_code, None)?;
    let listed = |group: ListedGroup| {
        let idle = group.unknown_tagged_fields.get(&IDLE_TAG).and_then(|field| field.first_chunk().copied());
        let summary = GroupSummary {
            id: group.group_id.to_string(),
            state: group.group_state.to_string(),
            protocol_type: group.protocol_type.to_string(),
            group_type: group.group_type.to_string(),
        };
        Listed { summary, idle_seconds: idle.map(|millis| u64::from_be_bytes(millis) / 1_000) }
    };
    Ok(response.groups.into_iter().map(listed).collect())
}

pub(super) fn group_id(id: &str) -> GroupId {
    GroupId(StrBytes::from_string(id.to_owned()))
}

pub(super) fn no_group(id: &str) -> ServiceError {
    ServiceError::missing(ErrorCode::GroupIdNotFound, format!("there is no group {id}"))
}

/// Returns a group and its coordinator, or `None` if the group does not exist.
pub(super) async fn load(caller: &Caller, id: &str) -> Result<Option<(BrokerId, Group)>, ServiceError> {
    let Some(coordinator) = coordinators::of_group(caller, id).await? else { return Ok(None) };
    let group = positions::load(caller, coordinator, &[group_id(id)]).await?.pop().transpose()?;
    let exists = |group: &Group| group.described.group_state.as_str() != "Dead" || !group.positions.is_empty();
    Ok(group.filter(exists).map(|group| (coordinator, group)))
}

/// Whether a group that is no share group has this id.
pub async fn is_of_other_type(caller: &Caller, id: &str) -> Result<bool, ServiceError> {
    Ok(load(caller, id).await?.is_some_and(|(_, group)| &*group.described.protocol_type != "share"))
}
