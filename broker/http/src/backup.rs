//! The route for the steps of a restore.

use actix_web::post;
use actix_web::web::Json;
use millrace_services::backup::{self, Step, StepResult};
use millrace_services::error::ErrorBody;
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Need, Route};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(restore_step, Need::Cluster(Operation::Alter)).for_commands()]
}

/// Takes one step of `millrace restore --from`. Use that command: it also claims the partitions in the store.
#[utoipa::path(tag = "cluster", request_body = Step,
    responses((status = 200, body = StepResult), (status = "default", body = ErrorBody)))]
#[post("/api/v1/restore")]
async fn restore_step(caller: Caller, step: Json<Step>) -> Result<Json<StepResult>, ApiError> {
    Ok(Json(backup::restore_step(caller.user, step.into_inner()).await?))
}
