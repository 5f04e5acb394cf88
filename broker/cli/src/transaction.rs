//! `millrace transaction`: shows the incomplete transactions, and the records and groups that they hold back.

use clap::{Args, Subcommand};
use millrace_services::groups::{Transaction, TransactionList};
use serde_json::json;

use super::CliResult;
use super::admin::AdminFlags;
use super::connect::{print, quietly, table};
use super::error::CliError;
use super::exit_code::EXIT_UNREACHABLE;
use super::lag::{age, number};

/// Flags of `millrace transaction`.
#[derive(Debug, Args)]
pub struct TransactionArgs {
    #[command(flatten)]
    flags: AdminFlags,
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Debug, Subcommand)]
enum TransactionCommand {
    /// List the incomplete transactions, oldest first.
    #[command(after_help = "Example:\n  millrace transaction list")]
    List,
    /// Show the partitions of an incomplete transaction, and the groups that read them.
    #[command(after_help = "Example:\n  millrace transaction describe payments-1")]
    Describe {
        /// The transactional id of its producer.
        id: String,
    },
}

/// Runs the command.
///
/// # Errors
/// The transaction does not exist, or the cluster or one of its coordinators cannot be reached.
pub(super) fn run(args: &TransactionArgs) -> CliResult {
    quietly(match &args.command {
        TransactionCommand::List => list(&args.flags),
        TransactionCommand::Describe { id } => describe(&args.flags, id),
    })
}

fn list(flags: &AdminFlags) -> Result<(), CliError> {
    let list: TransactionList = flags.ask("GET", "transactions", None)?;
    if flags.json {
        list.transactions.iter().try_for_each(|one| print(true, &json!(one), String::new))?;
    } else {
        let mut rows =
            vec![["TRANSACTIONAL-ID", "STATE", "AGE", "PARTITIONS", "HELD-BACK"].map(str::to_owned).to_vec()];
        rows.extend(list.transactions.iter().map(|one| {
            let held =
                one.partitions.iter().filter_map(|partition| partition.records_held_back).reduce(i64::saturating_add);
            let partitions = one.partitions.len().to_string();
            vec![one.transactional_id.clone(), one.state.clone(), age(one.age_seconds), partitions, number(held)]
        }));
        print(false, &json!(null), || table(&rows))?;
    }
    if list.total > list.transactions.len() {
        super::complain(&format!("these are the oldest {} of {} transactions", list.transactions.len(), list.total));
    }
    is_complete(&list)
}

fn describe(flags: &AdminFlags, id: &str) -> Result<(), CliError> {
    let list: TransactionList = flags.ask("GET", &format!("transactions?id={}", super::http::segment(id)), None)?;
    let Some(found) = list.transactions.first() else {
        is_complete(&list)?;
        return Err(CliError::missing(format!("there is no incomplete transaction with the id {id}")));
    };
    print(flags.json, &json!(found), || text(found))
}

fn text(one: &Transaction) -> Vec<String> {
    let open = age(one.age_seconds);
    let timeout = age(Some(f64::from(one.timeout_ms) / 1_000.0));
    let head = format!(
        "transaction {}  state {}  age {open}  timeout {timeout}  producer {}",
        one.transactional_id, one.state, one.producer_id
    );
    let mut rows = vec![["TOPIC", "PARTITION", "FIRST-OFFSET", "HELD-BACK"].map(str::to_owned).to_vec()];
    rows.extend(one.partitions.iter().map(|held| {
        vec![held.topic.clone(), held.partition.to_string(), number(held.first_offset), number(held.records_held_back)]
    }));
    let groups = (!one.groups.is_empty()).then(|| format!("groups that read these topics: {}", one.groups.join(", ")));
    [vec![head], table(&rows), groups.into_iter().collect()].concat()
}

fn is_complete(list: &TransactionList) -> Result<(), CliError> {
    let Some(missing) = list.missing.first() else { return Ok(()) };
    Err(CliError::with_code(EXIT_UNREACHABLE, format!("transactions may be missing: {}", missing.reason)))
}
