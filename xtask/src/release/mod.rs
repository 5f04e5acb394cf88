//! `cargo xtask release-check`: runs the parts of the check, and says whether the commit can be released.

mod parts;
mod pins;
mod searches;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};

use self::parts::Part;
use crate::ci::{step, together};
use crate::failures::{self, Failed, Failure};
use crate::git::{self, FAILURES};
use crate::licences::{self, Advisories};
use crate::{limit, package};

/// The options of `release-check`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Run only these parts, and give no verdict on the release.
    #[arg(value_enum)]
    parts: Vec<Part>,
    /// Also run the long parts, soak for 55 minutes, and search ten times as long.
    #[arg(long)]
    long: bool,
    /// The binary, which must be of this commit [default: a new one, as `cargo xtask package` builds it].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// How a part has ended. Only the first is a success.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    /// The machine lacks a tool or a right, or the user has pressed Ctrl-C.
    NotRun,
}

/// A part, how it has ended, and its time.
type Row = (Part, (Outcome, Duration));

/// One run of the check.
struct Run<'a> {
    root: &'a Path,
    commit: String,
    binary: Option<PathBuf>,
    is_long: bool,
    /// Set by Ctrl-C, which also ends the running programs.
    is_interrupted: Arc<AtomicBool>,
}

/// Runs the selected parts, also after one has failed. Fails unless all have passed, and no failure is open.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let is_whole = options.parts.is_empty();
    if is_whole && !git::is_clean(root, &["."])? {
        return Err("the release is blocked: the checkout has uncommitted changes".to_owned());
    }
    let parts = if is_whole { needed(&failures::known(root)?, options.long) } else { options.parts.clone() };
    let commit = git::head(root)?;
    let needs_binary = parts.iter().any(|part| part.uses_binary());
    let binary = needs_binary.then(|| package::program(root, options.binary.as_deref())).transpose()?;
    if is_whole {
        binary.iter().try_for_each(|binary| is_of(binary, &commit))?;
    }
    let run = Run { root, commit, binary, is_long: options.long, is_interrupted: limit::catch_interrupt()? };
    let start = Instant::now();
    let rows = run.all(parts);
    report(&rows, start.elapsed());
    let passed: Vec<Part> = rows.iter().filter(|(_, (it, _))| *it == Outcome::Passed).map(|(part, _)| *part).collect();
    let lacking = rows.len() - passed.len();
    let obstacles = Vec::from_iter((lacking > 0).then(|| format!("{lacking} of {} parts have not passed", rows.len())));
    if is_whole {
        return run.verdict(&passed, obstacles);
    }
    obstacles.into_iter().next().map_or(Ok(()), Err)
}

/// Returns the parts that a release needs. A long one is among them while it pins a failure.
fn needed(failures: &[Failure], is_long: bool) -> Vec<Part> {
    let pins = |part: Part| failures.iter().any(|failure| pins::part(failure) == Some(part));
    Part::value_variants().iter().copied().filter(|part| is_long || !part.is_long() || pins(*part)).collect()
}

/// Fails unless `binary` was built from `commit`, without changes.
fn is_of(binary: &Path, commit: &str) -> Result<(), String> {
    let output = Command::new(binary).arg("--version").output();
    let output = output.map_err(|error| format!("cannot start {}: {error}", binary.display()))?;
    match String::from_utf8_lossy(&output.stdout).trim() {
        version if version.ends_with(&format!(" (commit {commit})")) => Ok(()),
        version => Err(format!("{} is `{version}`, but the commit under check is {commit}", binary.display())),
    }
}

fn report(rows: &[Row], total: Duration) {
    println!();
    for (part, (outcome, time)) in rows {
        let state = match outcome {
            Outcome::Passed => "passed",
            Outcome::Failed => "FAILED",
            Outcome::NotRun => "not run",
        };
        println!("{state:<8} {:<13} {:>5} s", part.name(), time.as_secs());
    }
    println!("all parts: {} min", total.as_secs() / 60);
}

impl Run<'_> {
    fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::SeqCst)
    }

    /// Most parts wait for real processes. So those that only compute run beside them, in the time that is left.
    fn all(&self, parts: Vec<Part>) -> Vec<Row> {
        let in_turn = |parts: Vec<Part>| -> Vec<Row> { parts.into_iter().map(|it| (it, self.timed(it))).collect() };
        let (computing, waiting) = parts.into_iter().partition(|part| part.only_computes());
        let in_background = || {
            // On Linux, this holds for the thread and the programs that it starts. Elsewhere, it would for all parts.
            if cfg!(target_os = "linux") {
                let _only_ruder = rustix::process::nice(19);
            }
            in_turn(computing)
        };
        let (mut rows, others) = together(in_background, || in_turn(waiting));
        rows.extend(others);
        rows.sort_by_key(|(part, _)| *part);
        rows
    }

    fn timed(&self, part: Part) -> (Outcome, Duration) {
        let start = Instant::now();
        let mut outcome = Outcome::NotRun;
        if self.is_interrupted() {
            return (outcome, Duration::ZERO);
        }
        let ran = step(&part.name(), || {
            let checked = part.run(self)?;
            outcome = match (&checked, self.is_interrupted()) {
                (_, true) => Outcome::NotRun,
                (Ok(()), false) => Outcome::Passed,
                (Err(_), false) => Outcome::Failed,
            };
            checked
        });
        ran.unwrap_or_else(|why| eprintln!("{why}"));
        (outcome, start.elapsed())
    }

    /// Adds the findings of `step` to the open failures, since a second run could pass by luck. Returns them in words.
    fn record(&self, step: &str, failed: Failed) -> String {
        let words = |failure: Failure| match failure.record(self.root) {
            Ok(()) => failure.what,
            Err(why) => format!("{}; {why}", failure.what),
        };
        let failures = failed.failures(step, &self.commit, self.is_interrupted());
        format!("{step}: {}", failures.into_iter().map(words).collect::<Vec<_>>().join("; "))
    }

    /// Checks the pins, the checkout and the advisories. `obstacles` are those that the parts have shown.
    fn verdict(&self, passed: &[Part], mut obstacles: Vec<String>) -> Result<(), String> {
        let root = self.root;
        if git::head(root)? != self.commit || !git::is_clean(root, &["."])? {
            obstacles.push("the checkout has changed during the check".to_owned());
        }
        let mut open = 0;
        for failure in failures::known(root)? {
            if let Err(why) = pins::check(root, passed, &failure) {
                println!("open failure: {}: {why}\n  {}\n  {}", failure.step, failure.what, failure.repeat);
                failure.list(root)?;
                open += 1;
            }
        }
        if open > 0 {
            obstacles.push(format!("{FAILURES} has open failures: {open}"));
        }
        let advisories = licences::advisories(root).inspect_err(|why| obstacles.push(why.clone()));
        if advisories == Ok(Advisories::NotRun) && licences::has_open_advisory(root)? {
            obstacles.push("the last check of advisories that could run has failed".to_owned());
        }
        if !obstacles.is_empty() {
            return Err(format!("the release is blocked\n  {}", obstacles.join("\n  ")));
        }
        let but = if advisories == Ok(Advisories::Passed) { "" } else { ", but the check of advisories was not run" };
        println!("this commit can be released{but}");
        Ok(())
    }
}
