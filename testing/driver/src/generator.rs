//! Watches this process during a run, to tell whether the figures describe the cluster or the load generator.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::clock::now_ns;
use crate::process::{cpu_seconds, own_cpu_seconds};
use crate::tally::Outcome;

/// The name of the latency from the moment at which a record was due until it was sent.
pub const SEND_LAG: &str = "send lag";

/// The warning of a generator without CPU time to spare.
pub const IS_LIMIT: &str = "the generator was the limit: it lacked CPU time; use more connections, processes or cores";
/// The fault of such a generator if it has also fallen far behind.
pub const TOO_SLOW: &str = "the generator could not keep the rate";

/// Time between two samples.
const STEP: Duration = Duration::from_millis(250);
/// A thread or a machine that is busy for this share of the time has no reserve.
const BUSY: f64 = 0.85;
/// A shorter delay, in seconds, may be the noise of timers and of the scheduler.
const LATE_S: f64 = 0.1;
/// With this median send lag, in seconds, the cluster has not got the requested load.
const BEHIND_S: f64 = 1.0;

/// A thread that samples the other threads of the process. It ends when this value is dropped.
#[derive(Debug)]
pub struct Generator {
    stop: SyncSender<()>,
    thread: JoinHandle<Samples>,
}

#[derive(Debug, Default)]
struct Samples {
    count: u64,
    /// Samples in which one thread or all cores were busy.
    saturated: u64,
    /// Samples in which the threads together kept a core busy. That is the limit of threads that share a lock.
    loaded: u64,
    /// The longest time by which a sample was late, in seconds.
    pause_s: f64,
}

impl Generator {
    /// Watches the process in this span of [`now_ns`], or until [`Generator::judge`].
    pub fn watch(span: Range<u64>) -> Self {
        let (stop, stopped) = mpsc::sync_channel(0);
        Self { stop, thread: std::thread::spawn(move || sample(&span, &stopped)) }
    }

    /// Adds a warning if the generator was the limit, and a fault if it therefore fell far behind its rate.
    /// `outcome` must have the [`SEND_LAG`] of all workers.
    pub fn judge(self, outcome: &mut Outcome) {
        drop(self.stop);
        self.thread.join().unwrap_or_default().judge(outcome);
    }
}

impl Samples {
    fn judge(&self, outcome: &mut Outcome) {
        let lag = outcome.latencies.get(SEND_LAG).map(|lag| lag.summary());
        let (p50, p99) = lag.map_or((0.0, 0.0), |lag| (lag.p50_us as f64 / 1e6, lag.p99_us as f64 / 1e6));
        let mut warn = |text: &str| outcome.warnings.insert(text.to_owned());
        if self.pause_s > LATE_S {
            warn(&format!("the generator stood still for at least {:.1} s, which the figures include", self.pause_s));
        }
        if p99 > LATE_S {
            warn(&format!("the rate was not kept: the p99 of the send lag is {p99:.1} s"));
        }
        if self.saturated * 2 > self.count {
            warn(IS_LIMIT);
            outcome.fault(TOO_SLOW, u64::from(p50 > BEHIND_S));
        } else if p99 > LATE_S && self.loaded * 2 > self.count {
            warn("the generator may have been the limit: it kept a core busy; try two processes at half the rate");
        }
    }
}

fn sample(span: &Range<u64>, stopped: &Receiver<()>) -> Samples {
    let sleep = |time| stopped.recv_timeout(time) == Err(RecvTimeoutError::Timeout);
    let cores = std::thread::available_parallelism().map_or(1, usize::from) as f64;
    let mut samples = Samples::default();
    let mut is_running = sleep(Duration::from_nanos(span.start.saturating_sub(now_ns())));
    let mut threads = busy_seconds();
    let mut cpu_s = own_cpu_seconds();
    while is_running && now_ns() < span.end {
        let begun = now_ns();
        is_running = sleep(STEP);
        samples.pause_s = samples.pause_s.max((now_ns() - begun) as f64 / 1e9 - STEP.as_secs_f64());
        let before = std::mem::replace(&mut threads, busy_seconds());
        let cpu_before_s = std::mem::replace(&mut cpu_s, own_cpu_seconds());
        let limit = BUSY * (now_ns() - begun) as f64 / 1e9;
        let used = || threads.iter().filter_map(|(thread, seconds)| Some(seconds - before.get(thread)?));
        if is_running {
            samples.count += 1;
            samples.saturated += u64::from(used().any(|busy| busy > limit) || cpu_s - cpu_before_s > limit * cores);
            samples.loaded += u64::from(used().sum::<f64>() > limit);
        }
    }
    samples
}

/// Returns the seconds in which each thread has run or waited for a core. Some kernels count only the former.
fn busy_seconds() -> BTreeMap<PathBuf, f64> {
    let read = |entry: fs::DirEntry| {
        let text = |name: &str| fs::read_to_string(entry.path().join(name)).unwrap_or_default();
        let nanos: f64 = text("schedstat").split(' ').take(2).filter_map(|field| field.parse::<f64>().ok()).sum();
        let seconds = if nanos > 0.0 { nanos / 1e9 } else { cpu_seconds(&text("stat")).map(|(a, b)| a + b)? };
        Some((entry.path(), seconds))
    };
    fs::read_dir("/proc/self/task").into_iter().flatten().flatten().filter_map(read).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_generator_is_blamed_only_if_it_was_busy_or_paused() {
        for (saturated, loaded, pause_s, lag_s, warnings, faults) in [
            (1, 10, 0.0, 0, &[][..], 0),
            (9, 10, 0.0, 0, &["was the limit"][..], 0),
            (9, 10, 0.0, 13, &["was the limit", "not kept"][..], 1),
            (0, 10, 0.0, 13, &["may have been", "not kept"][..], 0),
            (0, 0, 0.0, 13, &["not kept"][..], 0),
            (0, 0, 2.0, 0, &["stood still"][..], 0),
        ] {
            let mut outcome = Outcome::default();
            outcome.latency(SEND_LAG, lag_s * 1_000_000_000);
            Samples { count: 10, saturated, loaded, pause_s }.judge(&mut outcome);
            assert_eq!((outcome.warnings.len(), outcome.errors.len()), (warnings.len(), faults), "{warnings:?}");
            assert!(outcome.warnings.iter().zip(warnings).all(|(text, part)| text.contains(*part)), "{warnings:?}");
        }
    }

    #[test]
    fn the_threads_of_this_process_are_found() {
        assert!(!busy_seconds().is_empty());
    }
}
