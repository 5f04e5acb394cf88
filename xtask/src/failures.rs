//! The list of open failures. An entry is also in the history and in a local file, so deleting it does not close it.
//!
//! `release-check` reads the file's history in Git and the copy in `.git/xtask/`, and writes open entries back into the
//! file. The pin of a deleted entry is still verified.

use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::files::{append, read};
use crate::git::{self, FAILURES};

/// The name of the local copy.
const LOCAL: &str = "failures.toml";
const HEADER: &str = "[[failure]]";

/// An entry of the list. `commit` and `repeat` identify it.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Failure {
    pub(crate) step: String,
    pub(crate) commit: String,
    /// The hash of the code that has failed, which outlasts a rebase of `commit`.
    #[serde(default)]
    pub(crate) code: String,
    pub(crate) what: String,
    /// The command that repeats the failure on `commit`.
    pub(crate) repeat: String,
    /// The test or the stored seed that pins the fix. Empty until there is one.
    pub(crate) pin: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct List {
    #[serde(default)]
    failure: Vec<Failure>,
}

/// A fault, and the command that repeats it.
#[derive(Debug)]
pub(crate) struct Finding {
    what: String,
    repeat: String,
}

/// The findings of a program that has failed.
#[derive(Debug)]
pub(crate) struct Failed {
    /// The seeds or other inputs that the program has named.
    pub(crate) inputs: Vec<Finding>,
    /// The whole run, unless `inputs` explain its failure.
    pub(crate) whole: Option<Finding>,
}

impl Finding {
    pub(crate) fn new(what: &str, repeat: String) -> Self {
        Self { what: what.chars().take(200).collect(), repeat }
    }

    pub(crate) fn of(self, step: &str, commit: &str) -> Failure {
        let Self { what, repeat } = self;
        let [code, pin] = Default::default();
        Failure { step: step.to_owned(), commit: commit.to_owned(), code, what, repeat, pin }
    }
}

impl Failed {
    /// Returns the entries for the list. A program that `was_killed` has failed only for the inputs that it has named.
    pub(crate) fn failures(self, step: &str, commit: &str, was_killed: bool) -> Vec<Failure> {
        let findings = self.inputs.into_iter().chain(self.whole.filter(|_| !was_killed));
        findings.map(|finding| finding.of(step, commit)).collect()
    }
}

impl Failure {
    /// Writes a new failure to the local copy and to the list, and to one of them if the other cannot be written.
    pub(crate) fn record(&self, root: &Path) -> Result<(), String> {
        let failure = Self { code: git::code_hash(root).unwrap_or_default(), ..self.clone() };
        // CI discards its checkout, so its log needs the whole entry.
        println!("{FAILURES} has a new failure. Commit this entry:\n{}", failure.entry()?);
        let local = git::local_file(root, LOCAL).and_then(|file| failure.append_to(&file));
        failure.list(root).and(local)
    }

    fn entry(&self) -> Result<String, String> {
        Ok(format!("{HEADER}\n{}", toml::to_string(self).map_err(|error| error.to_string())?))
    }

    /// Writes the failure to the list, unless it is there.
    pub(crate) fn list(&self, root: &Path) -> Result<(), String> {
        self.append_to(&root.join(FAILURES))
    }

    fn append_to(&self, file: &Path) -> Result<(), String> {
        if readable(&read(file)?).any(|other| other.is(self)) {
            return Ok(());
        }
        append(file, &self.entry()?)
    }

    fn is(&self, other: &Self) -> bool {
        self.commit == other.commit && self.repeat == other.repeat
    }
}

/// Returns every failure that this clone knows of, with the last pin that the list has given it.
pub(crate) fn known(root: &Path) -> Result<Vec<Failure>, String> {
    if git::output(root, &["rev-parse", "--is-shallow-repository"])? == "true" {
        return Err("a shallow clone does not know all failures: `git fetch --unshallow`".to_owned());
    }
    let mut versions: Vec<Failure> = readable(&read(&git::local_file(root, LOCAL)?)?).collect();
    // Without `--full-history`, a merge that drops an entry would hide the commit that has added it.
    let log = ["log", "--full-history", "--topo-order", "--reverse", "--format=%H", "--", FAILURES];
    for commit in git::output(root, &log)?.lines() {
        if !git::output(root, &["ls-tree", commit, "--", FAILURES])?.is_empty() {
            versions.extend(readable(&git::output(root, &["show", &format!("{commit}:{FAILURES}")])?));
        }
    }
    let list: List = toml::from_str(&read(&root.join(FAILURES))?).map_err(|error| format!("{FAILURES}: {error}"))?;
    let mut known: Vec<Failure> = Vec::new();
    for version in versions.into_iter().chain(list.failure) {
        match known.iter_mut().find(|failure| failure.is(&version)) {
            Some(failure) => failure.pin = version.pin,
            None => known.push(version),
        }
    }
    Ok(known)
}

/// Reads each entry on its own, since nobody can mend a typing error in an earlier version of the list.
fn readable(text: &str) -> impl Iterator<Item = Failure> {
    let lines: Vec<&str> = text.lines().collect();
    let entries = lines.split(|line| line.trim_start().starts_with("[["));
    entries.filter_map(|entry| toml::from_str(&entry.join("\n")).ok()).collect::<Vec<_>>().into_iter()
}
