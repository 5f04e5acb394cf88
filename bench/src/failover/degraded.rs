//! Measures the latency of writes beside a degraded broker, and compares it with a healthy cluster and a dead broker.

use std::process::Command;
use std::time::Duration;

use millrace_client::ProducerRecord;
use millrace_driver::brokers::Brokers;
use millrace_driver::child::failed;
use millrace_driver::clock::{self, pause};
use millrace_driver::error::BenchError;
use millrace_driver::stats::{Latencies, LatencySummary};
use millrace_driver::stored::Stored;
use millrace_driver::watched::{TIMEOUT, Watched};
use rustix::process::Signal;
use serde::Serialize;

use super::load::{Load, producer_config};
use super::options::Failover;
use crate::report;

const HEALTHY: &str = "healthy";
const FIRST: &str = "first 5 s";
const LATER: &str = "later";
const DEAD: &str = "dead";

/// The records that were sent in one phase.
#[derive(Debug, Serialize)]
struct Phase {
    name: &'static str,
    latency: LatencySummary,
    p50_by_healthy: f64,
    p99_by_healthy: f64,
    p99_by_dead: f64,
}

#[derive(Debug, Serialize)]
struct Summary<'a> {
    options: &'a Failover,
    broker: i32,
    /// Number of records that the client has failed to deliver.
    failed: u64,
    phases: [Phase; 4],
}

/// Runs the phases and writes their results. Each phase but the fault's first seconds lasts `length`.
pub(super) fn run(options: &Failover, length: Duration, brokers: &mut Brokers) -> Result<(), BenchError> {
    let partitions = brokers.ids().len() as i32;
    let watched = |partition| Watched { bootstrap: &options.bootstrap, topic: &options.topic, partition };
    watched(partitions - 1).create(options.replication_factor, &options.topic_config)?;
    let stored = Stored::from_now(&options.bootstrap, &options.topic)?;
    let rate = options.rate.div_ceil(partitions as u64);
    // A load awaits its records in order, so a shared one would charge a slow partition's time to the others.
    let mut loads = Vec::new();
    for partition in 0..partitions {
        watched(partition).in_order(options.replicas())?;
        let record = ProducerRecord::to(options.topic.as_str()).partition(partition).value(options.value());
        loads.push(Load::start(producer_config(options)?, record, rate)?);
    }
    let enter = |phase: Option<&'static str>| loads.iter().for_each(|load| load.enter(phase));
    let await_sent = || loads.iter().try_for_each(|load| load.await_acknowledged(load.begin() + rate, TIMEOUT));
    pause(options.settle);
    enter(Some(HEALTHY));
    pause(length);

    let broker = watched(0).leader()?;
    enter(Some(FIRST));
    shell(options.fault_begin.as_deref(), brokers, broker)?;
    keep_degraded(options, brokers, broker, Duration::from_secs(5))?;
    enter(Some(LATER));
    keep_degraded(options, brokers, broker, length)?;
    enter(None);
    shell(options.fault_end.as_deref(), brokers, broker)?;
    // The failover counts for neither the phase before it nor the one after it.
    await_sent()?;
    brokers.signal(broker, Signal::KILL)?;
    await_sent()?;
    pause(options.settle);
    enter(Some(DEAD));
    pause(length);
    enter(None);
    await_sent()?;

    let mut summary = Summary { options, broker, failed: 0, phases: phases(&loads) };
    let mut sent = 0;
    for load in loads {
        let totals = load.finish()?;
        sent += totals.sent;
        summary.failed += totals.failed;
    }
    stored.require(sent - summary.failed..=sent)?;
    report::show(&summary, options.json.as_deref(), || summary.print())?;
    if summary.failed > 0 { Err(BenchError::Faults(1)) } else { Ok(()) }
}

/// Lets `length` pass. Without a fault of the user's, it pauses the broker repeatedly meanwhile.
fn keep_degraded(options: &Failover, brokers: &mut Brokers, broker: i32, length: Duration) -> Result<(), BenchError> {
    let begun = clock::now_ns();
    while clock::since(begun) < length {
        if options.fault_begin.is_none() {
            brokers.signal(broker, Signal::STOP)?;
            pause(Duration::from_millis(300).min(length.saturating_sub(clock::since(begun))));
            brokers.signal(broker, Signal::CONT)?;
        }
        pause(Duration::from_millis(100));
    }
    Ok(())
}

fn shell(line: Option<&str>, brokers: &mut Brokers, broker: i32) -> Result<(), BenchError> {
    let Some(line) = line else { return Ok(()) };
    let mut command = Command::new("sh");
    // Standard output may be reserved for the JSON.
    command.args(["-c", line]).stdout(std::io::stderr());
    command.env("BROKER_ID", broker.to_string()).env("BROKER_PID", brokers.process(broker)?.id().to_string());
    let status = command.status().map_err(failed(broker, "run the fault's command for"))?;
    if status.success() { Ok(()) } else { Err(BenchError::Options(format!("`{line}` failed with {status}"))) }
}

fn phases(loads: &[Load]) -> [Phase; 4] {
    let merged = |name: &str| {
        let mut all = Latencies::default();
        loads.iter().for_each(|load| all.merge(&load.latencies(name)));
        all.summary()
    };
    let healthy = merged(HEALTHY);
    let dead = merged(DEAD);
    let by = |us: u64, base: u64| us as f64 / base.max(1) as f64;
    [HEALTHY, FIRST, LATER, DEAD].map(|name| {
        let latency = merged(name);
        Phase {
            name,
            p50_by_healthy: by(latency.p50_us, healthy.p50_us),
            p99_by_healthy: by(latency.p99_us, healthy.p99_us),
            p99_by_dead: by(latency.p99_us, dead.p99_us),
            latency,
        }
    })
}

impl Summary<'_> {
    fn print(&self) {
        println!(
            "broker {} degraded at {} records/s; {} records given up",
            self.broker, self.options.rate, self.failed
        );
        println!("phase        p50 ms    p99 ms    max ms  p50/healthy  p99/healthy  p99/dead");
        for Phase { name, latency, p50_by_healthy, p99_by_healthy, p99_by_dead } in &self.phases {
            let [p50, p99, max] = [latency.p50_us, latency.p99_us, latency.max_us].map(|us| us as f64 / 1e3);
            let ratios = format!("{p50_by_healthy:12.2} {p99_by_healthy:12.2} {p99_by_dead:9.2}");
            println!("{name:9} {p50:9.2} {p99:9.2} {max:9.2} {ratios}");
        }
    }
}
