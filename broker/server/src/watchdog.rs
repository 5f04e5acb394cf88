//! Detects hung arbiters. A hung disk blocks every thread that accesses it, including the arbiters, which write to
//! files. So each arbiter periodically increments a counter, and a watchdog thread that never touches the disk checks
//! the counters (`docs/design/process.md`, "When the disk hangs"). The record threads of the peer sockets read mapped
//! segments, so they count as further arbiters here.
//!
//! An arbiter that is merely busy or waiting for a CPU is not hung. So the watchdog counts only the time during which
//! the kernel reports the arbiter's thread as blocked ([`thread_state`]).
//!
//! While an arbiter hangs, other brokers take over. The threads of the peer sockets close their connections, so that
//! other brokers elect leaders. The replicas on the other arbiters resign. Client connections are closed, since their
//! requests might never be answered.
//!
//! Moving the leaders of a busy arbiter would only add load.

mod stalls;
mod thread_state;

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::Builder;
use std::time::Duration;

use millrace_types::Instant;
use parking_lot::{Condvar, Mutex, RwLock};

use crate::clock::Clock;
use stalls::Stalls;
use thread_state::ThreadState;

/// How often each arbiter increments its progress counter, and how often the counters are checked.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// An arbiter counts as hung once its thread has been blocked for the session timeout, within these limits. A frozen
/// filesystem is thus outlasted like any other stall.
const MIN_BLOCKED: Duration = Duration::from_secs(1);
const MAX_BLOCKED: Duration = Duration::from_secs(3);

/// The maximum blocked time that one check can add to an arbiter's total. If the gap between two checks is longer, the
/// whole process or machine was suspended, and that must not count as a hang.
const LOOK_MAX: Duration = Duration::from_millis(200);

/// The health of the process, which any thread may read.
#[derive(Debug)]
pub struct Watchdog {
    /// Each arbiter's progress counter, which it increments periodically.
    beats: Vec<AtomicU64>,
    /// The arbiters' threads, once they have started.
    threads: Vec<OnceLock<ThreadState>>,
    /// The number of hung arbiters.
    silent: AtomicUsize,
    /// The number of replicas that have waited too long for the disk.
    hung: AtomicUsize,
    /// The number of replicas on a full disk.
    full: AtomicUsize,
    stalls: AtomicU64,
    /// A test pauses the broker by holding this lock. Each of the broker's threads then waits for it.
    pub(crate) gate: RwLock<()>,
    stopped: Mutex<bool>,
    stop: Condvar,
}

impl Watchdog {
    /// Creates the health state for this many arbiters, none of which has started yet.
    pub(crate) fn new(arbiters: usize) -> Self {
        Self {
            beats: (0..arbiters).map(|_| AtomicU64::new(0)).collect(),
            threads: (0..arbiters).map(|_| OnceLock::new()).collect(),
            silent: AtomicUsize::new(0),
            hung: AtomicUsize::new(0),
            full: AtomicUsize::new(0),
            stalls: AtomicU64::new(0),
            gate: RwLock::new(()),
            stopped: Mutex::new(false),
            stop: Condvar::new(),
        }
    }

    /// Registers the calling thread as the thread of `arbiter`.
    pub(crate) fn begin(&self, arbiter: usize) {
        match ThreadState::of_this_thread() {
            Ok(state) => drop(self.threads.get(arbiter).map(|thread| thread.set(state))),
            Err(error) if error.kind() == std::io::ErrorKind::Unsupported => {}
            Err(error) => {
                tracing::warn!(%error, "cannot read /proc: an arbiter that is busy for a second will be taken for hung")
            }
        }
    }

    /// Estimates how much of the interval `passed` the arbiter's thread spent running or waiting for a CPU.
    fn worked(&self, arbiter: usize, passed: Duration) -> Duration {
        let thread = self.threads.get(arbiter).and_then(OnceLock::get);
        // Other systems do not tell a busy thread from a blocked one, and a debugger stops threads for long.
        let unknown = if millrace_storage::platform::is_linux() { Duration::ZERO } else { passed };
        thread.map_or(unknown, |thread| thread.worked(passed))
    }

