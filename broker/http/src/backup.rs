//! The routes for restore points, and for the steps of a restore.

use actix_web::web::Json;
use actix_web::{get, post};
use millrace_services::backup::{self, PointOrder, RestorePoints, Step, StepResult};
use millrace_services::error::ErrorBody;
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list_restore_points, RouteAccess::Cluster(Operation::Describe)).for_commands(),
        Route::new(take_restore_point, RouteAccess::Cluster(Operation::Alter)).for_commands(),
        Route::new(restore_step, RouteAccess::Cluster(Operation::Alter)).for_commands(),
    ]
}

/// Lists the restore points in the remote store.
#[utoipa::path(tag = "cluster",
    responses((status = 200, body = RestorePoints), (status = "default", body = ErrorBody)))]
#[get("/api/v1/restore-points")]
async fn list_restore_points(caller: Caller) -> Result<Json<RestorePoints>, ApiError> {
    Ok(Json(backup::restore_points(caller.user, None).await?))
}

/// Begins a restore point, and lists those that are published. Repeat it with the first answer's `now` as `since`, until
/// the newest point is from that time or later.
#[utoipa::path(tag = "cluster", request_body = PointOrder,
    responses((status = 200, body = RestorePoints), (status = "default", body = ErrorBody)))]
#[post("/api/v1/restore-points")]
async fn take_restore_point(caller: Caller, order: Json<PointOrder>) -> Result<Json<RestorePoints>, ApiError> {
    Ok(Json(backup::restore_points(caller.user, Some(order.into_inner())).await?))
}

/// Takes one step of `millrace restore --from`. Use that command: it also claims the partitions in the store.
#[utoipa::path(tag = "cluster", request_body = Object,
    responses((status = 200, body = Object), (status = "default", body = ErrorBody)))]
#[post("/api/v1/restore")]
async fn restore_step(caller: Caller, step: Json<Step>) -> Result<Json<StepResult>, ApiError> {
    Ok(Json(backup::restore_step(caller.user, step.into_inner()).await?))
}
