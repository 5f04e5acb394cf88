//! Runs every kind of simulation: with seeds that no earlier commit has used, or with its mutations.

use std::path::Path;

use crate::git;
use crate::programs::{Job, Programs, all_passed, processors};

/// A kind of simulation.
#[derive(Debug)]
pub(crate) struct Kind {
    /// The simulator's option. A single broker needs none.
    pub(crate) option: &'static str,
    /// The number of seeds in the gate.
    in_gate: u64,
    /// The help of the same option of `cargo xtask sim`, if it has one.
    pub(crate) help: Option<&'static str>,
}

pub(crate) const KINDS: &[Kind] = &[
    Kind { option: "", in_gate: 50, help: None },
    Kind { option: "--cluster", in_gate: 20, help: None },
    Kind { option: "--membership", in_gate: 40, help: Some("Let brokers join and leave") },
    Kind { option: "--exactly-once", in_gate: 15, help: Some("Add compacted topics, transactions and KIP-848 groups") },
    Kind { option: "--security", in_gate: 15, help: Some("Add logins, ACLs and quotas") },
    Kind { option: "--share", in_gate: 15, help: Some("Add a share group") },
    Kind { option: "--queue", in_gate: 15, help: Some("Add a job queue") },
    Kind { option: "--tiered", in_gate: 30, help: Some("Add a store and tiered topics") },
    Kind { option: "--keys", in_gate: 30, help: Some("Use a key-value store and locks") },
    Kind { option: "--adoption", in_gate: 30, help: Some("Adopt a second cluster") },
    Kind { option: "--corruption", in_gate: 30, help: Some("Corrupt the segments and journals of all replicas") },
    Kind { option: "--restore", in_gate: 20, help: Some("Lose the whole cluster, and restore it from its store") },
    Kind { option: "--everything", in_gate: 4, help: Some("Draw all features of one cluster together") },
];

impl Kind {
    pub(crate) fn name(&self) -> &'static str {
        self.option.strip_prefix("--").unwrap_or("single")
    }

    /// Whether the kind has rules of its own. `--everything` only combines the others.
    pub(crate) fn has_mutations(&self) -> bool {
        self.option != "--everything"
    }

    /// Runs `seeds` fresh seeds.
    pub(crate) fn sweep(&self, root: &Path, simulator: &Path, seeds: u64) -> Result<(), String> {
        let options = format!("--from {} --seeds {seeds} --go-on", first_seed(root)?);
        job(simulator, self.option, &options).run().map(|totals| print!("{totals}"))
    }

    /// Breaks the rules in turn. Fails if the simulator misses one that it is expected to notice.
    pub(crate) fn mutate(&self, simulator: &Path) -> Result<(), String> {
        // The expectations are those for three brokers.
        let kind = self.option.replace("--cluster", "--cluster 3");
        job(simulator, &kind, "--all-mutations --expected-only --seeds 400").run().map(|rows| print!("{rows}"))
    }
}

/// Runs the gate's seeds.
pub(crate) fn few(root: &Path) -> Result<(), String> {
    let simulator = Programs::build(root)?.binary("millrace-sim")?;
    all_passed(KINDS.iter().map(|kind| kind.sweep(root, &simulator, kind.in_gate))).map(drop)
}

/// Returns the job that runs one kind of simulation on all processors.
pub(crate) fn job(simulator: &Path, kind: &str, options: &str) -> Job {
    Job::new(simulator, &format!("{kind} {options} --threads {}", processors()))
}

/// Derives a seed from the hash of the commit's tree, so that a clone of the commit runs the same seeds.
fn first_seed(root: &Path) -> Result<u64, String> {
    let hash = git::output(root, &["rev-parse", "HEAD^{tree}"])?;
    seed_of(&hash).ok_or_else(|| "fresh seeds need a clone with a commit".to_owned())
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
