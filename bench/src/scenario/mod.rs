//! Workloads for consumer groups, transactions and compaction. They use the project's client, and each decides itself
//! which part of its run is measured.

mod compaction;
mod members;
mod options;
mod rates;
mod rebalance;

use millrace_client::{Admin, ClientConfig};
use millrace_driver::clock::Window;
use millrace_driver::error::BenchError;
use millrace_driver::security::secure;
use millrace_driver::stage::{Killable, Measured, Stage, runtime, with_topic};
use millrace_driver::tally::Tally;
use millrace_driver::topic::TopicOptions;
use millrace_histories::exactly_once;

pub(crate) use options::{Commits, Compaction, Rebalance, Scenario, Transactions};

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
        Scenario::ExactlyOnce(options) => exactly_once::run(options, stage, &runtime, brokers),
    }
}

async fn admin(stage: &Stage) -> Result<Admin, BenchError> {
    Ok(secure(ClientConfig::new(&stage.bootstrap)).connect().await?)
}

/// Counts `records` and `bytes` for a measurement from `from` to `until`.
fn tally_of(from: u64, until: u64, records: u64, bytes: u64) -> Tally {
    let tally = Tally::new(Window { start: from, from, until: until.max(from + 1) });
    tally.add(from, records, bytes);
    tally
}
