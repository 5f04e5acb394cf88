//! The routes by which workers take, acknowledge and renew the jobs of a queue.

use std::ops::RangeInclusive;
use std::rc::Rc;
use std::time::Duration;

use actix_web::web::{Json, Path};
use actix_web::{HttpRequest, HttpResponse, post};
use millrace_http::caller::Caller;
use millrace_http::error::ApiError;
use millrace_http::parameters::Body;
use millrace_http::records::BodySender;
use millrace_http::route::{Route, RouteAccess};
use millrace_http::server::Connection;
use millrace_protocol::conditional::{LEASE_RANGE_MS, MAX_WAIT_MS};
use millrace_server::config::duration;
use millrace_services::error::ErrorBody;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::service::work::{self, LeaseStep, Take};

/// The default wait of a take. It is below the idle timeouts of common proxies.
const WAIT: Duration = Duration::from_secs(20);
const JOBS_MAX: u16 = 500;

/// The limits of a take.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct WantedJobs {
    /// The most jobs: 1 to 500, by default 1.
    max: Option<u16>,
    /// How long to wait for a job: `0s` to `60s`, by default `20s`.
    wait: Option<String>,
    /// How long a job is locked after the take and after each renewal, such as `5min`; by default as in the queue.
    ttl: Option<String>,
}

/// The result of a take.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct TakenJobs {
    /// The jobs; none if the wait is over.
    #[schema(value_type = Vec<Object>)]
    jobs: [(); 0],
}

/// `accept` finishes a job, `release` retries it after its back-off, and `reject` makes it dead. `return` gives back a
/// job that has not run, and its delivery does not count.
#[derive(Debug, Clone, Copy, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(crate) enum JobOutcome {
    Accept,
    Release,
    Reject,
    Return,
}

/// A worker's decision about a job.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobDecision {
    /// The job's `receipt`.
    receipt: String,
    outcome: JobOutcome,
}

/// A job that is still running.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct JobRenewal {
    /// The job's `receipt`.
    receipt: String,
}

/// The lock of a job.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct JobLock {
    /// The time for which it holds. The worker counts it from before its request.
    ttl_ms: u64,
}

/// Returns the routes of this module.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::new(take_jobs, RouteAccess::Login).for_commands(),
        Route::new(acknowledge_job, RouteAccess::Login).for_commands(),
        Route::new(renew_job, RouteAccess::Login).for_commands(),
    ]
}

fn time(name: &str, text: Option<&str>, range_ms: &RangeInclusive<i64>) -> Result<Option<Duration>, ApiError> {
    let Some(text) = text else { return Ok(None) };
    let from = range_ms.start();
    let to = range_ms.end() / 1_000;
    let wrong = || ApiError::bad(&format!("{name}: write a time with a unit, such as 10s, from {from}ms to {to}s"));
    duration(text, range_ms).map(Some).ok_or_else(wrong)
}

/// Waits for jobs of a queue, and locks them for the caller.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = WantedJobs,
    responses((status = 200, body = TakenJobs), (status = "default", body = ErrorBody)))]
#[post("/api/v1/queues/{id}/take")]
async fn take_jobs(
    caller: Caller,
    id: Path<String>,
    request: HttpRequest,
    body: Body<WantedJobs>,
) -> Result<HttpResponse, ApiError> {
    let wait = time("wait", body.wait.as_deref(), &(0..=MAX_WAIT_MS))?.unwrap_or(WAIT);
    let ttl = time("ttl", body.ttl.as_deref(), &LEASE_RANGE_MS)?;
    let max = body.max.unwrap_or(1);
    if !(1..=JOBS_MAX).contains(&max) {
        return Err(ApiError::bad(&format!("max: {max} is no number from 1 to {JOBS_MAX}")));
    }
    let hung_up = async {
        match request.conn_data::<Rc<Connection>>() {
            Some(connection) => connection.hung_up.notified().await,
            None => std::future::pending().await,
        }
    };
    let taken = tokio::select! {
        biased;
        () = hung_up => return Err(ApiError::bad(&"the client has closed its side of the connection")),
        taken = work::take(caller.user, id.into_inner(), Take { max, wait, ttl }) => taken?,
    };
    Ok(taken.map_or_else(|| HttpResponse::Ok().json(TakenJobs { jobs: [] }), BodySender::json))
}

/// Accepts, releases, rejects or returns a job. It is safe to repeat.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = JobDecision,
    responses((status = 204), (status = 409, description = "The receipt no longer holds the job", body = ErrorBody),
        (status = "default", body = ErrorBody)))]
#[post("/api/v1/queues/{id}/acknowledge")]
async fn acknowledge_job(caller: Caller, id: Path<String>, body: Body<JobDecision>) -> Result<HttpResponse, ApiError> {
    let JobDecision { receipt, outcome } = body.into_inner();
    let step = match outcome {
        JobOutcome::Accept => LeaseStep::Accept,
        JobOutcome::Release => LeaseStep::Release,
        JobOutcome::Reject => LeaseStep::Reject,
        JobOutcome::Return => LeaseStep::Return,
    };
    work::settle(caller.user, id.into_inner(), receipt, step).await?;
    Ok(HttpResponse::NoContent().finish())
}

/// Begins the time of a job's lock anew.
#[utoipa::path(tag = "groups", params(("id", description = "The group's id")), request_body = JobRenewal,
    responses((status = 200, body = JobLock),
        (status = 409, description = "The receipt no longer holds the job", body = ErrorBody),
        (status = "default", body = ErrorBody)))]
#[post("/api/v1/queues/{id}/renew")]
async fn renew_job(caller: Caller, id: Path<String>, body: Body<JobRenewal>) -> Result<Json<JobLock>, ApiError> {
    let ttl = work::settle(caller.user, id.into_inner(), body.into_inner().receipt, LeaseStep::Renew).await?;
    Ok(Json(JobLock { ttl_ms: ttl.as_millis() as u64 }))
}
