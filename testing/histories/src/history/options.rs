//! The options of `history`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use millrace_driver::parse::{report_file, whole_rate};
use serde::Serialize;

use super::faults::Kind;
use super::network::NetworkKind;

/// Default of `--stale`, in milliseconds. An isolated leader can report outdated offsets until it resigns. It resigns
/// at most this long after the others can have elected its successor (rule R17).
const STALE_MS: &str = "600";

/// Record histories of client processes under faults, and check them.
#[derive(Debug, Args)]
pub struct History {
    /// The command to run.
    #[command(subcommand)]
    pub(crate) command: HistoryCommand,
}

/// The commands of `history`.
#[derive(Debug, Subcommand)]
pub(crate) enum HistoryCommand {
    /// Start brokers, inject faults while clients use them, and check the recorded responses.
    Run(Box<Run>),
    /// Check an existing history.
    Check(Check),
}

/// Options of `history check`.
#[derive(Debug, Args)]
pub(crate) struct Check {
    /// The history, a file with lines of JSON.
    pub(crate) file: PathBuf,
    /// Milliseconds by which reported ends and committed offsets may be out of date; see `history run`.
    #[arg(long, default_value = STALE_MS, value_parser = millrace_driver::parse::millis)]
    pub(crate) stale: Duration,
    /// Anomalies to print of each kind.
    #[arg(long, default_value_t = 10)]
    pub(crate) show: usize,
}

/// Options of `history run`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Run {
    /// The broker's program.
    #[arg(long, default_value = "target/release/millrace")]
    pub(crate) millrace: PathBuf,
    /// Use a key-value store with locks, and check with porcupine that the history is linearizable. Needs Go.
    #[arg(long, conflicts_with_all = ["members", "partitions", "record_size", "segment_bytes", "stale"])]
    pub(crate) keys: bool,
    /// The Go module that checks the history of `--keys`.
    #[arg(long, value_name = "FOLDER", default_value = "testing/checks/linearizable")]
    #[serde(skip)]
    pub(crate) checker: PathBuf,
    /// Number of brokers.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub(crate) brokers: u8,
    /// Seconds in which faults are injected.
    #[arg(long, default_value = "60", value_parser = millrace_driver::parse::seconds)]
    pub(crate) seconds: Duration,
    /// Faults to inject, separated by commas. The default is none.
    #[arg(long, value_enum, value_delimiter = ',')]
    pub(crate) faults: Vec<Kind>,
    /// Seed for the plan of faults and the clients' operations.
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Kind of network between the brokers.
    #[arg(long, value_enum, default_value_t = NetworkKind::Auto)]
    pub(crate) network: NetworkKind,
    /// Number of client processes, each with a producer and a consumer.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub(crate) processes: u32,
    /// Number of members of the consumer group.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..=20))]
    pub(crate) members: u32,
    /// Number of partitions of the topic.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(i32).range(1..=100))]
    #[arg(default_value_if("keys", "true", "1"))]
    pub(crate) partitions: i32,
    /// Records per second of each process.
    #[arg(long, default_value_t = 250, value_parser = whole_rate(10_000))]
    pub(crate) rate: u64,
    /// Bytes of a record's value.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(32..=65_536))]
    pub(crate) record_size: u32,
    /// Maximum bytes of a segment of the topic.
    #[arg(long, default_value_t = 262_144, value_parser = clap::value_parser!(u32).range(4_096..))]
    pub(crate) segment_bytes: u32,
    /// Use producers with acks=1 and without idempotence. Faults then lose and duplicate acknowledged records, and the
    /// checker must report that. With `--keys`, one read in 200 repeats an earlier answer.
    #[arg(long)]
    pub(crate) weak: bool,
    /// Milliseconds by which reported ends and committed offsets may be out of date. An isolated leader reports old
    /// values until it notices that it cannot reach a majority. 0 allows no delay.
    #[arg(long, default_value = STALE_MS, value_parser = millrace_driver::parse::millis)]
    #[serde(skip)]
    pub(crate) stale: Duration,
    /// File for the history. By default, it is next to the brokers' data.
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
    /// Folder for the brokers' data and logs. By default, a temporary one.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) folder: Option<PathBuf>,
    /// Keep the folder even after a run without anomalies.
    #[arg(long)]
    pub(crate) keep: bool,
    /// Write the verdict as JSON; `-` for standard output instead of the summary.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub(crate) json: Option<PathBuf>,
}
