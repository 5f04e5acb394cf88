//! Workloads for consumer groups, transactions and compaction. They use the project's client, and each decides itself
//! which part of its run is measured.

mod compaction;
mod exactly_once;
mod members;
mod options;
mod rates;
mod rebalance;

use std::time::Duration;

use millrace_client::{Admin, ClientConfig};
use tokio::runtime::{Builder, Runtime};

use crate::clock::{Window, now_ns};
use crate::error::BenchError;
use crate::load::TopicOptions;
use crate::process::BrokerUse;
use crate::raw::Cluster;
use crate::tally::{Outcome, Tally};

pub(crate) use exactly_once::{Copier, run_copier};
pub(crate) use options::{Commits, Compaction, ExactlyOnce, Rebalance, Scenario, Transactions};

/// Brokers that a scenario may kill.
pub(crate) trait Killable {
    /// The ids of the brokers.
    fn ids(&self) -> Vec<i32>;

    /// Kills broker `id`, starts it again after `downtime`, and waits until it answers clients.
    fn crash(&mut self, id: i32, downtime: Duration) -> Result<(), BenchError>;
}

/// The cluster and the topic of a run.
#[derive(Debug, Clone)]
pub(crate) struct Stage {
    /// Bootstrap addresses, separated by commas.
    pub(crate) bootstrap: String,
    /// Name of the topic. The names of groups, transactional ids and further topics begin with it.
    pub(crate) topic: String,
    /// Number of partitions of the topic.
    pub(crate) partitions: i32,
    /// Process ids of the brokers, if they run on this machine.
    pub(crate) pids: Vec<u32>,
}

/// The results of a scenario.
pub(crate) struct Measured {
    /// Records and bytes of the measured part.
    pub(crate) tally: Tally,
    /// Latencies, figures and faults.
    pub(crate) outcome: Outcome,
    /// Resource usage of the brokers in the measured part.
    pub(crate) broker: Option<BrokerUse>,
}

/// Runs a scenario. It kills brokers only if it gets `brokers`.
pub(crate) fn run(
    scenario: &Scenario,
    stage: &Stage,
    brokers: Option<&mut dyn Killable>,
) -> Result<Measured, BenchError> {
    let runtime = runtime(2)?;
    match scenario {
        Scenario::Commits(options) => runtime.block_on(rates::commits(options, stage)),
        Scenario::Transactions(options) => runtime.block_on(rates::transactions(options, stage)),
        Scenario::Rebalance(options) => rebalance::run(options, stage, &runtime, brokers),
        Scenario::Compaction(options) => {
            let probe = TopicOptions { partitions: 1, ..options.topic.clone() };
            with_topic(stage, "probe", &probe, |probe| compaction::run(options, stage, probe, &runtime, brokers))
        }
        Scenario::ExactlyOnce(options) => with_topic(stage, "output", &options.topic, |output| {
            let run = |table: Option<&str>| exactly_once::run(options, stage, (output, table), &runtime, brokers);
            if !options.table {
                return run(None);
            }
            with_topic(stage, "table", &exactly_once::table_topic(&options.topic), |table| run(Some(table)))
        }),
    }
}

/// Starts a tokio runtime with this number of worker threads.
pub(crate) fn runtime(threads: usize) -> Result<Runtime, BenchError> {
    let built = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    built.map_err(|source| BenchError::Io { address: "this process".to_owned(), operation: "start tokio", source })
}

/// Creates a second topic for the time of `work`, which gets its name.
fn with_topic(
    stage: &Stage,
    suffix: &str,
    options: &TopicOptions,
    work: impl FnOnce(&str) -> Result<Measured, BenchError>,
) -> Result<Measured, BenchError> {
    let name = format!("{}-{suffix}", stage.topic);
    let mut cluster = Cluster::open(&stage.bootstrap)?;
    cluster.create_topic(&name, options)?;
    cluster.leaders(&name)?;
    let measured = work(&name);
    if !options.keep_topic {
        Cluster::delete_after_run(&stage.bootstrap, &name);
    }
    measured
}

async fn admin(stage: &Stage) -> Result<Admin, BenchError> {
    Ok(Admin::connect(ClientConfig::new(&stage.bootstrap)).await?)
}

/// Counts `records` and `bytes` for a measurement from `from` to `until`.
fn tally_of(from: u64, until: u64, records: u64, bytes: u64) -> Tally {
    let tally = Tally::new(Window { start: from, from, until: until.max(from + 1) });
    tally.add(from, records, bytes);
    tally
}

/// The time that has passed since `moment` of the tool's clock.
fn since(moment: u64) -> Duration {
    Duration::from_nanos(now_ns().saturating_sub(moment))
}
