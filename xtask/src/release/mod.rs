//! The stages before a release, and the verdict on their results.

mod pins;
pub(crate) mod search;
mod searches;
pub(crate) mod stages;

use std::path::{Path, PathBuf};

use clap::Args;

use crate::git::{self, FAILURES};
use crate::licences::{self, Advisories};
use crate::results::{Outcome, Results};
use crate::{ci, failures, package};
use stages::{Acceptance, Candidate, Checkout};

/// The options of `release-check`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The binary that is to be released [default: target/package/millrace].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Prints the state of each step. Fails unless the release has all that it needs.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let results = Results::read(root)?;
    let built = Some(root.join(package::FOLDER).join("millrace")).filter(|binary| binary.exists());
    let binary = options.binary.as_deref().map(|binary| package::program(root, Some(binary))).transpose()?.or(built);
    let checkout = Checkout { root, binary };
    let mut missing = Vec::new();
    if !git::is_clean(root, &["."])? {
        missing.push("the checkout has uncommitted changes".to_owned());
    }
    if !report(ci::GATE, results.last(ci::GATE, Some(&git::head(root)?))) {
        missing.push("the gate has not passed on this commit: cargo xtask ci".to_owned());
    }
    let all = searches::all(root)?;
    let lacking = all.iter().filter(|search| !search.report(&results)).count();
    searches::report_time(&all, &results);
    if lacking > 0 {
        missing.push(format!("{lacking} searches have not run enough: cargo xtask search"));
    }
    for (stage, parts) in [stages::parts::<Candidate>(), stages::parts::<Acceptance>()] {
        let lacking = checkout.report(&parts, &results)?;
        if lacking > 0 {
            missing.push(format!("{lacking} parts have not passed: cargo xtask {stage}"));
        }
    }
    let mut open = 0;
    for failure in failures::known(root)? {
        if let Err(why) = pins::check(&checkout, &results, &failure) {
            println!("open failure: {}: {why}\n  {}\n  {}", failure.step, failure.what, failure.repeat);
            failure.list(root)?;
            open += 1;
        }
    }
    if open > 0 {
        missing.push(format!("{FAILURES} has open failures: {open}"));
    }
    let advisories = licences::advisories(root).inspect_err(|why| missing.push(why.clone()));
    if advisories == Ok(Advisories::NotRun) && licences::has_open_advisory(root)? {
        missing.push("the last check of advisories that could run has failed".to_owned());
    }
    if !missing.is_empty() {
        return Err(format!("the release is blocked\n  {}", missing.join("\n  ")));
    }
    let but = if advisories == Ok(Advisories::Passed) { "" } else { ", but the check of advisories was not run" };
    println!("this commit can be released{but}");
    Ok(())
}

/// Prints the row of a step, and returns whether it has passed.
fn report(step: &str, outcome: Option<Outcome>) -> bool {
    let state = match outcome {
        Some(Outcome::Passed) => "passed",
        Some(Outcome::Failed) => "FAILED",
        Some(Outcome::Interrupted) | None => "not run",
    };
    println!("{state:<8} {step}");
    outcome == Some(Outcome::Passed)
}