    /// Increments the arbiter's progress counter, to show that it is not hung.
    pub(crate) fn beat(&self, arbiter: usize) {
        if let Some(beats) = self.beats.get(arbiter) {
            beats.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Stops watching a thread that is about to exit.
    pub(crate) fn end(&self, arbiter: usize) {
        if let Some(beats) = self.beats.get(arbiter) {
            beats.store(0, Ordering::Relaxed);
        }
    }

    /// Whether any arbiter hangs.
    pub(crate) fn is_silent(&self) -> bool {
        self.silent() > 0
    }

    /// Returns the number of hung arbiters.
    pub fn silent(&self) -> usize {
        self.silent.load(Ordering::Acquire)
    }

    /// Returns the number of replicas that have waited too long for the disk.
    pub fn hung(&self) -> usize {
        self.hung.load(Ordering::Acquire)
    }

    /// Returns the number of replicas on a full disk.
    pub fn full(&self) -> usize {
        self.full.load(Ordering::Acquire)
    }

    /// Returns how often the whole process has stood still.
    pub fn stalls(&self) -> u64 {
        self.stalls.load(Ordering::Relaxed)
    }

    /// Whether neither an arbiter nor a replica's disk hangs.
    pub(crate) fn is_well(&self) -> bool {
        !self.is_silent() && self.hung() == 0
    }

    /// Updates the counts of replicas with a hung or full disk when one replica changes from `was` to `is`. Each pair
    /// is (disk hangs, disk is full).
    pub(crate) fn replica(&self, was: (bool, bool), is: (bool, bool)) {
        let count = |counter: &AtomicUsize, was: bool, is: bool| match (was, is) {
            (false, true) => drop(counter.fetch_add(1, Ordering::AcqRel)),
            (true, false) => drop(counter.fetch_sub(1, Ordering::AcqRel)),
            _ => {}
        };
        count(&self.hung, was.0, is.0);
        count(&self.full, was.1, is.1);
    }

    /// Stops the hang detection, since the arbiters are about to exit.
    pub(crate) fn stop(&self) {
        *self.stopped.lock() = true;
        self.stop.notify_all();
        self.silent.store(0, Ordering::Release);
    }

    /// Waits until the next check is due; returns false after [`Watchdog::stop`].
    fn wait(&self) -> bool {
        let mut stopped = self.stopped.lock();
        if !*stopped {
            let _due = self.stop.wait_for(&mut stopped, CHECK_INTERVAL);
        }
        !*stopped
    }
}

/// The state of each arbiter at the last check.
struct Watch {
    last: Instant,
    max_blocked: Duration,
    /// For each arbiter: its last seen progress counter, and how long its thread has been blocked since the counter
    /// changed.
    seen: Vec<(u64, Duration)>,
}

impl Watch {
    fn new(watchdog: &Watchdog, now: Instant, session_timeout: Duration) -> Self {
        let max_blocked = session_timeout.clamp(MIN_BLOCKED, MAX_BLOCKED);
        Self { last: now, max_blocked, seen: vec![(0, Duration::ZERO); watchdog.beats.len()] }
    }

    /// Returns the hung arbiters. An arbiter that has not started yet does not count as hung.
    fn check(&mut self, watchdog: &Watchdog, now: Instant) -> Vec<usize> {
        let passed = now.since(std::mem::replace(&mut self.last, now)).min(LOOK_MAX);
        let mut silent = Vec::new();
        for (arbiter, (beats, seen)) in watchdog.beats.iter().zip(&mut self.seen).enumerate() {
            let count = beats.load(Ordering::Relaxed);
            *seen = if count == seen.0 {
                (count, seen.1 + passed.saturating_sub(watchdog.worked(arbiter, passed)))
            } else {
                (count, Duration::ZERO)
            };
            if count > 0 && seen.1 > self.max_blocked {
                silent.push(arbiter);
            }
        }
        silent
    }
}

/// Starts the watchdog thread, which calls `after_check` after each check of the arbiters until [`Watchdog::stop`].
///
/// # Errors
/// The thread cannot be spawned.
pub(crate) fn start(
    watchdog: Arc<Watchdog>,
    clock: Clock,
    session_timeout: Duration,
    after_check: impl Fn() + Send + 'static,
) -> io::Result<()> {
    let watch = move || watch_arbiters(&watchdog, clock, session_timeout, after_check);
    Builder::new().name("watchdog".to_owned()).spawn(watch).map(drop)
}

fn watch_arbiters(watchdog: &Watchdog, clock: Clock, session_timeout: Duration, after_check: impl Fn()) {
    let mut watch = Watch::new(watchdog, clock.instant(), session_timeout);
    let mut stalls = Stalls::new(clock.now(), CHECK_INTERVAL);
    let mut silent = ConditionStart::default();
    let mut hung = ConditionStart::default();
    let mut waited = false;
    while watchdog.wait() {
        drop(watchdog.gate.read());
        let now = clock.instant();
        stalls.report(clock.now(), &watchdog.stalls);
        let arbiters = watch.check(watchdog, now);
        watchdog.silent.store(arbiters.len(), Ordering::Release);
        after_check();
        match silent.note(now, !arbiters.is_empty()) {
            Some(None) => {
                tracing::error!(
                    ?arbiters,
                    "arbiters hang, probably because of the disk; other brokers take over the leadership"
                )
            }
            Some(Some(seconds)) => tracing::info!(seconds, "the arbiters have resumed"),
            None => {}
        }
        // Report a hung disk only if two consecutive checks see it. One check could be a false alarm: an arbiter that
        // resumes after a hang may briefly report flushes as overdue although they have finished.
        let waits = watchdog.hung() > 0;
        match hung.note(now, std::mem::replace(&mut waited, waits) && waits) {
            Some(None) => {
                tracing::error!(
                    replicas = watchdog.hung(),
                    "the disk hangs: a flush or a write has taken more than 3 s"
                );
            }
            Some(Some(seconds)) => tracing::info!(seconds, "the disk responds again"),
            None => {}
        }
    }
}

/// The time at which a monitored condition, such as a hung disk, became true; `None` while it is false.
#[derive(Default)]
struct ConditionStart(Option<Instant>);

impl ConditionStart {
    /// Records whether the condition holds now (`is`). Returns `Some(None)` if it has just begun, `Some(Some(seconds))`
    /// with its duration if it has just ended, and `None` if nothing changed.
    fn note(&mut self, now: Instant, is: bool) -> Option<Option<u64>> {
        match (self.0, is) {
            (None, true) => {
                self.0 = Some(now);
                Some(None)
            }
            (Some(since), false) => {
                self.0 = None;
                Some(Some(now.since(since).as_secs()))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::ZERO.after(Duration::from_millis(ms))
    }

    #[test]
    fn an_arbiter_whose_counter_stands_still_hangs() {
        let watchdog = Watchdog::new(3);
        let mut watch = Watch::new(&watchdog, at(0), Duration::from_millis(400));
        watchdog.beat(0);
        watchdog.beat(1);
        for ms in (100..=1_100).step_by(100) {
            watchdog.beat(0);
            assert!(watch.check(&watchdog, at(ms)).is_empty(), "at {ms}");
        }
        watchdog.beat(0);
        assert_eq!(watch.check(&watchdog, at(1_200)), [1], "the third arbiter has not started");
        watchdog.beat(1);
        assert!(watch.check(&watchdog, at(1_300)).is_empty());
        (0..2).for_each(|arbiter| watchdog.end(arbiter));
        assert!((14..40).all(|tenths| watch.check(&watchdog, at(tenths * 100)).is_empty()), "both have ended");
    }

    #[test]
    fn a_frozen_filesystem_is_outlasted_like_a_stall() {
        for session_timeout in [3, 60].map(Duration::from_secs) {
            let watchdog = Watchdog::new(1);
            let mut watch = Watch::new(&watchdog, at(0), session_timeout);
            watchdog.beat(0);
            assert_eq!((0..50).find(|tenths| !watch.check(&watchdog, at(100 * tenths)).is_empty()), Some(31));
        }
    }

    #[test]
    fn a_computing_arbiter_does_not_hang_and_a_blocked_one_does() {
        let watchdog = Arc::new(Watchdog::new(2));
        let mut watch = Watch::new(&watchdog, at(0), Duration::from_millis(400));
        let stop = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let (ready, begun) = std::sync::mpsc::channel();
        let threads = [0, 1].map(|arbiter| {
            let watchdog = Arc::clone(&watchdog);
            let stop = Arc::clone(&stop);
            let ready = ready.clone();
            std::thread::spawn(move || {
                watchdog.begin(arbiter);
                watchdog.beat(arbiter);
                ready.send(()).expect("received");
                while !stop.load(Ordering::Relaxed) {
                    if arbiter == 0 { std::hint::spin_loop() } else { std::thread::park() }
                }
            })
        });
        (0..2).for_each(|_| begun.recv().expect("it begins"));
        // Arbiter 1 may not have parked yet, so check until it is reported as hung, and at least 100 times.
        let timeout = std::time::Instant::now();
        let mut silent = Vec::new();
        let mut round = 0;
        while (silent != [1] || round < 100) && timeout.elapsed() < Duration::from_secs(60) {
            round += 1;
            silent = watch.check(&watchdog, at(round * 100));
            assert!(!silent.contains(&0), "it computes");
        }
        stop.store(true, Ordering::Relaxed);
        threads.iter().for_each(|thread| thread.thread().unpark());
        threads.into_iter().for_each(|thread| thread.join().expect("it ends"));
        assert_eq!(silent, [1]);
    }

    #[test]
    fn a_suspended_process_does_not_hang() {
        let watchdog = Watchdog::new(1);
        let mut watch = Watch::new(&watchdog, at(0), Duration::from_millis(400));
        watchdog.beat(0);
        watch.check(&watchdog, at(100));
        for round in 1..4 {
            assert!(watch.check(&watchdog, at(round * 60_000)).is_empty());
        }
    }

    #[test]
    fn replicas_are_counted_once() {
        let watchdog = Watchdog::new(1);
        watchdog.replica((false, false), (true, true));
        watchdog.replica((true, true), (true, false));
        assert_eq!((watchdog.hung(), watchdog.full()), (1, 0));
        assert!(!watchdog.is_well());
        watchdog.replica((true, false), (false, false));
        assert!(watchdog.is_well());
    }

    #[test]
    fn each_change_is_reported_once() {
        let mut since = ConditionStart::default();
        assert_eq!(since.note(at(0), false), None);
        assert_eq!(since.note(at(1_000), true), Some(None));
        assert_eq!(since.note(at(2_000), true), None);
        assert_eq!(since.note(at(9_000), false), Some(Some(8)));
        assert_eq!(since.note(at(9_500), false), None);
    }
}
