//! The routes that start, list and cancel `verify` and `return`. No request waits for a job.

use std::cmp::Reverse;

use actix_web::http::StatusCode;
use actix_web::web::Json;
use actix_web::{delete, get, post};
use bytes::Bytes;
use futures_util::future::join_all;
use millrace_mirror::host::Here;
use millrace_mirror::job::Kind;
use millrace_types::BrokerId;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use serde::Deserialize;
use utoipa::ToSchema;

use super::gather::TIMEOUT;
use super::job::{AdoptionJob, JobKind, JobState, cancel_job};
use crate::caller::Caller;
use crate::error::{ApiError, ErrorBody};
use crate::questions::{Question, from_json, to_json};
use crate::route::{Need, Route};

const LIST: &str = "adoption-jobs";
const CANCEL: &str = "adoption-cancel";

/// The topics of a job.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
struct JobRequest {
    /// Their names.
    topics: Vec<String>,
    /// Verifies every adopted topic, or returns every promoted one.
    all: bool,
}

/// Returns the routes of this module.
pub(super) fn routes() -> Vec<Route> {
    let (alter, describe) = (Need::Cluster(Operation::Alter), Need::Cluster(Operation::Describe));
    let starts = [Route::new(verify_adoption, alter), Route::new(return_adoption, alter)];
    let others = [Route::new(adoption_jobs, describe), Route::new(cancel_adoption_job, alter)];
    starts.into_iter().chain(others).map(Route::for_commands).collect()
}

/// Returns the questions that this module answers.
pub(super) fn questions() -> Vec<Question> {
    let list = async |caller: Caller, _| {
        caller.require_on_cluster(Operation::Describe)?;
        let mut jobs = caller.adoption.jobs.lock().list(caller.now().wall);
        // The texts name topics and groups, which the user may not be allowed to see.
        if !caller.may(Operation::Alter, ResourceType::Cluster, CLUSTER) {
            for job in &mut jobs {
                (job.named, job.differences, job.warnings, job.errors) = Default::default();
            }
        }
        Ok(to_json(&jobs))
    };
    let cancel = async |caller: Caller, _| {
        caller.require_on_cluster(Operation::Alter)?;
        cancel_job(&caller);
        Ok(Bytes::new())
    };
    vec![Question::describing(LIST, list), Question::guarded(CANCEL, cancel)]
}

/// Starts to compare the records of adopted topics with the source's. If the same job is running, returns that one.
#[utoipa::path(tag = "adoption", request_body = JobRequest,
    responses((status = 200, body = AdoptionJob), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/verify")]
async fn verify_adoption(caller: Caller, wanted: Json<JobRequest>) -> Result<Json<AdoptionJob>, ApiError> {
    start(&caller, JobKind::Verify, wanted.into_inner()).await.map(Json)
}

/// Starts to bring the records and group offsets of promoted topics back to the source, or goes on with that. If the
/// same job is running, returns that one.
#[utoipa::path(tag = "adoption", request_body = JobRequest,
    responses((status = 200, body = AdoptionJob), (status = "default", body = ErrorBody)))]
#[post("/api/v1/adoption/return")]
async fn return_adoption(caller: Caller, wanted: Json<JobRequest>) -> Result<Json<AdoptionJob>, ApiError> {
    caller.require_record_access()?;
    start(&caller, JobKind::Return, wanted.into_inner()).await.map(Json)
}

/// Lists the last five jobs of each running broker, the newest first.
#[utoipa::path(tag = "adoption",
    responses((status = 200, body = Vec<AdoptionJob>), (status = "default", body = ErrorBody)))]
#[get("/api/v1/adoption/jobs")]
async fn adoption_jobs(caller: Caller) -> Json<Vec<AdoptionJob>> {
    Json(list(&caller).await)
}

/// Cancels the running job, and lists the jobs.
#[utoipa::path(tag = "adoption",
    responses((status = 200, body = Vec<AdoptionJob>), (status = "default", body = ErrorBody)))]
#[delete("/api/v1/adoption/jobs")]
async fn cancel_adoption_job(caller: Caller) -> Result<Json<Vec<AdoptionJob>>, ApiError> {
    for job in list(&caller).await.iter().filter(|job| job.state == JobState::Running) {
        caller.question(BrokerId(job.broker), CANCEL, Bytes::new()).await?;
        caller.changed(format!("cancelled the {} on broker {}", job.kind.name(), job.broker));
    }
    Ok(Json(list(&caller).await))
}

async fn list(caller: &Caller) -> Vec<AdoptionJob> {
    let ask = async |id| from_json::<Vec<AdoptionJob>>(&caller.question_within(id, LIST, Bytes::new(), TIMEOUT).await?);
    let answers = join_all(caller.image().brokers().keys().copied().map(&ask)).await;
    let mut jobs: Vec<_> = answers.into_iter().flatten().flatten().collect();
    jobs.sort_by_key(|job| Reverse(job.started_at));
    jobs
}

/// Two brokers can start jobs at the same moment. The notes in the metadata then keep a return correct.
async fn start(
    caller: &Caller,
    kind: JobKind,
    JobRequest { topics, all }: JobRequest,
) -> Result<AdoptionJob, ApiError> {
    if all != topics.is_empty() {
        return Err(ApiError::bad(&"name either `topics` or `all`"));
    }
    let (image, work) = (caller.image(), if kind == JobKind::Verify { Kind::Verify } else { Kind::Return });
    let chosen = work.topics(&image, (!all).then_some(&topics[..]))?;
    let others = list(caller).await;
    let (mut jobs, now, me) = (caller.adoption.jobs.lock(), caller.now(), caller.shared.node.settings.broker_id);
    if let Some(running) = jobs.list(now.wall).into_iter().chain(others).find(|job| job.state == JobState::Running) {
        if (running.kind, &running.named) == (kind, &topics) {
            return Ok(running);
        }
        let message = format!(
            "broker {} is running a {}: wait for it, or end it with `millrace adopt jobs --cancel`",
            running.broker,
            running.kind.name()
        );
        return Err(ApiError::new(StatusCode::CONFLICT, "UNDER_WAY", message));
    }
    let job = AdoptionJob {
        id: format!("{me}-{:x}", now.instant.as_micros()),
        kind,
        broker: me.0,
        started_at: now.wall,
        named: topics,
        topics: chosen.len() as u64,
        partitions: chosen.iter().map(|topic| topic.partitions.len() as u64).sum(),
        ..AdoptionJob::default()
    };
    jobs.start(Caller::of_broker(&caller.state), job.clone())?;
    let names = if all { "all topics".to_owned() } else { job.named.join(", ") };
    caller.changed(format!("started to {} {names}", kind.name()));
    Ok(job)
}
