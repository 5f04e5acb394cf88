//! Finds the highest rate at which a cluster keeps the 99th percentile of a latency within a limit.

mod report;
mod search;

use std::path::Path;
use std::time::Duration;

use clap::Args;
use millrace_driver::error::BenchError;
use millrace_driver::generator::{IS_LIMIT, TOO_SLOW};
use millrace_driver::parse::{millis, whole_rate};
use millrace_driver::tally::UNANSWERED;
use serde::Serialize;

use crate::load::{Acks, Load};
use crate::output::Output;
use crate::report::Report;
use crate::run::{self, ClusterOptions, RunResult};
use crate::workload::{EndToEnd, Produce, Workload};
use search::Search;

/// A run passes only with this share of its rate.
const RATE_KEPT: f64 = 0.95;
/// The lowest rate gives a run this many records, so that it has a p99.
const RECORDS_MIN: f64 = 200.0;

/// Such a run says nothing about the cluster, and one at a lower rate would have no more samples.
const UNMEASURED: &str = "too few samples for a p99; raise --duration, or lower --linger";

/// The options of `capacity`.
#[derive(Debug, Args)]
pub(crate) struct Capacity {
    /// The limit of the 99th percentile, such as `20ms`. Without a unit, it counts milliseconds.
    #[arg(long, value_name = "TIME", value_parser = millis)]
    p99: Duration,
    /// Limit the time until a record is consumed, instead of the time until it is acknowledged.
    #[arg(long)]
    end_to_end: bool,
    /// Records per second in the first run. A good guess saves runs.
    #[arg(long, default_value_t = 4_000, value_parser = whole_rate(u32::MAX))]
    start_rate: u64,
    /// Never send more records per second than this.
    #[arg(long, default_value_t = 100_000_000, value_parser = whole_rate(u32::MAX))]
    max_rate: u64,
    #[command(flatten)]
    cluster: ClusterOptions,
    #[command(flatten)]
    output: Output,
    #[command(flatten)]
    load: Load,
}

/// One run of the search.
#[derive(Debug, Clone, Serialize)]
struct Step {
    /// The requested records per second.
    rate: f64,
    mb_per_s: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    /// Why the run has not passed.
    failure: Option<String>,
}

/// The result of a search.
#[derive(Debug, Serialize)]
struct Found {
    /// The name of the latency that was limited.
    latency: &'static str,
    p99_limit_ms: f64,
    /// The highest records per second that have passed twice. A search that has not ended has none.
    rate: Option<f64>,
    /// Why the cluster may take more than `rate`.
    lower_bound: Option<&'static str>,
    /// Whether the search has come to its end.
    has_ended: bool,
    /// The runs in brief, in their order.
    steps: Vec<Step>,
    #[serde(flatten)]
    report: Report,
}

impl Capacity {
    fn workload(&self, rate: f64) -> Workload {
        let load = self.load.clone();
        if self.end_to_end {
            Workload::EndToEnd(EndToEnd { load, rate, replay_mib: None })
        } else {
            Workload::Produce(Produce { load, rate: Some(rate), partitions_per_request: 1 })
        }
    }

    fn write_page(&self, found: &Found) -> Result<(), BenchError> {
        self.output.html.iter().try_for_each(|path| crate::report::write(path, &report::page(found)))
    }

    /// Checks the options. Returns the lowest rate.
    fn validate(&self) -> Result<f64, BenchError> {
        self.workload(1.0).validate()?;
        let least = (RECORDS_MIN / self.load.duration.as_secs_f64()).ceil();
        let fault = if self.p99.is_zero() {
            "--p99 must be greater than zero"
        } else if self.load.acks == Acks::None {
            "a latency needs acknowledgements: use --acks 1 or all"
        } else if (self.max_rate as f64) < least {
            "at --max-rate, a run has too few records for a p99: raise it, or --duration"
        } else {
            return Ok(least);
        };
        Err(BenchError::Options(fault.to_owned()))
    }
}

impl Found {
    fn so_far(options: &Capacity, steps: Vec<Step>, runs: Vec<RunResult>) -> Self {
        Self {
            latency: runs.iter().find_map(RunResult::main_latency).map_or("ack", |(name, _)| name),
            p99_limit_ms: options.p99.as_secs_f64() * 1e3,
            rate: None,
            lower_bound: None,
            has_ended: false,
            steps,
            report: Report::new(runs, None, options.output.commit.clone()),
        }
    }
}

impl Step {
    fn new(rate: f64, run: &RunResult, limit_ms: f64) -> Self {
        let latency = run.main_latency().map(|(_, latency)| latency);
        let p99_ms = latency.filter(|latency| latency.supports(99.0)).map(|latency| latency.p99_us as f64 / 1e3);
        let failure = match (run.errors.first_key_value(), p99_ms) {
            (Some((fault, count)), _) => Some(format!("{fault}: {count}")),
            _ if run.records_per_s < RATE_KEPT * rate => Some(format!("only {:.0} records/s", run.records_per_s)),
            (None, None) => Some(UNMEASURED.to_owned()),
            (None, Some(p99_ms)) => (p99_ms > limit_ms).then(|| "the p99 is too high".to_owned()),
        };
        let p50_ms = latency.map(|latency| latency.p50_us as f64 / 1e3);
        Self { rate, mb_per_s: run.mb_per_s, p50_ms, p99_ms, failure }
    }

    fn is_unmeasured(&self) -> bool {
        self.failure.as_deref() == Some(UNMEASURED)
    }
}

/// Whether a run has a fault that no overload explains, such as a refused or a lost record.
fn is_faulty(run: &RunResult) -> bool {
    run.errors.keys().any(|fault| ![UNANSWERED, TOO_SLOW].contains(&fault.as_str()))
}

