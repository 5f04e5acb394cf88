//! Runs every kind of simulation with seeds that no earlier commit has used.

use std::path::Path;
use std::process::Command;

use crate::programs::{Job, Programs, all_passed, processors};

/// The kinds of simulation: the simulator's option, and the number of seeds in the gate.
const KINDS: &[(&str, u64)] =
    &[("", 100), ("--cluster", 30), ("--membership", 75), ("--exactly-once", 15), ("--security", 15), ("--share", 15)];

/// Runs the gate's seeds.
pub(crate) fn few(root: &Path) -> Result<(), String> {
    sweep(root, &Programs::build(root)?.binary("millrace-sim")?, None)
}

/// Runs `seeds` fresh seeds of each kind, or by default as many as the gate does.
pub(crate) fn sweep(root: &Path, simulator: &Path, seeds: Option<u64>) -> Result<(), String> {
    let (from, threads) = (first_seed(root)?, processors());
    let run = |(kind, few): &(&str, u64)| {
        let line = format!("{kind} --from {from} --seeds {} --threads {threads} --go-on", seeds.unwrap_or(*few));
        Job::new(simulator, &line).run().map(|totals| print!("{totals}"))
    };
    all_passed(KINDS.iter().map(run)).map(drop)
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
