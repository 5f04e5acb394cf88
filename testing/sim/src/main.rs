//! The simulator's command line. `millrace-sim --cluster --seeds 1000` runs many seeds, and
//! `millrace-sim --cluster --seed 7 --trace` replays one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::Instant;

use clap::Parser;
use millrace_sim::mutation::{self, Catcher};
use millrace_sim::options::{Kinds, Profile};
use millrace_sim::sweep::{self, Sweep, Totals};
use millrace_sim::{Changes, Counts, Coverage, Guarded, JobCases, Reached, Report, Shared};

/// Allocation is the largest cost of a run. Runs take 10% less time with mimalloc than with the system allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Deterministic simulation of brokers.
#[derive(Debug, Parser)]
struct Arguments {
    /// How many seeds to run.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// Run only this seed.
    #[arg(long)]
    seed: Option<u64>,
    /// Simulate a cluster of this many brokers instead of a single broker. Without a number, the seed decides the size.
    #[arg(long, value_name = "BROKERS", num_args = 0..=1, default_missing_value = "0", group = "kind")]
    cluster: Option<usize>,
    /// Reassign partitions in every run.
    #[arg(long, requires = "cluster")]
    moves: bool,
    /// Simulate clusters whose brokers join and leave.
    #[arg(long, group = "kind")]
    membership: bool,
    /// Simulate clusters with compacted topics, transactions and KIP-848 groups.
    #[arg(long, group = "kind")]
    exactly_once: bool,
    /// Simulate clusters with a streams group.
    #[arg(long, group = "kind")]
    streams: bool,
    /// Simulate clusters with logins, ACLs and quotas.
    #[arg(long, group = "kind")]
    security: bool,
    /// Simulate clusters with a share group.
    #[arg(long, group = "kind")]
    share: bool,
    /// Simulate clusters with a job queue.
    #[arg(long, group = "kind")]
    queue: bool,
    /// Simulate queues with slow jobs and an operator.
    #[arg(long, group = "kind")]
    jobs: bool,
    /// Simulate clusters with tiered storage.
    #[arg(long, group = "kind")]
    tiered: bool,
    /// Simulate clusters with a key-value store and locks.
    #[arg(long, group = "kind")]
    keys: bool,
    /// Simulate clusters that adopt another cluster.
    #[arg(long, group = "kind")]
    adoption: bool,
    /// Simulate clusters in which all replicas have corrupt segments and journals.
    #[arg(long, group = "kind")]
    corruption: bool,
    /// Simulate clusters in which write-ahead logs and metadata journals are damaged.
    #[arg(long, group = "kind")]
    journals: bool,
    /// Simulate clusters that are lost, and restored from their store.
    #[arg(long, group = "kind")]
    restore: bool,
    /// Simulate restores and promotions of a job queue.
    #[arg(long, group = "kind")]
    carry: bool,
    /// Simulate clusters with a lasting fault of one broker or one link.
    #[arg(long, group = "kind")]
    degraded: bool,
    /// Simulate clusters with stalls, short outages of the network and sleeps, to which they must not react.
    #[arg(long, group = "kind")]
    noise: bool,
    /// Simulate clusters whose users call the registry, the health and other services.
    #[arg(long, group = "kind")]
    services: bool,
    /// Simulate clusters with all features that need no second cluster.
    #[arg(long, group = "kind")]
    everything: bool,
    /// Write the calls of each run to SEED.jsonl in this folder, for the checker in testing/checks/linearizable.
    #[arg(long, value_name = "FOLDER", requires = "keys")]
    histories: Option<PathBuf>,
    /// How many threads run seeds.
    #[arg(long, default_value_t = 1)]
    threads: usize,
    /// Inject only this kind of fault.
    #[arg(long, value_enum, default_value_t = Faults::All)]
    faults: Faults,
    /// Continue after a violation, and list all seeds that fail.
    #[arg(long)]
    go_on: bool,
    /// Print the trace of events.
    #[arg(long)]
    trace: bool,
    /// Break this rule, to see whether the checkers notice; needs the feature `mutations`.
    #[arg(long)]
    mutation: Option<String>,
    /// Break each rule in turn, and fail if the simulator misses one that it is expected to detect. With
    /// a kind of run other than `--cluster` these are the rules that only such runs exercise, and otherwise all others.
    #[arg(long)]
    all_mutations: bool,
    /// With `--all-mutations`: leave out the rules that only other tests are expected to detect.
    #[arg(long, requires = "all_mutations")]
    expected_only: bool,
    /// List the rules that can be broken.
    #[arg(long)]
    list: bool,
}

