//! The checks before a release: everything that is too long for the gate.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, ValueEnum};

use crate::ci::step;
use crate::programs::{Job, Programs, all_passed, run_all};
use crate::simulator::Simulator;
use crate::{api, cargo, fuzz, mutations, package, script, seeds};

/// Parts of the names of ignored tests that the part `ignored` leaves out: tools, programs that other tests start, and
/// the searches that the part `mutations` runs.
const NOT_RUN: &[&str] = &["print_trace", "child_", "a_thread_panics", "seeds_notice_their_mutations"];

/// A part of the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Build the documentation of the crates, and compare the client's interface with that of each release.
    Api,
    /// Check histories of real processes, also with transactions, compaction and membership together.
    Histories,
    /// Break every rule, and check that tests and the simulator notice.
    Mutations,
    /// Simulate fresh seeds of each kind.
    Seeds,
    /// Run each fuzz target.
    Fuzz,
    /// Run the ignored tests.
    Ignored,
    /// Validate the OpenAPI document.
    Openapi,
    /// Use the schema registry with the serializers of confluent-kafka.
    Schemas,
    /// Do the daily jobs in the console, with Chromium.
    Console,
    /// Check metrics, alerts and dashboards with Prometheus.
    Monitoring,
    /// Check the samples and the points of the graphs across kills and restarts.
    Graphs,
    /// Check tiered storage on real stores, through kills, pauses and outages.
    Tiered,
    /// Check conditional appends with outside clients, and the memory of a million keys.
    Conditional,
    /// Adopt a real Apache Kafka with its applications, and recover from the loss of a cluster.
    Adoption,
    /// Check the Debian package, and install, upgrade and purge it.
    Deb,
    /// Build the image, and run it as Testcontainers and Compose do.
    Image,
    /// Install, scale and upgrade the Helm chart against a real API server.
    Chart,
    /// Run `cargo install` from a clone, and then the quickstart.
    Install,
}

/// The options of `release-check`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The parts to run; by default all.
    parts: Vec<Part>,
    /// Number of seeds of each kind of simulation.
    #[arg(long, default_value_t = 2_000)]
    seeds: u64,
    /// Seconds for each fuzz target.
    #[arg(long, default_value_t = 60)]
    fuzz_seconds: u64,
    /// The binary for the parts from `openapi` to `chart` [default: a new one, as `cargo xtask package` builds it].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    simulator: Simulator,
}

/// Runs the selected parts, and prints one line for each at the end.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let parts = if options.parts.is_empty() { Part::value_variants() } else { &options.parts[..] };
    let built = OnceCell::new();
    let binary = || built.get_or_init(|| package::program(root, options.binary.as_deref())).clone();
    let mut summary = Vec::new();
    let outcome = all_passed(parts.iter().map(|part| {
        let (name, start) = (part.name(), Instant::now());
        let result = step(&name, || part.run(root, options, &binary));
        let verdict = if result.is_ok() { "ok" } else { "FAILED" };
        summary.push(format!("{name:<11} {verdict:<6} {:>5} s", start.elapsed().as_secs()));
        result
    }));
    println!("\n{}", summary.join("\n"));
    outcome.map(drop)
}

impl Part {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn run(self, root: &Path, options: &Options, binary: &dyn Fn() -> Result<PathBuf, String>) -> Result<(), String> {
        let simulator = || options.simulator.build(root);
        match self {
            Self::Api => {
                let doc = ["doc", "--workspace", "--no-deps", "--locked"];
                all_passed([cargo::run(root, &doc, &[("RUSTDOCFLAGS", "-D warnings")]), api::run(root)].into_iter())
                    .map(drop)
            }
            Self::Histories => histories(root, &Programs::build(root)?),
            Self::Mutations => {
                let results = [mutations::run(root), simulator().and_then(|simulator| seeds::mutate(&simulator))];
                all_passed(results.into_iter()).map(drop)
            }
            Self::Seeds => seeds::sweep(root, &simulator()?, Some(options.seeds)),
            Self::Fuzz => fuzz::run(root, options.fuzz_seconds),
            Self::Ignored => ignored(&Programs::build(root)?),
            Self::Openapi
            | Self::Schemas
            | Self::Console
            | Self::Monitoring
            | Self::Graphs
            | Self::Tiered
            | Self::Conditional
            | Self::Adoption
            | Self::Deb
            | Self::Image
            | Self::Chart => script::run(root, "testing/checks/run.sh", &[self.name().as_ref(), binary()?.as_ref()]),
            Self::Install => script::run(root, "testing/checks/run.sh", &["install".as_ref()]),
        }
    }
}

fn histories(root: &Path, programs: &Programs) -> Result<(), String> {
    let (bench, broker) = (programs.binary("millrace-bench")?, programs.binary("millrace")?);
    let faults = "history run --seconds 60 --faults kill,term,stop,partition,one-way,delay,loss,rot,truncate,zero";
    let keys = "history run --keys --seconds 60 --faults kill,term,stop,partition,one-way";
    let run = |line: &str| {
        let mut job = Job::new(&bench, line);
        job.command.current_dir(root).arg("--millrace").arg(&broker);
        job.run().map(|printed| print!("{printed}"))
    };
    let simulated = simulated_histories(root, programs);
    all_passed([faults, keys, "membership --story churn"].into_iter().map(run).chain([simulated])).map(drop)
}

/// Tests the model of keys and locks, and lets porcupine check the simulator's histories with it.
fn simulated_histories(root: &Path, programs: &Programs) -> Result<(), String> {
    let sweep = seeds::job(&programs.binary("millrace-sim")?, "--keys", "--seeds 300 --histories target/histories");
    let go = |line: &str| Job::new(Path::new("go"), &format!("-C testing/checks/linearizable {line}"));
    [go("test ."), sweep, go("run . ../../../target/histories/*.jsonl")].into_iter().try_for_each(|mut job| {
        job.command.current_dir(root);
        job.run().map(|printed| print!("{printed}"))
    })
}

fn ignored(programs: &Programs) -> Result<(), String> {
    let (mut cores, mut processes) = (Vec::new(), Vec::new());
    for program in programs.tests() {
        let names = program.list(&["--ignored"])?;
        let ignored = names.iter().filter(|name| !NOT_RUN.iter().any(|part| name.contains(part)));
        // Tests of real processes have timeouts, so they get the machine for themselves.
        let has_timeouts = ["broker", "bench"].iter().any(|folder| program.folder.ends_with(folder));
        let jobs = if has_timeouts { &mut processes } else { &mut cores };
        jobs.extend(ignored.map(|name| program.job(&["--ignored", "--exact", name])));
    }
    processes.push(programs.test("storage", "disk_contract")?.job(&["keeps_the_contract"]));
    let alone = all_passed(processes.into_iter().map(|mut job| {
        job.command.env("MILLRACE_DISK_FULL", "required").env("MILLRACE_FILESYSTEMS", "required");
        job.run()
    }));
    all_passed([alone, run_all(cores)].into_iter()).map(drop)
}
