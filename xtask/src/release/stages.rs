//! The stages *candidate* and *acceptance*, whose parts run the packaged binary.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use clap::{Args, ValueEnum};

use crate::ci::step;
use crate::failures::Finding;
use crate::programs::{Job, Programs, SIMULATOR, all_passed};
use crate::results::{self, Outcome, Record, Results};
use crate::{api, cargo, git, package, script, seeds};

/// The exit code of a check that lacks a tool or a right. It has found no fault.
const CANNOT_RUN: i32 = 77;

/// The subjects of the candidate's parts, as Git's paths. Their own checks count too.
const SUBJECTS: &[(&str, &[&str])] = &[
    (
        // The owners of memory, descriptors, threads and files, and the upgrade.
        "soak",
        &[
            "Cargo.lock",
            "broker/server/src/actor",
            "broker/server/src/life",
            "broker/server/src/net",
            "broker/server/src/peer",
            "core/metadata/src/membership",
            "storage/src/disk",
            "storage/src/flusher",
            "testing/checks/faults.c",
            "testing/checks/linearizable",
        ],
    ),
    (
        "tiered",
        &[
            "Cargo.lock",
            "broker/server/src/remote",
            "broker/stores",
            "apps/backup/core",
            "core/tier",
            "broker/*tier*",
            "core/*tier*",
            "protocol/*tier*",
            "storage/*tier*",
        ],
    ),
    (
        "degraded",
        &[
            "broker/server/src/peer",
            "broker/services/src/verdict",
            "core/cluster/src/vitals",
            "core/raft/src/conditions.rs",
            "core/raft/src/role",
            "core/replica/src/log/disk_health.rs",
            "testing/checks/faults.c",
        ],
    ),
    ("volume", &["storage/src", "core/replica/src/log", "broker/server/src/life"]),
    (
        "applications",
        &[
            "core/coordinator",
            "apps/adoption",
            "core/node/src/api",
            "core/*transaction*",
            "broker/*adopt*",
            "docs/operating/from_kafka.md",
            "testing/checks/programs",
        ],
    ),
    (
        "install",
        &[
            "*Cargo.toml",
            "Cargo.lock",
            "rust-toolchain.toml",
            ".cargo",
            "broker/build.rs",
            "README.md",
            "docs/tutorial.md",
        ],
    ),
];
/// The files that every check with outside tools uses.
const RUNNER: &[&str] = &["testing/checks/run.sh", "testing/checks/environments.sh", "testing/checks/requirements.txt"];

/// The parts of a stage.
pub(crate) trait Stage: ValueEnum + Debug + Send + Sync + 'static {
    /// The command that runs the stage.
    const NAME: &str;
}

/// A long check, which is repeated only after a change of its subject.
#[derive(Debug, Clone, ValueEnum)]
pub(crate) enum Candidate {
    /// Run all features on three brokers for 55 minutes, through an upgrade, a return, faults and kills.
    Soak,
    /// Check tiered storage on real stores, through kills, pauses and outages.
    Tiered,
    /// Give brokers slow disks, bad links and wrong clocks, and look for false alarms under load.
    Degraded,
    /// Restart, kill, wipe and replay three brokers with 10 GB each, beside a real Apache Kafka.
    Volume,
    /// Run Flink, Debezium and Spring through kills, and move Flink from a real Apache Kafka.
    Applications,
    /// Run `cargo install` from a clone, and then the quickstart and the tutorial.
    Install,
}

/// A check of the final commit.
#[derive(Debug, Clone, ValueEnum)]
pub(crate) enum Acceptance {
    /// Build the documentation of the crates, and compare the client's interface with that of each release.
    Api,
    /// Check histories of real processes, also with transactions, compaction and membership together.
    Histories,
    /// Validate the OpenAPI document, and call every operation with generated clients.
    Openapi,
    /// Use the schema registry with Confluent's serializers for Python and JavaScript.
    Schemas,
    /// Run a job queue with three clients through kills and an outage of their database.
    Queues,
    /// Do the daily jobs in the console, with Chromium.
    Console,
    /// Check metrics, alerts and dashboards with Prometheus.
    Monitoring,
    /// Check the samples and the points of the graphs across kills and restarts.
    Graphs,
    /// Check conditional appends with outside clients, and the memory of a million keys.
    Conditional,
    /// Adopt a real Apache Kafka with its applications, and recover from the loss of a cluster.
    Adoption,
    /// Run a Kafka Streams application with the protocol of streams groups, through kills.
    Streams,
    /// Run Apache Kafka's own integration tests.
    #[value(name = "kafka_suite")]
    KafkaSuite,
    /// Send the same requests to a real Apache Kafka, and compare the responses and `dev --strict`.
    Twin,
    /// Cut the power of real ext4 and XFS filesystems, and break the broker's beliefs about them.
    Power,
    /// Open the data directories of each release, also after a kill and after a power cut.
    Releases,
    /// Keep the memory budget with 5,000 connections.
    Memory,
    /// Check the Debian package, and install, upgrade and purge it.
    Deb,
    /// Build the image, and run it as Testcontainers and Compose do.
    Image,
    /// Start the image with Testcontainers on Docker, and the Debian package under systemd.
    Engine,
    /// Install, scale and upgrade the Helm chart against a real API server.
    Chart,
    /// Install the packages for Python, Node.js, Java and Go, and run the manual's examples.
    Wrappers,
    /// Run the binary on glibc 2.17, and under QEMU that of `package --arch`, if it was built.
    Portable,
}

