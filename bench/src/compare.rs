//! Runs one workload against two clusters in alternating order, and computes medians, spread and ratios. Single runs on
//! a shared machine are too noisy to compare.

mod options;

use std::collections::BTreeSet;

use millrace_driver::error::BenchError;
use millrace_driver::stats::{Ratio, VERDICT_RUNS_MIN, Verdict};
use serde::Serialize;

use crate::run::{self, RunResult};

pub(crate) use options::{Compare, Rounds};

/// The comparison of two clusters.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Comparison {
    /// Name of the first cluster.
    pub(crate) a: String,
    /// Name of the second cluster.
    pub(crate) b: String,
    /// Recorded runs per cluster.
    pub(crate) reps: u32,
    /// The compared measurements, the most important first.
    pub(crate) figures: Vec<Figure>,
    /// The ways in which the settings of the clusters have differed.
    pub(crate) differences: Vec<String>,
    /// The warnings of all runs, each after the name of its cluster.
    pub(crate) warnings: BTreeSet<String>,
}

/// One measurement, such as throughput, compared between the two clusters.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Figure {
    /// Name with unit.
    pub(crate) name: String,
    /// Whether a lower value is better.
    pub(crate) lower_is_better: bool,
    /// Median and spread for each cluster, and the ratio between the two.
    pub(crate) ratio: Ratio,
    /// How the second cluster does. It is unclear with too few runs, on a busy machine, and if a cluster
    /// has missed a fixed rate.
    pub(crate) verdict: Verdict,
}

/// Extracts one measurement, such as throughput, from the result of a run.
type Read = fn(&RunResult) -> Option<f64>;

/// The measurements to compare: name, whether lower is better, and the function that extracts it from a run.
const FIGURES: &[(&str, bool, Read)] = &[
    ("throughput, MB/s", false, |run| (run.bytes > 0).then_some(run.mb_per_s)),
    ("throughput, records/s", false, |run| (run.records > 0).then_some(run.records_per_s)),
    ("broker CPU, s/GB", true, |run| run.broker_cpu_s_per_gb),
    ("broker CPU, us/record", true, |run| run.broker_cpu_us_per_record),
    ("wake-ups per record", true, RunResult::wake_ups_per_record),
    ("disk writes per record", true, |run| run.disk.as_ref()?.writes_per_record),
    ("broker memory without mapped files, MiB", true, |run| Some(run.broker.as_ref()?.anonymous_mib)),
    ("broker memory resident, MiB", true, |run| Some(run.broker.as_ref()?.resident_mib)),
];

/// Whether the second cluster runs first in round `round` (from 0): A B, B A, A B, ...
const fn b_first(round: u32) -> bool {
    round % 2 == 1
}

/// Runs the workload against both clusters. Returns the results without the warm-up runs. They are always ordered A, B,
/// A, B, ..., even for rounds in which B ran first.
pub(crate) fn run(compare: &Compare) -> Result<Vec<RunResult>, BenchError> {
    let targets = compare.rounds.targets(&compare.a, Some(&compare.b));
    // A wrong file of the second cluster must not cost a run of the first.
    targets.iter().try_for_each(run::Target::select)?;
    alternate(&targets, &compare.rounds, warn_of_faults, |target| {
        run::run(target, &compare.workload, compare.output.quiet)
    })
}

/// Prints the faults of a warm-up run, which is in no report.
pub(crate) fn warn_of_faults(run: &RunResult) {
    for (name, count) in &run.errors {
        eprintln!("warning: a warm-up run of {} had a fault: {name}: {count}", run.label);
    }
}

/// Calls `run` for each target in each round, and reverses the order in every other round. The results of a round are
/// in the order of `targets`. Those of the warm-up go to `discard`.
pub(crate) fn alternate<T, R>(
    targets: &[T],
    rounds: &Rounds,
    mut discard: impl FnMut(&R),
    mut run: impl FnMut(&T) -> Result<R, BenchError>,
) -> Result<Vec<R>, BenchError> {
    for target in (0..rounds.warm_runs).flat_map(|_| targets) {
        discard(&run(target)?);
    }
    let mut runs = Vec::new();
    for round in 0..rounds.reps {
        if b_first(round) {
            let reversed = targets.iter().rev().map(&mut run).collect::<Result<Vec<_>, _>>()?;
            runs.extend(reversed.into_iter().rev());
        } else {
            runs.extend(targets.iter().map(&mut run).collect::<Result<Vec<_>, _>>()?);
        }
    }
    Ok(runs)
}

/// Compares the two clusters on each measurement. `runs` must alternate A, B, as returned by [`fn@run`].
pub(crate) fn summarize(runs: &[RunResult], compare: &Compare) -> Comparison {
    let a: Vec<&RunResult> = runs.iter().step_by(2).collect();
    let b: Vec<&RunResult> = runs.iter().skip(1).step_by(2).collect();
    let mut figures = Vec::new();
    for (name, own) in runs.first().iter().flat_map(|run| &run.figures) {
        figures.extend(figure(name, own.lower_is_better, &a, &b, &|run| Some(run.figures.get(name)?.value)));
    }
    for (name, lower_is_better, read) in FIGURES {
        figures.extend(figure(name, *lower_is_better, &a, &b, read));
    }
    let kinds = runs.first().map(|run| run.latencies.keys().copied().collect::<Vec<_>>()).unwrap_or_default();
    for kind in kinds {
        for (percentile, read) in [("p50", 50.0), ("p99", 99.0), ("p99.9", 99.9)] {
            let read = |run: &RunResult| {
                let curve = &run.latencies.get(kind).filter(|latency| latency.supports(read))?.curve;
                curve.iter().find(|(percent, _)| *percent == read).map(|(_, micros)| *micros as f64 / 1e3)
            };
            figures.extend(figure(&format!("{kind} {percentile}, ms"), true, &a, &b, &read));
        }
    }
    let rounds = &compare.rounds;
    let warnings = runs.iter().flat_map(|run| run.warnings.iter().map(|text| format!("{}: {text}", run.label)));
    Comparison {
        a: rounds.label_a.clone(),
        b: rounds.label_b.clone(),
        reps: rounds.reps,
        figures,
        differences: crate::settings::differences(runs),
        warnings: warnings.collect(),
    }
}

