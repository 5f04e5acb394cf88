//! Changes. Any broker takes them, and the leader of `_schemas` plans and appends them.

use std::time::Duration;

use bytes::Bytes;
use millrace_schemas::registry::{Change, Code, RegistryError};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::sleep;

use super::follow::{PAUSE, catch_up};
use super::log::Log;
use super::query::{self, access, refusal};
use super::refusal::Refusal;
use crate::caller::Caller;
use crate::error::ApiError;
use crate::questions::{Question, from_json, to_json};

const CHANGE: &str = "registry.change";

/// The time after which a change is not tried again.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Serialize, Deserialize)]
struct Done {
    answer: Value,
    has_written: bool,
}

pub(crate) fn questions() -> Vec<Question> {
    vec![Question::guarded(CHANGE, serve)]
}

/// Carries out a change, and returns its response once it is committed.
pub(super) async fn change(caller: &Caller, change: &Change) -> Result<Value, Refusal> {
    let (host, (operation, topic)) = (query::host(caller)?, change.permission());
    if !access(caller)(operation, topic) {
        return Err(refusal(caller, RegistryError::Denied(operation, topic.map(str::to_owned))));
    }
    let (body, clock) = (to_json(change), caller.shared.clock);
    let (deadline, mut doubt) = (clock.instant().after(PATIENCE), None);
    let done = loop {
        match relay(caller, body.clone()).await {
            Ok(done) => break done,
            Err(failure) if failure.is_uncertain() => doubt = Some(failure),
            Err(failure) if failure.is_unavailable() && clock.instant() < deadline => {}
            Err(failure) => return Err(doubt.filter(|_| failure.is_unavailable()).unwrap_or(failure)),
        }
        if let Some(failure) = doubt.take_if(|_| !change.is_repeatable() || clock.instant() >= deadline) {
            caller.changed(format!("schema registry, with an unknown outcome: {change}"));
            return Err(failure);
        }
        sleep(PAUSE).await;
    };
    if done.has_written || doubt.is_some() {
        caller.changed(format!("schema registry: {change}: {}", done.answer));
        // The client's next query must not find a version that it has deleted. The change holds even if this fails.
        let _unavailable = catch_up(caller, host).await;
    }
    Ok(done.answer)
}

async fn relay(caller: &Caller, change: Bytes) -> Result<Done, Refusal> {
    let answer = caller.question(Log::open(caller).await?.leader.broker, CHANGE, change).await;
    answer.and_then(|answer| from_json(&answer)).map_err(|error| Refusal::of_call(&error, Refusal::uncertain))?
}

async fn serve(caller: Caller, body: Bytes) -> Result<Bytes, ApiError> {
    Ok(to_json(&lead(&caller, from_json(&body)?).await))
}

async fn lead(caller: &Caller, change: Change) -> Result<Done, Refusal> {
    let me = caller.shared.node.settings.broker_id;
    let off = || Refusal::of(Code::Store, format!("Broker {me} leads _schemas, but its schema registry is off."));
    let host = caller.registry.as_ref().ok_or_else(off)?;
    let _turn = host.writer.lock().await;
    let log = Log::open(caller).await?;
    if log.leader.broker != me {
        return Err(Refusal::unavailable(format!("broker {me} is no longer its leader")));
    }
    catch_up(caller, host).await?;
    let access = access(caller);
    let plan = host.run(move |registry| registry.plan(&change, &access)).await?;
    let plan = plan.map_err(|error| refusal(caller, error))?;
    let has_written = !plan.records.is_empty();
    if has_written {
        log.append(plan.at, &plan.records).await?;
    }
    Ok(Done { answer: plan.answer, has_written })
}
