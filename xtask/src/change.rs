//! `cargo xtask test`: lints a change, and runs the tests that it can affect.

use std::collections::BTreeSet;
use std::path::Path;

use clap::Args;

use crate::ci::{self, step};
use crate::crates::{Crate, Crates, names};
use crate::git;
use crate::programs::{Job, Programs, all_passed, run_all};

/// The tests of real processes that follow every change of the broker: one broker, kills, a cluster and HTTP.
const PROCESSES: &[&str] = &["serve::", "kill_while_producing::", "witness::", "admin_http::"];

/// The options of `test`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The crates to test, by name or folder [default: those with changes].
    crates: Vec<String>,
    /// Test the changes since this commit [default: the uncommitted ones, or else the last commit].
    #[arg(long, value_name = "COMMIT", conflicts_with = "crates")]
    since: Option<String>,
    /// Also run all tests of the crates that use these.
    #[arg(long)]
    dependents: bool,
    /// Run only the tests whose name contains this text, and no other check.
    #[arg(long, value_name = "TEXT")]
    only: Option<String>,
}

/// Checks the change, and ends with the crates whose tests it has left out.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let crates = Crates::read(root)?;
    let files = options.files(root)?;
    let mut changed = options.crates.iter().map(|word| crates.named(word)).collect::<Result<BTreeSet<_>, _>>()?;
    changed.extend(files.iter().flat_map(|file| crates.of_file(file)));
    let affected = crates.affected_by(&changed);
    let tested = if options.dependents { &affected } else { &changed };
    println!("crates to test: {}", if tested.is_empty() { "none".to_owned() } else { names(tested.iter().copied()) });
    if let Some(text) = &options.only {
        return only(root, tested, text);
    }
    ci::form(root)?;
    if files.iter().any(|file| [".py", ".js", ".sh", ".ci/run"].iter().any(|end| file.ends_with(end))) {
        step("linters", || ci::lint(root))?;
    }
    let jobs = step("build", || jobs(root, &crates, tested, &affected))?;
    // Clippy follows the chain of the crates, and many tests wait, so neither fills the processors alone.
    let (tests, clippy) = ci::together(|| step("tests", || run_all(jobs).map(drop)), || ci::clippy(root));
    all_passed([tests, clippy].into_iter())?;
    if *tested != affected {
        println!("not run: the other tests of {}; --dependents runs them", names(affected.difference(tested).copied()));
    }
    Ok(())
}

impl Options {
    /// Returns the changed files, or none if crates are named.
    fn files(&self, root: &Path) -> Result<Vec<String>, String> {
        if !self.crates.is_empty() {
            return Ok(Vec::new());
        }
        let files = git::changed(root, self.since.as_deref().unwrap_or("HEAD"))?;
        if files.is_empty() && self.since.is_none() { git::changed(root, "HEAD^") } else { Ok(files) }
    }
}

fn jobs(
    root: &Path,
    crates: &Crates,
    tested: &BTreeSet<&Crate>,
    affected: &BTreeSet<&Crate>,
) -> Result<Vec<Job>, String> {
    let broker = crates.named("broker")?;
    let sim = crates.named("sim")?;
    // Cargo builds the binary of a crate together with its test programs.
    let mut others = vec![(broker, "processes"), (sim, "seeds")];
    others.retain(|(one, _)| affected.contains(one));
    let programs = Programs::of(root, tested, &others)?;
    let mut jobs: Vec<Job> = programs.tests_of(tested).map(|program| program.job(&[])).collect();
    if affected.contains(broker) && !tested.contains(broker) {
        jobs.push(programs.test("broker", "processes")?.selected(PROCESSES)?);
    }
    if affected.contains(sim) && !tested.contains(sim) {
        jobs.push(programs.test("sim", "seeds")?.job(&[]));
    }
    Ok(jobs)
}

fn only(root: &Path, tested: &BTreeSet<&Crate>, text: &str) -> Result<(), String> {
    let mut jobs = Vec::new();
    for program in Programs::of(root, tested, &[])?.tests_of(tested) {
        if program.list(&[text])?.len() > program.list(&[text, "--ignored"])?.len() {
            jobs.push(program.job(&[text]));
        }
    }
    if jobs.is_empty() {
        return Err(format!("these crates have no test with `{text}` in its name, or it is ignored"));
    }
    run_all(jobs).map(drop)
}