impl Stage for Candidate {
    const NAME: &str = "candidate";
}

impl Stage for Acceptance {
    const NAME: &str = "acceptance";
}

/// The options of a stage.
#[derive(Debug, Args)]
pub(crate) struct Options<S: Stage> {
    /// The parts to run; by default all.
    #[arg(value_enum)]
    parts: Vec<S>,
    /// Also run the parts that have passed.
    #[arg(long)]
    again: bool,
    /// The binary, which must be of this commit [default: a new one, as `cargo xtask package` builds it].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
}

/// Returns the name of a stage, and those of its parts.
pub(super) fn parts<S: Stage>() -> (&'static str, Vec<String>) {
    (S::NAME, names(S::value_variants()))
}

fn names(parts: &[impl ValueEnum]) -> Vec<String> {
    parts.iter().filter_map(ValueEnum::to_possible_value).map(|value| value.get_name().to_owned()).collect()
}

/// Runs the selected parts unless they have passed, also after one has failed.
pub(crate) fn run<S: Stage>(root: &Path, options: &Options<S>) -> Result<(), String> {
    if !git::is_clean(root, &["."])? {
        return Err(format!("the {} checks a commit, and the checkout has uncommitted changes", S::NAME));
    }
    let selected = names(if options.parts.is_empty() { S::value_variants() } else { &options.parts });
    let commit = git::head(root)?;
    let needs_binary = options.binary.is_some() || selected.iter().any(|part| uses_binary(part));
    let binary = needs_binary.then(|| package::program(root, options.binary.as_deref())).transpose()?;
    binary.iter().try_for_each(|binary| is_of(binary, &commit))?;
    let checkout = Checkout { root, binary };
    // The binary belongs to the subjects as they are now. A commit during the run must not take over its results.
    let subjects = all_passed(selected.iter().map(|part| checkout.subject(part)))?;
    let mut results = Results::read(root)?;
    for (part, subject) in selected.iter().zip(subjects) {
        if !options.again && results.last(part, subject.as_deref()) == Some(Outcome::Passed) {
            continue;
        }
        let start = Instant::now();
        let mut failure = None;
        let ran = step(part, || checkout.run(part)?.inspect_err(|what| failure = Some(what.clone())));
        let has_passed = ran.inspect_err(|why| eprintln!("{why}")).is_ok();
        // A rerun cannot hide a failure of `api`, which depends on the sources alone.
        if let Some(what) = failure.as_ref().filter(|_| part != "api") {
            Finding::new(what, format!("cargo xtask {} {part} --again", S::NAME)).of(part, &commit).record(root)?;
        }
        if checkout.subject(part)? != subject {
            return Err(format!("the checkout or the binary has changed during {part}, so its result does not count"));
        }
        if has_passed || failure.is_some() {
            let outcome = if has_passed { Outcome::Passed } else { Outcome::Failed };
            results.record(Record { step: part.clone(), subject, outcome, amount: 1, time: start.elapsed() })?;
        }
    }
    match checkout.report(&selected, &results)? {
        0 => Ok(()),
        open => Err(format!("{open} of the {} selected parts have not passed", selected.len())),
    }
}

fn uses_binary(part: &str) -> bool {
    !matches!(part, "api" | "install")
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

/// The code and the binary under check.
pub(super) struct Checkout<'a> {
    pub(super) root: &'a Path,
    pub(super) binary: Option<PathBuf>,
}

