//! `millrace cluster`: shows the brokers, and drains, removes, replaces and rebalances them.
//!
//! A change needs a majority of the metadata's acceptors; without it the command exits with 3. A command that follows
//! an operation keeps doing so if its broker restarts. With `--json`, the last line for each operation has its outcome.
//! Repeating a `decommission` or `replace` that has finished succeeds.

mod args;
mod begin;
mod display;
mod emergency;
mod follow;
mod force;
mod status;
mod wait;

use millrace_services::operation::{Finalized, Kind, NewOperation, Operation};
use millrace_services::status::{BrokerStatus, ClusterStatus};
use millrace_services::verdict::Status;
use serde_json::{Value, json};

pub(super) use self::args::ClusterArgs;
use self::args::ClusterCommand;
use self::display::{title, verdict};
use super::CliResult;
use super::admin::AdminFlags;
use super::connect::{block_on, print, quietly};
use super::error::CliError;
use super::exit_code::{EXIT_CONDITION, EXIT_REFUSED, EXIT_UNREACHABLE};

/// How long `undrain` waits for a broker that the other brokers do not reach.
const DIRECT_SECONDS: u64 = 10;
/// How long a drain waits for the replicas of the last handovers to be in sync again.
const CONFIRM_SECONDS: u64 = 10;

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached, or the operation was cancelled.
pub(super) fn run(ClusterArgs { flags, command }: &ClusterArgs) -> CliResult {
    let request = |kind, broker, bytes_per_second| NewOperation { bytes_per_second, ..NewOperation::of(kind, broker) };
    quietly(match *command {
        ClusterCommand::Status => status::run(flags),
        ClusterCommand::Seeds => seeds(flags),
        ClusterCommand::Wait { available, may_stop } => {
            return block_on(wait::run(flags, if available { Status::Degraded } else { Status::Healthy }, may_stop));
        }
        ClusterCommand::Config(ref args) => emergency::config(flags, args),
        ClusterCommand::Move(ref args) => return emergency::move_partition(flags, args),
        ClusterCommand::Force(ref args) => force::run(flags, args),
        ClusterCommand::Bundle => emergency::bundle(flags),
        ClusterCommand::Drain { broker, force, no_wait } => {
            begin::run(flags, vec![NewOperation { force, ..request(Kind::Drain, Some(broker), None) }], no_wait)?;
            return if force || no_wait { Ok(()) } else { block_on(confirm_drain(flags, broker)) };
        }
        ClusterCommand::Decommission { ref brokers, reduce_replicas, pace } => {
            let one = |id: &i32| NewOperation { reduce_replicas, ..request(Kind::Decommission, Some(*id), pace.rate) };
            return begin::run(flags, brokers.iter().map(one).collect(), pace.no_wait);
        }
        ClusterCommand::Replace { old, new, pace } => {
            let wanted = NewOperation { with: Some(new), ..request(Kind::Replace, Some(old), pace.rate) };
            return begin::run(flags, vec![wanted], pace.no_wait);
        }
        ClusterCommand::Rebalance { replicas, pace } => {
            let wanted = NewOperation { replicas, ..request(Kind::Rebalance, None, pace.rate) };
            return begin::run(flags, vec![wanted], pace.no_wait);
        }
        ClusterCommand::Undrain { broker } => undrain(flags, broker),
        ClusterCommand::Cancel { number: Some(number) } => cancel(flags, number),
        ClusterCommand::Cancel { number: None } => only_operation(flags).and_then(|number| cancel(flags, number)),
        ClusterCommand::Forget { broker } => forget(flags, broker),
        ClusterCommand::Finalize { ref without } => finalize(flags, without),
    })
}

/// Asks again, since another broker may have failed or begun its own drain meanwhile.
async fn confirm_drain(flags: &AdminFlags, broker: i32) -> Result<(), CliError> {
    wait::until(&flags.within(CONFIRM_SECONDS), Status::Healthy, Some(wait::StopTarget(Some(broker))))
        .await
        .map(drop)
        .map_err(|error| {
            if error.code == EXIT_CONDITION {
                CliError::with_code(
                    EXIT_REFUSED,
                    format!("{error}\n  Broker {broker} stays drained, until `millrace cluster undrain {broker}`."),
                )
            } else {
                error
            }
        })
}

