//! `millrace queue work`: runs a command for each job of a queue.
//!
//! It uses the routes of HTTP workers, whose locks outlast a broker, unlike those of a share consumer.

mod job;
mod link;
mod run;

use std::cell::Cell;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use millrace_cli::admin::AdminFlags;
use millrace_cli::connect::run_to_end;
use millrace_cli::error::CliError;
use millrace_cli::values::ttl;
use millrace_cli::watchdog::TTL_MIN;
use millrace_cli::{CliResult, complain};
use millrace_server::signals::{Signals, StopSignal};

const AFTER_HELP: &str = "\
The command reads the job's value from standard input, and finds the rest in the variables MILLRACE_JOB_*. Exit code 0 \
accepts the job, 65 rejects it, and any other end retries it. After SIGTERM or Ctrl-C, the running jobs finish.

Examples:
  millrace queue work emails -- ./send-email
  millrace queue work videos --concurrency 4 --exit-when-empty -- python3 encode.py";

/// Flags of `millrace queue work`.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct WorkArgs {
    /// Id of the share group.
    // `--` is taken by the command, so it cannot protect an id that begins with a hyphen.
    #[arg(allow_hyphen_values = true)]
    group: String,
    /// The command to run for each job, and its arguments.
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
    /// The most jobs that run at a time.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=256))]
    concurrency: u64,
    /// Exit after this many runs of the command.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_jobs: Option<u64>,
    /// Exit when no job waits for a worker or for a retry.
    #[arg(long)]
    exit_when_empty: bool,
    /// Time after which a job is free without a renewal [default: share.record.lock.duration.ms of the queue].
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Option<Duration>,
    /// Pass a key or value that has a schema as JSON.
    #[arg(long)]
    decode: bool,
}

/// Runs the command.
///
/// # Errors
/// The user's command cannot be started, or the cluster refuses the worker or cannot be reached at the start.
pub(super) fn work(flags: &AdminFlags, args: &WorkArgs) -> CliResult {
    run_to_end(async {
        if args.ttl.is_some_and(|ttl| ttl < TTL_MIN) {
            return Err(CliError::new(format!("a command needs a --ttl of at least {TTL_MIN:?}")));
        }
        let mut signals = Signals::listen()?;
        let stops = Cell::new(false);
        let insisted = async {
            let signal = signals.wait().await;
            stops.set(true);
            complain(&format!("{signal}: finishing the running jobs; Ctrl-C ends them"));
            signals.insisted().await;
        };
        tokio::select! {
            ended = run::run(flags, args, &stops) => ended,
            // The watchdogs end their commands when this process is gone.
            () = insisted => Err(CliError::ended_by(StopSignal::Interrupt)),
        }
    })
}
