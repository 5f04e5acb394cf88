//! Checks that the pin of a failure exists and passes.
//!
//! For each form of a pin, `release-check` verifies this:
//!
//! - `seed keys 55`: seed 55 of the kind `keys` is the one that failed, a file in `testing/sim/seeds/` has this
//!   line, and the seed passes.
//! - `test raft tests::pace::NAME`: the crate has this test, and it passes without a skip. If the failure came
//!   from a seed, that seed must pass too.
//! - `check deb`: `deb` is the part that failed, and it has passed in the same run. Use this form if the part
//!   itself serves as the regression test, or if the bug was in the part's script.

use std::path::Path;

use clap::ValueEnum;

use super::parts::Part;
use crate::crates::Crates;
use crate::failures::Failure;
use crate::programs::{Job, Programs, SIMULATOR};
use crate::{files, git, seeds};

const STORED_SEEDS: &str = "testing/sim/seeds";

/// Returns the part that has failed, if it is its own pin.
pub(super) fn part(failure: &Failure) -> Option<Part> {
    let is_own_pin = failure.pin.split_whitespace().eq(["check", &failure.step]);
    is_own_pin.then(|| Part::from_str(&failure.step, false).ok()).flatten()
}

/// Fails with the reason why `failure` is still open.
pub(super) fn check(root: &Path, passed: &[Part], failure: &Failure) -> Result<(), String> {
    let words: Vec<&str> = failure.pin.split_whitespace().collect();
    if words.is_empty() {
        return Err("it has no pin".to_owned());
    }
    // The hash also covers a failure of uncommitted code, and a commit that a rebase has removed.
    let compare = ["diff", "--quiet", "--end-of-options", &failure.commit, "HEAD", "--"];
    if git::output(root, &[&compare, git::CODE].concat()).is_ok() || failure.code == git::code_hash(root)? {
        return Err("no change of the code is committed since the failure".to_owned());
    }
    match words[..] {
        ["seed", ref line @ ..] => seed(root, line, failure),
        ["test", package, name] => {
            test(root, package, name, failure)?;
            // The test may cover only a part of the fault.
            seeds::repeated(&failure.repeat).map_or(Ok(()), |arguments| simulate(root, arguments))
        }
        ["check", _] if part(failure).is_some_and(|part| passed.contains(&part)) => Ok(()),
        ["check", part] => Err(format!("`{part}` is not the failed part, or has not passed since the fix")),
        _ => Err("a pin is `seed LINE`, `test CRATE NAME` or `check PART`".to_owned()),
    }
}

fn seed(root: &Path, line: &[&str], failure: &Failure) -> Result<(), String> {
    let arguments = arguments(line).filter(|arguments| seeds::repeat(arguments) == failure.repeat);
    let arguments = arguments.ok_or("the pin is not the seed that has failed")?;
    let is_meant =
        |stored: &str| stored.split('#').next().unwrap_or_default().split_whitespace().eq(line.iter().copied());
    for file in git::output(root, &["ls-files", "--", STORED_SEEDS])?.lines() {
        if files::read(&root.join(file))?.lines().any(is_meant) {
            return simulate(root, &arguments);
        }
    }
    Err(format!("the seed is not stored in {STORED_SEEDS}"))
}

fn simulate(root: &Path, arguments: &str) -> Result<(), String> {
    let job = Job::new(&Programs::optimized(root, SIMULATOR)?.binary("millrace-sim")?, arguments);
    job.run().map(drop).map_err(|_| "the seed still fails".to_owned())
}

/// Returns the simulator's arguments for a line of stored seeds.
fn arguments(line: &[&str]) -> Option<String> {
    match line {
        [seed] => Some(format!("--seed {seed}")),
        ["0", seed] => Some(format!("--cluster --seed {seed}")),
        [brokers, seed] if brokers.parse::<u8>().is_ok() => Some(format!("--cluster {brokers} --seed {seed}")),
        [kind, seed] => Some(format!("--{kind} --seed {seed}")),
        _ => None,
    }
}

fn test(root: &Path, package: &str, name: &str, failure: &Failure) -> Result<(), String> {
    if failure.repeat.contains("_SEED") && failure.repeat.ends_with(&format!(" {name}")) {
        return Err("the search that has failed draws other inputs each time, so it pins nothing".to_owned());
    }
    let crates = Crates::read(root)?;
    let tested = [crates.named(package)?].into();
    let arguments = ["--include-ignored", "--exact", name];
    for program in Programs::of(root, &tested, &[])?.tests_of(&tested) {
        if !program.list(&arguments)?.is_empty() {
            let mut job = program.job(&arguments);
            job.command.env("MILLRACE_SKIP", "never");
            return job.run().map(drop).map_err(|_| format!("the test `{name}` fails"));
        }
    }
    Err(format!("{package} has no test `{name}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Otherwise only the end of a whole release check would show that a test has been renamed.
    #[test]
    fn each_pinned_test_exists() {
        let root = crate::root();
        let sources = crate::tree::rust_sources(&root);
        let list = files::read(&root.join(git::FAILURES)).unwrap();
        for pin in list.lines().filter_map(|line| line.strip_prefix("pin = \"test ")?.strip_suffix('"')) {
            let function = pin.rsplit([' ', ':']).next().unwrap();
            assert!(sources.contains(&format!("fn {function}(")), "{pin}");
        }
    }

    #[test]
    fn a_stored_line_gives_the_arguments_of_its_run() {
        let of = |line: &str| arguments(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(of("7").unwrap(), "--seed 7");
        assert_eq!(of("0 7").unwrap(), "--cluster --seed 7");
        assert_eq!(of("3 7").unwrap(), "--cluster 3 --seed 7");
        assert_eq!(of("exactly-once 7").unwrap(), "--exactly-once --seed 7");
        assert_eq!(of("keys 7 8"), None);
    }
}