/// The values of `--faults`.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Faults {
    /// All faults that the seed selects.
    All,
    /// Crashes, clean stops, power losses and process pauses.
    Crash,
    /// Connection resets, network partitions and leadership transfers.
    Network,
    /// Disk faults, and power losses that reveal unflushed data.
    Disk,
    /// No faults.
    None,
}

impl From<Faults> for Kinds {
    fn from(faults: Faults) -> Self {
        match faults {
            Faults::All => Self::All,
            Faults::Crash => Self::Crash,
            Faults::Network => Self::Network,
            Faults::Disk => Self::Disk,
            Faults::None => Self::None,
        }
    }
}

impl Arguments {
    const fn profile(&self) -> Profile {
        match self.cluster {
            None if self.membership => Profile::Membership,
            None if self.exactly_once => Profile::ExactlyOnce,
            None if self.streams => Profile::Streams,
            None if self.security => Profile::Security,
            None if self.share => Profile::Share,
            None if self.queue => Profile::Queue,
            None if self.jobs => Profile::Jobs,
            None if self.tiered => Profile::Tiered,
            None if self.keys => Profile::Keys,
            None if self.adoption => Profile::Adoption,
            None if self.corruption => Profile::Corruption,
            None if self.journals => Profile::Journals,
            None if self.restore => Profile::Restore,
            None if self.carry => Profile::Carry,
            None if self.degraded => Profile::Degraded,
            None if self.noise => Profile::Noise,
            None if self.services => Profile::Services,
            None if self.everything => Profile::Everything,
            None => Profile::Single,
            Some(0) if self.moves => Profile::Moving(5),
            Some(0) => Profile::Drawn,
            Some(brokers) if self.moves => Profile::Moving(brokers),
            Some(brokers) => Profile::Brokers(brokers),
        }
    }

    fn sweep(&self) -> Sweep {
        let (from, count) = self.seed.map_or((self.from, self.seeds), |seed| (seed, 1));
        Sweep {
            seeds: from..from.saturating_add(count),
            profile: self.profile(),
            kinds: self.faults.into(),
            trace: self.trace,
            threads: if self.trace { 1 } else { self.threads },
            go_on: self.go_on,
            mutation: self.mutation.clone(),
        }
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        for rule in mutation::all() {
            println!("{:<30} {}", rule.name, rule.catcher(arguments.profile()));
        }
        return ExitCode::SUCCESS;
    }
    let outcome = if arguments.all_mutations { break_all(&arguments) } else { run(&arguments) };
    outcome.unwrap_or_else(|why| {
        eprintln!("{why}");
        ExitCode::from(2)
    })
}

