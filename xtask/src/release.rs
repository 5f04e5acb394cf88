//! The checks before a release: everything that is too long for the gate.

use std::cell::OnceCell;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::builder::PossibleValuesParser;
use clap::{Args, ValueEnum, value_parser};

use crate::ci::step;
use crate::programs::{Job, Programs, all_passed, run_all};
use crate::results::{Check, Results};
use crate::seeds::{KINDS, Kind};
use crate::simulator::Simulator;
use crate::{api, cargo, fuzz, git, mutations, package, script, seeds};

/// Parts of the names of ignored tests that the part `ignored` leaves out: tools, programs that other tests start, and
/// the searches that the part `mutations` runs.
const NOT_RUN: &[&str] = &["print_trace", "child_", "a_thread_panics", "seeds_notice_their_mutations"];

/// All files but documents and figures, as Git's paths. So a release can write down its results without voiding them.
const CODE: &[&str] = &["--", ".", ":!*.md", ":!docs", ":!bench/results"];
/// The folders of [`CODE`] that no package contains. A mended check does not void the results of the others.
const CHECKS: &[&str] = &[":!.ci", ":!bench", ":!testing/checks", ":!testing/driver", ":!testing/sim", ":!xtask"];

/// The folders of the product that neither the simulator nor the tests of mutations link.
const HOSTS: &[&str] = &[
    ":!broker/cli",
    ":!broker/http",
    ":!broker/server",
    ":!broker/services",
    ":!broker/src",
    ":!broker/tests",
    ":!packaging",
];

/// A part of the checks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, ValueEnum)]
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
    /// Check tiered storage on real stores, through kills, pauses and outages.
    Tiered,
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
    /// Run all features on three brokers for 45 minutes, through an upgrade and kills.
    Soak,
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
    /// Limit `seeds` and `mutations` to these kinds of simulation, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(KINDS.iter().map(Kind::name)))]
    kinds: Vec<String>,
    /// Also run the parts that have passed on this commit.
    #[arg(long)]
    again: bool,
    /// Run nothing, and print the results. Fails unless the parts have passed on this commit.
    #[arg(long, conflicts_with = "again")]
    status: bool,
    /// Number of seeds of each kind of simulation.
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u64).range(1..))]
    seeds: u64,
    /// Seconds for each fuzz target.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..))]
    fuzz_seconds: u64,
    /// The binary for the parts from `openapi` to `chart` [default: a new one, as `cargo xtask package` builds it].
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    #[command(flatten)]
    simulator: Simulator,
}

/// The unit that has a result. The long parts have one for each kind of simulation, so an interruption loses less.
#[derive(Debug, Clone, Copy)]
enum Step {
    Whole(Part),
    Mutate(&'static Kind),
    Sweep(&'static Kind),
}

/// Runs the selected parts unless they have passed on this commit, and prints the results of all parts.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let all = Part::value_variants();
    let steps = |parts: &[Part]| parts.iter().flat_map(|part| part.steps()).collect::<Vec<_>>();
    let mut selected = steps(if options.parts.is_empty() { all } else { &options.parts });
    selected.retain(|one| match one {
        Step::Mutate(kind) | Step::Sweep(kind) if !options.kinds.is_empty() => {
            options.kinds.iter().any(|name| name == kind.name())
        }
        _ => true,
    });
    let subject = Subject::read(root, options)?;
    let check = |one: &Step| one.check(&subject, options);
    let mut results = Results::read(root)?;
    let built = OnceCell::new();
    let binary = || built.get_or_init(|| package::program(root, options.binary.as_deref())).clone();
    for one in &selected {
        let (check, start) = (check(one), Instant::now());
        if options.status || (results.has_passed(&check) && !options.again) {
            continue;
        }
        let result = step(&check.step, || one.run(root, options, &binary)).inspect_err(|error| eprintln!("{error}"));
        if Subject::read(root, options)? != subject {
            eprintln!("the checkout or the binary has changed during {}, so its result does not count", check.step);
            break;
        }
        results.record(root, check, result.is_ok(), start.elapsed().as_secs())?;
    }
    println!("\n{}", results.table(&steps(all).iter().map(check).collect::<Vec<_>>()));
    match selected.iter().filter(|one| !results.has_passed(&check(one))).count() {
        0 => Ok(()),
        open => Err(format!("{open} of the {} selected steps have not passed", selected.len())),
    }
}

/// The code under test.
#[derive(Debug, PartialEq, Eq)]
struct Subject {
    /// The last commit that has changed [`CODE`] outside [`CHECKS`]. None if any code has uncommitted changes.
    commit: Option<String>,
    /// The same, but also outside [`HOSTS`].
    cores: Option<String>,
    /// The hash of the file in `--binary`.
    binary: Option<String>,
}

impl Subject {
    fn read(root: &Path, options: &Options) -> Result<Self, String> {
        let is_clean = git::output(root, &[&["status", "--porcelain"], CODE].concat())?.is_empty();
        let last = |others: &[&str]| {
            is_clean
                .then(|| git::output(root, &[&["log", "-1", "--format=%H"], CODE, CHECKS, others].concat()))
                .transpose()
        };
        let hash = |file| git::output(root, &["hash-object", &package::program(root, Some(file))?.to_string_lossy()]);
        Ok(Self { commit: last(&[])?, cores: last(HOSTS)?, binary: options.binary.as_deref().map(hash).transpose()? })
    }
}

impl Part {
    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn steps(self) -> Vec<Step> {
        match self {
            Self::Mutations => {
                let kinds = KINDS.iter().filter(|kind| kind.has_mutations());
                [Step::Whole(self)].into_iter().chain(kinds.map(Step::Mutate)).collect()
            }
            Self::Seeds => KINDS.iter().map(Step::Sweep).collect(),
            _ => vec![Step::Whole(self)],
        }
    }
}

impl Step {
    fn check(self, subject: &Subject, options: &Options) -> Check {
        let (step, options) = match (self, &subject.binary) {
            (Self::Mutate(kind), _) => (format!("mutations {}", kind.name()), String::new()),
            (Self::Sweep(kind), _) => (format!("seeds {}", kind.name()), format!("--seeds {}", options.seeds)),
            (Self::Whole(part @ Part::Fuzz), _) => (part.name(), format!("--fuzz-seconds {}", options.fuzz_seconds)),
            (Self::Whole(part), Some(hash)) if (Part::Openapi..=Part::Chart).contains(&part) => {
                (part.name(), format!("--binary {hash:.12}"))
            }
            (Self::Whole(part), _) => (part.name(), String::new()),
        };
        let is_of_cores = matches!(self, Self::Mutate(_) | Self::Sweep(_) | Self::Whole(Part::Mutations));
        Check { step, commit: if is_of_cores { &subject.cores } else { &subject.commit }.clone(), options }
    }

