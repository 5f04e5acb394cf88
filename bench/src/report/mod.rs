//! Output of results: a summary as text, and reports as JSON and HTML.

pub(crate) mod html;
mod json;
pub(crate) mod svg;
pub(crate) mod text;

use std::path::Path;

use millrace_driver::clock::unix_ms;
use millrace_driver::error::BenchError;
use millrace_driver::machine::Machine;
use serde::Serialize;

use crate::compare::Comparison;
use crate::output::Output;
use crate::run::RunResult;

/// All results of one invocation of the program.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Report {
    /// Version of this program.
    pub(crate) version: &'static str,
    /// Commit of the measured broker.
    pub(crate) commit: Option<String>,
    /// The machine.
    pub(crate) machine: Machine,
    /// The command line.
    pub(crate) command: String,
    /// Time of the report, in milliseconds since the Unix epoch.
    pub(crate) written_unix_ms: i64,
    /// The runs.
    pub(crate) runs: Vec<RunResult>,
    /// The comparison, if there are two clusters.
    pub(crate) comparison: Option<Comparison>,
}

impl Report {
    /// Creates a report of runs on this machine.
    pub(crate) fn new(runs: Vec<RunResult>, comparison: Option<Comparison>, commit: Option<String>) -> Self {
        Self {
            version: env!("CARGO_PKG_VERSION"),
            commit,
            machine: Machine::read(),
            command: std::iter::once("millrace-bench".to_owned())
                .chain(std::env::args().skip(1))
                .collect::<Vec<_>>()
                .join(" "),
            written_unix_ms: unix_ms(),
            runs,
            comparison,
        }
    }
}

/// Writes the JSON and HTML reports that `output` requests. Also prints the text summary, unless the JSON goes to
/// standard output. The summary comes first, so that an unwritable file does not cost the result.
pub(crate) fn publish(report: &Report, output: &Output) -> Result<(), BenchError> {
    let to_stdout = output.json.as_deref() == Some(Path::new("-"));
    if !to_stdout {
        print!("{}", text::render(report));
    }
    if let Some(path) = &output.json {
        let text = json::render(report);
        if to_stdout { println!("{text}") } else { write(path, &text)? }
    }
    if let Some(path) = &output.html {
        write(path, &html::render(report))?;
    }
    Ok(())
}

/// Writes `result` as JSON if `to` gives a path, and calls `print_text`. If the path is `-`, only prints the JSON to
/// standard output.
pub(crate) fn show(result: &impl Serialize, to: Option<&Path>, print_text: impl FnOnce()) -> Result<(), BenchError> {
    let to_stdout = to == Some(Path::new("-"));
    if !to_stdout {
        print_text();
    }
    if let Some(path) = to {
        let failed =
            |error: serde_json::Error| BenchError::Report { path: path.display().to_string(), source: error.into() };
        let text = serde_json::to_string_pretty(result).map_err(failed)?;
        if to_stdout { println!("{text}") } else { write(path, &(text + "\n"))? }
    }
    Ok(())
}

/// Writes a file of a report.
pub(crate) fn write(path: &Path, text: &str) -> Result<(), BenchError> {
    std::fs::write(path, text).map_err(|source| BenchError::Report { path: path.display().to_string(), source })
}

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command};
    use millrace_driver::stats::Latencies;

    /// Returns a sample run with throughput `mb_per_s` and no broker CPU or memory data.
    pub(crate) fn sample(mb_per_s: f64) -> RunResult {
        let Command::Run(single) = Cli::parse_from(["millrace-bench", "produce"]).command else { panic!("no run") };
        let mut latencies = Latencies::default();
        for micros in [100, 200, 400, 5_000] {
            latencies.record_ns(micros * 1_000);
        }
        RunResult {
            label: "a <b>".to_owned(),
            bootstrap: "127.0.0.1:9092".to_owned(),
            name: "produce",
            workload: single.workload,
            settings: BTreeMap::new(),
            started_unix_ms: 1,
            seconds: 2.0,
            records: 2_000,
            bytes: 2_000_000,
            records_per_s: 1_000.0,
            mb_per_s,
            latencies: BTreeMap::from([("ack", latencies.summary())]),
            figures: BTreeMap::new(),
            errors: BTreeMap::new(),
            warnings: BTreeSet::from(["a doubt".to_owned()]),
            broker: None,
            broker_cpu_s_per_gb: None,
            broker_cpu_us_per_record: None,
            disk: None,
            client_cpu_s: 0.5,
            stolen_s: None,
            others_cpu_share: None,
            timeline: vec![(900, 900_000), (1_100, 1_100_000)],
            timeline_s: 2.0,
        }
    }

    #[test]
    fn a_report_can_be_rendered_in_every_form() {
        let report = Report::new(vec![sample(1.0)], None, Some("abc".to_owned()));
        let value: serde_json::Value = serde_json::from_str(&json::render(&report)).unwrap();
        assert_eq!(value["commit"], "abc");
        assert_eq!(value["runs"][0]["latencies"]["ack"]["count"], 4);
        assert_eq!(value["runs"][0]["workload"]["produce"]["partitions"], 4);
        let page = html::render(&report);
        assert!(page.contains("<svg") && page.contains("a &lt;b&gt;") && !page.contains("a <b>"));
        assert!(!page.contains("src=") && !page.contains("href="), "the page needs no other file");
        let text = text::render(&report);
        assert!(text.contains("1.0 MB/s") && text.contains("p99.9 - max"), "{text}");
        assert!([text, page, value.to_string()].iter().all(|form| form.contains("a doubt")));
    }
}