/// Compares one measurement between the two clusters. Returns `None` if any run lacks that measurement.
fn figure(
    name: &str,
    lower_is_better: bool,
    a: &[&RunResult],
    b: &[&RunResult],
    read: &dyn Fn(&RunResult) -> Option<f64>,
) -> Option<Figure> {
    let values = |runs: &[&RunResult]| runs.iter().map(|run| read(run)).collect::<Option<Vec<f64>>>();
    let ratio = Ratio::of(&values(a)?, &values(b)?)?;
    // A cluster that has missed the rate has had another load.
    let is_fair =
        a.len() >= VERDICT_RUNS_MIN && a.iter().chain(b).all(|run| run.missed_rate().is_none() && !run.was_disturbed());
    let verdict = if is_fair { Verdict::of(ratio.a, ratio.b, lower_is_better) } else { Verdict::Unclear };
    Some(Figure { name: name.to_owned(), lower_is_better, ratio, verdict })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::report::tests::sample;

    #[test]
    fn rounds_alternate() {
        let cli = Cli::parse_from(["millrace-bench", "compare", "a:1", "b:1", "produce"]);
        let Command::Compare(compare) = cli.command else { panic!("no comparison") };
        let mut order = String::new();
        let mut discarded = String::new();
        let discard = |run: &String| discarded.push_str(run);
        let runs = alternate(&compare.rounds.targets("a:1", Some("b:1")), &compare.rounds, discard, |target| {
            order.push_str(&target.label);
            Ok(format!("{}{}", target.label, order.len()))
        });
        assert_eq!(order, "ABABBAAB");
        assert_eq!(discarded, "A1B2");
        assert_eq!(runs.unwrap(), ["A3", "B4", "A6", "B5", "A7", "B8"], "the warm-up runs are discarded");
    }

    #[test]
    fn each_cluster_has_its_own_client_file() {
        for (options, expected) in [
            ("--client-config-a x", [Some("x"), None]),
            ("--client-config x --client-config-b y", [Some("x"), Some("y")]),
        ] {
            let line = format!("millrace-bench compare a:1 b:1 {options} commits");
            let Command::Compare(compare) = Cli::parse_from(line.split(' ')).command else { panic!("no comparison") };
            let targets = compare.rounds.targets("a:1", Some("b:1"));
            let files: Vec<_> = targets.iter().map(|target| target.client_config.as_ref()?.to_str()).collect();
            assert_eq!(files, expected);
        }
    }

    #[test]
    fn a_missed_rate_and_unlike_flushing_stand_beside_the_ratios() {
        let cli = Cli::parse_from(["millrace-bench", "compare", "a:1", "b:1", "produce", "--rate", "2000"]);
        let Command::Compare(compare) = cli.command else { panic!("no comparison") };
        let mut runs = [10.0, 20.0, 10.0, 20.0, 10.0, 20.0].map(sample).to_vec();
        assert_eq!(summarize(&runs, &compare).figures[0].verdict, Verdict::Better);
        for (run, flush) in runs.iter_mut().zip(["9", "1"]) {
            run.workload = compare.workload.clone();
            run.settings.insert("flush.messages".to_owned(), flush.to_owned());
        }
        let comparison = summarize(&runs, &compare);
        assert_eq!(comparison.figures[0].verdict, Verdict::Unclear);
        let report = crate::report::Report::new(runs, Some(comparison), None);
        for form in [crate::report::text::render(&report), crate::report::html::render(&report)] {
            let (_, table) = form.split_once("compared with").unwrap();
            assert!(["unclear", "before the flush", "a doubt"].iter().all(|part| table.contains(part)), "{table}");
        }
    }

    #[test]
    fn figures_are_ratios_of_medians() {
        let cli = Cli::parse_from(["millrace-bench", "compare", "a:1", "b:1", "--reps", "3", "produce"]);
        let Command::Compare(compare) = cli.command else { panic!("no comparison") };
        let runs: Vec<RunResult> = [10.0, 20.0, 30.0, 10.0, 20.0, 80.0].map(sample).to_vec();
        let comparison = summarize(&runs, &compare);
        let throughput = comparison.figures.iter().find(|figure| figure.name == "throughput, MB/s").unwrap();
        assert_eq!(throughput.ratio.a.median, 20.0);
        assert_eq!(throughput.ratio.b_by_a, Some(1.0));
        let has = |name: &str| comparison.figures.iter().any(|figure| figure.name == name);
        assert!(has("ack p50, ms") && !has("ack p99, ms"), "four samples have no p99");
        assert!(!comparison.figures.iter().any(|figure| figure.name.starts_with("broker CPU")), "no process was seen");
    }
}
