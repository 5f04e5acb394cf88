//! The parts that the services for groups share.

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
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
    /// The group's state, such as `Stable`.
    pub(super) state: String,
    /// The protocol type of its members, `consumer` for consumers.
    pub(super) protocol_type: String,
    /// The protocol by which the group rebalances: `classic`, `consumer` (KIP-848), or `share` (KIP-932).
    pub(super) group_type: String,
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
pub(crate) async fn is_of_other_type(caller: &Caller, id: &str) -> Result<bool, ServiceError> {
    Ok(load(caller, id).await?.is_some_and(|(_, group)| &*group.described.protocol_type != "share"))
}
