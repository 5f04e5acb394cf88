//! The recorded results of `release-check`, by which it resumes.

use std::fs::{self, OpenOptions};
use std::io::{ErrorKind, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

/// One line for each finished step. Several runs can append to it at once.
const FILE: &str = "target/release-check.jsonl";

/// One step on one state of the code. A result counts only for an equal check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Check {
    pub(crate) step: String,
    /// None if the checkout has uncommitted changes.
    pub(crate) commit: Option<String>,
    /// The options that affect the step.
    pub(crate) options: String,
}

#[derive(Debug, Serialize, Deserialize)]
struct Finished {
    check: Check,
    passed: bool,
    seconds: u64,
    #[serde(skip)]
    is_of_this_run: bool,
}

/// All results, oldest first.
#[derive(Debug)]
pub(crate) struct Results(Vec<Finished>);

impl Results {
    /// Reads the results. The step of a torn line counts as not run.
    pub(crate) fn read(root: &Path) -> Result<Self, String> {
        let bytes = match fs::read(root.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
            read => read.map_err(|error| format!("cannot read {FILE}: {error}"))?,
        };
        Ok(Self(bytes.split(|byte| *byte == b'\n').filter_map(|line| serde_json::from_slice(line).ok()).collect()))
    }

    pub(crate) fn record(&mut self, root: &Path, check: Check, passed: bool, seconds: u64) -> Result<(), String> {
        let finished = Finished { check, passed, seconds, is_of_this_run: true };
        let append = || {
            fs::create_dir_all(root.join("target"))?;
            // The line end comes first, to end a torn line.
            let line = format!("\n{}", serde_json::to_string(&finished)?);
            OpenOptions::new().create(true).append(true).open(root.join(FILE))?.write_all(line.as_bytes())
        };
        append().map_err(|error| format!("cannot write {FILE}: {error}"))?;
        self.0.push(finished);
        Ok(())
    }

    /// Whether the last run of `check` has passed.
    pub(crate) fn has_passed(&self, check: &Check) -> bool {
        self.last(check).is_some_and(|last| last.passed)
    }

    fn last(&self, check: &Check) -> Option<&Finished> {
        // The uncommitted changes of an earlier run may have been others.
        self.0.iter().rfind(|one| one.check == *check && (check.commit.is_some() || one.is_of_this_run))
    }

    /// Returns a row for each check, and the totals. A check that has not run shows the last result of its step.
    pub(crate) fn table(&self, checks: &[Check]) -> String {
        let describe = |Finished { check, passed, seconds, .. }: &Finished| {
            let (verdict, commit) = (if *passed { "passed" } else { "FAILED" }, check.commit.as_deref());
            format!("{verdict}  {seconds:>5} s  {:<12.12}  {}", commit.unwrap_or("uncommitted"), check.options)
        };
        let row = |check: &Check| {
            let result = match (self.last(check), self.0.iter().rfind(|one| one.check.step == check.step)) {
                (Some(last), _) => describe(last),
                (None, Some(other)) => format!("not run  (earlier: {})", describe(other).trim_end()),
                (None, None) => "not run".to_owned(),
            };
            format!("{:<23} {}\n", check.step, result.trim_end())
        };
        let count = |result| checks.iter().filter(|check| self.last(check).map(|last| last.passed) == result).count();
        let [passed, failed, not_run] = [Some(true), Some(false), None].map(count);
        format!("{}{passed} passed, {failed} failed, {not_run} not run", checks.iter().map(row).collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(step: &str, commit: Option<&str>, options: &str) -> Check {
        Check { step: step.into(), commit: commit.map(Into::into), options: options.into() }
    }

    fn record(root: &Path, check: &Check, passed: bool) -> Results {
        let mut results = Results::read(root).unwrap();
        results.record(root, check.clone(), passed, 7).unwrap();
        results
    }

    #[test]
    fn only_the_last_result_of_the_same_commit_and_options_counts() {
        let root = tempfile::tempdir().unwrap();
        let (root, short) = (root.path(), check("seeds", Some("a1"), "--seeds 5"));
        record(root, &short, true);
        let results = Results::read(root).unwrap();
        assert!(results.has_passed(&short));
        assert!(!results.has_passed(&check("seeds", Some("a1"), "--seeds 2000")));
        assert!(!results.has_passed(&check("seeds", Some("b2"), "--seeds 5")));
        assert!(!record(root, &short, false).has_passed(&short));
    }

    #[test]
    fn a_result_with_uncommitted_changes_counts_only_in_its_own_run() {
        let (root, changed) = (tempfile::tempdir().unwrap(), check("api", None, ""));
        assert!(record(root.path(), &changed, true).has_passed(&changed));
        assert!(!Results::read(root.path()).unwrap().has_passed(&changed));
    }

    #[test]
    fn the_table_has_every_step_and_a_torn_line_costs_only_its_own() {
        let root = tempfile::tempdir().unwrap();
        let (root, checks) = (root.path(), ["api", "fuzz", "deb", "image"].map(|step| check(step, Some("a1"), "")));
        record(root, &checks[0], true);
        fs::write(root.join(FILE), &fs::read(root.join(FILE)).unwrap()[..20]).unwrap();
        record(root, &checks[1], true);
        record(root, &checks[2], false);
        record(root, &check("image", Some("b2"), ""), true);
        let table = Results::read(root).unwrap().table(&checks);
        assert_eq!(
            table.split_whitespace().collect::<Vec<_>>().join(" "),
            "api not run fuzz passed 7 s a1 deb FAILED 7 s a1 image not run (earlier: passed 7 s b2) \
             1 passed, 1 failed, 2 not run"
        );
    }
}
