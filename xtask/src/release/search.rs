//! `cargo xtask search`: runs the searches in turn, for a given time or until a release has enough of them.
//!
//! The time limit of `--minutes` includes the builds. At the limit or at Ctrl-C, the command stops the tests that are
//! still running. A failure that such a test has already found is recorded, but its unfinished run does not count as
//! passed. A test that is known to need more than the remaining time is not started, so the longest tests need a run
//! without a limit.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use clap::builder::PossibleValuesParser;
use clap::{Args, value_parser};

use super::searches::{self, Part, Search, Test, Work};
use crate::failures::{Failed, Failure, Finding};
use crate::programs::{CLUSTERS, Programs, SEEDED_UNITS, SIMULATOR, all_passed, processors, side_by_side};
use crate::results::{Outcome, Record, Results};
use crate::seeds::{KINDS, Kind};
use crate::simulator::Simulator;
use crate::{git, limit, mutations};

/// The shortest and the longest planned turn of a random search.
const SHORTEST_TURN: Duration = Duration::from_secs(1);
const LONGEST_TURN: Duration = Duration::from_secs(120);
/// A turn of a random search that has lasted so long hangs.
const OVERDUE: Duration = Duration::from_secs(30 * 60);
/// The seeded tests assert that their seeds reach some cases, which a handful would not.
const FEWEST_TEST_SEEDS: u64 = 100;
/// The largest amount of a turn, whatever the last one has measured.
const LARGEST_AMOUNT: u64 = 1_000_000;

/// The options of `search`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// The searches to run; by default all.
    parts: Vec<Part>,
    /// Search for this long, with the builds [default: until a release has enough].
    #[arg(long, value_parser = minutes)]
    minutes: Option<Duration>,
    /// Limit `seeds` and `mutations` to these kinds of simulation, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = PossibleValuesParser::new(KINDS.iter().map(Kind::name)))]
    kinds: Vec<String>,
    /// Run this many new seeds of each kind, whatever has passed before.
    #[arg(long, conflicts_with = "minutes", value_parser = value_parser!(u64).range(1..=LARGEST_AMOUNT))]
    seeds: Option<u64>,
    /// Run all that a release needs, whatever has passed before.
    #[arg(long)]
    again: bool,
    #[command(flatten)]
    simulator: Simulator,
}

fn minutes(text: &str) -> Result<Duration, String> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| *minutes > 0.0 && *minutes <= 1e6);
    minutes
        .map(|minutes| Duration::from_secs_f64(minutes * 60.0))
        .ok_or_else(|| "expected 0 < MINUTES <= 1000000".into())
}

/// A search in this run.
struct Task<'a> {
    search: &'a Search,
    missing: u64,
    /// A search that has failed gets no further turn, since it would list the same fault again.
    error: Option<String>,
}

struct Run<'a> {
    root: &'a Path,
    options: &'a Options,
    deadline: Option<Instant>,
    /// Set by Ctrl-C, which also ends the running programs.
    is_interrupted: Arc<AtomicBool>,
    /// The planned length of a turn.
    turn: Duration,
    commit: String,
    /// The fingerprint of all code before the builds.
    code: Option<String>,
    results: Mutex<Results>,
    simulator: OnceLock<Result<PathBuf, String>>,
    programs: OnceLock<Result<Programs, String>>,
}

/// Runs the selected searches, and prints how far each has come. Fails if one has failed, or could not run.
pub(crate) fn run(root: &Path, options: &Options) -> Result<(), String> {
    let deadline = options.minutes.map(|limit| Instant::now() + limit);
    let code = git::fingerprint(root, git::CODE)?;
    if code.is_none() {
        println!("the code has uncommitted changes, so only failures count");
    }
    let results = Results::read(root)?;
    let all = searches::all(root)?;
    let searches: Vec<&Search> = all.iter().filter(|search| options.selects(&search.work)).collect();
    let task = |search| Task { search, missing: options.missing(search, &results), error: None };
    let mut tasks: Vec<Task> = searches.iter().copied().map(task).collect();
    let turn = options.minutes.unwrap_or_default() / u32::try_from(tasks.len().max(1)).unwrap_or(u32::MAX);
    let run = Run {
        root,
        options,
        deadline,
        is_interrupted: limit::catch_interrupt()?,
        turn: turn.clamp(SHORTEST_TURN, LONGEST_TURN),
        commit: git::head(root)?,
        code,
        results: Mutex::new(results),
        simulator: OnceLock::new(),
        programs: OnceLock::new(),
    };
    limit::until(deadline, || while run.round(&mut tasks) {});
    let lacking = searches.iter().filter(|search| !search.report(&run.results())).count();
    println!("{lacking} of these {} searches have not run enough for a release", searches.len());
    searches::report_time(&all, &run.results());
    all_passed(tasks.into_iter().map(|task| task.error.map_or(Ok(()), Err)))?;
    if run.is_interrupted.load(Ordering::SeqCst) { Err("the search was interrupted".to_owned()) } else { Ok(()) }
}

