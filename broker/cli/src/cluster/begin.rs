//! Begins cluster operations, or attaches to running ones, and waits until they end. A signal such as Ctrl-C stops the
//! waiting, but the operations continue.

use millrace_server::signals::Signals;
use millrace_services::operation::{NewOperation, Operation, OperationState};
use millrace_services::status::ClusterStatus;
use millrace_services::topic_list::TopicSummary;
use serde_json::json;

use super::display::{ProgressDisplay, title, verdict};
use super::follow::ProgressPoller;
use crate::admin::AdminFlags;
use crate::connect::{print, run_to_end};
use crate::error::CliError;
use crate::exit_code::{EXIT_MISSING, EXIT_REFUSED};
use crate::{CliResult, complain};

/// Begins an operation for each request. If the cluster refuses one, the remaining requests are not sent, but the
/// operations already begun continue.
///
/// # Errors
/// A request was refused, an operation was cancelled, or no broker answers any more.
pub(super) fn run(flags: &AdminFlags, mut wanted: Vec<NewOperation>, no_wait: bool) -> CliResult {
    let status: ClusterStatus = flags.ask("GET", "cluster/status", None)?;
    // One of the requests may concern the broker that this command talks to. Send that request last: if that broker has
    // no partitions, it exits as soon as it is removed, and could not take the remaining requests.
    wanted.sort_by_key(|one| (one.broker == Some(status.broker_id), one.broker));
    wanted.dedup();
    if wanted.len() > 1 {
        check_list(&status, &flags.ask::<Vec<_>>("GET", "topics", None)?, &wanted)?;
    }
    let mut operations = Vec::new();
    let mut refusal = None;
    for one in wanted {
        let begin = |one| flags.ask::<Operation>("POST", "cluster/operations", Some(&json!(one)));
        // An older release refuses no drain, and does not know the field.
        let is_older = |error: &CliError| one.force && error.to_string().contains("unknown field `force`");
        match begin(one)
            .or_else(|error| if is_older(&error) { begin(NewOperation { force: false, ..one }) } else { Err(error) })
        {
            Ok(operation) => operations.push(operation),
            Err(error) => {
                complain(&error.to_string());
                refusal = Some(error.code);
                break;
            }
        }
    }
    run_to_end(async {
        if !no_wait {
            let mut signals = Signals::listen()?;
            announce(&status, &operations);
            let mut display = ProgressDisplay::new(flags.json);
            let poller = ProgressPoller::new(flags, &status);
            let result = tokio::select! {
                result = poller.follow(&mut operations, &mut display) => result,
                signal = signals.wait() => Err(CliError::ended_by(signal)),
            };
            drop(display);
            result.inspect_err(|_| leave(&operations))?;
        }
        for operation in &operations {
            print(flags.json, &json!(operation), || verdict(operation))?;
        }
        let is_cancelled = operations.iter().any(|operation| operation.state == OperationState::Cancelled);
        let cancellation = is_cancelled.then_some(EXIT_REFUSED);
        refusal.or(cancellation).map_or(Ok(()), |code| Err(CliError::with_code(code, "")))
    })
}

/// Checks the whole list of brokers before any is decommissioned, since a removal cannot be undone. Fails if a broker
/// is unknown, or if too few brokers would be left for the replicas.
fn check_list(status: &ClusterStatus, topics: &[TopicSummary], wanted: &[NewOperation]) -> Result<(), CliError> {
    let is_known = |id: &i32| {
        status.brokers.iter().any(|broker| broker.id == *id)
            || status.ended_operations.iter().any(|ended| ended.broker == Some(*id))
    };
    if let Some(unknown) = wanted.iter().filter_map(|one| one.broker).find(|id| !is_known(id)) {
        let text = format!("broker {unknown} is not registered, so no broker was decommissioned");
        return Err(CliError::with_code(EXIT_MISSING, text));
    }
    let data = status.brokers.iter().filter(|one| one.role.as_deref() == Some("data") && one.state != "leaving");
    let left = data.filter(|broker| wanted.iter().all(|one| one.broker != Some(broker.id))).count();
    if left == 0 {
        return Err(CliError::with_code(EXIT_REFUSED, "no broker would hold data, so no broker was decommissioned"));
    }
    let may_reduce = wanted.iter().all(|one| one.reduce_replicas);
    if let Some(TopicSummary { name, replication_factor, .. }) =
        topics.iter().find(|topic| topic.replication_factor > left && !may_reduce)
    {
        let text = format!(
            "{left} broker(s) would remain for the {replication_factor} replicas of {name}, so no broker was \
             decommissioned. Add a broker first, or pass --reduce-replicas."
        );
        return Err(CliError::with_code(EXIT_REFUSED, text));
    }
    Ok(())
}

fn announce(status: &ClusterStatus, operations: &[Operation]) {
    for operation in operations.iter().filter(|operation| operation.state == OperationState::Running) {
        let is_old = status.operations.iter().any(|known| known.number == operation.number);
        let how = if is_old { "is already in progress" } else { "has begun" };
        complain(&format!("{} {how}; Ctrl-C leaves it running", title(operation)));
    }
}

fn leave(operations: &[Operation]) {
    for operation in operations.iter().filter(|operation| operation.state == OperationState::Running) {
        complain(&format!(
            "{} goes on. The same command attaches to it again, and `millrace cluster cancel {}` cancels it.",
            title(operation),
            operation.number
        ));
    }
}
