//! The results of a suite, and their summaries as text and JSON.

use std::collections::BTreeSet;

use serde::Serialize;

use super::figures::{self, Figure, range};
use crate::report::Report;
use crate::report::svg::put;
use crate::run::RunResult;
use crate::settings;

/// All results of a suite.
#[derive(Debug)]
pub(super) struct Results {
    /// The commit, the machine and the command line.
    pub(super) setup: Report,
    pub(super) reps: u32,
    /// One or two clusters.
    pub(super) clusters: Vec<Measured>,
    pub(super) shapes: Vec<ShapeResult>,
}

/// A cluster under load.
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    pub(super) label: String,
    pub(super) brokers: usize,
    /// Processes whose CPU time and wake-ups count.
    pub(super) processes: usize,
    /// Whether the written bytes are those of the disks, and not those of the processes.
    pub(super) has_disks: bool,
}

impl Measured {
    /// Says what was measured, and warns of figures that cover only a part of the cluster.
    pub(super) fn about(&self) -> String {
        let Self { label, brokers, processes, has_disks } = self;
        let source = if *has_disks { "/proc/diskstats" } else { "/proc/PID/io" };
        let is_partial = (1..*brokers).contains(processes);
        let warning =
            if is_partial { " CPU and wake-ups are too low: give the process id of every broker." } else { "" };
        format!("{label}: brokers: {brokers}, measured processes: {processes}, written bytes from {source}.{warning}")
    }
}

/// The result of one shape.
#[derive(Debug, Default, Serialize)]
pub(super) struct ShapeResult {
    pub(super) name: &'static str,
    pub(super) about: String,
    /// The workload's command line, for each cluster if they differ.
    pub(super) commands: Vec<String>,
    /// Why the shape did not run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) skipped: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) faults: Vec<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) warnings: BTreeSet<String>,
    /// The main settings that were in effect, for each cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) settings: Vec<String>,
    /// The ways in which the settings of two clusters have differed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) differences: Vec<String>,
    #[serde(skip)]
    pub(super) runs: Vec<RunResult>,
    #[serde(skip)]
    pub(super) figures: Vec<Figure>,
}

impl ShapeResult {
    /// Takes the runs, which go round the `clusters` in turn. A shape with a fault gets no figures.
    pub(super) fn record(&mut self, runs: Vec<RunResult>, clusters: usize) {
        for run in &runs {
            self.warnings.extend(run.warnings.iter().map(|warning| format!("{}: {warning}", run.label)));
            self.faults.extend(run.errors.iter().map(|(name, count)| format!("{}: {name}: {count}", run.label)));
        }
        let summary = |run: &RunResult| format!("{}: {}", run.label, settings::summary(&run.settings));
        self.settings = runs.iter().take(clusters).map(summary).collect();
        if clusters == 2 {
            self.differences = settings::differences(&runs);
        }
        if self.faults.is_empty() {
            self.figures = figures::of(self.name, &runs, clusters);
            self.runs = runs;
        }
    }

    /// Returns the lines for standard output.
    pub(super) fn text(&self) -> String {
        let mut out = format!("{}: {}\n", self.name, self.skipped.as_ref().unwrap_or(&self.about));
        for figure in &self.figures {
            let b = figure.b.map(|b| range(Some(b))).unwrap_or_default();
            let line = format!("  {:38} {:32} {b:32} {}", figure.measure.title, range(figure.a), figure.comparison());
            put(&mut out, format_args!("{}\n", line.trim_end()));
        }
        for settings in &self.settings {
            put(&mut out, format_args!("  settings of {settings}\n"));
        }
        for difference in &self.differences {
            put(&mut out, format_args!("  DIFFERS {difference}\n"));
        }
        for warning in &self.warnings {
            put(&mut out, format_args!("  WARNING {warning}\n"));
        }
        for fault in &self.faults {
            put(&mut out, format_args!("  FAULT {fault}\n"));
        }
        out
    }
}

impl Results {
    /// The figures of all shapes.
    pub(super) fn figures(&self) -> impl Iterator<Item = &Figure> {
        self.shapes.iter().flat_map(|shape| &shape.figures)
    }

    /// Returns the summary with one line for each figure. Indented JSON would be fifteen times as long.
    pub(super) fn json(&self) -> String {
        let setup = &self.setup;
        let fields = [
            ("version", line(&setup.version)),
            ("commit", line(&setup.commit)),
            ("machine", line(&setup.machine)),
            ("command", line(&setup.command)),
            ("written_unix_ms", line(&setup.written_unix_ms)),
            ("reps", line(&self.reps)),
            ("clusters", list(&self.clusters)),
            ("shapes", list(&self.shapes)),
            ("figures", list(self.figures())),
        ];
        format!("{{\n{}\n}}\n", fields.map(|(name, value)| format!("  \"{name}\": {value}")).join(",\n"))
    }
}

fn line(value: &impl Serialize) -> String {
    // Serialization fails only for non-string map keys or a failing `Serialize` impl; the results have neither.
    serde_json::to_string(value).unwrap_or_default()
}

fn list(items: impl IntoIterator<Item = impl Serialize>) -> String {
    let lines: Vec<String> = items.into_iter().map(|item| format!("\n    {}", line(&item))).collect();
    format!("[{}\n  ]", lines.join(","))
}
