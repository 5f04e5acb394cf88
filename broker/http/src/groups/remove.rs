//! Deletes a group.

use actix_web::web::Path;
use actix_web::{HttpResponse, delete};
use kafka_protocol::messages::DeleteGroupsRequest;
use millrace_types::ErrorCode;
use millrace_types::acl::{Operation, ResourceType};

use super::summary::{group_id, no_group};
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::lag::coordinators;
use crate::route::{Need, Route};

pub(super) fn route() -> Route {
    Route::new(delete_group, Need::Login)
}

/// Deletes a group without members, with its offsets.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/groups/{id}")]
async fn delete_group(caller: Caller, id: Path<String>) -> Result<HttpResponse, ApiError> {
    caller.require(Operation::Delete, ResourceType::Group, &id)?;
    let coordinator = coordinators::of_group(&caller, &id).await?.ok_or_else(|| no_group(&id))?;
    let request = DeleteGroupsRequest::default().with_groups_names(vec![group_id(&id)]);
    for result in caller.ask(coordinator, &request, 2).await?.results {
        match ErrorCode::from_code(result.error_code) {
            ErrorCode::GroupIdNotFound => return Err(no_group(&id)),
            ErrorCode::NonEmptyGroup => {
                ApiError::check(result.error_code, Some("the group has members; stop them first"))?
            }
            _ => ApiError::check(result.error_code, None)?,
        }
    }
    caller.changed(format!("deleted group {id}"));
    Ok(HttpResponse::NoContent().finish())
}
