//! Changes. Any broker takes them, and the leader of `_schemas` plans and appends them.
//!
//! A change has four steps:
//!
//! 1. A broker checks the user's permission, and sends the change to the leader of `_schemas`.
//! 2. The leader reads the log up to its committed end, offset N, and computes the records for one change. It does not
//!    apply them to its own state yet.
//! 3. The leader appends the records as one batch, only if the log still ends at N. Otherwise the broker of step 1
//!    starts over.
//! 4. After the commit the client gets the response. Every broker's registry, even the leader's, learns of the change
//!    by replaying the log.
//!
//! Because the append depends on the log's end, each batch in `_schemas` was planned from exactly the records before
//! it. The same condition refuses the batch of a deposed leader, or one that arrives after its timeout, if another
//! change was written meanwhile.
//!
//! At any time, a user has at most one change, one job for the parser and four reads in the registry's request queues.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use millrace_host::{Failure, RetryBudget};
use millrace_metadata::membership::Feature;
use millrace_schemas::registry::{Change, Code, RegistryError};
use millrace_services::caller::{Caller, Question};
use millrace_services::error::ServiceError;
use millrace_services::questions::{from_json, to_json};
use millrace_types::SchemaIdRanges;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::follow::catch_up;
use super::id_ranges;
use super::log::Log;
use super::memory::require_room;
use super::query::{self, access, refusal};
use super::refusal::Refusal;
use super::worker::Worker;

const CHANGE: &str = "registry.change";

/// The time after which a change is not tried again.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Done {
    answer: Value,
    has_written: bool,
}

pub(crate) fn questions() -> Vec<Question> {
    vec![Question::guarded(CHANGE, serve)]
}

/// Carries out a change, and returns its response once it is committed.
pub fn change<'a>(caller: &'a Caller, change: &'a Change) -> LocalBoxFuture<'a, Result<Value, Refusal>> {
    Box::pin(async move {
        let worker = query::worker(caller)?;
        let (operation, subject) = change.permission();
        if !access(caller)(operation, subject) {
            return Err(refusal(caller, RegistryError::Denied(operation, subject.map(str::to_owned))));
        }
        let body = to_json(change);
        let mut doubt = None;
        let attempt = async || match relay(caller, body.clone()).await {
            Err(failure) if failure.is_uncertain() => Err(Failure::Unknown(doubt.insert(failure).clone())),
            outcome => outcome.map_err(Failure::Refused),
        };
        let done = match RetryBudget::new(caller, TIMEOUT).write(change.is_repeatable(), attempt).await {
            Ok(done) => done,
            Err(Failure::Refused(failure)) => return Err(failure),
            Err(Failure::Unknown(failure)) => {
                caller.changed(format!("schema registry, with an unknown outcome: {change}"));
                return Err(doubt.filter(|_| failure.is_unavailable()).unwrap_or(failure));
            }
        };
        if done.has_written || doubt.is_some() {
            caller.changed(format!("schema registry: {change}: {}", done.answer));
            // The client's next query must not find a version that it has deleted. The change holds even if this fails.
            let _unavailable = catch_up(caller, worker).await;
        }
        Ok(done.answer)
    })
}

async fn relay(caller: &Caller, change: Bytes) -> Result<Done, Refusal> {
    let answer = caller.question(Log::open(caller).await?.leader.broker, CHANGE, change).await;
    answer.and_then(|answer| from_json(&answer)).map_err(|error| Refusal::of_call(&error))?
}

async fn serve(caller: Caller, body: Bytes) -> Result<Bytes, ServiceError> {
    Ok(to_json(&lead(&caller, from_json(&body)?).await))
}

async fn lead(caller: &Caller, change: Change) -> Result<Done, Refusal> {
    let me = caller.me();
    let off = || Refusal::of(Code::Log, format!("Broker {me} leads _schemas, but its schema registry is off."));
    let worker = Worker::of(caller).ok_or_else(off)?;
    let _turn = worker.state.writing.take(caller).await;
    let _alone = worker.state.writer.lock().await;
    let log = Log::open(caller).await?;
    if log.leader.broker != me {
        return Err(Refusal::unavailable(format!("broker {me} is no longer its leader")));
    }
    catch_up(caller, worker).await?;
    // A log that takes no writes must still confirm the schemas that it has.
    let leapt = id_ranges::leap(caller, worker, &log).await;
    // An earlier release ignores the bits, and would let an import give a folded id to another schema.
    if leapt.is_ok() && !log.is_mirror && caller.node.directory.image().membership().supports(Feature::SlowJobs) {
        while let Some(fold) = worker.run(|registry| registry.view().plan_fold()).await? {
            log.append(fold.at, &fold.records).await?;
            catch_up(caller, worker).await?;
        }
    }
    let access = access(caller);
    let plan = worker.ask(move |view| view.plan(&change, &access)).await?;
    let plan = plan.map_err(|error| refusal(caller, error))?;
    if let Some((subject, bytes)) = &plan.growth {
        require_room(caller, worker, subject, *bytes).await?;
    }
    let has_written = !plan.records.is_empty();
    if has_written {
        let mut ranges = leapt?;
        let id = plan.answer["id"].as_i64().and_then(|id| id.try_into().ok());
        ranges.used.extend(id.filter(|_| !log.is_mirror).map(SchemaIdRanges::range_of));
        id_ranges::record(caller, ranges).await?;
        log.append(plan.at, &plan.records).await?;
    }
    Ok(Done { answer: plan.answer, has_written })
}
