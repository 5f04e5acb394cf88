//! The figures of a shape: their medians, their ratios, and which cluster wins.

use millrace_driver::stats::{Spread, VERDICT_RUNS_MIN, Verdict, ratio};
use serde::Serialize;

use crate::run::{REPLAY_RATE, RunResult};
use crate::workload::Workload;

/// A measurement that shapes report.
#[derive(Debug)]
pub(super) struct Measure {
    /// The name in the summary, and of the plot.
    pub(super) name: &'static str,
    /// The name for readers, with the unit.
    pub(super) title: &'static str,
    /// `None` if neither direction is better.
    pub(super) lower_is_better: Option<bool>,
    read: fn(&RunResult) -> Option<f64>,
}

const fn cost(name: &'static str, title: &'static str, read: fn(&RunResult) -> Option<f64>) -> Measure {
    Measure { name, title, lower_is_better: Some(true), read }
}

/// All measurements, the most important first.
pub(super) const MEASURES: &[Measure] = &[
    Measure { lower_is_better: Some(false), ..cost("throughput", "throughput, MB/s", |run| Some(run.mb_per_s)) },
    cost("p50", "latency p50, ms", |run| Some(run.main_latency()?.1.p50_us as f64 / 1e3)),
    cost("p99", "latency p99, ms", |run| Some(run.main_latency()?.1.p99_us as f64 / 1e3)),
    Measure {
        lower_is_better: Some(false),
        ..cost("replay", REPLAY_RATE, |run| Some(run.figures.get(REPLAY_RATE)?.value))
    },
    cost("cpu", "broker CPU, s/GB", |run| run.broker_cpu_s_per_gb),
    // At full speed, the faster cluster writes more often.
    Measure {
        lower_is_better: None,
        ..cost("writes-per-second", "disk writes/s", |run| run.disk.as_ref()?.writes_per_s)
    },
    cost("writes", "disk writes per record", |run| appending(run)?.disk.as_ref()?.writes_per_record),
    cost("written", "bytes written per replicated byte", |run| written(appending(run)?)),
    cost("wake-ups", "wake-ups per record", RunResult::wake_ups_per_record),
    cost("busiest-thread", "busiest thread, % of its broker's CPU", |run| {
        Some(run.broker.as_ref()?.busiest_thread.as_ref()?.1 * 100.0)
    }),
];

/// Returns the run unless it only fetches. Disk writes per fetched record would compare the noise of other programs.
fn appending(run: &RunResult) -> Option<&RunResult> {
    (!matches!(run.workload, Workload::Consume(_))).then_some(run)
}

/// Returns the bytes written for each byte of each replica. Without a disk, it uses the bytes that the brokers made
/// dirty, which omit the journal of the file system.
fn written(run: &RunResult) -> Option<f64> {
    let per_byte = match &run.disk {
        Some(disk) => disk.bytes_per_byte?,
        // The counter is zero if it belongs to another user, or if the file system has no disk.
        None => ratio(run.broker.as_ref()?.written_mb * 1e6, run.bytes as f64).filter(|ratio| *ratio > 0.0)?,
    };
    ratio(per_byte, run.workload.topic()?.replication_factor.max(1).into())
}

/// One measurement of one shape, with three significant digits.
#[derive(Debug, Serialize)]
pub(super) struct Figure {
    pub(super) shape: &'static str,
    #[serde(rename = "figure", serialize_with = "name")]
    pub(super) measure: &'static Measure,
    pub(super) a: Option<Spread>,
    pub(super) b: Option<Spread>,
    pub(super) b_by_a: Option<f64>,
    pub(super) verdict: Option<Verdict>,
}

fn name<S: serde::Serializer>(measure: &Measure, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(measure.name)
}

impl Figure {
    /// The ratio and the verdict, as in `0.35 x, worse`. Empty unless both clusters have the figure.
    pub(super) fn comparison(&self) -> String {
        let parts = [self.b_by_a.map(|by| format!("{by} x")), self.verdict.map(|verdict| verdict.word().to_owned())];
        parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
    }
}

/// Returns the figures of a shape. `runs` go round the `clusters` in turn. A cluster has a figure only if each of its
/// runs has it.
pub(super) fn of(shape: &'static str, runs: &[RunResult], clusters: usize) -> Vec<Figure> {
    let figure = |measure: &'static Measure| {
        let spread = |cluster: usize| {
            let runs = runs.chunks(clusters).filter_map(|round| round.get(cluster));
            Spread::of(&runs.map(measure.read).collect::<Option<Vec<f64>>>()?)
        };
        let a = spread(0);
        let b = spread(1);
        let short = |it: Spread| Spread { median: round(it.median), min: round(it.min), max: round(it.max) };
        a.or(b).map(|_| Figure {
            shape,
            measure,
            a: a.map(short),
            b: b.map(short),
            b_by_a: a.zip(b).and_then(|(a, b)| ratio(b.median, a.median)).map(round),
            verdict: a
                .zip(b)
                .filter(|_| runs.len() >= VERDICT_RUNS_MIN * clusters)
                .and_then(|(a, b)| Some(Verdict::of(a, b, measure.lower_is_better?))),
        })
    };
    MEASURES.iter().filter_map(figure).collect()
}

fn round(value: f64) -> f64 {
    format!("{value:.2e}").parse().unwrap_or(value)
}

/// Formats a median with the range of the runs, or a dash for a missing figure.
pub(super) fn range(spread: Option<Spread>) -> String {
    spread.map_or_else(|| "-".to_owned(), |Spread { median, min, max }| format!("{median} ({min} to {max})"))
}
