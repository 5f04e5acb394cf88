//! Answers queries from this broker's core, under the ACLs of the caller.

use actix_web::http::StatusCode;
use millrace_metadata::SCHEMAS;
use millrace_schemas::registry::{Query, RegistryError};
use millrace_types::acl::{Operation, ResourceType};
use serde_json::Value;

use super::follow::catch_up;
use super::host::Host;
use super::refusal::Refusal;
use crate::caller::Caller;

/// Returns the registry, if it is on and the caller may use it at all.
pub(super) fn host(caller: &Caller) -> Result<&Host, Refusal> {
    let off = "The schema registry is off. Start all brokers with schema.registry.enable=true.";
    let host = caller.registry.as_ref().ok_or_else(|| Refusal::of_status(StatusCode::NOT_FOUND, off))?;
    // A command that arrives through a Kafka connection has passed that connection's login.
    if caller.requester.principal.is_anonymous() {
        caller.require_record_access()?;
    }
    Ok(host)
}

/// Returns the caller's permissions, for use on the worker.
pub(super) fn access(caller: &Caller) -> impl Fn(Operation, Option<&str>) -> bool + Send + use<> {
    let caller = caller.clone();
    move |operation, topic| caller.may(operation, ResourceType::Topic, topic.unwrap_or(SCHEMAS))
}

/// Converts an error of the core, and writes a missing permission to the audit log.
pub(super) fn refusal(caller: &Caller, error: RegistryError) -> Refusal {
    if let RegistryError::Denied(operation, topic) = &error
        && let Err(denied) = caller.require(*operation, ResourceType::Topic, topic.as_deref().unwrap_or(SCHEMAS))
    {
        return denied.into();
    }
    error.into()
}

/// Answers `query`. `render` runs on the worker too, since a list can be long.
///
/// An answer that only a deletion can change is given at once, so clients go on while the log has no leader. All
/// others, and every "not found", wait for the log.
pub(super) async fn answer<T: Send + 'static>(
    caller: &Caller,
    query: Query,
    as_descriptor: bool,
    render: impl FnOnce(Value) -> T + Clone + Send + 'static,
) -> Result<T, Refusal> {
    let host = host(caller)?;
    let ask = |query: Query| {
        let (access, render) = (access(caller), render.clone());
        host.run(move |registry| registry.read(&query, as_descriptor, &access).map(render))
    };
    if query.is_lasting()
        && let Ok(found) = ask(query.clone()).await?
    {
        return Ok(found);
    }
    catch_up(caller, host).await?;
    ask(query).await?.map_err(|error| refusal(caller, error))
}
