//! The options of `clients`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_driver::parse::{report_file, whole_rate};
use serde::Serialize;

use crate::failover::Action;

/// Options of `clients`.
#[derive(Debug, Clone, Args, Serialize)]
pub(crate) struct Clients {
    /// The broker's program.
    #[arg(long, default_value = "target/release/millrace")]
    pub(crate) millrace: PathBuf,
    /// Clients to measure, separated by commas. They are names of folders in `--drivers`; the default is all of them.
    #[arg(long, value_delimiter = ',')]
    pub(crate) client: Vec<String>,
    /// Ways to end the leader's process, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = [Action::Kill, Action::Term])]
    pub(crate) action: Vec<Action>,
    /// Number of trials for each client, rate and action.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) trials: u32,
    /// Records per second, separated by commas. A client can behave differently at another rate.
    #[arg(long, value_delimiter = ',', default_values_t = [200, 1_000])]
    #[arg(value_parser = whole_rate(100_000))]
    pub(crate) rate: Vec<u64>,
    /// Seconds of undisturbed load before the leader ends. Some clients refresh their metadata at most once in 5 s.
    #[arg(long, default_value = "6", value_parser = millrace_driver::parse::seconds)]
    pub(crate) settle: Duration,
    /// Configuration key of the brokers, as in `peer.session.timeout.ms=300`; may be repeated.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub(crate) set: Vec<String>,
    /// First of the six ports that the three brokers use on 127.0.0.1.
    #[arg(long, default_value_t = 29092, value_parser = clap::value_parser!(u16).range(1..=65_530))]
    pub(crate) port: u16,
    /// Folder with a program for each client.
    #[arg(long, value_name = "FOLDER", default_value = "bench/clients")]
    pub(crate) drivers: PathBuf,
    /// Folder for the clients' libraries and compiled programs.
    #[arg(long, value_name = "FOLDER", default_value = "target/clients")]
    pub(crate) build: PathBuf,
    /// Folder for the logs of clients and brokers. By default, they are deleted.
    #[arg(long, value_name = "FOLDER")]
    pub(crate) logs: Option<PathBuf>,
    /// Write the result as JSON; `-` for standard output instead of the table.
    #[arg(long, value_name = "FILE", value_parser = report_file)]
    pub(crate) json: Option<PathBuf>,
    /// Commit of the broker's program. By default, the one that its `--version` prints.
    #[arg(long)]
    #[serde(skip)]
    pub(crate) commit: Option<String>,
    /// Do not print single trials.
    #[arg(long, short)]
    pub(crate) quiet: bool,
}
