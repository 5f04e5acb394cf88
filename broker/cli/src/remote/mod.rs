//! `millrace remote`, and the access of commands to the store of tiered storage.

mod check;
mod store;
mod work;

use clap::{Args, Subcommand};

pub(super) use self::store::{StoreFlags, backups, partition_of, read_backup};
pub(super) use self::work::{bar, each};
use super::CliResult;

/// Flags of `millrace remote`.
#[derive(Debug, Args)]
pub struct RemoteArgs {
    #[command(subcommand)]
    command: RemoteCommand,
}

#[derive(Debug, Subcommand)]
enum RemoteCommand {
    /// Test a store, and compare its objects with their manifests. Needs no broker, and deletes only its own probes.
    Check(check::CheckArgs),
}

/// Runs the command.
///
/// # Errors
/// The store cannot be reached, or the check has found an error.
pub(super) fn run(args: &RemoteArgs) -> CliResult {
    let RemoteCommand::Check(args) = &args.command;
    Ok(check::run(args)?)
}
