//! The route for the partitions of a topic.

use actix_web::get;
use actix_web::web::{Json, Path};
use millrace_services::error::ErrorBody;
use millrace_services::partitions::{self, Partition};
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![Route::new(list, RouteAccess::Topic(Operation::Describe)).for_commands()]
}

/// The partitions of a topic.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    responses((status = 200, body = [Partition]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/partitions")]
async fn list(caller: Caller, name: Path<String>) -> Result<Json<Vec<Partition>>, ApiError> {
    Ok(Json(partitions::list(caller.user, name.into_inner()).await?))
}
