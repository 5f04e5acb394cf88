//! One run: creates the topic, applies the load, and measures the resources used.

mod existing;
mod options;
mod others;
mod replay;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_driver::clock::{Window, now_ns, unix_ms};
use millrace_driver::error::BenchError;
use millrace_driver::generator::{Generator, SEND_LAG};
use millrace_driver::machine;
use millrace_driver::owned::Change;
use millrace_driver::process::{self, BrokerUse, Meter};
use millrace_driver::raw::cluster::{LOG_END, LOG_START, offsets};
use millrace_driver::raw::settings::{self, Settings};
use millrace_driver::raw::{Cluster, Connection};
use millrace_driver::stage::{Killable, Stage};
use millrace_driver::stats::{LatencySummary, ratio};
use millrace_driver::stored::{SURPLUS, Stored};
use millrace_driver::tally::{Outcome, OwnFigure, Tally};
use serde::Serialize;

use crate::disk::{DiskMeter, DiskUse};
use crate::openmessaging::{self, OpenMessaging, Site};
use crate::progress;
use crate::scenario::{self, Scenario};
use crate::workload::{self, BenchTopic, Workload};

pub(crate) use options::{ClusterOptions, Invocation, Single, Target};
use others::Others;
pub(crate) use replay::REPLAY_RATE;
use replay::Replay;

/// Time for the workers to connect before the load starts, in nanoseconds.
const LEAD_NS: u64 = 200_000_000;
/// A throughput below this share of the requested rate gets a warning.
const RATE_KEPT: f64 = 0.9;
/// A consumer of a smaller topic gets a warning.
const READ_BYTES_MIN: f64 = 16e6;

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
    /// The settings that were in effect, as the cluster has told them.
    pub(crate) settings: Settings,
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
    /// The workload's own figures, by their name with unit.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) figures: BTreeMap<&'static str, OwnFigure>,
    /// Error counts by name. The measurements of a run with errors are invalid.
    pub(crate) errors: BTreeMap<String, u64>,
    /// Reasons to doubt the figures, such as a generator that was the limit.
    pub(crate) warnings: BTreeSet<String>,
    /// Resource usage of the brokers in the measurement window, if their processes are on this machine.
    pub(crate) broker: Option<BrokerUse>,
    /// CPU seconds of the brokers per 10^9 bytes.
    pub(crate) broker_cpu_s_per_gb: Option<f64>,
    /// CPU microseconds of the brokers per record.
    pub(crate) broker_cpu_us_per_record: Option<f64>,
    /// Writes of the brokers' disks, if the data directories are known.
    pub(crate) disk: Option<DiskUse>,
    /// CPU seconds of the load generator in the measurement window.
    pub(crate) client_cpu_s: f64,
    /// CPU seconds stolen by the hypervisor.
    pub(crate) stolen_s: Option<f64>,
    /// The share of the machine's CPU time that other programs took during the whole run, from 0 to 1.
    pub(crate) others_cpu_share: Option<f64>,
    /// Records and bytes of each second since the start, including the warm-up.
    pub(crate) timeline: Vec<(u64, u64)>,
    /// The seconds that the timeline covers.
    pub(crate) timeline_s: f64,
}

impl RunResult {
    /// Whether programs that are known not to be the brokers have taken much of the machine.
    pub(crate) fn was_disturbed(&self) -> bool {
        self.broker.is_some() && self.others_cpu_share.is_some_and(|share| share >= others::BUSY)
    }

    /// Returns the latency that the workload's user waits for, and its name.
    pub(crate) fn main_latency(&self) -> Option<(&'static str, &LatencySummary)> {
        let kind = match self.workload {
            Workload::EndToEnd(_) => "end to end",
            _ => self.latencies.keys().next()?,
        };
        Some((kind, self.latencies.get(kind)?))
    }

    /// Returns the share of a fixed rate that the run has reached, if it has missed that rate.
    pub(crate) fn missed_rate(&self) -> Option<f64> {
        let wanted = self.workload.rate()? * self.seconds;
        ((self.records as f64) < (RATE_KEPT * wanted).floor()).then(|| self.records as f64 / wanted)
    }