/// Searches the seeds for each mutation (a deliberately injected bug), to verify that the checkers detect it.
fn break_all(arguments: &Arguments) -> Result<ExitCode, String> {
    let mut all = mutation::all();
    if all.is_empty() {
        return Err("to break rules, build with --features mutations".to_owned());
    }
    all.retain(|rule| rule.belongs_to(arguments.profile()));
    all.retain(|rule| !arguments.expected_only || rule.catcher(arguments.profile()) == Catcher::Simulator);
    let mut noticed = 0_u32;
    let mut missed = 0_u32;
    let mut unbroken = BTreeMap::new();
    for rule in &all {
        let name = &rule.name;
        let catcher = rule.catcher(arguments.profile());
        let sweep = Sweep { mutation: Some(name.clone()), ..arguments.sweep() };
        match sweep.first_notice(&mut unbroken)? {
            Some((seed, violation)) => {
                noticed += 1;
                println!("{name:<30} seed {seed}: {violation}");
            }
            None if catcher == Catcher::Simulator => {
                missed += 1;
                println!("{name:<30} SURVIVES {} seeds", arguments.seeds);
            }
            None => println!("{name:<30} not within {} seeds; caught by {catcher}", arguments.seeds),
        }
    }
    let failing: Vec<_> = unbroken.iter().filter_map(|(seed, violation)| Some((seed, violation.as_ref()?))).collect();
    failing.iter().for_each(|(seed, violation)| println!("without a mutation, seed {seed} violates {violation}"));
    println!("the simulator notices {noticed} of {} mutations; {missed} that it must notice survive", all.len());
    Ok(if missed == 0 && failing.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Returns the command line that replays `seed`.
fn repro(seed: u64, sweep: &Sweep) -> String {
    let (features, rule) = match &sweep.mutation {
        None => ("", String::new()),
        Some(name) => (" --features mutations", format!(" --mutation {name}")),
    };
    let brokers = sweep.profile.arguments();
    let faults = match sweep.kinds {
        Kinds::All => "",
        Kinds::Crash => " --faults crash",
        Kinds::Network => " --faults network",
        Kinds::Disk => " --faults disk",
        Kinds::None => " --faults none",
    };
    format!("repro: cargo run --profile sim -p millrace-sim{features} -- --seed {seed}{brokers}{faults}{rule} --trace")
}

fn run(arguments: &Arguments) -> Result<ExitCode, String> {
    let sweep = arguments.sweep();
    let panicking = sweep.clone();
    let default = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        default(info);
        eprintln!("{}", repro(sweep::seed(), &panicking));
    }));
    let begin = Instant::now();
    let is_one = sweep.seeds.end - sweep.seeds.start == 1;
    let unwritten = OnceLock::new();
    let totals = sweep.run(|report| {
        if let Some(folder) = &arguments.histories {
            let file = folder.join(format!("{}.jsonl", report.seed));
            if let Err(error) = std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&file, &report.calls)) {
                unwritten.get_or_init(|| format!("cannot write {}: {error}", file.display()));
            }
        }
        if is_one {
            println!("{:?}", Report { calls: String::new(), ..report.clone() });
        } else if report.counts.reached.forgotten > 0 {
            // This exception is so rare that each case deserves a look.
            println!("seed {} has a forgotten producer", report.seed);
        }
        if let Some(violation) = &report.violation {
            println!("seed {} violates {violation}\n{}", report.seed, repro(report.seed, &sweep));
        }
    })?;
    unwritten.into_inner().map_or(Ok(()), Err)?;
    print(&totals, begin);
    let exceptions = totals.counts.reached.check_exceptions().inspect_err(|why| println!("{why}"));
    let has_cases = matches!(
        sweep.profile,
        Profile::Tiered | Profile::Keys | Profile::Adoption | Profile::Corruption | Profile::Restore
    );
    let is_long = has_cases && sweep.kinds == Kinds::All && totals.seeds >= Coverage::COMPLETE_WITHIN;
    let has_all_jobs = sweep.profile == Profile::Jobs && totals.seeds >= JobCases::COMPLETE_WITHIN;
    let missing = if has_all_jobs { totals.counts.jobs.missing() } else { totals.counts.coverage.missing() };
    let missing = missing.filter(|_| is_long || has_all_jobs).inspect(|case| println!("the sweep has no {case}"));
    Ok(if totals.failed.is_empty() && exceptions.is_ok() && missing.is_none() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

#[expect(clippy::cast_precision_loss, reason = "a rate for people to read")]
fn print(totals: &Totals, begin: Instant) {
    let seconds = begin.elapsed().as_secs_f64().max(1e-9);
    let Totals { seeds, counts, trace, .. } = totals;
    let Counts {
        events, acks, reads, starts, power_losses, elections, commits, moves, changes, reached, guarded, ..
    } = counts;
    println!(
        "{seeds} seeds, {:.1} seeds/s, {events} events ({:.0}/s), {acks} acknowledged, {reads} read, {starts} starts, \
         {power_losses} power losses, {elections} epochs led, {commits} batches committed, {moves} replicas moved, trace {trace:016x}",
        *seeds as f64 / seconds,
        *events as f64 / seconds,
    );
    if *changes != Changes::default() {
        println!("{changes}");
    }
    if *reached != Reached::default() {
        println!("{reached}");
    }
    if *guarded != Guarded::default() {
        println!("{guarded}");
    }
    if counts.shared != Shared::default() {
        println!("{}", counts.shared);
    }
    if counts.jobs != JobCases::default() {
        println!("{}", counts.jobs);
    }
    if counts.coverage != Coverage::default() {
        println!("{}", counts.coverage);
    }
}
