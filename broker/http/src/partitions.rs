//! The routes that read partitions, and list their moves.

use actix_web::web::{Json, Path, Query};
use actix_web::{HttpResponse, get};
use millrace_services::error::ErrorBody;
use millrace_services::moves::{self, MoveFilter, RunningMove};
use millrace_services::paging::Paging;
use millrace_services::partitions::{self, Partition};
use millrace_types::acl::Operation;

use crate::caller::Caller;
use crate::error::ApiError;
use crate::route::{Route, RouteAccess};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list, RouteAccess::Topic(Operation::Describe)).for_commands(),
        Route::new(describe, RouteAccess::Topic(Operation::Describe)),
        Route::new(list_moves, RouteAccess::Cluster(Operation::Describe)),
    ]
}

/// The partitions of a topic.
#[utoipa::path(tag = "topics", params(("name", description = "The topic's name")),
    responses((status = 200, body = [Partition]), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/partitions")]
async fn list(caller: Caller, name: Path<String>) -> Result<Json<Vec<Partition>>, ApiError> {
    Ok(Json(partitions::list(caller.user, name.into_inner(), None).await?))
}

/// One partition of a topic.
#[utoipa::path(tag = "topics",
    params(("name", description = "The topic's name"), ("partition", description = "The partition's number")),
    responses((status = 200, body = Partition), (status = "default", body = ErrorBody)))]
#[get("/api/v1/topics/{name}/partitions/{partition}")]
async fn describe(caller: Caller, path: Path<(String, i32)>) -> Result<Json<Partition>, ApiError> {
    let (name, number) = path.into_inner();
    Ok(Json(partitions::describe(caller.user, name, number).await?))
}

/// The partitions whose replicas are moving, whoever has begun the move.
#[utoipa::path(tag = "cluster", params(MoveFilter, Paging),
    responses((status = 200, body = [RunningMove],
        headers(("X-Total-Count" = usize, description = "The number of moves on all pages"))),
        (status = "default", body = ErrorBody)))]
#[get("/api/v1/cluster/moves")]
async fn list_moves(
    caller: Caller,
    filter: Query<MoveFilter>,
    paging: Query<Paging>,
) -> Result<HttpResponse, ApiError> {
    let (total, page) = moves::list(&caller, &filter, &paging)?;
    Ok(HttpResponse::Ok().insert_header(("x-total-count", total)).json(page))
}