    /// Voluntary context switches of all threads of the brokers, per record.
    pub(crate) fn wake_ups_per_record(&self) -> Option<f64> {
        ratio(self.broker.as_ref()?.wake_ups as f64, self.records as f64)
    }
}

/// CPU time, memory and disk writes of a run.
struct Resources {
    disk: Option<DiskUse>,
    broker: Option<BrokerUse>,
    client_cpu_s: f64,
    stolen_s: Option<f64>,
}

impl Resources {
    /// Adds to `broker` the CPU seconds that this process has used and lost since it had `client` and `stolen` seconds.
    fn since(broker: Option<BrokerUse>, client: f64, stolen: Option<f64>) -> Self {
        Self {
            disk: None,
            broker,
            client_cpu_s: process::own_cpu_seconds() - client,
            stolen_s: machine::stolen_seconds().zip(stolen).map(|(after, before)| after - before),
        }
    }
}

/// Runs a workload against a cluster.
pub(crate) fn run(target: &Target, workload: &Workload, quiet: bool) -> Result<RunResult, BenchError> {
    run_killing(target, workload, quiet, None)
}

/// Runs a workload against a cluster. A scenario may kill the cluster's `brokers`.
pub(crate) fn run_killing(
    target: &Target,
    workload: &Workload,
    quiet: bool,
    brokers: Option<&mut dyn Killable>,
) -> Result<RunResult, BenchError> {
    target.select()?;
    // Restarted brokers and copiers would count as other programs.
    let has_children = brokers.is_some() || matches!(workload, Workload::Scenario(Scenario::ExactlyOnce(_)));
    let pids = target.processes()?;
    let others = (!has_children).then(|| Others::watch(&pids));
    let mut run = run_on_topic(target, workload, quiet, brokers)?;
    run.others_cpu_share = others.and_then(Others::share);
    run.warnings.extend(run.others_cpu_share.and_then(|share| others::warning(share, !pids.is_empty())));
    // Requests can leave on time while the cluster stalls, so the send lag alone does not show a missed rate.
    if let Some(share) = run.missed_rate() {
        run.warnings.insert(format!("the throughput is only {:.0} % of the requested rate", 100.0 * share));
    }
    Ok(run)
}

fn run_on_topic(
    target: &Target,
    workload: &Workload,
    quiet: bool,
    brokers: Option<&mut dyn Killable>,
) -> Result<RunResult, BenchError> {
    let started_unix_ms = unix_ms();
    let name = format!("millrace-bench-{started_unix_ms}-{}", std::process::id());
    if let Workload::OpenMessaging(options) = workload {
        let (tally, outcome, resources) = play_file(target, options, &name, quiet)?;
        return Ok(result(target, workload, started_unix_ms, &tally, outcome, resources));
    }
    let options = workload.topic().ok_or_else(|| BenchError::Options(format!("{} has no topic", workload.name())))?;
    let mut cluster = Cluster::open(&target.bootstrap)?;
    let topic = options.topic.clone().unwrap_or(name);
    let is_new = !cluster.has_topic(&topic)?;
    let create = || cluster.create_topic(&topic, options);
    let _created = is_new.then(|| Change::topic(&target.bootstrap, &topic, options.keep_topic, create)).transpose()?;
    let leaders = cluster.leaders(&topic)?;
    let settings = settings::read(&target.bootstrap, &topic)?;
    let unapplied = if is_new { None } else { existing::unapplied(options, &settings) };
    // The user may want to stop a long run at once.
    unapplied.iter().for_each(|warning| eprintln!("warning: {warning}"));
    let bench_topic = BenchTopic { bootstrap: target.bootstrap.clone(), topic, leaders };
    let measured = match workload {
        Workload::Scenario(scenario) if scenario.needs_new_topic() && !is_new => {
            Err(BenchError::Options(format!("{} needs a topic that does not exist yet", scenario.name())))
        }
        Workload::Scenario(scenario) => play(target, scenario, &bench_topic, brokers),
        _ => measure(target, workload, &bench_topic, is_new, quiet),
    };
    let (tally, mut outcome, resources) = measured?;
    outcome.warnings.extend(unapplied);
    Ok(result(target, workload, started_unix_ms, &tally, Outcome { settings, ..outcome }, resources))
}

