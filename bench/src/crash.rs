//! Starts brokers, and runs a scenario that kills and restarts them.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use millrace_driver::brokers::{Brokers, Launch};
use millrace_driver::child::failed;
use millrace_driver::error::BenchError;
use millrace_driver::owned::Folder;
use millrace_driver::stage::Killable;
use millrace_driver::watched::await_brokers;
use millrace_kit::{Launcher, Place, Signal};

use crate::output::Output;
use crate::run::{self, RunResult, Target};
use crate::scenario::Scenario;
use crate::workload::Workload;

/// The options of `crash`.
#[derive(Debug, Args)]
pub(crate) struct Crash {
    /// The broker's program.
    #[arg(long, value_name = "FILE", default_value = "target/release/millrace")]
    millrace: PathBuf,
    /// The number of brokers to start.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    brokers: u16,
    /// The first port on 127.0.0.1. Each broker uses two.
    #[arg(long, default_value_t = 19_500, value_parser = clap::value_parser!(u16).range(1_024..65_000))]
    port: u16,
    /// A setting of the brokers; may be repeated.
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// The folder for the brokers' data. By default, the system's temporary folder.
    #[arg(long, value_name = "DIRECTORY")]
    folder: Option<PathBuf>,
    /// The file to which the brokers' logs are appended. By default, standard error.
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
    /// Start this broker of any kind instead of Millrace, as in `1=java kafka.Kafka 1.properties`. Repeat it for each
    /// broker. The command is split at spaces.
    #[arg(long, value_name = "ID=COMMAND", requires = "bootstrap", conflicts_with_all = ["millrace", "brokers", "port", "set", "folder"])]
    broker: Vec<String>,
    /// With `--broker`: the addresses of all brokers, separated by commas.
    #[arg(long, requires = "broker")]
    bootstrap: Option<String>,
    /// Where the results go.
    #[command(flatten)]
    pub(crate) output: Output,
    /// The scenario: `rebalance`, `compaction` or `exactly-once`.
    #[command(subcommand)]
    scenario: Scenario,
}

/// The running brokers.
struct Started {
    bootstrap: String,
    brokers: Brokers,
}

impl Started {
    /// Waits until every broker answers, and knows all others.
    fn await_answers(&self) -> Result<(), BenchError> {
        self.bootstrap.split(',').try_for_each(|address| await_brokers(address, self.ids().len()))
    }
}

impl Killable for Started {
    fn ids(&self) -> Vec<i32> {
        self.brokers.ids()
    }

    fn crash(&mut self, id: i32, downtime: Duration) -> Result<(), BenchError> {
        self.brokers.signal(id, Signal::KILL)?;
        std::thread::sleep(downtime);
        self.brokers.restart(id)?;
        self.await_answers()
    }
}

/// Starts the brokers and runs the scenario.
pub(crate) fn run(options: &Crash) -> Result<RunResult, BenchError> {
    options.scenario.validate()?;
    if matches!(options.scenario, Scenario::Commits(_) | Scenario::Transactions(_)) {
        return Err(BenchError::Options(format!(
            "{} kills no broker: run it without `crash`",
            options.scenario.name()
        )));
    }
    let folder = Folder::make(options.folder.as_deref(), "crash").map_err(failed(1, "make the folder of"))?;
    let places = (options.port..).step_by(2).take(options.brokers.into()).map(|at| Place::local(at, at + 1, None));
    let launcher = Launcher::new(&options.millrace, folder.path(), &options.set, places.collect());
    let (mut launches, bootstrap) = match &options.bootstrap {
        Some(bootstrap) => (Launch::parse_all(&options.broker)?, bootstrap.clone()),
        None => (Launch::cluster(&launcher, "crash")?, launcher.bootstrap()),
    };
    launches.iter_mut().for_each(|launch| launch.log.clone_from(&options.log));
    let mut started = Started { bootstrap: bootstrap.clone(), brokers: Brokers::start(launches)? };
    started.await_answers()?;
    let target =
        Target { label: "crash".to_owned(), bootstrap, pids: Vec::new(), data_dirs: Vec::new(), client_config: None };
    run::run_killing(&target, &Workload::Scenario(options.scenario.clone()), options.output.quiet, Some(&mut started))
}
