//! `millrace restore`: restores a cluster from its remote store. Its subcommands are those of the log.

mod copy;
mod from_store;
mod report;
mod target;

use clap::Args;
use millrace_cli::CliResult;
use millrace_cli::connect::quietly;
use millrace_cli::restore::RestoreCommand;

/// Flags of `millrace restore`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, arg_required_else_help = true)]
// The subcommands reach no cluster, so they do not inherit the flags for one.
#[command(mut_args(|flag| flag.global(false)))]
pub(crate) struct RestoreArgs {
    #[command(subcommand)]
    command: Option<RestoreCommand>,
    #[command(flatten)]
    from: from_store::FromStore,
}

/// Runs the command.
pub(crate) fn run(args: &RestoreArgs) -> CliResult {
    match &args.command {
        Some(command) => millrace_cli::restore::run(command),
        None => quietly(from_store::run(&args.from)),
    }
}