    fn run(self, root: &Path, options: &Options, binary: &dyn Fn() -> Result<PathBuf, String>) -> Result<(), String> {
        match self {
            Self::Mutate(kind) => kind.mutate(&options.simulator.build(root)?),
            Self::Sweep(kind) => kind.sweep(root, &options.simulator.build(root)?, options.seeds),
            Self::Whole(Part::Api) => {
                let doc = ["doc", "--workspace", "--no-deps", "--keep-going", "--locked"];
                all_passed([cargo::run(root, &doc, &[("RUSTDOCFLAGS", "-D warnings")]), api::run(root)].into_iter())
                    .map(drop)
            }
            Self::Whole(Part::Histories) => histories(root, &Programs::build(root)?),
            Self::Whole(Part::Mutations) => mutations::run(root),
            Self::Whole(Part::Fuzz) => fuzz::run(root, options.fuzz_seconds),
            Self::Whole(Part::Ignored) => ignored(root),
            Self::Whole(Part::Install) => script::run(root, "testing/checks/run.sh", &["install".as_ref()]),
            Self::Whole(Part::Soak) => {
                let (binary, bench) = (binary()?, Programs::build(root)?.binary("millrace-bench")?);
                let arguments = ["soak".as_ref(), binary.as_ref(), "--bench".as_ref(), bench.as_ref()];
                script::run(root, "testing/checks/run.sh", &arguments)
            }
            Self::Whole(part) => {
                script::run(root, "testing/checks/run.sh", &[part.name().as_ref(), binary()?.as_ref()])
            }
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

fn ignored(root: &Path) -> Result<(), String> {
    let programs = Programs::build(root)?;
    // One test of this crate visits millions of states.
    let optimized = Programs::optimized(root, &["millrace-cluster".to_owned()].into())?;
    let (mut cores, mut processes) = (Vec::new(), Vec::new());
    for program in programs.tests() {
        let program = optimized.tests().find(|other| other.name == program.name).unwrap_or(program);
        let names = program.list(&["--ignored"])?;
        let ignored = names.iter().filter(|name| !NOT_RUN.iter().any(|part| name.contains(part)));
        // Tests of real processes have timeouts, so they get the machine for themselves.
        let has_timeouts = ["broker", "bench"].iter().any(|folder| program.folder.ends_with(folder));
        let jobs = if has_timeouts { &mut processes } else { &mut cores };
        jobs.extend(ignored.map(|name| program.job(&["--ignored", "--exact", name])));
    }
    processes.push(programs.test("storage", "storage")?.selected(&["keeps_the_contract"])?);
    let alone = all_passed(processes.into_iter().map(|mut job| {
        job.command.env("MILLRACE_SKIP", "never");
        job.run()
    }));
    all_passed([alone, run_all(cores)].into_iter()).map(drop)
}
