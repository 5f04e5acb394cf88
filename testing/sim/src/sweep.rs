//! Runs many seeds on several threads, and collects their totals and violations.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::{panic, thread};

use crate::observed::Violation;
use crate::options::{Kinds, Profile};
use crate::{Counts, Report, mutation, run};

thread_local! {
    /// The seed that this thread is running. The panic hook prints it.
    static SEED: Cell<u64> = const { Cell::new(0) };
}

/// The seed that this thread runs.
#[must_use]
pub fn seed() -> u64 {
    SEED.get()
}

/// The parameters of a sweep over a range of seeds.
#[derive(Debug, Clone)]
pub struct Sweep {
    /// The seeds to run.
    pub seeds: std::ops::Range<u64>,
    /// The kind of run: a single broker, a fixed cluster, or a cluster whose brokers join and leave.
    pub profile: Profile,
    /// The kinds of faults to inject.
    pub kinds: Kinds,
    /// Whether to print the trace.
    pub trace: bool,
    /// The number of threads.
    pub threads: usize,
    /// Whether to continue after a violation.
    pub go_on: bool,
    /// The name of the mutation (a deliberately injected bug) to enable.
    pub mutation: Option<String>,
}

/// The result of a sweep.
#[derive(Debug, Default)]
pub struct Totals {
    /// The number of seeds that were run.
    pub seeds: u64,
    /// The sum of the counters of all runs.
    pub counts: Counts,
    /// The wrapping sum of the trace hashes of all runs.
    pub trace: u64,
    /// The reports of the runs with a violation, sorted by seed.
    pub failed: Vec<Report>,
}

impl Totals {
    fn add(&mut self, report: Report) {
        self.seeds += 1;
        self.counts += report.counts;
        self.trace = self.trace.wrapping_add(report.trace);
        if report.violation.is_some() {
            self.failed.push(report);
        }
    }
}

impl Sweep {
    /// Runs one seed. A panic that unwinds, such as a failed assertion in a core, is reported as a violation.
    fn run_one(&self, seed: u64) -> Report {
        let ran = panic::catch_unwind(|| run(seed, self.profile, self.kinds, self.trace));
        ran.unwrap_or_else(|payload| {
            let text = payload.downcast_ref::<String>().map(String::as_str);
            let text =
                text.or_else(|| payload.downcast_ref::<&str>().copied()).unwrap_or("the panic payload is not a string");
            Report::broken(seed, Violation { invariant: "panic", text: text.to_owned() })
        })
    }

    /// Returns the first seed that fails with the mutation and passes without it. `unbroken` keeps the results of the
    /// runs without a mutation, so that each seed needs only one.
    ///
    /// # Errors
    /// The mutation is unknown.
    pub fn first_notice(
        &self,
        unbroken: &mut BTreeMap<u64, Option<Violation>>,
    ) -> Result<Option<(u64, Violation)>, String> {
        let mut rest = Self { go_on: false, ..self.clone() };
        while let Some(Report { seed, violation, .. }) = rest.run(|_| {})?.failed.into_iter().next() {
            if unbroken.entry(seed).or_insert_with(|| self.run_one(seed).violation).is_none() {
                return Ok(violation.map(|violation| (seed, violation)));
            }
            rest.seeds.start = seed + 1;
        }
        Ok(None)
    }

    /// Runs the seeds, and calls `on_report` after each. Stops at the first violation unless `go_on` is set.
    ///
    /// # Errors
    /// The mutation is unknown.
    pub fn run(&self, on_report: impl Fn(&Report) + Sync) -> Result<Totals, String> {
        let next = AtomicU64::new(self.seeds.start);
        let stop = AtomicBool::new(false);
        let totals = Mutex::new(Totals::default());
        let work = || {
            while !stop.load(Ordering::Relaxed) {
                let seed = next.fetch_add(1, Ordering::Relaxed);
                if seed >= self.seeds.end {
                    break;
                }
                SEED.set(seed);
                let report = self.run_one(seed);
                on_report(&report);
                if report.violation.is_some() && !self.go_on {
                    stop.store(true, Ordering::Relaxed);
                }
                totals.lock().unwrap_or_else(PoisonError::into_inner).add(report);
            }
        };
        let broken = || mutation::with_broken(self.mutation.as_deref(), work);
        let results: Vec<Result<(), String>> = thread::scope(|scope| {
            let workers: Vec<_> = (1..self.threads.max(1)).map(|_| scope.spawn(broken)).collect();
            let own = broken();
            // `run_one` reports a panic inside a run as a violation. A panic elsewhere must fail the sweep too.
            let results =
                workers.into_iter().map(|worker| worker.join().unwrap_or_else(|_| Err("a worker panicked".to_owned())));
            results.chain([own]).collect()
        });
        results.into_iter().collect::<Result<(), String>>()?;
        let mut totals = totals.into_inner().unwrap_or_else(PoisonError::into_inner);
        totals.failed.sort_by_key(|report| report.seed);
        Ok(totals)
    }
}
