//! The routes for restore points, for undos, and for the steps of a restore.

#[cfg(test)]
mod tests;

use actix_web::web::{Json, Path, Payload, Query};
use actix_web::{HttpRequest, delete, get, post};
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::{Body, body};
use millrace_http::route::{Route, RouteAccess, STEP_MAX};
use millrace_services::error::ErrorBody;
use millrace_services::undo::{Loss, RestorePoint, UndoOutlook};
use millrace_types::acl::Operation;
use serde::Deserialize;
use serde_json::value::RawValue;
use utoipa::IntoParams;

use crate::service::{
    self, Erasure, GroupRestore, GroupRestoreOrder, PointContents, PointOrder, RestorePoints, RestoreProgress, Step,
    StepResult, TopicRestore, TopicRestoreOrder,
};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
struct OfOrder {
    /// The `epoch` of the order. Without it, a broker that lags can show an earlier restore.
    epoch: Option<u64>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
struct OfFolder {
    /// After the deletion: the `folder` of an earlier answer.
    folder: Option<String>,
    /// Asks about switching tiering off instead. The answer is `null` if the topic keeps all records on the disks.
    tiering_off: Option<bool>,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list_restore_points, RouteAccess::Cluster(Operation::Describe)).for_commands(),
        Route::new(take_restore_point, RouteAccess::Cluster(Operation::Alter)).for_commands(),
        Route::new(restore_step, RouteAccess::Cluster(Operation::Alter)).for_commands(),
        Route::new(show_point, RouteAccess::Cluster(Operation::Describe)).for_commands(),
        Route::new(delete_point, RouteAccess::Cluster(Operation::Alter)).for_commands(),
        Route::new(erase_topic, RouteAccess::Cluster(Operation::Alter)).for_commands(),
        Route::new(restore_topic, RouteAccess::Topic(Operation::Read)).for_commands(),
        Route::new(restore_progress, RouteAccess::Login).for_commands(),
        Route::new(undo_outlook, RouteAccess::Topic(Operation::Describe)).for_commands(),
        Route::new(restore_group, RouteAccess::Login).for_commands(),
    ]
}

/// Lists the restore points in the remote store.
#[utoipa::path(tag = "cluster",
    responses((status = 200, body = RestorePoints), (status = "default", body = ErrorBody)))]
#[get("/api/v1/restore-points")]
async fn list_restore_points(caller: Caller) -> Result<Json<RestorePoints>, ApiError> {
    Ok(Json(service::restore_points(caller.user, None).await?))
}

/// Begins a restore point, and lists those that are published. Repeat it with the first answer's `now` as `since`, until
/// a point that is not `scheduled` is from that time or later.
#[utoipa::path(tag = "cluster", request_body = PointOrder,
    responses((status = 200, body = RestorePoints), (status = "default", body = ErrorBody)))]
#[post("/api/v1/restore-points")]
async fn take_restore_point(caller: Caller, order: Body<PointOrder>) -> Result<Json<RestorePoints>, ApiError> {
    order.since.map(|since| millrace_services::time::milliseconds("since", since)).transpose()?;
    Ok(Json(service::restore_points(caller.user, Some(order.into_inner())).await?))
}

/// Takes one step of `millrace restore --from`. Use that command: it also copies or claims the records in the store.
#[utoipa::path(tag = "cluster", request_body = Object,
    responses((status = 200, body = Object), (status = "default", body = ErrorBody)))]
#[post("/api/v1/restore")]
async fn restore_step(caller: Caller, request: HttpRequest, payload: Payload) -> Result<Json<StepResult>, ApiError> {
    let text = body::json(&request, payload.into_inner(), STEP_MAX).await?;
    let step = read_step(&text).map_err(|error| ApiError::bad(&error))?;
    Ok(Json(service::restore_step(caller.user, step).await?))
}

/// Also takes a step without fields as an empty object, since generated clients confuse `null` with an unset field.
fn read_step(text: &[u8]) -> serde_json::Result<Step> {
    #[derive(Deserialize)]
    #[serde(rename_all = "snake_case", deny_unknown_fields)]
    enum Empty {
        Survey {},
        End {},
    }
    match serde_json::from_slice::<Empty>(text) {
        Ok(Empty::Survey {}) => Ok(Step::Survey),
        Ok(Empty::End {}) => Ok(Step::End),
        Err(_) => serde_json::from_slice(text),
    }
}

/// The topics and groups of a restore point.
#[utoipa::path(tag = "cluster", params(("id", description = "The point's id, name or path")),
    responses((status = 200, body = PointContents), (status = "default", body = ErrorBody)))]
#[get("/api/v1/restore-points/{id}")]
async fn show_point(caller: Caller, id: Path<String>) -> Result<Json<PointContents>, ApiError> {
    Ok(Json(service::show_point(caller.user, id.into_inner()).await?))
}

/// Deletes a restore point.
#[utoipa::path(tag = "cluster", params(("id", description = "The point's id, name or path")),
    responses((status = 200, body = RestorePoint), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/restore-points/{id}")]
async fn delete_point(caller: Caller, id: Path<String>) -> Result<Json<RestorePoint>, ApiError> {
    Ok(Json(service::delete_point(caller.user, id.into_inner()).await?))
}

/// Erases each topic of this name from all restore points. Repeat it while `points` is `null`.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    responses((status = 200, body = Erasure), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/topics/{name}/restore-points")]
async fn erase_topic(caller: Caller, name: Path<String>) -> Result<Json<Erasure>, ApiError> {
    Ok(Json(service::erase_topic(caller.user, name.into_inner()).await?))
}

/// Begins to bring a topic back from a restore point.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")), request_body = TopicRestoreOrder,
    responses((status = 200, body = TopicRestore), (status = "default", body = ErrorBody)))]
#[post("/api/v1/topics/{name}/restore")]
async fn restore_topic(
    caller: Caller,
    name: Path<String>,
    order: Body<TopicRestoreOrder>,
) -> Result<Json<TopicRestore>, ApiError> {
    Ok(Json(service::restore_topic(caller.user, name.into_inner(), order.into_inner()).await?))
}

/// The progress of the restore that creates this topic.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name"), OfOrder),
    responses((status = 200, body = RestoreProgress), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/restore")]
async fn restore_progress(
    caller: Caller,
    name: Path<String>,
    of: Query<OfOrder>,
) -> Result<Json<RestoreProgress>, ApiError> {
    Ok(Json(service::restore_progress(caller.user, name.into_inner(), of.epoch.unwrap_or(0)).await?))
}

/// Whether, and until when, the deletion of a topic can be undone.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name"), OfFolder),
    responses((status = 200, body = Option<UndoOutlook>), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/undo")]
async fn undo_outlook(caller: Caller, name: Path<String>, of: Query<OfFolder>) -> Json<Option<UndoOutlook>> {
    let loss = if of.tiering_off == Some(true) { Loss::RemoteRecords } else { Loss::Topic };
    Json(caller.undo_outlook(&name, loss, of.into_inner().folder).await)
}

/// Moves a group without members to its offsets in a restore point, or shows them.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = GroupRestoreOrder,
    responses((status = 200, body = GroupRestore), (status = "default", body = ErrorBody)))]
#[post("/api/v1/groups/{id}/restore")]
async fn restore_group(
    caller: Caller,
    id: Path<String>,
    body: Body<Box<RawValue>>,
) -> Result<Json<GroupRestore>, ApiError> {
    Ok(Json(service::restore_group(caller.user, id.into_inner(), body.into_inner()).await?))
}
