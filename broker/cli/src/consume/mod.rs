//! `millrace consume`: the records of a topic on standard output.

mod decode;
pub(super) mod format;
mod partitions;
mod run;
mod start;

use std::time::Duration;

use clap::Args;
use millrace_server::signals::{Signals, StopSignal};
use millrace_services::records::form::{FieldCondition, Filter, HeaderCondition, Start, Substring};

use super::CliResult;
use super::app::Apps;
use super::connect::{ConnectFlags, run_to_end};
use super::error::CliError;
use format::Format;
use run::Run;

/// How long committing and leaving the group may take after a signal. This is enough to elect a new coordinator.
const CLOSE_WAIT: Duration = Duration::from_secs(5);

/// The advice for a line with kcat's `-b HOST`.
pub const NOT_KCAT: &str = "name a broker with --bootstrap HOST:PORT; -b is --from-beginning of `consume`";

/// Flags of `millrace consume`.
#[derive(Debug, Args)]
pub struct ConsumeArgs {
    #[command(flatten)]
    connect: ConnectFlags,
    /// Name of the topic.
    #[arg(value_parser = topic)]
    topic: String,
    /// Begin at the first record; with --group, only in partitions without a committed offset.
    #[arg(short = 'b', long, conflicts_with = "offset")]
    from_beginning: bool,
    /// Begin at an offset, `beginning`, `end`, the last N records of each partition (`-N`), or a time: `@` and a date
    /// such as 2026-01-31T14:00:00Z, a time ago such as -2h, or seconds or milliseconds since 1970.
    #[arg(short, long, allow_hyphen_values = true, conflicts_with = "group", value_parser = crate::clock::start)]
    offset: Option<Start>,
    /// Read these partitions only.
    #[arg(short, long, conflicts_with = "group")]
    partition: Vec<i32>,
    /// Read as a member of this group, and commit the offsets of printed records.
    #[arg(short, long)]
    group: Option<String>,
    /// Exit after this number of printed records.
    #[arg(short = 'n', long)]
    max: Option<u64>,
    /// Exit when all records that existed at the start are printed. Without --offset, begin at the first record or at
    /// the group's committed offsets.
    #[arg(short = 'e', long)]
    exit_at_end: bool,
    /// Format of a printed record: %t topic, %p partition, %o offset, %k key, %v or %s value, %K and %S their lengths,
    /// %T timestamp in milliseconds, %D timestamp as a date, %h headers, %% a percent sign; \n, \t, \xHH.
    #[arg(short, long, default_value = "%v\\n")]
    format: Format,
    /// Text for a key or value that is null [default: nothing, or NULL for the flag alone].
    #[arg(short = 'Z', long, value_name = "TEXT", num_args = 0..=1, require_equals = true, default_missing_value = "NULL")]
    null: Option<String>,
    /// Hide records of transactions that are open or aborted.
    #[arg(long)]
    read_committed: bool,
    /// Print keys and values as JSON if they name a schema of the registry. Filters then apply to that JSON.
    #[arg(long)]
    decode: bool,
    /// Print only records with exactly this key.
    #[arg(long, allow_hyphen_values = true)]
    key: Option<String>,
    /// Print only records with this header; NAME alone admits any value. May be repeated.
    #[arg(short = 'H', long, value_name = "NAME=VALUE")]
    header: Vec<HeaderCondition>,
    /// Print only records with this text in the key, the value or a header's value. May be repeated.
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true)]
    contains: Vec<Substring>,
    /// Print only records whose value is JSON with this field, as in /customer/id=42. May be repeated.
    #[arg(long, value_name = "POINTER=VALUE")]
    field: Vec<FieldCondition>,
}

impl ConsumeArgs {
    fn filter(&self) -> Filter {
        Filter {
            key: self.key.clone().map(String::into_bytes),
            prefix: None,
            headers: self.header.clone(),
            contains: self.contains.clone(),
            fields: self.field.clone(),
        }
    }
}

/// No topic has a colon in its name, but the address after kcat's `-b` has.
fn topic(name: &str) -> Result<String, &'static str> {
    if name.contains(':') { Err(NOT_KCAT) } else { Ok(name.to_owned()) }
}

/// Runs the command.
///
/// # Errors
/// The topic does not exist, the cluster cannot be reached, or the output cannot be written.
pub(super) fn run(args: &ConsumeArgs, apps: Apps) -> CliResult {
    run_to_end(consume(args, apps))
}

/// Prints records until `--max`, `--exit-at-end` or a signal ends the run. A group member then commits the offsets of
/// the printed records and leaves its group.
async fn consume(args: &ConsumeArgs, apps: Apps) -> Result<(), CliError> {
    let mut signals = Signals::listen()?;
    let mut run = tokio::select! {
        run = Run::start(args, apps) => run?,
        signal = signals.wait() => return Err(CliError::ended_by(signal)),
    };
    let (result, signal) = tokio::select! {
        result = run.print_all() => (result, None),
        signal = signals.wait() => (Err(CliError::ended_by(signal)), Some(signal)),
    };
    tokio::select! {
        result = run.close(result) => result,
        error = give_up_closing(&mut signals, signal) => Err(error),
    }
}

/// Waits until [`CLOSE_WAIT`] has passed since the first signal, or until a second Ctrl-C, and returns the error to
/// exit with. `received` is the first signal, if it has already arrived.
async fn give_up_closing(signals: &mut Signals, received: Option<StopSignal>) -> CliError {
    let signal = match received {
        Some(signal) => signal,
        None => signals.wait().await,
    };
    if tokio::time::timeout(CLOSE_WAIT, signals.insisted()).await.is_ok() {
        return CliError::ended_by(StopSignal::Interrupt);
    }
    let text = "the group's coordinator does not answer, so the group may read the last printed records again";
    CliError::with_code(signal.exit_code(), text)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Shell {
        #[command(flatten)]
        args: ConsumeArgs,
    }

    #[test]
    fn flags_are_read_as_people_write_them() {
        let args = |line: &[&str]| Shell::try_parse_from(line).map(|shell| shell.args);
        let found = args(&["x", "t", "-g", "g", "-e", "-Z"]).expect("valid");
        assert_eq!((found.exit_at_end, found.null.as_deref()), (true, Some("NULL")));
        assert_eq!(args(&["x", "t", "--null=-"]).expect("valid").null.as_deref(), Some("-"));
        assert_eq!(args(&["x", "-Z", "t"]).expect("valid").topic, "t", "the flag alone takes no word");
        assert!(matches!(args(&["x", "t", "-o", "-2h"]).expect("valid").offset, Some(Start::Time(_))));
        assert_eq!(args(&["x", "t", "-o", "-3"]).expect("valid").offset, Some(Start::Last(3)));
        assert_eq!(args(&["x", "t"]).expect("valid").format, "%v\n".parse().expect("the default"));
        for wrong in [["-f", "%z"], ["-o", "@5"], ["-o", "-2h"]] {
            let line = [&["x", "t", "-g", "g"][..], &wrong].concat();
            assert!(args(&line).is_err(), "{wrong:?}");
        }
    }
}
