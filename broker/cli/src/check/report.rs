//! The report of `millrace check` and `millrace repair`, as text and as JSON.

use std::path::{Path, PathBuf};

use millrace_metadata::RecreatedTopic;
use millrace_storage::{Finding, JournalError, JournalReport, LogCheck, Severity};
use millrace_types::shell::fill;
use serde::Serialize;
use serde_json::{Value, json};

/// The value of `Finding::next_start` for a problem that keeps the broker from starting, such as an unreadable file.
pub(super) const REFUSES: &str = "refuses to start";

/// Something that a repair gives up. A loss of records has all fields.
#[derive(Debug, Default, Serialize)]
pub(super) struct Loss {
    pub(super) topic: Option<String>,
    pub(super) partition: Option<i32>,
    /// The first lost offset.
    pub(super) from: Option<i64>,
    /// The offset after the last lost one.
    pub(super) to: Option<i64>,
    pub(super) what: String,
}

/// The findings in a data directory, and what a repair does about them.
#[derive(Debug, Default)]
pub(super) struct Report {
    pub(super) root: PathBuf,
    partitions: usize,
    segments: usize,
    bytes: u64,
    pub(super) findings: Vec<Finding>,
    /// The steps of a repair, each with its file.
    pub(super) repairs: Vec<(PathBuf, String)>,
    pub(super) losses: Vec<Loss>,
    pub(super) topics: Vec<RecreatedTopic>,
    /// The copies of the files that a repair has replaced.
    pub(super) originals: Vec<PathBuf>,
    /// The way on for each finding that a repair leaves.
    pub(super) left: Vec<String>,
}

impl Report {
    /// A report without findings.
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), ..Self::default() }
    }

    /// Adds a finding about a whole file. `what` is the problem, and `next_start` is how a starting broker handles it.
    pub(super) fn add(&mut self, severity: Severity, file: &Path, what: impl Into<String>, next_start: &str) {
        let file = file.to_owned();
        let next_start = next_start.to_owned();
        self.findings.push(Finding { severity, file, position: None, offset: None, what: what.into(), next_start });
    }

    /// Adds a step of the repair.
    pub(super) fn repair(&mut self, file: &Path, step: &str) {
        self.repairs.push((file.to_owned(), step.to_owned()));
    }

    /// Adds a loss that has no offsets.
    pub(super) fn lose(&mut self, what: impl Into<String>) {
        self.losses.push(Loss { what: what.into(), ..Loss::default() });
    }

    /// Adds the findings of a partition's log.
    pub(super) fn add_log(&mut self, check: LogCheck) {
        self.partitions += 1;
        self.segments += check.segments;
        self.bytes += check.bytes;
        self.findings.extend(check.findings);
    }

    /// Adds a finding if a starting broker would truncate the last record of the journal `name` in `dir`.
    pub(super) fn add_journal(&mut self, dir: &str, name: &str, report: &JournalReport) {
        let Some(position) = report.truncated_at else { return };
        self.repair(Path::new(dir), "truncates its incomplete last record");
        self.findings.push(Finding {
            severity: Severity::Recovery,
            file: Path::new(dir).join(format!("{name}-{:020}.journal", report.generation)),
            position: Some(position),
            offset: None,
            what: "the last record is incomplete".to_owned(),
            next_start: "truncates it; nothing in it was acknowledged".to_owned(),
        });
    }

    /// Adds the reason why the journal in `dir` cannot be read.
    pub(super) fn add_bad_journal(&mut self, dir: &str, error: &JournalError, next_start: &str) {
        let (file, position) = match error {
            JournalError::Corrupt { path, position, .. } => (path.clone(), Some(*position)),
            JournalError::UnknownVersion { path, .. }
            | JournalError::Missing { path }
            | JournalError::Foreign { path } => (path.clone(), None),
            _ => (PathBuf::from(dir), None),
        };
        let severity = Severity::Corruption;
        let what = error.to_string();
        let next_start = next_start.to_owned();
        self.findings.push(Finding { severity, file, position, offset: None, what, next_start });
    }

    /// The severity of the worst finding.
    pub(super) fn worst(&self) -> Option<Severity> {
        self.findings.iter().map(|finding| finding.severity).max()
    }

    fn status(&self) -> &'static str {
        match self.worst() {
            None => "clean",
            Some(Severity::Recovery) => "recovery",
            Some(Severity::Corruption) => "damaged",
        }
    }

    /// The command that repairs the damage, if there is some that it can repair.
    pub(super) fn command(&self) -> Option<String> {
        let helps = self.worst() == Some(Severity::Corruption) && !self.repairs.is_empty();
        helps.then(|| {
            fill("`millrace repair DIR`", &[("DIR", &self.root.to_string_lossy())]).trim_matches('`').to_owned()
        })
    }

    /// The findings, the ways on, and a summary line.
    pub(super) fn text(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for finding in &self.findings {
            let position = finding.position.map_or_else(String::new, |position| format!(", byte {position}"));
            let offset = finding.offset.map_or_else(String::new, |offset| format!(", offset {offset}"));
            let severity = severity(finding.severity);
            let file = finding.file.display();
            lines.push(format!("{severity}: {file}{position}{offset}: {}", finding.what));
            lines.push(format!("  next start: {}", finding.next_start));
        }
        lines.extend(self.left.iter().map(|way| format!("way on: {way}")));
        lines.extend(
            self.command().map(|command| format!("way on: `{command}` says what is lost, and repairs the rest")),
        );
        let Self { partitions, segments, bytes, .. } = self;
        lines.push(format!(
            "{}: {}; {partitions} partitions, {segments} segments, {bytes} bytes of batches read",
            self.root.display(),
            self.status()
        ));
        lines
    }

    /// The report as JSON.
    pub(super) fn json(&self) -> Value {
        let findings = self.findings.iter().map(|finding| {
            json!({
                "severity": severity(finding.severity),
                "file": finding.file.display().to_string(),
                "position": finding.position,
                "offset": finding.offset,
                "what": finding.what,
                "next_start": finding.next_start,
            })
        });
        json!({
            "data_dir": self.root.display().to_string(),
            "status": self.status(),
            "partitions": self.partitions,
            "segments": self.segments,
            "bytes": self.bytes,
            "findings": findings.collect::<Vec<_>>(),
            "command": self.command(),
            "left": self.left,
        })
    }
}

const fn severity(severity: Severity) -> &'static str {
    match severity {
        Severity::Recovery => "recovery",
        Severity::Corruption => "damage",
    }
}
