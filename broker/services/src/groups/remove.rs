//! Deletes a group.

use kafka_protocol::messages::DeleteGroupsRequest;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};

use super::summary::{group_id, no_group};
use crate::caller::Caller;
use crate::error::{Reply, ServiceError};
use crate::lag::coordinators;

/// Deletes a group without members, with its offsets.
pub fn delete_group(caller: Caller, id: String) -> Reply<'static, ()> {
    Box::pin(async move {
        caller.require(Operation::Delete, ResourceType::Group, &id)?;
        let coordinator = coordinators::of_group(&caller, &id).await?.ok_or_else(|| no_group(&id))?;
        let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(&id)]);
        for result in caller.ask(coordinator, &request, 2).await?.results {
            match ErrorCode::from_code(result.error_code) {
                ErrorCode::GroupIdNotFound => return Err(no_group(&id)),
                ErrorCode::NonEmptyGroup => {
                    ServiceError::check(result.error_code, Some("the group has members; stop them first"))?
                }
                _ => ServiceError::check(result.error_code, None)?,
            }
        }
        caller.changed(format!("deleted group {id}"));
        Ok(())
    })
}
