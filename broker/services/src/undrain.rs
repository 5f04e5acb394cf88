//! Ends the automatic drain of a degraded broker (rule V7).
//!
//! The broker holds its verdict in memory, so a question reaches it even if its disk hangs. If the link to it is the
//! fault, a third broker passes the question on.

use std::time::Duration;

use bytes::Bytes;
use millrace_types::BrokerId;
use millrace_types::acl::Operation;

use crate::caller::{Caller, Question};
use crate::error::{Reply, ServiceError, StatusCode};
use crate::questions::{from_json, to_json};

const KIND: &str = "undrain";
/// The time for one call, and for the report that confirms it.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL: Duration = Duration::from_millis(50);
/// The most brokers that are asked to pass the question on.
const DETOURS: usize = 2;

/// Returns the questions that this module answers.
pub(crate) fn questions() -> Vec<Question> {
    let answer = async |caller: Caller, body: Bytes| {
        caller.require_on_cluster(Operation::Alter)?;
        let broker = BrokerId(from_json(&body)?);
        if broker != caller.me() {
            return caller.question_within(broker, KIND, body, TIMEOUT).await;
        }
        caller.node.directory.vitals().undrain();
        Ok(Bytes::new())
    };
    vec![Question::guarded(KIND, answer)]
}

/// Ends the automatic drain of `broker`, if it has one. Returns when this broker has learned of the end.
pub fn undrain(caller: &Caller, broker: BrokerId) -> Reply<'_, ()> {
    Box::pin(async move {
        let vitals = caller.node.directory.vitals();
        let is_drained = || vitals.degraded().iter().any(|one| one.broker == broker && one.is_drained);
        if !is_drained() {
            return Ok(());
        }
        ask(caller, broker).await.map_err(|error| match error.status() {
            StatusCode::CONFLICT => {
                error.with_line(&format!("Upgrade broker {broker}. A restart also ends its drain."))
            }
            _ => error,
        })?;
        caller.changed(format!("the automatic drain of broker {broker} ends"));
        let deadline = caller.host.instant().after(TIMEOUT);
        while is_drained() {
            if caller.host.instant() >= deadline {
                let message = format!("broker {broker} has got the request, but has not reported the end of its drain");
                return Err(ServiceError::new(StatusCode::GATEWAY_TIMEOUT, "REQUEST_TIMED_OUT", message));
            }
            caller.host.sleep(POLL).await;
        }
        Ok(())
    })
}

async fn ask(caller: &Caller, broker: BrokerId) -> Result<(), ServiceError> {
    let directory = &caller.node.directory;
    let body = to_json(&broker.0);
    let error = match caller.question_within(broker, KIND, body.clone(), TIMEOUT).await {
        Err(error) if matches!(error.status(), StatusCode::SERVICE_UNAVAILABLE | StatusCode::GATEWAY_TIMEOUT) => error,
        result => return result.map(drop),
    };
    let image = directory.image();
    let is_third = |id: &&BrokerId| **id != broker && **id != caller.me() && directory.is_reachable(**id);
    for third in image.brokers().keys().filter(is_third).take(DETOURS) {
        if caller.question_within(*third, KIND, body.clone(), TIMEOUT).await.is_ok() {
            return Ok(());
        }
    }
    Err(error)
}
