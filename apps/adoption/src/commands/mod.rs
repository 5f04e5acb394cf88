//! `millrace adopt`: follows a running Kafka cluster, and takes its place. The brokers do all the work.

mod jobs;
mod link;
mod lists;
mod promote;
mod recopy;
mod status;
#[cfg(test)]
mod tests;

use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_cli::CliResult;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::{block_on, quietly};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::EXIT_USAGE;

pub(crate) use self::status::notes_of_mirrors;
use crate::service::JobKind;

/// The time that a broker may spend on asking the source before it answers.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(70);

/// Flags of `millrace adopt`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
#[command(
    after_help = "Example:\n  millrace adopt --from kafka:9092 --dry-run\n  millrace adopt --from kafka:9092\n  \
                        millrace adopt status --wait\n  millrace adopt promote --all"
)]
pub(crate) struct AdoptArgs {
    #[command(flatten)]
    link: link::LinkArgs,
    #[command(flatten)]
    flags: AdminFlags,
    #[command(subcommand)]
    command: Option<AdoptCommand>,
}

#[derive(Debug, Subcommand)]
enum AdoptCommand {
    /// Show the progress, the time left, and everything that needs attention.
    #[command(mut_arg("waive", |waive| waive.requires("wait")))]
    Status {
        /// Show the partitions of this topic.
        topic: Option<String>,
        /// Wait until the records and the offsets of groups that the source has now are here. Fails if waiting cannot
        /// help.
        #[arg(long, conflicts_with = "topic")]
        wait: bool,
        #[command(flatten)]
        waive: lists::WaiveFlags,
    },
    /// Compare the records of both clusters, in all topics by default. The job goes on if the command is interrupted.
    Verify(jobs::JobArgs),
    /// Check that mirrors have everything, and let them take writes. They never follow the source again.
    Promote(promote::PromoteArgs),
    /// Delete a topic here, and copy it anew from the source.
    Recopy {
        /// Name of the topic.
        topic: String,
        /// Delete it. Without this flag, the command only names the records that would be lost.
        #[arg(long)]
        yes: bool,
        /// Only name the records that would be lost, and exit with 0.
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
    },
    /// Bring the new records and group offsets of promoted topics back to the source. Stop their clients first.
    #[command(mut_arg("topics", |topics| topics.required_unless_present("all")))]
    Return(jobs::JobArgs),
    /// Show the progress or the result of `verify` and `return`.
    Jobs {
        /// End the running job. A later `return` goes on from there.
        #[arg(long)]
        cancel: bool,
    },
    /// End the link to the source. Refused while mirrors exist, or the source has stray writes or cannot be read.
    End {
        /// End it anyway. The mirrors stay readable, and a new link to the same source feeds them again.
        #[arg(long)]
        keep_mirrors: bool,
        #[command(flatten)]
        waive: lists::WaiveFlags,
    },
}

/// Runs the command.
///
/// # Errors
/// The cluster refused the request or cannot be reached, or it cannot read the source.
pub(super) fn run(AdoptArgs { link, flags, command }: &AdoptArgs) -> CliResult {
    let slow_flags = &flags.waiting_longer(SOURCE_TIMEOUT);
    let Some(command) = command else { return quietly(link::start(slow_flags, link)) };
    // `adopt --dry-run promote` must not promote. clap's own check would also refuse `--bootstrap` before the command.
    if *link != link::LinkArgs::default() {
        return Err(CliError::with_code(
            EXIT_USAGE,
            "--from, --topics, --exclude, --name and --dry-run take no command",
        )
        .into());
    }
    quietly(match command {
        AdoptCommand::Status { topic: Some(topic), .. } => status::partitions(flags, topic),
        AdoptCommand::Status { topic: None, wait, waive } => {
            return block_on(status::run(flags, slow_flags, wait.then_some(&waive.waive)));
        }
        AdoptCommand::Promote(args) => promote::run(slow_flags, args),
        AdoptCommand::Recopy { topic, yes, dry_run } => recopy::run(slow_flags, topic, *yes, *dry_run),
        AdoptCommand::Verify(args) => return jobs::run(flags, JobKind::Verify, args),
        AdoptCommand::Return(args) => return jobs::run(flags, JobKind::Return, args),
        AdoptCommand::Jobs { cancel } => jobs::list(flags, *cancel),
        AdoptCommand::End { keep_mirrors, waive } => link::end(slow_flags, *keep_mirrors, &waive.waive),
    })
}
