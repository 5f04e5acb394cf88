//! The routes that explain why partitions are unavailable, under-replicated or slow.

use actix_web::get;
use actix_web::web::{Json, Path};
use millrace_services::error::ErrorBody;
use millrace_services::explain::{Explanation, explanation};
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(explain_topic, RouteAccess::Topic(Operation::Describe)).for_commands(),
        Route::new(explain_partition, RouteAccess::Topic(Operation::Describe)).for_commands(),
    ]
}

/// Why the partitions of a topic are unavailable, under-replicated or slow.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    responses((status = 200, body = Explanation), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/explain")]
async fn explain_topic(caller: Caller, name: Path<String>) -> Result<Json<Explanation>, ApiError> {
    Ok(Json(explanation(&caller, &name, None).await?))
}

/// Why one partition is unavailable, under-replicated or slow.
#[utoipa::path(tag = "topics",
    params(("name", description = "The topic's name"), ("partition", description = "The partition's number")),
    responses((status = 200, body = Explanation), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/partitions/{partition}/explain")]
async fn explain_partition(caller: Caller, path: Path<(String, i32)>) -> Result<Json<Explanation>, ApiError> {
    Ok(Json(explanation(&caller, &path.0, Some(path.1)).await?))
}
