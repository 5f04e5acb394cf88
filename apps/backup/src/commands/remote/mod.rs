//! `millrace remote`, and the access of commands to the store of tiered storage.

mod check;
mod clean;
mod store;
mod work;

use clap::{Args, Subcommand};
use millrace_cli::CliResult;

pub(super) use self::store::{StoreFlags, failure, time};
pub(super) use self::work::{bar, each};

/// Flags of `millrace remote`.
#[derive(Debug, Args)]
pub(crate) struct RemoteArgs {
    #[command(subcommand)]
    command: RemoteCommand,
}

#[derive(Debug, Subcommand)]
enum RemoteCommand {
    /// Test a store, and compare its objects with their manifests. Needs no broker, and deletes only its own probes.
    Check(check::CheckArgs),
    /// Delete the objects that `check` reports as unexplained. They may be the last copy of records that a log has lost.
    Clean(clean::CleanArgs),
}

/// Runs the command.
///
/// # Errors
/// The store cannot be reached, or the check has found an error.
pub(crate) fn run(args: &RemoteArgs) -> CliResult {
    Ok(match &args.command {
        RemoteCommand::Check(args) => check::run(args),
        RemoteCommand::Clean(args) => clean::run(args),
    }?)
}
