//! Runs every kind of simulation: with seeds that no earlier commit has used, or with its mutations.

use std::path::Path;

use crate::failures::{Failed, Finding};
use crate::git;
use crate::programs::{Job, Programs, SIMULATOR, all_passed, processors};

const RUN: &str = "cargo run --profile sim -p millrace-sim --";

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
    Kind { option: "--streams", in_gate: 15, help: Some("Add a streams group") },
    Kind { option: "--security", in_gate: 15, help: Some("Add logins, ACLs and quotas") },
    Kind { option: "--share", in_gate: 15, help: Some("Add a share group") },
    Kind { option: "--queue", in_gate: 15, help: Some("Add a job queue") },
    Kind { option: "--jobs", in_gate: 15, help: Some("Run slow jobs while an operator changes their queue") },
    Kind { option: "--tiered", in_gate: 30, help: Some("Add a store and tiered topics") },
    Kind { option: "--keys", in_gate: 30, help: Some("Use a key-value store and locks") },
    Kind { option: "--adoption", in_gate: 30, help: Some("Adopt a second cluster") },
    Kind { option: "--corruption", in_gate: 30, help: Some("Corrupt the segments and journals of all replicas") },
    Kind { option: "--journals", in_gate: 20, help: Some("Damage write-ahead logs and metadata journals") },
    Kind { option: "--restore", in_gate: 20, help: Some("Lose the whole cluster, and restore it from its store") },
    Kind { option: "--carry", in_gate: 8, help: Some("Restore or promote a job queue") },
    Kind { option: "--degraded", in_gate: 4, help: Some("Give one broker or one link a lasting fault") },
    Kind { option: "--noise", in_gate: 4, help: Some("Let brokers stall and sleep, and cut links briefly") },
    Kind { option: "--services", in_gate: 15, help: Some("Use the registry, the health and other services") },
    Kind { option: "--everything", in_gate: 4, help: Some("Draw all features of one cluster together") },
];

impl Kind {
    pub(crate) fn name(&self) -> &'static str {
        self.option.strip_prefix("--").unwrap_or("single")
    }

    /// Whether the kind has rules that only [`Self::mutate`] lets the simulator notice.
    pub(crate) fn needs_mutating(&self) -> bool {
        let only_combine_others = ["--carry", "--everything"];
        // `cargo xtask mutations` runs the same search, in the simulator's test `broken_rules_of_restores_...`.
        let are_tested = ["--restore", "--adoption", "--journals", "--services"];
        !only_combine_others.contains(&self.option) && !are_tested.contains(&self.option)
    }

    /// Runs `seeds` seeds from `first` on, and stops at a violation.
    pub(crate) fn sweep(&self, simulator: &Path, first: u64, seeds: u64) -> Result<(), Failed> {
        simulate(simulator, self.option, &format!("--from {first} --seeds {seeds}"))
    }

    /// Breaks the rules in turn. Fails if the simulator misses one that it is expected to notice.
    pub(crate) fn mutate(&self, simulator: &Path) -> Result<(), Failed> {
        // The expectations are those for three brokers.
        let kind = self.option.replace("--cluster", "--cluster 3");
        simulate(simulator, &kind, "--all-mutations --expected-only --seeds 400")
    }
}

fn simulate(simulator: &Path, kind: &str, options: &str) -> Result<(), Failed> {
    let printed = job(simulator, kind, options).run_for_output().map_err(|output| findings(kind, options, &output))?;
    print!("{printed}");
    Ok(())
}

/// Reads the output of a simulator that has failed.
pub(crate) fn findings(kind: &str, options: &str, output: &str) -> Failed {
    let violation = |line: &str| {
        let (seed, _) =
            line.trim_start_matches("without a mutation, ").strip_prefix("seed ")?.split_once(" violates ")?;
        Some(Finding::new(line, repeat(format!("{kind} --seed {seed}").trim_start())))
    };
    let inputs: Vec<Finding> = output.lines().filter_map(violation).collect();
    let survivor = output.lines().find(|line| line.contains(" SURVIVES "));
    let what = survivor.or_else(|| inputs.is_empty().then(|| output.lines().last().unwrap_or("it has not ended")));
    let whole = format!("cargo run --profile sim -p millrace-sim --features mutations -- {kind} {options}");
    Failed { inputs, whole: what.map(|what| Finding::new(what, whole)) }
}

/// Returns the command that traces the seed in `arguments`.
pub(crate) fn repeat(arguments: &str) -> String {
    format!("{RUN} {arguments} --trace")
}

/// Returns the arguments of a command that [`repeat`] has made.
pub(crate) fn repeated(command: &str) -> Option<&str> {
    command.strip_prefix(RUN)?.strip_suffix("--trace").map(str::trim)
}

/// Runs the tests of the simulator that would take too long without optimization.
pub(crate) fn sweeps(root: &Path) -> Result<(), String> {
    let programs = Programs::optimized(root, SIMULATOR)?;
    let mut job = programs.test("testing/sim", "seeds")?.selected(&["sweeps::"])?;
    job.command.arg("--ignored");
    job.run().map(drop)
}

/// Runs the gate's seeds, or `count` of each kind. The next commit has others, so a failure goes to the list of open
/// failures.
pub(crate) fn few(root: &Path, count: Option<u64>) -> Result<(), String> {
    let simulator = Programs::optimized(root, SIMULATOR)?.binary("millrace-sim")?;
    let commit = git::head(root)?;
    let first = first_seed(root)?;
    let sweep = |kind: &Kind| {
        let Err(failed) = kind.sweep(&simulator, first, count.unwrap_or(kind.in_gate)) else { return Ok(()) };
        let step = format!("seeds {}", kind.name());
        all_passed(failed.failures(&step, &commit, false).iter().map(|failure| failure.record(root)))?;
        Err(step)
    };
    all_passed(KINDS.iter().map(sweep)).map(drop)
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
    fn each_fault_in_the_output_gets_its_command() {
        let repeats = |kind, output, was_killed| -> Vec<String> {
            let failures = findings(kind, "--seeds 9", output).failures("", "", was_killed);
            failures.iter().map(|failure| failure.repeat.split_once(" -- ").unwrap().1.to_owned()).collect()
        };
        assert_eq!(
            repeats("", "seed 3 has a forgotten producer\nseed 7 violates order: x\n", true),
            ["--seed 7 --trace"]
        );
        assert_eq!(repeats("--keys", "the sweep has no grant\n", false), ["--keys --seeds 9"]);
        assert_eq!(repeats("--keys", "", true), [""; 0]);
        let mutated = "A  seed 1: order\nB  SURVIVES 9 seeds\nwithout a mutation, seed 2 violates order\n";
        assert_eq!(repeats("--cluster 3", mutated, false), ["--cluster 3 --seed 2 --trace", "--cluster 3 --seeds 9"]);
    }

    #[test]
    fn only_a_hash_gives_a_seed() {
        assert_eq!(seed_of("00000001ffabcdef\n"), Some(511));
        assert_eq!((seed_of(""), seed_of("HEAD^{tree}\n")), (None, None));
    }
}
