//! The report of `millrace check`, as text and as JSON.

use std::path::{Path, PathBuf};

use millrace_storage::{Finding, JournalError, JournalReport, LogCheck, Severity};
use serde_json::{Value, json};

/// The value of `Finding::next_start` for a problem that keeps the broker from starting, such as an unreadable file.
pub(super) const REFUSES: &str = "refuses to start";

/// The findings in a data directory.
#[derive(Debug)]
pub(super) struct Report {
    root: PathBuf,
    partitions: usize,
    segments: usize,
    bytes: u64,
    pub(super) findings: Vec<Finding>,
}

impl Report {
    /// A report without findings.
    pub(super) fn new(root: &Path) -> Self {
        Self { root: root.to_owned(), partitions: 0, segments: 0, bytes: 0, findings: Vec::new() }
    }

    /// Adds a finding about a whole file. `what` is the problem, and `next_start` is how a starting broker handles it.
    pub(super) fn add(&mut self, severity: Severity, file: &Path, what: impl Into<String>, next_start: &str) {
        let (file, next_start) = (file.to_owned(), next_start.to_owned());
        self.findings.push(Finding { severity, file, position: None, offset: None, what: what.into(), next_start });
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
    pub(super) fn add_bad_journal(&mut self, dir: &str, error: &JournalError) {
        let (file, position) = match error {
            JournalError::Corrupt { path, position, .. } => (path.clone(), Some(*position)),
            JournalError::UnknownVersion { path, .. }
            | JournalError::Missing { path }
            | JournalError::Foreign { path } => (path.clone(), None),
            _ => (PathBuf::from(dir), None),
        };
        let (severity, what, next_start) = (Severity::Corruption, error.to_string(), REFUSES.to_owned());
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

    /// The findings and a summary line.
    pub(super) fn text(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for finding in &self.findings {
            let position = finding.position.map_or_else(String::new, |position| format!(", byte {position}"));
            let offset = finding.offset.map_or_else(String::new, |offset| format!(", offset {offset}"));
            let (severity, file) = (severity(finding.severity), finding.file.display());
            lines.push(format!("{severity}: {file}{position}{offset}: {}", finding.what));
            lines.push(format!("  next start: {}", finding.next_start));
        }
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
        })
    }
}

const fn severity(severity: Severity) -> &'static str {
    match severity {
        Severity::Recovery => "recovery",
        Severity::Corruption => "damage",
    }
}
