//! The routes of groups, and of the transactions that hold them back.

use actix_web::web::{Json, Path, Query};
use actix_web::{HttpResponse, delete, get, patch};
use millrace_services::configs::{self, ConfigValue};
use millrace_services::error::ErrorBody;
use millrace_services::groups::{
    self, CommittedOffset, DeletedOffsets, GroupDescription, GroupFilter, GroupList, Reset, ResetResult,
    TransactionFilter, TransactionList,
};
use millrace_services::input;
use millrace_services::paging::Paging;
use millrace_types::acl::{Operation, ResourceType};
use serde_json::value::RawValue;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::parameters::Body;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list_groups, RouteAccess::Login).for_commands(),
        Route::new(describe_group, RouteAccess::Login).for_commands(),
        Route::new(delete_group, RouteAccess::Login),
        Route::new(group_configs, RouteAccess::Login),
        Route::new(alter_group_configs, RouteAccess::Login),
        Route::new(group_offsets, RouteAccess::Login),
        Route::new(reset_offsets, RouteAccess::Login).for_commands(),
        Route::new(delete_offsets, RouteAccess::Login).for_commands(),
        Route::new(list_transactions, RouteAccess::Login).for_commands(),
        Route::new(abort_transaction, RouteAccess::Login),
    ]
}

/// The groups of all brokers. Groups of a broker that does not answer are reported as unknown.
#[utoipa::path(tag = "groups", params(Paging, GroupFilter),
    responses((status = 200, body = GroupList), (status = "default", body = ErrorBody)))]
#[get("/api/v1/groups")]
async fn list_groups(
    caller: Caller,
    paging: Query<Paging>,
    filter: Query<GroupFilter>,
) -> Result<Json<GroupList>, ApiError> {
    Ok(Json(groups::list_groups(caller.user, paging.into_inner(), filter.into_inner()).await?))
}

/// A group with its members, its offsets and its lag.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 200, body = GroupDescription), (status = "default", body = ErrorBody)))]
#[get("/api/v1/groups/{id}")]
async fn describe_group(caller: Caller, id: Path<String>) -> Result<Json<GroupDescription>, ApiError> {
    Ok(Json(groups::describe_group(caller.user, id.into_inner()).await?))
}

/// Deletes a group without members, with its offsets.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/groups/{id}")]
async fn delete_group(caller: Caller, id: Path<String>) -> Result<HttpResponse, ApiError> {
    groups::delete_group(caller.user, id.into_inner()).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Every setting of a group, with its source.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 200, body = [ConfigValue]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/groups/{id}/configs")]
async fn group_configs(caller: Caller, id: Path<String>) -> Result<Json<Vec<ConfigValue>>, ApiError> {
    Ok(Json(configs::of_group(&caller, &id).await?))
}

/// A change of the settings of a group.
#[derive(Debug, serde::Deserialize, utoipa::ToSchema)]
#[serde(deny_unknown_fields)]
struct GroupChange {
    /// The settings by key: a value sets the key, `null` removes the group's own value.
    #[serde(deserialize_with = "input::changes")]
    #[schema(value_type = BTreeMap<String, serde_json::Value>)]
    configs: input::Changes,
    /// Only check the settings.
    #[serde(default)]
    dry_run: bool,
}

/// Changes settings of a group, also before its first member joins.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = GroupChange,
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[patch("/api/v1/groups/{id}/configs")]
async fn alter_group_configs(
    caller: Caller,
    id: Path<String>,
    change: Result<Body<GroupChange>, actix_web::Error>,
) -> Result<HttpResponse, actix_web::Error> {
    // As on every route, a missing permission is reported before a fault of the body.
    caller.require(Operation::AlterConfigs, ResourceType::Group, &id).map_err(ApiError)?;
    let GroupChange { configs: settings, dry_run } = change?.into_inner();
    let keys = settings.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    configs::alter_group(&caller, &id, settings, dry_run).await.map_err(ApiError)?;
    if !dry_run {
        caller.changed(format!("changed settings of group {id}: {keys}"));
    }
    Ok(HttpResponse::NoContent().finish())
}

#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
struct OffsetFilter {
    /// Only the offsets in this topic.
    topic: Option<String>,
}

/// The offsets of a group, with its lag.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id"), OffsetFilter),
    responses((status = 200, body = [CommittedOffset]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/groups/{id}/offsets")]
async fn group_offsets(
    caller: Caller,
    id: Path<String>,
    filter: Query<OffsetFilter>,
) -> Result<Json<Vec<CommittedOffset>>, ApiError> {
    Ok(Json(groups::group_offsets(caller.user, id.into_inner(), filter.into_inner().topic).await?))
}

/// Moves the offsets of a group without members, or shows where they would go.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = Reset,
    responses((status = 200, body = ResetResult), (status = "default", body = ErrorBody)))]
#[patch("/api/v1/groups/{id}/offsets")]
async fn reset_offsets(
    caller: Caller,
    id: Path<String>,
    body: Body<Box<RawValue>>,
) -> Result<Json<ResetResult>, ApiError> {
    Ok(Json(groups::reset_offsets(caller.user, id.into_inner(), body.into_inner()).await?))
}

#[derive(Debug, serde::Deserialize, utoipa::IntoParams)]
#[serde(deny_unknown_fields)]
struct OfTopic {
    /// The topic's name.
    #[param(required = true)]
    topic: Option<String>,
}

/// Deletes the offsets of a group in a topic that none of its members subscribes to.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id"), OfTopic),
    responses((status = 200, body = DeletedOffsets), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/groups/{id}/offsets")]
async fn delete_offsets(
    caller: Caller,
    id: Path<String>,
    of: Query<OfTopic>,
) -> Result<Json<DeletedOffsets>, ApiError> {
    Ok(Json(groups::delete_offsets(caller.user, id.into_inner(), of.into_inner().topic).await?))
}

/// The incomplete transactions that the user may describe, oldest first.
#[utoipa::path(tag = "groups", params(TransactionFilter),
    responses((status = 200, body = TransactionList), (status = "default", body = ErrorBody)))]
#[get("/api/v1/transactions")]
async fn list_transactions(caller: Caller, filter: Query<TransactionFilter>) -> Json<TransactionList> {
    Json(groups::list_transactions(caller.user, filter.into_inner()).await)
}

/// Aborts an open transaction, and fences its producer.
#[utoipa::path(tag = "groups", params(("id", description = "The transactional id")),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/transactions/{id}")]
async fn abort_transaction(caller: Caller, id: Path<String>) -> Result<HttpResponse, ApiError> {
    groups::abort_transaction(caller.user, id.into_inner()).await?;
    Ok(HttpResponse::NoContent().finish())
}
