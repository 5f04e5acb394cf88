//! The results of all stages of the release check. They accumulate from one release to the next.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{api, git};

/// How a step has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Passed,
    Failed,
    /// The time limit has ended the step.
    Interrupted,
}

/// One run of one step.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(crate) step: String,
    /// Names the code that was checked, and that of the check. Without it, a pass counts for nothing.
    pub(crate) subject: Option<String>,
    pub(crate) outcome: Outcome,
    /// The number of seeds, the seconds of fuzzing, or 1.
    pub(crate) amount: u64,
    pub(crate) time: Duration,
}

/// The results since the last release, oldest first. Several runs can append to their file at once.
#[derive(Debug)]
pub(crate) struct Results {
    file: PathBuf,
    records: Vec<Record>,
}

impl Results {
    pub(crate) fn read(root: &Path) -> Result<Self, String> {
        let release = api::releases(root)?.pop().unwrap_or_default();
        Self::of_file(git::local_file(root, &format!("results-since-{release:.12}.jsonl"))?)
    }

    /// The step of a torn line counts as not run.
    fn of_file(file: PathBuf) -> Result<Self, String> {
        let records = read(&file)?.lines().filter_map(|line| serde_json::from_str(line).ok()).collect();
        Ok(Self { file, records })
    }

    pub(crate) fn record(&mut self, record: Record) -> Result<(), String> {
        let line = serde_json::to_string(&record).map_err(|error| error.to_string())?;
        self.records.push(record);
        append(&self.file, &line)
    }

    pub(crate) fn of<'a>(&'a self, step: &'a str) -> impl DoubleEndedIterator<Item = &'a Record> {
        self.records.iter().filter(move |record| record.step == step)
    }

    /// Returns the time for which `step` has run on committed code.
    pub(crate) fn time(&self, step: &str) -> Duration {
        self.of(step).filter(|record| record.subject.is_some()).map(|record| record.time).sum()
    }

    /// Returns the last outcome of `step` on `subject`.
    pub(crate) fn last(&self, step: &str, subject: Option<&str>) -> Option<Outcome> {
        let is_meant = |record: &&Record| subject.is_some() && record.subject.as_deref() == subject;
        self.of(step).rfind(is_meant).map(|record| record.outcome)
    }
}

/// Returns the text of a file, which is empty if the file is missing.
pub(crate) fn read(file: &Path) -> Result<String, String> {
    match fs::read(file) {
        Ok(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        Err(error) => Err(format!("cannot read {}: {error}", file.display())),
    }
}

/// Appends `text` with one write. A line end comes first, to end a torn line.
pub(crate) fn append(file: &Path, text: &str) -> Result<(), String> {
    let write = || {
        file.parent().map(fs::create_dir_all).transpose()?;
        OpenOptions::new().create(true).append(true).open(file)?.write_all(format!("\n{text}").as_bytes())
    };
    write().map_err(|error| format!("cannot write {}: {error}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(file: &Path, step: &str, subject: Option<&str>, outcome: Outcome) -> Results {
        let record = Record {
            step: step.into(),
            subject: subject.map(Into::into),
            outcome,
            amount: 1,
            time: Duration::from_secs(1),
        };
        Results::of_file(file.into()).unwrap().record(record).unwrap();
        Results::of_file(file.into()).unwrap()
    }

    #[test]
    fn only_the_last_result_on_the_same_subject_counts() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("results");
        let results = record(&file, "deb", Some("a1"), Outcome::Passed);
        assert_eq!(results.last("deb", Some("a1")), Some(Outcome::Passed));
        assert_eq!((results.last("deb", Some("b2")), results.last("image", Some("a1"))), (None, None));
        assert_eq!(record(&file, "deb", Some("a1"), Outcome::Failed).last("deb", Some("a1")), Some(Outcome::Failed));
    }

    #[test]
    fn a_result_with_uncommitted_changes_does_not_count() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(record(&folder.path().join("results"), "api", None, Outcome::Passed).last("api", None), None);
    }

    #[test]
    fn the_times_of_a_step_on_committed_code_add_up() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("results");
        for (step, subject) in [("seeds", Some("a1")), ("seeds", None), ("deb", Some("a1"))] {
            record(&file, step, subject, Outcome::Passed);
        }
        assert_eq!(record(&file, "seeds", Some("b2"), Outcome::Failed).time("seeds"), Duration::from_secs(2));
    }

    #[test]
    fn a_torn_line_costs_only_its_own_result() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("results");
        record(&file, "api", Some("a1"), Outcome::Passed);
        fs::write(&file, &fs::read(&file).unwrap()[..20]).unwrap();
        let results = record(&file, "deb", Some("a1"), Outcome::Passed);
        assert_eq!((results.last("api", Some("a1")), results.last("deb", Some("a1"))), (None, Some(Outcome::Passed)));
    }
}
