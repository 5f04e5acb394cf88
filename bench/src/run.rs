//! One run: creates the topic, applies the load, and measures the resources used.

mod options;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use crate::clock::{Window, now_ns, unix_ms};
use crate::error::BenchError;
use crate::process::{self, BrokerUse, Meter};
use crate::raw::Cluster;
use crate::stats::{LatencySummary, ratio};
use crate::tally::{Outcome, Tally};
use crate::workload::{self, BenchTopic, Workload};
use crate::{machine, progress};

pub(crate) use options::{Invocation, Single, Target};

/// Time for the workers to connect before the load starts, in nanoseconds.
const LEAD_NS: u64 = 200_000_000;

/// The result of a run. Byte counts cover only record values. The exception is `consume` with `--client raw`, which
/// counts whole batches.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct RunResult {
    /// Name of the cluster.
    pub(crate) label: String,
    /// The cluster's bootstrap addresses.
    pub(crate) bootstrap: String,
    /// Name of the workload.
    pub(crate) name: &'static str,
    /// The workload with all settings.
    pub(crate) workload: Workload,
    /// When the run started, in milliseconds since the Unix epoch.
    pub(crate) started_unix_ms: i64,
    /// Length of the measurement window, in seconds.
    pub(crate) seconds: f64,
    /// Records in the measurement window.
    pub(crate) records: u64,
    /// Bytes in the measurement window.
    pub(crate) bytes: u64,
    /// Records per second.
    pub(crate) records_per_s: f64,
    /// Megabytes (10^6) per second.
    pub(crate) mb_per_s: f64,
    /// Latencies by the name of the measurement.
    pub(crate) latencies: BTreeMap<&'static str, LatencySummary>,
    /// Error counts by name. The measurements of a run with errors are invalid.
    pub(crate) errors: BTreeMap<String, u64>,
    /// Resource usage of the brokers in the measurement window, if their processes are on this machine.
    pub(crate) broker: Option<BrokerUse>,
    /// CPU seconds of the brokers per 10^9 bytes.
    pub(crate) broker_cpu_s_per_gb: Option<f64>,
    /// CPU microseconds of the brokers per record.
    pub(crate) broker_cpu_us_per_record: Option<f64>,
    /// CPU seconds of the load generator in the measurement window.
    pub(crate) client_cpu_s: f64,
    /// CPU seconds stolen by the hypervisor.
    pub(crate) stolen_s: Option<f64>,
    /// Records and bytes of each second since the start, including the warm-up.
    pub(crate) timeline: Vec<(u64, u64)>,
}

/// CPU time and memory of a run.
struct Resources {
    broker: Option<BrokerUse>,
    client_cpu_s: f64,
    stolen_s: Option<f64>,
}

/// Runs a workload against a cluster.
pub(crate) fn run(target: &Target, workload: &Workload, quiet: bool) -> Result<RunResult, BenchError> {
    let load = workload.load();
    let mut cluster = Cluster::open(&target.bootstrap)?;
    let started_unix_ms = unix_ms();
    let topic =
        load.topic.clone().unwrap_or_else(|| format!("millrace-bench-{started_unix_ms}-{}", std::process::id()));
    let is_new = !cluster.has_topic(&topic)?;
    if is_new {
        cluster.create_topic(&topic, load)?;
    }
    let leaders = cluster.leaders(&topic)?;
    let bench_topic = BenchTopic { bootstrap: target.bootstrap.clone(), topic, leaders };
    let measured = measure(target, workload, &bench_topic, is_new, quiet);
    if is_new && !load.keep_topic {
        // Reconnect to delete the topic: the broker may have closed the first connection, which was idle during the
        // run.
        let deleted = Cluster::open(&target.bootstrap).and_then(|mut cluster| cluster.delete_topic(&bench_topic.topic));
        if let Err(error) = deleted {
            eprintln!("millrace-bench: cannot delete the topic after the run: {error}");
        }
    }
    let (tally, outcome, resources) = measured?;
    Ok(result(target, workload, started_unix_ms, &tally, outcome, resources))
}

fn measure(
    target: &Target,
    workload: &Workload,
    bench_topic: &BenchTopic,
    is_new: bool,
    quiet: bool,
) -> Result<(Arc<Tally>, Outcome, Resources), BenchError> {
    let load = workload.load();
    workload::prepare(workload, bench_topic, is_new)?;
    let pids = if target.pids.is_empty() { process::listening(&target.bootstrap) } else { target.pids.clone() };
    let window = Window::new(now_ns() + LEAD_NS, load.warm_up, load.duration);
    let tally = Arc::new(Tally::new(window));
    let title = format!("{} {}", target.label, workload.name());
    std::thread::scope(|scope| {
        let driving = scope.spawn(|| workload::drive(workload, bench_topic, &tally));
        let is_done = || driving.is_finished();
        progress::watch(&tally, window.from, &title, quiet, &is_done);
        let (meter, client, stolen) = (Meter::start(&pids), process::own_cpu_seconds(), machine::stolen_seconds());
        progress::watch(&tally, window.until, &title, quiet, &is_done);
        let resources = Resources {
            broker: meter.stop(),
            client_cpu_s: process::own_cpu_seconds() - client,
            stolen_s: machine::stolen_seconds().zip(stolen).map(|(after, before)| after - before),
        };
        let outcome = driving.join().map_err(|_| BenchError::Worker)??;
        Ok((Arc::clone(&tally), outcome, resources))
    })
}

fn result(
    target: &Target,
    workload: &Workload,
    started_unix_ms: i64,
    tally: &Tally,
    outcome: Outcome,
    resources: Resources,
) -> RunResult {
    let seconds = tally.window.seconds();
    let (records, bytes) = (tally.records(), tally.bytes());
    let per = |divisor: f64| resources.broker.as_ref().and_then(|used| ratio(used.cpu_s, divisor));
    RunResult {
        label: target.label.clone(),
        bootstrap: target.bootstrap.clone(),
        name: workload.name(),
        workload: workload.clone(),
        started_unix_ms,
        seconds,
        records,
        bytes,
        records_per_s: records as f64 / seconds,
        mb_per_s: bytes as f64 / seconds / 1e6,
        latencies: outcome.latencies.iter().map(|(what, latencies)| (*what, latencies.summary())).collect(),
        errors: outcome.errors,
        broker_cpu_s_per_gb: per(bytes as f64 / 1e9),
        broker_cpu_us_per_record: per(records as f64 / 1e6),
        broker: resources.broker,
        client_cpu_s: resources.client_cpu_s,
        stolen_s: resources.stolen_s,
        timeline: tally.timeline(),
    }
}

#[cfg(test)]
mod tests;