impl Options {
    fn selects(&self, work: &Work) -> bool {
        let has_kind = match work {
            Work::Seeds(kind) | Work::SimulatedMutations(kind) => self.kinds.iter().any(|name| name == kind.name()),
            Work::Mutations => false,
            Work::Fuzz(_) | Work::SeededTest(_) | Work::Test(_) => true,
        };
        (self.parts.is_empty() || self.parts.contains(&work.part())) && (self.kinds.is_empty() || has_kind)
    }

    fn missing(&self, search: &Search, results: &Results) -> u64 {
        match (self.seeds, &search.work) {
            (Some(seeds), Work::Seeds(_)) => seeds,
            _ if self.again => search.total(),
            _ => search.missing(results),
        }
    }
}

impl Run<'_> {
    fn results(&self) -> MutexGuard<'_, Results> {
        self.results.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_over(&self) -> bool {
        self.is_interrupted.load(Ordering::SeqCst) || self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Gives a turn to each search that a release lacks, or else to each random one. Returns whether there was any.
    fn round(&self, tasks: &mut [Task]) -> bool {
        let mut due: Vec<_> = tasks.iter_mut().filter(|task| task.error.is_none() && self.amount(task) > 0).collect();
        let lacks = due.iter().any(|task| task.missing > 0);
        due.retain(|task| if lacks { task.missing > 0 } else { task.search.work.is_random() });
        // The searches that have had the least time come first, so that short runs continue each other.
        let group = |task: &Task| (!task.search.work.is_random(), !task.search.work.runs_alone());
        let spent = |task: &Task| self.results().of(&task.search.name).map(|record| record.time).sum::<Duration>();
        due.sort_by_cached_key(|task| (group(task), spent(task)));
        for tasks in due.chunk_by_mut(|one, next| group(one) == group(next)) {
            let threads = if tasks[0].search.work.runs_alone() { 1 } else { processors() };
            side_by_side(threads, tasks.iter_mut(), |task| {
                task.error = self.turn(task).err().map(|why| format!("{}: {why}", task.search.name));
            });
        }
        !due.is_empty()
    }

    /// Returns the amount for the next turn of `task`. It is 0 if the remaining time is too short.
    fn amount(&self, task: &Task) -> u64 {
        if self.is_over() {
            return 0;
        }
        let work = &task.search.work;
        let fewest = if matches!(work, Work::SeededTest(_)) { FEWEST_TEST_SEEDS } else { 1 };
        let Some(deadline) = self.deadline else { return if task.missing > 0 { task.missing.max(fewest) } else { 0 } };
        let remaining = deadline.saturating_duration_since(Instant::now());
        let results = self.results();
        let mut earlier = results.of(&task.search.name);
        if !work.is_random() {
            // An interrupted run shows the least time that the search needs.
            let last = earlier.rfind(|record| record.outcome != Outcome::Failed);
            return u64::from(last.map_or(SHORTEST_TURN, |last| last.time.mul_f64(1.25)) < remaining);
        }
        if remaining < 2 * SHORTEST_TURN {
            return 0;
        }
        let Some(last) = earlier.rfind(|record| record.outcome == Outcome::Passed) else {
            return fewest.max(processors() as u64);
        };
        let within = |time: Duration| (last.amount as f64 * time.div_duration_f64(last.time)).round() as u64;
        // Seeds differ in length, so a turn takes at most half of the remaining time, and grows step by step.
        let largest = within(remaining / 2).min(last.amount * 10).min(LARGEST_AMOUNT);
        if largest < fewest { 0 } else { within(self.turn).clamp(fewest, largest) }
    }

    /// Runs one turn, and records its result.
    fn turn(&self, task: &mut Task) -> Result<(), String> {
        let search = task.search;
        // The build comes first, so that its time does not count as that of the turn.
        let built = match search.work {
            Work::Seeds(_) | Work::SimulatedMutations(_) => self.simulator().map(drop),
            _ => self.programs().map(drop),
        };
        let amount = self.amount(task);
        if amount == 0 {
            return Ok(());
        }
        built?;
        let start = Instant::now();
        let failures = match self.work(search, amount) {
            Err(_) if self.is_over() => Vec::new(),
            found => found?,
        };
        let time = start.elapsed();
        let outcome = match (failures.is_empty(), self.is_over()) {
            (false, _) => Outcome::Failed,
            (true, true) => Outcome::Interrupted,
            (true, false) => Outcome::Passed,
        };
        all_passed(failures.iter().map(|failure| failure.record(self.root)))?;
        let is_unchanged = git::fingerprint(self.root, git::CODE).is_ok_and(|code| code == self.code);
        let subject = search.subject.clone().filter(|_| self.code.is_some() && is_unchanged);
        self.results().record(Record { step: search.name.clone(), subject, outcome, amount, time })?;
        task.missing = task.missing.saturating_sub(amount);
        match failures.first() {
            Some(failure) => Err(failure.what.clone()),
            None if is_unchanged || self.is_over() => Ok(()),
            None => Err("the code has changed during the search, so the result does not count".to_owned()),
        }
    }

    fn simulator(&self) -> Result<&PathBuf, String> {
        self.simulator.get_or_init(|| self.options.simulator.build(self.root)).as_ref().map_err(String::clone)
    }

    fn programs(&self) -> Result<&Programs, String> {
        self.programs
            .get_or_init(|| Programs::for_sweeps(self.root, &[SIMULATOR, CLUSTERS, SEEDED_UNITS]))
            .as_ref()
            .map_err(String::clone)
    }

    /// Runs `amount` of a search, and returns its failures. An error means that it could not run.
    fn work(&self, search: &Search, amount: u64) -> Result<Vec<Failure>, String> {
        let start = Instant::now();
        // Among 2^40 seeds, two turns practically never overlap.
        let first = RandomState::new().hash_one(start) >> 24;
        let ran = match &search.work {
            Work::Seeds(kind) => kind.sweep(self.simulator()?, first, amount),
            Work::SimulatedMutations(kind) => kind.mutate(self.simulator()?),
            Work::Mutations => mutations::run_with(self.root, self.programs()?).map_err(|what| Failed {
                inputs: Vec::new(),
                whole: Some(Finding::new(&what, "cargo xtask mutations".to_owned())),
            }),
            Work::Test(test) => self.test(test, &[])?,
            Work::SeededTest(test) => self.test(test, &[("MILLRACE_SEEDS", format!("{first}..{}", first + amount))])?,
            Work::Fuzz(test) => {
                let iterations = ("BOLERO_RANDOM_ITERATIONS", usize::MAX.to_string());
                self.test(test, &[iterations, ("BOLERO_RANDOM_TEST_TIME_MS", (amount * 1000).to_string())])?
            }
        };
        let Err(failed) = ran else { return Ok(Vec::new()) };
        let hangs = search.work.is_random() && start.elapsed() > OVERDUE;
        Ok(failed.failures(&search.name, &self.commit, self.is_over() && !hangs))
    }

    fn test(&self, test: &Test, variables: &[(&str, String)]) -> Result<Result<(), Failed>, String> {
        for program in self.programs()?.tests().filter(|program| program.folder.ends_with(&test.folder)) {
            let Some(name) = program.list(&[&test.function])?.into_iter().find(|name| test.has_name(name)) else {
                continue;
            };
            let mut job = program.job(&["--include-ignored", "--exact", &name]);
            job.command.envs(variables.iter().cloned()).env("MILLRACE_SKIP", "never");
            let Err(output) = job.run_for_output() else { return Ok(Ok(())) };
            if let Some(skipped) = output.lines().find(|line| line.starts_with("MILLRACE_SKIP=never")) {
                return Err(format!("it cannot run on this machine: {skipped}"));
            }
            let what =
                output.lines().skip_while(|line| !line.contains("panicked at")).nth(1).unwrap_or("it has failed");
            let command = format!("cargo test --workspace -- --include-ignored --exact {name}");
            let input = output.lines().find(|line| line.starts_with("BOLERO_RANDOM_SEED="));
            let variables: String = variables.iter().map(|(name, value)| format!("{name}={value} ")).collect();
            return Ok(Err(Failed {
                inputs: input.iter().map(|input| Finding::new(what, format!("{input} {command}"))).collect(),
                whole: input.is_none().then(|| Finding::new(what, format!("{variables}{command}"))),
            }));
        }
        Err(format!("no test program has `{}`", test.function))
    }
}
