//! The parts of the release check. Most of them run the packaged binary with outside tools.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use clap::ValueEnum;

use super::{Run, searches};
use crate::failures::{Failed, Finding};
use crate::programs::{Job, Programs, SIMULATOR, all_passed};
use crate::{api, cargo, script, seeds};

/// The script that runs a check with outside tools.
const RUNNER: &str = "testing/checks/run.sh";
/// The exit code of a check that lacks a tool or a right. It has found no fault.
const CANNOT_RUN: i32 = 77;

/// The outer error means that a part could not run, and the inner one that it has failed.
pub(super) type Checked = Result<Result<(), String>, String>;

/// A part of the release check. They run in this order, those that only compute beside the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Part {
    /// Run `cargo xtask ci`.
    Gate,
    /// Break every rule, and check that the tests of the crates and the simulator notice.
    Mutations,
    /// Simulate new seeds of each kind.
    Seeds,
    /// Run each fuzz target.
    Fuzz,
    /// Run the ignored tests: exhaustive ones, long ones with new seeds, and those that need root.
    Ignored,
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
    /// Run all features on three brokers, through an upgrade, a return, faults and kills.
    Soak,
    /// Long: check tiered storage on real stores, through kills, pauses and outages.
    Tiered,
    /// Long: give brokers slow disks, bad links and wrong clocks, and look for false alarms under load.
    Degraded,
    /// Long: restart, kill, wipe and replay three brokers with 10 GB each, beside a real Apache Kafka.
    Volume,
    /// Long: run Flink, Debezium and Spring through kills, and move Flink from a real Apache Kafka.
    Applications,
    /// Long: run `cargo install` from a clone, and then the quickstart and the tutorial.
    Install,
    /// Long: run a Kafka Streams application with the protocol of streams groups, through kills.
    Streams,
    /// Long: run Apache Kafka's own integration tests.
    #[value(name = "kafka_suite")]
    KafkaSuite,
    /// Long: send the same requests to a real Apache Kafka, and compare the responses and `dev --strict`.
    Twin,
}

impl Part {
    pub(super) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    pub(super) fn is_long(self) -> bool {
        self > Self::Soak
    }

    /// Whether no time limit decides the result, and the part needs no outside service.
    pub(super) fn only_computes(self) -> bool {
        matches!(self, Self::Mutations | Self::Seeds | Self::Api)
    }

    pub(super) fn uses_binary(self) -> bool {
        self > Self::Api && self != Self::Install
    }

    pub(super) fn run(self, run: &Run) -> Checked {
        let root = run.root;
        // The searches list each input that fails. A second run cannot hide a failure of `api`, and the gate lists its
        // own seeds.
        let checked = match (self, &run.binary) {
            (Self::Gate, _) => return Ok(cargo::run(root, &["xtask", "ci"], &[])),
            (Self::Mutations, _) => return searches::mutations(run),
            (Self::Seeds, _) => return searches::seeds(run),
            (Self::Fuzz, _) => return searches::fuzz(run),
            (Self::Ignored, _) => return searches::ignored(run),
            (Self::Api, _) => return Ok(interface(root)),
            (Self::Histories, Some(binary)) => histories(root, binary)?,
            _ => self.run_script(run)?,
        };
        let long = if run.is_long && self == Self::Soak { " --long" } else { "" };
        let repeat = format!("cargo xtask release-check {}{long}", self.name());
        let failed = |what: String| Failed { inputs: Vec::new(), whole: Some(Finding::new(&what, repeat)) };
        Ok(checked.map_err(|what| run.record(&self.name(), failed(what))))
    }

    fn run_script(self, run: &Run) -> Checked {
        let mut arguments = vec![OsString::from(self.name())];
        if self.uses_binary() {
            arguments.extend(run.binary.clone().map(OsString::from));
        }
        if self == Self::Soak {
            arguments.extend(["--bench".into(), Programs::build(run.root)?.binary("millrace-bench")?.into()]);
            if !run.is_long {
                arguments.push("--minutes=0".into());
            }
        }
        let arguments: Vec<_> = arguments.iter().map(OsString::as_os_str).collect();
        match script::status(run.root, RUNNER, &arguments)? {
            status if status.success() => Ok(Ok(())),
            status if status.code() == Some(CANNOT_RUN) => Err("it cannot run on this machine".to_owned()),
            status => Ok(Err(format!("the check has ended with {status}"))),
        }
    }
}

fn interface(root: &Path) -> Result<(), String> {
    let doc = ["doc", "--workspace", "--no-deps", "--keep-going", "--locked"];
    let documented = cargo::run(root, &doc, &[("RUSTDOCFLAGS", "-D warnings")]);
    all_passed([documented, api::run(root)].into_iter()).map(drop)
}

/// Checks histories of `broker`. Then tests the model of keys and locks, and lets porcupine check the simulator's
/// histories with it.
fn histories(root: &Path, broker: &Path) -> Checked {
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
    fn a_part_has_the_name_of_its_script() {
        let checks = crate::root().join("testing/checks");
        for part in Part::value_variants().iter().filter(|part| **part > Part::Histories) {
            let script = if *part == Part::Console { "console/main.js".into() } else { format!("{}.py", part.name()) };
            assert!(checks.join(script).exists(), "{part:?}");
        }
    }
}
