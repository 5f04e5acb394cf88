//! Starts, lists and cancels `verify` and `return`. No request waits for a job.

use std::cmp::Reverse;

use bytes::Bytes;
use futures_util::future::{LocalBoxFuture, join_all};
use millrace_mirror::job::Kind;
use millrace_services::caller::{Caller, Question};
use millrace_services::error::{Reply, ServiceError, StatusCode};
use millrace_services::questions::{from_json, to_json};
use millrace_types::BrokerId;
use millrace_types::acl::{CLUSTER, Operation, ResourceType};
use parking_lot::Mutex;
use serde::Deserialize;
use utoipa::ToSchema;

use super::changes::waiving;
use super::documents::conditions;
use super::error::refusal;
use super::gather::TIMEOUT;
use super::job::{AdoptionJob, JobKind, JobState, Jobs, cancel_job};

const LIST: &str = "adoption-jobs";
const CANCEL: &str = "adoption-cancel";

/// The topics of a job.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct JobRequest {
    /// Their names.
    topics: Vec<String>,
    /// Verifies every adopted topic, or returns every promoted one.
    all: bool,
    /// The names of the conditions that need not hold.
    waive: Vec<String>,
}

/// Returns the questions that this module answers.
pub(super) fn questions() -> Vec<Question> {
    let list = async |caller: Caller, _| {
        caller.require_on_cluster(Operation::Describe)?;
        let mut jobs = caller.state::<Mutex<Jobs>>().lock().list(caller.host.now().wall);
        // The texts name topics and groups, which the user may not be allowed to see.
        if !caller.may(Operation::Alter, ResourceType::Cluster, CLUSTER) {
            for job in &mut jobs {
                job.named.clear();
                job.differences.clear();
                job.warnings.clear();
                job.errors.clear();
                job.unmet.clear();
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

/// Starts to compare the records of adopted topics with the source's.
pub fn verify_adoption(caller: Caller, wanted: JobRequest) -> Reply<'static, AdoptionJob> {
    Box::pin(async move { start(&caller, JobKind::Verify, wanted).await })
}

/// Starts to bring the records and group offsets of promoted topics back to the source, or goes on with that.
pub fn return_adoption(caller: Caller, wanted: JobRequest) -> Reply<'static, AdoptionJob> {
    Box::pin(async move {
        caller.require_record_access()?;
        start(&caller, JobKind::Return, wanted).await
    })
}

/// Lists the last five jobs of each running broker, the newest first.
pub fn adoption_jobs(caller: Caller) -> LocalBoxFuture<'static, Vec<AdoptionJob>> {
    Box::pin(async move { list(&caller).await })
}

/// Cancels the running job, and lists the jobs.
pub fn cancel_adoption_job(caller: Caller) -> Reply<'static, Vec<AdoptionJob>> {
    Box::pin(async move {
        for job in list(&caller).await.iter().filter(|job| job.state == JobState::Running) {
            caller.question(BrokerId(job.broker), CANCEL, Bytes::new()).await?;
            caller.changed(format!("cancelled the {} on broker {}", job.kind.name(), job.broker));
        }
        Ok(list(&caller).await)
    })
}

pub(super) async fn is_returning(caller: &Caller) -> bool {
    list(&caller.as_broker()).await.iter().any(|job| job.kind == JobKind::Return && job.state == JobState::Running)
}

async fn list(caller: &Caller) -> Vec<AdoptionJob> {
    let ask = async |id| from_json::<Vec<AdoptionJob>>(&caller.question_within(id, LIST, Bytes::new(), TIMEOUT).await?);
    let answers = join_all(caller.host.image().brokers().keys().copied().map(&ask)).await;
    let mut jobs: Vec<_> = answers.into_iter().flatten().flatten().collect();
    jobs.sort_by_key(|job| Reverse(job.started_at));
    jobs
}

/// Two brokers can start jobs at the same moment. The notes in the metadata then keep a return correct.
async fn start(
    caller: &Caller,
    kind: JobKind,
    JobRequest { topics, all, waive }: JobRequest,
) -> Result<AdoptionJob, ServiceError> {
    if all != topics.is_empty() {
        return Err(ServiceError::bad(&"name either `topics` or `all`"));
    }
    let conditions = conditions(waive.iter().map(String::as_str))?;
    let waived: Vec<String> = conditions.iter().map(|one| one.name().to_owned()).collect();
    let image = caller.host.image();
    let work = if kind == JobKind::Verify { Kind::Verify } else { Kind::Return };
    let chosen = work.topics(&image, (!all).then_some(&topics[..])).map_err(refusal)?;
    let others = list(caller).await;
    let mut jobs = caller.state::<Mutex<Jobs>>().lock();
    let now = caller.host.now();
    let me = caller.me();
    if let Some(running) = jobs.list(now.wall).into_iter().chain(others).find(|job| job.state == JobState::Running) {
        if (running.kind, &running.named, &running.waived) == (kind, &topics, &waived) {
            return Ok(running);
        }
        let message = format!(
            "broker {} is running a {}: wait for it, or end it with `millrace adopt jobs --cancel`",
            running.broker,
            running.kind.name()
        );
        return Err(ServiceError::new(StatusCode::CONFLICT, "UNDER_WAY", message));
    }
    let job = AdoptionJob {
        id: format!("{me}-{:x}", now.instant.as_micros()),
        kind,
        broker: me.0,
        started_at: now.wall,
        named: topics,
        waived,
        topics: chosen.len() as u64,
        partitions: chosen.iter().map(|topic| topic.partitions.len() as u64).sum(),
        ..AdoptionJob::default()
    };
    jobs.start(caller.as_broker(), job.clone())?;
    let names = if all { "all topics".to_owned() } else { job.named.join(", ") };
    caller.changed(format!("started to {} {names}{}", kind.name(), waiving(&conditions)));
    Ok(job)
}