/// Runs a scenario. The CPU time of the load generator includes the scenario's preparation and checks.
fn play(
    target: &Target,
    scenario: &Scenario,
    bench_topic: &BenchTopic,
    brokers: Option<&mut dyn Killable>,
) -> Result<(Arc<Tally>, Outcome, Resources), BenchError> {
    // The write-back of an earlier run would stall a broker that flushes, and one stall decides the p99.9.
    DiskMeter::start(&target.data_dirs)?;
    let partitions = bench_topic.leaders.iter().map(|led| led.partitions.len()).sum::<usize>() as i32;
    let bootstrap = target.bootstrap.clone();
    let topic = bench_topic.topic.clone();
    let client = process::own_cpu_seconds();
    let stolen = machine::stolen_seconds();
    let pids = target.processes()?;
    let measured = scenario::run(scenario, &Stage { bootstrap, topic, partitions, pids }, brokers)?;
    Ok((Arc::new(measured.tally), measured.outcome, Resources::since(measured.broker, client, stolen)))
}

/// Runs a workload file. As for a scenario, the CPU time of the load generator covers the whole run.
fn play_file(
    target: &Target,
    options: &OpenMessaging,
    prefix: &str,
    quiet: bool,
) -> Result<(Tally, Outcome, Resources), BenchError> {
    let pids = target.processes()?;
    let title = (!quiet).then_some(target.label.as_str());
    let site = Site { bootstrap: &target.bootstrap, prefix, pids: &pids, data_dirs: &target.data_dirs, title };
    let client = process::own_cpu_seconds();
    let stolen = machine::stolen_seconds();
    let (measured, disk) = openmessaging::run(options, &site)?;
    Ok((measured.tally, measured.outcome, Resources { disk, ..Resources::since(measured.broker, client, stolen) }))
}

fn measure(
    target: &Target,
    workload: &Workload,
    bench_topic: &BenchTopic,
    is_new: bool,
    quiet: bool,
) -> Result<(Arc<Tally>, Outcome, Resources), BenchError> {
    let (warm_up, duration) = workload.load().map(|load| (load.warm_up, load.duration)).unwrap_or_default();
    workload::prepare(workload, bench_topic, is_new)?;
    let replay = Replay::prepare(workload, &target.bootstrap)?;
    let writes = !matches!(workload, Workload::Consume(_));
    let stored = writes.then(|| Stored::from_now(&target.bootstrap, &bench_topic.topic)).transpose()?;
    let pids = target.processes()?;
    let disks = DiskMeter::start(&target.data_dirs)?;
    let window = Window::new(now_ns() + LEAD_NS, warm_up, duration);
    let tally = Arc::new(Tally::new(window));
    let title = format!("{} {}", target.label, workload.name());
    std::thread::scope(|scope| {
        let generator = Generator::watch(window.from..window.until);
        let driving = scope.spawn(|| workload::drive(workload, bench_topic, &tally));
        let replaying = replay.as_ref().map(|replay| scope.spawn(move || replay.run(window)));
        let is_done = || driving.is_finished();
        progress::watch(&tally, window.from, &title, quiet, &is_done);
        let meter = Meter::start(&pids);
        let client = process::own_cpu_seconds();
        let stolen = machine::stolen_seconds();
        progress::watch(&tally, window.until, &title, quiet, &is_done);
        // The cost of a replay would count as that of the few live records.
        let resources = Resources::since(meter.stop().filter(|_| replay.is_none()), client, stolen);
        let mut outcome = driving.join().map_err(|_| BenchError::Worker)??;
        let disk = disks.stop(tally.total(), now_ns().saturating_sub(window.start) as f64 / 1e9)?;
        verify(stored.as_ref(), is_new, &tally, &mut outcome);
        if !writes {
            outcome.warnings.extend(too_little_data(bench_topic, &tally));
        }
        if let Some(replaying) = replaying {
            outcome.merge(replaying.join().map_err(|_| BenchError::Worker)??);
        }
        generator.judge(&mut outcome);
        Ok((Arc::clone(&tally), outcome, Resources { disk, ..resources }))
    })
}

