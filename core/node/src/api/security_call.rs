//! The steps that the requests about users, ACLs and quotas share: the permission, the command to the metadata core,
//! and the audit log.

use kafka_protocol::protocol::StrBytes;
use millrace_metadata::security::{MAX_ITEMS, SecurityCommand, SecurityResult};
use millrace_metadata::{Command, CommandResult, ItemError, Outcome};
use millrace_types::ErrorCode;
use millrace_types::acl::Operation;

use super::access::Resource;
use super::metadata_call::{self, error_of};
use super::{Context, Step};
use crate::audit::Decision;
use crate::deadline;
use crate::wire::{Response, WireError};

/// Checks that the client may perform `operation` on the cluster, and that its request has not too many items.
pub(super) fn admit(cx: &mut Context<'_>, operation: Operation, items: usize) -> Outcome<()> {
    cx.injected(Resource::Cluster).map_err(|code| ItemError::new(code, code.message()))?;
    if !cx.may(operation, Resource::Cluster) {
        let text = format!("The request needs {operation} on the cluster.");
        return Err(ItemError::new(ErrorCode::ClusterAuthorizationFailed, text));
    }
    if items > MAX_ITEMS {
        return Err(ItemError::new(ErrorCode::PolicyViolation, format!("More than {MAX_ITEMS} items in a request")));
    }
    Ok(())
}

/// The items of a request in their order. Each is refused by the handler, or else is part of the command.
pub(super) struct Items(Vec<Option<ItemError>>);

impl Items {
    /// Also returns the items for the command.
    pub(super) fn split<T>(items: impl Iterator<Item = Outcome<T>>) -> (Self, Vec<T>) {
        let mut valid = Vec::new();
        let refusals = items.map(|item| item.map(|item| valid.push(item)).err()).collect();
        (Self(refusals), valid)
    }

    /// Returns the outcome of each item, given the outcomes of the command or its failure as a whole.
    pub(super) fn merge<T>(self, result: Outcome<Vec<Outcome<T>>>) -> Vec<Outcome<T>> {
        let (mut outcomes, failure) = match result {
            Ok(outcomes) => (outcomes.into_iter(), error_of(metadata_call::failed(ErrorCode::UnknownServerError))),
            Err(failure) => (Vec::new().into_iter(), failure),
        };
        let mut next = || outcomes.next().unwrap_or_else(|| Err(failure.clone()));
        self.0.into_iter().map(|refusal| refusal.map_or_else(&mut next, Err)).collect()
    }
}

/// Sends `command` to the metadata core, and passes the result to `finish`. Without a command, every item was refused,
/// and `finish` runs at once.
pub(super) fn submit(
    cx: &mut Context<'_>,
    command: Option<SecurityCommand>,
    finish: impl FnOnce(&mut Context<'_>, CommandResult) -> Result<Step, WireError> + Send + 'static,
) -> Result<Step, WireError> {
    let Some(command) = command else { return finish(cx, metadata_call::failed(ErrorCode::InvalidRequest)) };
    // These requests have no timeout field. Passing 0 selects the default timeout.
    Ok(metadata_call::then(cx, Command::Security(command), deadline::of_change(0), Box::new(finish)))
}

/// Carries out a request that creates ACLs, or changes users or quotas.
///
/// `changes` describes an item for the audit log. `respond` gets the outcome of each item, in their order.
pub(super) fn alter<T, R: Response>(
    cx: &mut Context<'_>,
    items: impl Iterator<Item = Outcome<T>>,
    command: impl FnOnce(Vec<T>) -> SecurityCommand,
    changes: impl Fn(&T) -> Vec<String>,
    respond: impl FnOnce(Vec<Outcome<bool>>) -> R + Send + 'static,
) -> Result<Step, WireError> {
    let items: Vec<Outcome<T>> = items.collect();
    let changes: Vec<Vec<String>> = items.iter().map(|item| item.as_ref().map(&changes).unwrap_or_default()).collect();
    let (items, valid) = Items::split(items.into_iter());
    submit(cx, (!valid.is_empty()).then(|| command(valid)), move |cx, result| {
        let outcomes = items.merge(match result {
            CommandResult::Security(SecurityResult::Altered(outcomes)) => Ok(outcomes),
            other => Err(error_of(other)),
        });
        for (outcome, changes) in outcomes.iter().zip(changes) {
            let doubt = match outcome {
                Ok(true) => "",
                // A command that has timed out may still take effect.
                Err(error) if error.code == ErrorCode::RequestTimedOut => "may have ",
                Ok(false) | Err(_) => continue,
            };
            for change in changes {
                cx.audit(Decision::Changed { change: format!("{doubt}{change}") });
            }
        }
        cx.reply(&respond(outcomes))
    })
}

/// Returns the fields `error_code` and `error_message` for an outcome.
pub(super) fn code_and_message<T>(outcome: &Outcome<T>) -> (i16, Option<StrBytes>) {
    outcome.as_ref().err().map_or((0, None), |error| (error.code.code(), Some(text(&error.message))))
}

pub(super) fn invalid(message: impl Into<String>) -> ItemError {
    ItemError::new(ErrorCode::InvalidRequest, message)
}

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

#[cfg(test)]
mod tests;
