//! Runs every kind of simulation: with seeds that no earlier commit has used, or with its mutations.

use std::path::Path;
use std::process::Command;

use crate::programs::{Job, Programs, all_passed, processors};

/// The kinds of simulation: the simulator's option, and the number of seeds in the gate.
pub(crate) const KINDS: &[(&str, u64)] = &[
    ("", 100),
    ("--cluster", 30),
    ("--membership", 75),
    ("--exactly-once", 15),
    ("--security", 15),
    ("--share", 15),
    ("--tiered", 30),
    ("--keys", 30),
    ("--adoption", 30),
];

/// Runs the gate's seeds.
pub(crate) fn few(root: &Path) -> Result<(), String> {
    sweep(root, &Programs::build(root)?.binary("millrace-sim")?, None)
}

/// Runs `seeds` fresh seeds of each kind, or by default as many as the gate does.
pub(crate) fn sweep(root: &Path, simulator: &Path, seeds: Option<u64>) -> Result<(), String> {
    let from = first_seed(root)?;
    let run = |(kind, few): &(&str, u64)| {
        let options = format!("--from {from} --seeds {} --go-on", seeds.unwrap_or(*few));
        job(simulator, kind, &options).run().map(|totals| print!("{totals}"))
    };
    all_passed(KINDS.iter().map(run)).map(drop)
}

/// Breaks the rules of each kind in turn. Fails if the simulator misses one that it is expected to notice.
pub(crate) fn mutate(simulator: &Path) -> Result<(), String> {
    let run = |(kind, _): &(&str, u64)| {
        // The expectations are those for three brokers.
        let kind = kind.replace("--cluster", "--cluster 3");
        job(simulator, &kind, "--all-mutations --expected-only --seeds 400").run().map(|rows| print!("{rows}"))
    };
    all_passed(KINDS.iter().map(run)).map(drop)
}

/// Returns the job that runs one kind of simulation on all processors.
pub(crate) fn job(simulator: &Path, kind: &str, options: &str) -> Job {
    Job::new(simulator, &format!("{kind} {options} --threads {}", processors()))
}

/// Derives a seed from the hash of the commit's tree, so that a clone of the commit runs the same seeds.
fn first_seed(root: &Path) -> Result<u64, String> {
    let output = Command::new("git").current_dir(root).args(["rev-parse", "HEAD^{tree}"]).output();
    let hash = output.map_err(|error| format!("cannot start git: {error}"))?.stdout;
    seed_of(&String::from_utf8_lossy(&hash)).ok_or_else(|| "fresh seeds need a clone with a commit".to_owned())
}

fn seed_of(hash: &str) -> Option<u64> {
    u64::from_str_radix(hash.get(..10)?, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_hash_gives_a_seed() {
        assert_eq!(seed_of("00000001ffabcdef\n"), Some(511));
        assert_eq!((seed_of(""), seed_of("HEAD^{tree}\n")), (None, None));
    }
}
