//! `millrace produce`: the lines of standard input as records.
//!
//! It removes the line's `\n` or `\r\n`, and a byte order mark at the start of the input.
//!
//! If `millrace produce` cannot send a line, it stops, and reports that line and the number of records sent.
//!
//! A JSON `timestamp` from 10^8 to below 10^11 would be before March 1973 as milliseconds. It is probably in seconds by
//! mistake, so `millrace produce` rejects it. It accepts such a timestamp if the line also has an `offset`, as the
//! output of `consume --json` does.

mod conditional;
mod input;
mod line;
mod producer;
mod run;
mod schemas;

use std::str::FromStr;

use clap::{Args, ValueEnum};
use millrace_client::Codec;
use millrace_client::admin::{ConfigEntry, Resource};
use millrace_metadata::config::DELIVERY_MODE;
use millrace_server::signals::{Signals, StopSignal};
use millrace_types::ErrorCode;

use super::CliResult;
use super::app::Apps;
use super::connect::{ConnectFlags, block_on, key_value, run_to_end};
use super::error::CliError;
use super::exit_code::EXIT_REFUSED;
use line::LineFormat;
use producer::{connect, creation_notice};
use run::Run;

/// How many replicas must have a record.
#[derive(Debug, Clone, Copy, ValueEnum)]
enum AcksArg {
    /// No acknowledgement.
    #[value(name = "0")]
    None,
    /// The leader alone.
    #[value(name = "1")]
    Leader,
    /// All in-sync replicas.
    All,
}

/// Flags of `millrace produce`.
#[derive(Debug, Args)]
pub struct ProduceArgs {
    /// Name of the topic.
    topic: String,
    /// Partition for all records; by default, the key selects it, and records without a key are spread.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Separator of key and value in a line, such as : or \t; without it lines are values.
    #[arg(short, long, group = "keyed")]
    key_separator: Option<String>,
    /// A header for every record.
    #[arg(short = 'H', long = "header", value_name = "KEY=VALUE", value_parser = key_value)]
    headers: Vec<(String, String)>,
    /// Send a key or value that is this text as null [default: none, or an empty one for the flag alone].
    #[arg(short = 'Z', long, value_name = "TEXT", num_args = 0..=1, require_equals = true, default_missing_value = "")]
    null: Option<String>,
    /// Timestamp for every record: a date such as 2026-01-31T14:00:00Z, a time ago such as -2h, or seconds or
    /// milliseconds since 1970 [default: the time of sending].
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = crate::clock::time)]
    timestamp: Option<i64>,
    /// Give each record a timestamp this far ahead, such as 90s or 2h. The topic must have delivery.mode=scheduled.
    #[arg(long, value_name = "TIME", conflicts_with_all = ["timestamp", "json_input"], value_parser = crate::values::delay)]
    delay: Option<std::time::Duration>,
    /// Read each line as a record in the form that `consume --json` prints: key, value, headers, timestamp and
    /// partition.
    #[arg(long, group = "keyed", conflicts_with_all = ["key_separator", "null", "empty_lines"])]
    json_input: bool,
    /// Compression codec: none, gzip, snappy, lz4 or zstd.
    #[arg(short, long, default_value = "none", value_parser = Codec::from_str)]
    codec: Codec,
    /// How many replicas must have a record before it is acknowledged.
    #[arg(short, long, value_enum, default_value = "all")]
    acks: AcksArg,
    /// Send an empty line as a record too.
    #[arg(long)]
    empty_lines: bool,
    #[command(flatten)]
    conditions: conditional::Conditions,
    #[command(flatten)]
    schemas: schemas::Schemas,
    #[command(flatten)]
    connect: ConnectFlags,
}

/// Runs the command.
///
/// # Errors
/// A line could not be sent, or standard input cannot be read.
pub(super) fn run(args: &ProduceArgs, apps: Apps) -> CliResult {
    if args.delay.is_some() {
        block_on(check_scheduled(args))?;
    }
    if args.conditions.any() { block_on(conditional::append(args, apps)) } else { run_to_end(produce(args, apps)) }
}

/// Refuses a delay that the topic would ignore. A user who may not read the topic's settings is only warned.
async fn check_scheduled(args: &ProduceArgs) -> Result<(), CliError> {
    let admin = args.connect.admin().await?;
    let topic = &args.topic;
    let described = admin.describe_configs(&[Resource::Topic(topic.as_str().into())]).await;
    admin.close().await;
    let is_scheduled =
        |entry: &ConfigEntry| entry.name == DELIVERY_MODE.name && entry.value.as_deref() == Some("scheduled");
    match described?.into_iter().next().map(|(_, configs)| configs) {
        Some(Ok(configs)) if configs.iter().any(is_scheduled) => Ok(()),
        Some(Err(error)) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            super::complain(&format!("cannot check that {topic} has delivery.mode=scheduled, which --delay needs"));
            Ok(())
        }
        Some(Err(error)) => Err(CliError::about(topic, &error)),
        _ => Err(CliError::with_code(
            EXIT_REFUSED,
            format!("{topic} would deliver at once: set its delivery.mode=scheduled"),
        )),
    }
}

/// Sends until the end of the input or a signal. Then waits until all lines read so far are acknowledged.
async fn produce(args: &ProduceArgs, apps: Apps) -> Result<(), CliError> {
    let encoders = args.schemas.encoders(apps, &args.connect, &args.topic).await?;
    let mut signals = Signals::listen()?;
    let producer = connect(args).await?;
    let mut run = Run::start(args, LineFormat::new(args, encoders), producer, creation_notice(args).await)?;
    let signal = tokio::select! {
        result = run.send_all() => return result,
        signal = signals.wait() => signal,
    };
    run.stop();
    let result = tokio::select! {
        result = run.send_all() => result,
        () = signals.insisted() => Err(CliError::with_code(StopSignal::Interrupt.exit_code(), run.summary())),
    };
    // An error takes precedence over the signal for the exit code.
    result.and_then(|()| Err(CliError::with_code(signal.exit_code(), format!("ended by {signal}. {}", run.summary()))))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Shell {
        #[command(flatten)]
        args: ProduceArgs,
    }

    /// Parses a test's command line into the flags of `millrace produce`.
    pub(super) fn args(line: &[&str]) -> ProduceArgs {
        Shell::try_parse_from(line).expect("valid").args
    }

    #[test]
    fn codecs_and_acks_are_checked() {
        assert_eq!(args(&["x", "t", "--codec", "zstd"]).codec, Codec::Zstd);
        assert!(Shell::try_parse_from(["x", "t", "--codec", "brotli"]).is_err());
        assert!(Shell::try_parse_from(["x", "t", "--acks", "2"]).is_err());
    }
}