impl Checkout<'_> {
    /// Prints a row for each of `parts`, and returns the number of those that have not passed.
    pub(super) fn report(&self, parts: &[String], results: &Results) -> Result<usize, String> {
        let rows = all_passed(parts.iter().map(|part| Ok(super::report(part, self.outcome(part, results)?))))?;
        Ok(rows.iter().filter(|has_passed| !**has_passed).count())
    }

    pub(super) fn outcome(&self, part: &str, results: &Results) -> Result<Option<Outcome>, String> {
        Ok(results.last(part, self.subject(part)?.as_deref()))
    }

    /// Names all that a result of `part` depends on. None if that is not committed, or not built.
    fn subject(&self, part: &str) -> Result<Option<String>, String> {
        if let Some((_, subject)) = SUBJECTS.iter().find(|(name, _)| *name == part) {
            let scripts = scripts(self.root, part)?;
            let scripts: Vec<&str> = scripts.iter().map(String::as_str).collect();
            return git::fingerprint(self.root, &[subject, RUNNER, &scripts].concat());
        }
        let commit = git::is_clean(self.root, git::CODE)?.then(|| git::head(self.root)).transpose()?;
        if !uses_binary(part) {
            return Ok(commit);
        }
        let hash = |binary: &PathBuf| git::output(self.root, &["hash-object", "--", &binary.to_string_lossy()]);
        Ok(commit.zip(self.binary.as_ref().map(hash).transpose()?).map(|(commit, hash)| format!("{commit} {hash}")))
    }

    /// Runs a part. The outer error means that it could not run, and the inner one that it has failed.
    fn run(&self, part: &str) -> Result<Result<(), String>, String> {
        let root = self.root;
        let mut arguments = vec![PathBuf::from(part)];
        arguments.extend(self.binary.clone().filter(|_| uses_binary(part)));
        match (part, &self.binary) {
            ("api", _) => {
                let doc = ["doc", "--workspace", "--no-deps", "--keep-going", "--locked"];
                let documented = cargo::run(root, &doc, &[("RUSTDOCFLAGS", "-D warnings")]);
                return Ok(all_passed([documented, api::run(root)].into_iter()).map(drop));
            }
            ("histories", Some(binary)) => return histories(root, binary),
            ("soak", _) => arguments.extend(["--bench".into(), Programs::build(root)?.binary("millrace-bench")?]),
            _ => {}
        }
        let arguments: Vec<_> = arguments.iter().map(|argument| argument.as_os_str()).collect();
        match script::status(root, RUNNER[0], &arguments)? {
            status if status.success() => Ok(Ok(())),
            status if status.code() == Some(CANNOT_RUN) => Err("it cannot run on this machine".to_owned()),
            status => Ok(Err(format!("the check has ended with {status}"))),
        }
    }
}

/// Returns the path of the Python module `first`, and of those that it imports from the repository.
fn scripts(root: &Path, first: &str) -> Result<BTreeSet<String>, String> {
    let mut found = BTreeSet::new();
    let mut waiting = vec![first.to_owned()];
    while let Some(module) = waiting.pop() {
        for path in ["testing/checks", "bench"].map(|folder| format!("{folder}/{module}.py")) {
            let text = results::read(&root.join(&path))?;
            if !text.is_empty() && found.insert(path) {
                let imports =
                    text.lines().filter_map(|line| line.strip_prefix("import ").or_else(|| line.strip_prefix("from ")));
                waiting.extend(imports.filter_map(|import| import.split(' ').next()).map(str::to_owned));
            }
        }
    }
    Ok(found)
}

/// Checks histories of `broker`. Then tests the model of keys and locks, and lets porcupine check the simulator's
/// histories with it.
fn histories(root: &Path, broker: &Path) -> Result<Result<(), String>, String> {
    Command::new("go").arg("version").output().map_err(|error| format!("cannot start go: {error}"))?;
    let programs = Programs::for_sweeps(root, &[SIMULATOR])?;
    let bench = programs.binary("millrace-bench")?;
    let run = |mut job: Job| {
        job.command.current_dir(root);
        job.run().map(|printed| print!("{printed}"))
    };
    let real = |line: &str| {
        let mut job = Job::new(&bench, line);
        job.command.arg("--millrace").arg(broker);
        run(job)
    };
    let sweep = seeds::job(&programs.binary("millrace-sim")?, "--keys", "--seeds 300 --histories target/histories");
    let go = |line: &str| Job::new(Path::new("go"), &format!("-C testing/checks/linearizable {line}"));
    let simulated = [go("test ."), sweep, go("run . ../../../target/histories/*.jsonl")].into_iter().try_for_each(run);
    let faults = "history run --seconds 60 --faults kill,term,stop,partition,one-way,delay,loss,rot,truncate,zero";
    let keys = "history run --keys --seconds 60 --faults kill,term,stop,partition,one-way";
    Ok(all_passed([faults, keys, "membership --story churn"].into_iter().map(real).chain([simulated])).map(drop))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_of_the_candidate_has_a_subject_that_exists() {
        assert_eq!(SUBJECTS.iter().map(|(name, _)| *name).collect::<Vec<_>>(), parts::<Candidate>().1);
        for path in SUBJECTS.iter().flat_map(|(_, paths)| *paths).chain(RUNNER) {
            assert!(path.contains('*') || crate::root().join(path).exists(), "{path}");
        }
    }

    #[test]
    fn a_part_has_the_name_of_its_script() {
        assert!(parts::<Acceptance>().1.iter().any(|part| part == "kafka_suite"));
        assert!(!scripts(&crate::root(), "kafka_suite").unwrap().is_empty());
    }

    #[test]
    fn a_check_includes_the_modules_that_it_imports() {
        let soak = scripts(&crate::root(), "soak").unwrap();
        assert!(soak.contains("testing/checks/tiered_disaster.py") && soak.contains("bench/distance_speed.py"));
        assert!(!soak.contains("testing/checks/deb.py"));
    }
}