/// Warns of a topic that a consumer reads so often that the figures describe round trips, and not reading.
fn too_little_data(bench_topic: &BenchTopic, tally: &Tally) -> Option<String> {
    let mut stored = 0;
    for led in &bench_topic.leaders {
        let mut connection = Connection::open(&led.address).ok()?;
        let mut sum =
            |at| offsets(&mut connection, &bench_topic.topic, &led.partitions, at).map(|all| all.values().sum());
        stored += sum(LOG_END).and_then(|end: i64| Ok(end - sum(LOG_START)?)).ok()?;
    }
    let (records, bytes) = tally.total();
    let size = ratio(bytes as f64, records as f64)? * stored as f64;
    (size < READ_BYTES_MIN).then(|| {
        format!(
            "too little data: the topic has only {stored} records, or {:.1} MB, which were read again and again",
            size / 1e6
        )
    })
}

/// Checks that the topic has gained the records of `tally`, and withdraws those that it lacks.
fn verify(stored: Option<&Stored>, is_new: bool, tally: &Tally, outcome: &mut Outcome) {
    let (records, bytes) = tally.total();
    let is_clean = outcome.errors.is_empty();
    outcome.fault("no record was written or read", u64::from(records == 0 && is_clean));
    let Some(stored) = stored else { return };
    // A failed request may have been stored nevertheless.
    let most = if is_clean { records } else { u64::MAX };
    let missing = stored.check(records..=most, outcome);
    tally.withdraw(missing, missing * (bytes / records.max(1)));
    if !is_new && let Some(count) = outcome.errors.remove(SURPLUS) {
        outcome.warnings.insert(format!("{count} {SURPLUS}: they are duplicates, or those of another producer"));
    }
}

fn result(
    target: &Target,
    workload: &Workload,
    started_unix_ms: i64,
    tally: &Tally,
    mut outcome: Outcome,
    resources: Resources,
) -> RunResult {
    let seconds = tally.window.seconds();
    let records = tally.records();
    let bytes = tally.bytes();
    let per = |divisor: f64| resources.broker.as_ref().and_then(|used| ratio(used.cpu_s, divisor));
    let latencies: BTreeMap<_, _> = outcome.latencies.iter().map(|(what, all)| (*what, all.summary())).collect();
    let sparse = latencies.iter().filter(|(what, latency)| **what != SEND_LAG && !latency.supports(99.0));
    outcome.warnings.extend(sparse.map(|(what, _)| format!("`{what}` has too few samples for a p99: run longer")));
    RunResult {
        label: target.label.clone(),
        bootstrap: target.bootstrap.clone(),
        name: workload.name(),
        workload: workload.clone(),
        settings: outcome.settings,
        started_unix_ms,
        seconds,
        records,
        bytes,
        records_per_s: records as f64 / seconds,
        mb_per_s: bytes as f64 / seconds / 1e6,
        latencies,
        figures: outcome.figures,
        errors: outcome.errors,
        warnings: outcome.warnings,
        broker_cpu_s_per_gb: per(bytes as f64 / 1e9),
        broker_cpu_us_per_record: per(records as f64 / 1e6),
        broker: resources.broker,
        disk: resources.disk,
        client_cpu_s: resources.client_cpu_s,
        stolen_s: resources.stolen_s,
        others_cpu_share: None,
        timeline: tally.timeline(),
        timeline_s: (tally.window.until - tally.window.start) as f64 / 1e9,
    }
}

#[cfg(test)]
mod tests;
