//! The routes of job queues.

use actix_web::web::{Json, Path, Query};
use actix_web::{HttpResponse, delete, get, post, put};
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::Body;
use millrace_http::route::{Route, RouteAccess};
use millrace_services::error::ErrorBody;

use crate::service::{self, NewQueue, Purged, Queue, QueueDeletion, Redrive, Redriven, Retried};

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(list_queues, RouteAccess::Login).for_commands(),
        Route::new(describe_queue, RouteAccess::Login).for_commands(),
        Route::new(set_up_queue, RouteAccess::Login).for_commands(),
        Route::new(delete_queue, RouteAccess::Login).for_commands(),
        Route::new(redrive_queue, RouteAccess::Login).for_commands(),
        Route::new(purge_queue, RouteAccess::Login).for_commands(),
        Route::new(retry_queue, RouteAccess::Login).for_commands(),
    ]
}

/// The groups that have a setting of queues, with the numbers of their jobs.
#[utoipa::path(tag = "groups", responses((status = 200, body = Vec<Queue>), (status = "default", body = ErrorBody)))]
#[get("/api/v1/queues")]
async fn list_queues(caller: Caller) -> Result<Json<Vec<Queue>>, ApiError> {
    Ok(Json(service::list_queues(caller.user).await?))
}

/// The waiting, delayed, running, retrying and dead jobs of a share group, and the reasons why some do not move.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 200, body = Queue), (status = "default", body = ErrorBody)))]
#[get("/api/v1/queues/{id}")]
async fn describe_queue(caller: Caller, id: Path<String>) -> Result<Json<Queue>, ApiError> {
    Ok(Json(service::describe_queue(caller.user, id.into_inner()).await?))
}

/// Creates a queue with its topics, or changes its settings.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = NewQueue,
    responses((status = 200, body = Queue), (status = "default", body = ErrorBody)))]
#[put("/api/v1/queues/{id}")]
async fn set_up_queue(caller: Caller, id: Path<String>, body: Body<NewQueue>) -> Result<Json<Queue>, ApiError> {
    Ok(Json(service::set_up(caller.user, id.into_inner(), body.into_inner()).await?))
}

/// Deletes the group of a queue without workers, and its settings. The topics stay.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id"), QueueDeletion),
    responses((status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/queues/{id}")]
async fn delete_queue(
    caller: Caller,
    id: Path<String>,
    options: Query<QueueDeletion>,
) -> Result<HttpResponse, ApiError> {
    service::delete_queue(caller.user, id.into_inner(), options.into_inner()).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Sends dead jobs again, or discards them. Repeat it with the `ends` of the response while dead letters remain.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = Redrive,
    responses((status = 200, body = Redriven), (status = "default", body = ErrorBody)))]
#[post("/api/v1/queues/{id}/redrive")]
async fn redrive_queue(caller: Caller, id: Path<String>, body: Body<Redrive>) -> Result<Json<Redriven>, ApiError> {
    Ok(Json(service::redrive(caller.user, id.into_inner(), body.into_inner()).await?))
}

/// Removes all unfinished jobs. Their records and the dead letters stay.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 200, body = Purged), (status = "default", body = ErrorBody)))]
#[post("/api/v1/queues/{id}/purge")]
async fn purge_queue(caller: Caller, id: Path<String>) -> Result<Json<Purged>, ApiError> {
    Ok(Json(service::purge(caller.user, id.into_inner()).await?))
}

/// Ends the back-off of all failed jobs. Delayed jobs keep their times.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")),
    responses((status = 200, body = Retried), (status = "default", body = ErrorBody)))]
#[post("/api/v1/queues/{id}/retry")]
async fn retry_queue(caller: Caller, id: Path<String>) -> Result<Json<Retried>, ApiError> {
    Ok(Json(service::retry(caller.user, id.into_inner()).await?))
}