fn seeds(flags: &AdminFlags) -> Result<(), CliError> {
    let status: ClusterStatus = flags.ask("GET", "cluster/status", None)?;
    let reachable = status.brokers.into_iter().filter(|broker| broker.reachable);
    let seeds: Vec<String> = reachable.filter_map(|broker| broker.peer_address).collect();
    if seeds.is_empty() {
        return Err(CliError::missing("no reachable broker has a peer address; is `peer.listener` off?"));
    }
    print(flags.json, &json!(seeds), || seeds.join(","))
}

fn cancel(flags: &AdminFlags, number: u64) -> Result<(), CliError> {
    let operation: Operation = flags.ask("DELETE", &format!("cluster/operations/{number}"), None)?;
    print(flags.json, &json!(operation), || verdict(&operation))
}

fn only_operation(flags: &AdminFlags) -> Result<u64, CliError> {
    let status: ClusterStatus = flags.ask("GET", "cluster/status", None)?;
    match &status.operations[..] {
        [] => Err(CliError::missing("no operation is in progress")),
        [only] => Ok(only.number),
        several => {
            let titles: Vec<String> = several.iter().map(title).collect();
            let text = format!("name one of the operations in progress by its number:\n  {}", titles.join("\n  "));
            Err(CliError::with_code(EXIT_REFUSED, text))
        }
    }
}

fn undrain(flags: &AdminFlags, broker: i32) -> Result<(), CliError> {
    let status: ClusterStatus = flags.ask("GET", "cluster/status", None)?;
    let Some(known) = status.brokers.iter().find(|known| known.id == broker) else {
        return Err(CliError::missing(format!("there is no broker {broker}")));
    };
    let drain = status.operations.iter().find(|one| one.kind == Kind::Drain && one.broker == Some(broker));
    // Every release has this route, but only newer ones have the next.
    if let Some(drain) = drain {
        flags.ask::<Value>("DELETE", &format!("cluster/operations/{}", drain.number), None)?;
    }
    if known.drained {
        end_automatic_drain(flags, known)?;
    }
    let (result, text) = match drain {
        _ if known.drained => ("undrained", "may lead partitions again; the same cause will not drain it for an hour"),
        Some(_) => ("undrained", "may lead partitions again"),
        None => ("not drained", "is not drained"),
    };
    print(flags.json, &json!({"broker": broker, "result": result}), || format!("broker {broker} {text}"))
}

/// If all of the broker's links are the fault, no other broker can pass the request on. Clients may still reach it.
fn end_automatic_drain(flags: &AdminFlags, broker: &BrokerStatus) -> Result<(), CliError> {
    let path = format!("brokers/{}/drain", broker.id);
    flags.ask("DELETE", &path, None).or_else(|error| match broker.address.clone() {
        Some(address) if error.code == EXIT_UNREACHABLE => {
            flags.within(DIRECT_SECONDS).at(broker.id, address).ask("DELETE", &path, None).map_err(|_| error)
        }
        _ => Err(error),
    })
}

fn forget(flags: &AdminFlags, broker: i32) -> Result<(), CliError> {
    flags.ask::<()>("DELETE", &format!("brokers/{broker}"), None)?;
    print(flags.json, &json!({"broker": broker, "result": "forgotten"}), || format!("forgot broker {broker}"))
}

fn finalize(flags: &AdminFlags, without: &[i32]) -> Result<(), CliError> {
    let lost = without.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let query = if lost.is_empty() { lost } else { format!("?without={lost}") };
    let finalized: Finalized = flags.ask("POST", &format!("cluster/finalize{query}"), None)?;
    print(flags.json, &json!(finalized), || format!("feature level {} is finalized", finalized.feature_level))
}
