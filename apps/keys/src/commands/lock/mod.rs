//! `millrace lock`: runs a command under a lock, or performs one step on a lock.

mod hold;
mod steps;

use std::ffi::OsString;
use std::time::Duration;

use clap::{ArgGroup, Args};
use millrace_cli::CliResult;
use millrace_cli::connect::{ConnectFlags, block_on, run_to_end};
use millrace_cli::error::CliError;
use millrace_cli::exit_code::{EXIT_CONDITION, EXIT_REFUSED};
use millrace_cli::security_advice::GRANT;
use millrace_cli::values::ttl;

/// The default store, and the suffix of all that are created on first use.
const DEFAULT_TOPIC: &str = millrace_metadata::kinds::LOCKS;
const DEFAULT_TTL: Duration = Duration::from_secs(15);

/// The command never chooses a store by the ACLs: two users could then hold the same lock in different stores.
const OWN_STORE: &str = "All users of the default store share its locks. For a store under your own prefix, add \
    `--topic PREFIX.millrace-locks`. Its first use creates it.";

const AFTER_HELP: &str = "\
The command finds MILLRACE_LOCK_TOKEN, MILLRACE_LOCK_FENCE, MILLRACE_LOCK_TOPIC and MILLRACE_LOCK_PARTITION in its \
environment. If renewals fail, it is ended before the lease runs out, and the exit code is 7.

Examples:
  millrace lock backup -- ./backup.sh
  millrace lock backup --no-wait --ttl 1min -- ./backup.sh
  millrace lock backup --show";

/// Flags of `millrace lock`. The steps are flags, since a subcommand would take a name such as `release` from the locks.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP, group = ArgGroup::new("action").required(true))]
#[command(override_usage = "millrace lock [OPTIONS] <NAME> -- <COMMAND>...\n       \
    millrace lock [OPTIONS] <NAME> <--show|--follow|--acquire|--renew <TOKEN>|--release <TOKEN>>")]
pub(crate) struct LockArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    /// Name of the lock, which is a key of the store.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    name: String,
    /// The command to run while the lock is held, and its arguments.
    #[arg(last = true, group = "action")]
    command: Vec<OsString>,
    /// The store's topic. It is created on first use if its name ends with millrace-locks.
    #[arg(long, default_value = DEFAULT_TOPIC)]
    topic: String,
    /// The store's partition, if the topic has several.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Time after which the lock is free without a renewal, such as 30s [default: 15s; unchanged by --renew].
    #[arg(long, value_name = "TIME", value_parser = ttl)]
    ttl: Option<Duration>,
    /// The name that others see [default: HOST:PID].
    #[arg(long, value_name = "TEXT", conflicts_with = "renew")]
    holder: Option<String>,
    /// Give up at once if the lock is held. Otherwise only --timeout limits the wait.
    #[arg(short, long)]
    no_wait: bool,
    /// The exit code after giving up because the lock is held; 0 also prints nothing.
    #[arg(short = 'E', long, value_name = "CODE", default_value_t = EXIT_CONDITION)]
    conflict_exit_code: u8,
    /// Print the holder, or exit with 4 if the lock is free.
    #[arg(long, group = "action")]
    show: bool,
    /// Print the holder, and then each change of it.
    #[arg(long, group = "action")]
    follow: bool,
    /// Acquire the lock, print its token, and exit without releasing it.
    #[arg(long, group = "action")]
    acquire: bool,
    /// Begin the lease of this token anew.
    #[arg(long, value_name = "TOKEN", group = "action", value_parser = clap::value_parser!(i64).range(0..))]
    renew: Option<i64>,
    /// Release the lock if it has this token.
    #[arg(long, value_name = "TOKEN", group = "action", value_parser = clap::value_parser!(i64).range(0..))]
    release: Option<i64>,
}

impl LockArgs {
    fn ttl(&self) -> Duration {
        self.ttl.unwrap_or(DEFAULT_TTL)
    }

    fn fence(&self, token: i64) -> String {
        format!("{token}:{}", self.name)
    }
}

/// Runs the command.
///
/// # Errors
/// The lock is held or was lost, the user's command has failed, or the cluster refuses or cannot be reached.
pub(crate) fn run(args: &LockArgs) -> CliResult {
    let outcome = match *args {
        LockArgs { show: true, .. } => block_on(steps::show(args)),
        LockArgs { follow: true, .. } => block_on(steps::follow(args)),
        LockArgs { acquire: true, .. } => block_on(steps::acquire_and_leave(args)),
        LockArgs { renew: Some(token), .. } => block_on(steps::renew(args, token)),
        LockArgs { release: Some(token), .. } => block_on(steps::release(args, token)),
        _ => run_to_end(hold::run(args)),
    };
    outcome.map_err(|error| match error.to_string().strip_suffix(GRANT) {
        Some(cause) if args.topic == DEFAULT_TOPIC => {
            CliError::with_code(EXIT_REFUSED, format!("{cause}{OWN_STORE}")).into()
        }
        _ => error,
    })
}
