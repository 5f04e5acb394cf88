//! Measures how long a partition is unavailable for writes after its leader fails. Each trial reports the longest gap
//! between two acknowledgements.
//!
//! The tool starts the brokers and produces at a fixed rate, with an idempotent producer and `acks=all`. Each trial
//! stops or kills the leader, waits until records sent after the failure are acknowledged, and brings the broker back.
//!
//! With `--leaders`, one broker leads many partitions. The tool measures the time until the last of them accepts
//! records again. With `--degraded`, the leader keeps running with a fault, and the tool measures latencies.

mod degraded;
mod load;
mod options;
mod result;
mod wave;

use millrace_client::ProducerRecord;
use millrace_driver::brokers::Brokers;
use millrace_driver::clock::{self, pause};
use millrace_driver::error::BenchError;
use millrace_driver::stored::Stored;
use millrace_driver::watched::{TIMEOUT, Watched};

pub(crate) use load::Load;
pub(crate) use options::{Action, Failover};
use result::{Summary, Trial};

/// Runs the trials and writes their results.
///
/// # Errors
/// The cluster does not start or recover.
pub(crate) fn run(options: &Failover) -> Result<(), BenchError> {
    let mut brokers = Brokers::start(options.brokers()?)?;
    if let Some(length) = options.degraded {
        return degraded::run(options, length, &mut brokers);
    }
    if let Some(partitions) = options.leaders {
        return wave::run(options, partitions, &mut brokers);
    }
    let cluster = Watched { bootstrap: &options.bootstrap, topic: &options.topic, partition: options.partition };
    cluster.create(options.replication_factor, &options.topic_config)?;
    cluster.in_order(options.replicas())?;
    let partitions = cluster.when("no broker responds", |cluster| cluster.partitions(&options.topic).map(Some))?;
    if i32::try_from(partitions) != Ok(options.partition + 1) {
        let topic = &options.topic;
        eprintln!("warning: the topic `{topic}` has {partitions} partitions, and their elections lengthen the trials");
    }
    let record = ProducerRecord::to(options.topic.as_str()).partition(options.partition).value(options.value());
    let stored = Stored::from_now(&options.bootstrap, &options.topic)?;
    let load = Load::start(load::producer_config(options)?, record, options.rate)?;
    let mut trials = Vec::new();
    for number in 1..=options.trials {
        // Reset the longest gap, so that this trial's baseline (`steady_ms`) does not include the previous failure.
        load.begin();
        pause(options.settle);
        let trial = trial(options, &mut brokers, &cluster, &load)?;
        if !options.quiet {
            eprintln!("trial {number}: broker {} {:?}, {:.1} ms", trial.leader, options.action, trial.longest_ms);
        }
        trials.push(trial);
        cluster.in_order(options.replicas())?;
    }
    let load::Totals { sent, failed } = load.finish()?;
    stored.require(sent - failed..=sent)?;
    Summary::new(options, trials, failed).publish(options.json.as_deref())
}

/// Runs one trial.
fn trial(options: &Failover, brokers: &mut Brokers, cluster: &Watched<'_>, load: &Load) -> Result<Trial, BenchError> {
    let leader = cluster.leader()?;
    let steady_ms = load.longest().as_secs_f64() * 1e3;
    let sent = load.begin();
    let begun = clock::now_ns();
    brokers.signal(leader, options.action.signal())?;
    // The producer may stall again after its first acknowledgement. So keep measuring until the first `rate` records
    // sent after the failure, one second of load, are all acknowledged.
    let enough = sent.saturating_add(options.rate);
    load.await_acknowledged(enough, TIMEOUT)?;
    let longest_ms = load.longest().as_secs_f64() * 1e3;
    let took_ms = (clock::now_ns() - begun) as f64 / 1e6;
    options.action.undo(brokers, leader)?;
    Ok(Trial { leader, steady_ms, longest_ms, took_ms })
}