/// Runs the search, and writes its reports. It is an error if no rate passes.
pub(crate) fn run(options: &Capacity) -> Result<(), BenchError> {
    let to_stdout = options.output.json.as_deref() == Some(Path::new("-"));
    let show = |text: &str| if to_stdout { eprintln!("{text}") } else { println!("{text}") };
    let found = find(options, &show)?;
    crate::report::show(&found, options.output.json.as_deref(), || print!("{}", report::conclusion(&found)))?;
    options.write_page(&found)?;
    match found.rate {
        Some(_) => Ok(()),
        None if found.report.runs.iter().any(is_faulty) => Err(BenchError::Faults(1)),
        None if found.steps.iter().any(Step::is_unmeasured) => Err(BenchError::Options(UNMEASURED.to_owned())),
        None => Err(BenchError::Options("no rate stays within the limit".to_owned())),
    }
}

/// After each run, passes a line to `show` and writes the files, so that Ctrl-C loses only one run.
fn find(options: &Capacity, show: &dyn Fn(&str)) -> Result<Found, BenchError> {
    let mut search = Search::new(options.start_rate as f64, options.validate()?, options.max_rate as f64);
    let target = options.cluster.target();
    target.select()?;
    let p99_limit_ms = options.p99.as_secs_f64() * 1e3;
    let mut steps = Vec::new();
    let mut runs: Vec<RunResult> = Vec::new();
    show(&report::head());
    while let Some(rate) = search.next_rate()
        && !runs.last().is_some_and(is_faulty)
        && !steps.last().is_some_and(Step::is_unmeasured)
    {
        let run = run::run(&target, &options.workload(rate), options.output.quiet)?;
        let step = Step::new(rate, &run, p99_limit_ms);
        show(&report::line(&step));
        search.record(rate, step.failure.is_none());
        steps.push(step);
        runs.push(run);
        let so_far = Found::so_far(options, steps.clone(), runs.clone());
        let file = options.output.json.as_deref().filter(|path| *path != Path::new("-"));
        crate::report::show(&so_far, file, || ())?;
        options.write_page(&so_far)?;
    }
    let lower_bound = match runs.iter().rfind(|run| run.workload.rate() == search.failed()) {
        None => Some("the search has reached --max-rate"),
        Some(run) => run.warnings.contains(IS_LIMIT).then_some("the generator was the limit at the next rate"),
    };
    let rate = if runs.iter().any(is_faulty) || steps.iter().any(Step::is_unmeasured) { None } else { search.best() };
    Ok(Found { rate, lower_bound, has_ended: true, ..Found::so_far(options, steps, runs) })
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::testing::fake_broker;

    fn search(address: &str, p99: &str) -> Found {
        let line = format!("b capacity -b {address} --p99 {p99} --duration 1 --warm-up 0.2 --max-rate 200 -q");
        let Command::Capacity(options) = Cli::parse_from(line.split(' ')).command else { panic!("no search") };
        find(&options, &|_| ()).unwrap()
    }

    #[test]
    fn an_impossible_limit_and_a_refused_record_give_no_rate() {
        let (broker, address) = fake_broker();
        let found = search(&address, "1us");
        assert!(found.rate.is_none() && report::conclusion(&found).contains("No rate"), "{found:?}");
        broker.with(|kafka| kafka.produce_error = millrace_types::ErrorCode::MessageTooLarge.code());
        let found = search(&address, "1h");
        assert!(found.rate.is_none() && report::conclusion(&found).contains("fault"), "{found:?}");
        assert_eq!(broker.with(|kafka| kafka.topic_changes), (2, 2));
    }

    #[test]
    fn the_page_has_each_run_before_the_search_ends() {
        let (_broker, address) = fake_broker();
        let folder = millrace_driver::owned::Folder::make(None, "capacity").unwrap();
        let path = folder.path().join("page.html");
        search(&address, &format!("1us --html {}", path.display()));
        let page = std::fs::read_to_string(path).unwrap();
        assert!(page.contains("was interrupted") && page.contains("the p99 is too high"), "{page}");
    }

    #[test]
    fn a_run_without_a_percentile_ends_the_search_and_blames_no_rate() {
        let (_broker, address) = fake_broker();
        let found = search(&address, "1h --linger 500ms");
        assert!(found.steps.len() == 1 && report::conclusion(&found).contains("too few samples"), "{found:?}");
    }

    #[test]
    fn a_run_passes_only_with_its_rate_and_its_percentile() {
        let mut run = crate::report::tests::sample(1.0);
        assert!(Step::new(1_000.0, &run, 9.0).failure.unwrap().contains("too few samples"));
        run.latencies.get_mut("ack").unwrap().count = 100;
        let failures =
            [(1_000.0, 9.0), (1_000.0, 4.0), (1_100.0, 9.0)].map(|(rate, ms)| Step::new(rate, &run, ms).failure);
        assert_eq!(
            failures.each_ref().map(Option::as_deref),
            [None, Some("the p99 is too high"), Some("only 1000 records/s")]
        );
        let steps = vec![Step::new(1_000.0, &run, 9.0), Step::new(2_000.0, &run, 9.0)];
        let report = Report::new(vec![run.clone(), run], None, None);
        let rate = Some(1_000.0);
        let found =
            Found { latency: "ack", p99_limit_ms: 9.0, rate, lower_bound: None, has_ended: true, steps, report };
        let page = report::page(&found);
        assert!(page.contains("limit: 9 ms") && page.contains("result: 1000/s"), "{page}");
        assert!(page.contains("is 1000 records/s") && page.matches("<circle").count() >= 4, "{page}");
    }
}
