//! The routes of adoption (`docs/design/remote_data.md`).
//!
//! If a condition in the answer of `catch-up` has `"effect": "stops"`, waiting will not help, since an operator must
//! act. The estimate `seconds_left` is rough if record sizes differ, or if compaction has left gaps in the offsets.

use actix_web::web::{Json, Path, Query};
use actix_web::{HttpResponse, delete, get, post, put};
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::Body;
use millrace_http::route::{Route, RouteAccess};
use millrace_services::error::ErrorBody;
use millrace_services::paging::Paging;
use millrace_types::acl::Operation;

use crate::service::{
    self, AdoptedPartition, AdoptionJob, AdoptionPlan, AdoptionReadiness, AdoptionStatus, CheckRequest, EndOptions,
    JobRequest, NewLink, Promoted, PromotionRequest, Recopied, RecopyRequest,
};

/// Returns the routes of this module. Even a plan makes the broker connect to an address that the user chooses.
pub(crate) fn routes() -> Vec<Route> {
    let alter = RouteAccess::Cluster(Operation::Alter);
    let describe = RouteAccess::Cluster(Operation::Describe);
    let routes = [
        Route::new(plan_link, alter),
        Route::new(start, alter),
        Route::new(catch_up, describe),
        Route::new(end, alter),
        Route::new(promote, alter),
        Route::new(recopy, alter),
        Route::new(verify_adoption, alter),
        Route::new(return_adoption, alter),
        Route::new(adoption_jobs, describe),
        Route::new(cancel_adoption_job, alter),
        Route::new(status, describe),
        Route::new(partitions, describe),
    ];
    routes.map(Route::for_commands).into()
}

/// Reads another cluster, and lists the things that a link would copy or leave out. It changes nothing.
#[utoipa::path(tag = "adoption", request_body = NewLink,
    responses((status = 200, body = AdoptionPlan), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/plan")]
async fn plan_link(caller: Caller, wanted: Body<NewLink>) -> Result<Json<AdoptionPlan>, ApiError> {
    Ok(Json(service::plan_link(caller.user, wanted.into_inner()).await?))
}

/// Starts to follow another cluster, or changes the addresses or the pattern of the link to it.
#[utoipa::path(tag = "adoption", request_body = NewLink,
    responses((status = 200, body = AdoptionPlan), (status = "default", body = ErrorBody)))]
#[put("/api/v1/adoption")]
async fn start(caller: Caller, wanted: Body<NewLink>) -> Result<Json<AdoptionPlan>, ApiError> {
    Ok(Json(service::start(caller.user, wanted.into_inner()).await?))
}

/// Reads the source afresh, waits up to 16 s for its records, and copies the offsets of its groups. A group that has
/// stopped at the source can go on here if the answer is `ready`.
#[utoipa::path(tag = "adoption", request_body = CheckRequest,
    responses((status = 200, body = AdoptionReadiness), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/catch-up")]
async fn catch_up(caller: Caller, wanted: Body<CheckRequest>) -> Result<Json<AdoptionReadiness>, ApiError> {
    Ok(Json(service::catch_up(caller.user, wanted.into_inner()).await?))
}

/// Ends the link, after a last look for stray writes at the source. Later ones are not noticed.
#[utoipa::path(tag = "adoption", params(EndOptions),
    responses((status = 200, body = AdoptionReadiness), (status = 204), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/adoption")]
async fn end(caller: Caller, options: Query<EndOptions>) -> Result<HttpResponse, ApiError> {
    let report = options.report;
    let outcome = service::end(caller.user, options.into_inner()).await?;
    Ok(if report { HttpResponse::Ok().json(outcome) } else { HttpResponse::NoContent().finish() })
}

/// Makes mirrors writable, for good. The check takes 10 to 15 s, and goes on if the client leaves.
#[utoipa::path(tag = "adoption", request_body = PromotionRequest,
    responses((status = 200, body = Promoted), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/promote")]
async fn promote(caller: Caller, wanted: Body<PromotionRequest>) -> Result<Json<Promoted>, ApiError> {
    Ok(Json(service::promote(caller.user, wanted.into_inner()).await?))
}

/// Deletes a topic here, and mirrors it anew. It also needs DELETE on the topic.
#[utoipa::path(tag = "adoption", request_body = RecopyRequest,
    responses((status = 200, body = Recopied), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/recopy")]
async fn recopy(caller: Caller, wanted: Body<RecopyRequest>) -> Result<Json<Recopied>, ApiError> {
    Ok(Json(service::recopy(caller.user, wanted.into_inner()).await?))
}

/// Starts to compare the records of adopted topics with the source's. If the same job is running, returns that one.
#[utoipa::path(tag = "adoption", request_body = JobRequest,
    responses((status = 200, body = AdoptionJob), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/verify")]
async fn verify_adoption(caller: Caller, wanted: Body<JobRequest>) -> Result<Json<AdoptionJob>, ApiError> {
    Ok(Json(service::verify_adoption(caller.user, wanted.into_inner()).await?))
}

/// Starts to bring the records and group offsets of promoted topics back to the source, or goes on with that. If the
/// same job is running, returns that one.
#[utoipa::path(tag = "adoption", request_body = JobRequest,
    responses((status = 200, body = AdoptionJob), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/return")]
async fn return_adoption(caller: Caller, wanted: Body<JobRequest>) -> Result<Json<AdoptionJob>, ApiError> {
    Ok(Json(service::return_adoption(caller.user, wanted.into_inner()).await?))
}

/// Lists the last five jobs of each running broker, the newest first.
#[utoipa::path(tag = "adoption",
    responses((status = 200, body = Vec<AdoptionJob>), (status = "default", body = ErrorBody)))]
#[get("/api/v1/adoption/jobs")]
async fn adoption_jobs(caller: Caller) -> Json<Vec<AdoptionJob>> {
    Json(service::adoption_jobs(caller.user).await)
}

/// Cancels the running job, and lists the jobs.
#[utoipa::path(tag = "adoption",
    responses((status = 200, body = Vec<AdoptionJob>), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/adoption/jobs")]
async fn cancel_adoption_job(caller: Caller) -> Result<Json<Vec<AdoptionJob>>, ApiError> {
    Ok(Json(service::cancel_adoption_job(caller.user).await?))
}

/// The link, the progress of its topics, and everything that needs attention.
///
/// `sort` is `state`, `name`, `partitions`, `lag` or `lag_seconds`. The default `limit` is 100.
#[utoipa::path(tag = "adoption", params(Paging),
    responses((status = 200, body = AdoptionStatus), (status = "default", body = ErrorBody)))]
#[get("/api/v1/adoption")]
async fn status(caller: Caller, paging: Query<Paging>) -> Result<Json<AdoptionStatus>, ApiError> {
    Ok(Json(service::status(caller.user, paging.into_inner()).await?))
}

/// The partitions of one adopted topic.
#[utoipa::path(tag = "adoption", params(("name", description = "The topic's name")),
    responses((status = 200, body = Vec<AdoptedPartition>), (status = "default", body = ErrorBody)))]
#[get("/api/v1/adoption/topics/{name}")]
async fn partitions(caller: Caller, name: Path<String>) -> Result<Json<Vec<AdoptedPartition>>, ApiError> {
    Ok(Json(service::partitions(caller.user, name.into_inner()).await?))
}
