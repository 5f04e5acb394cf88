//! Counters of a run: totals, a timeline, errors and latencies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_client::ClientError;
use millrace_types::ErrorCode;
use serde::Serialize;

use crate::clock::Window;
use crate::stats::Latencies;

/// The fault of requests that got no response.
pub const UNANSWERED: &str = "unanswered requests";

/// The moment from which the latency of a request counts.
#[derive(Debug, Clone, Copy)]
pub enum Since {
    /// It was sent as soon as possible.
    Sent(u64),
    /// It was scheduled, at a fixed rate.
    Due(u64),
}

/// Counters that all workers of a run share.
#[derive(Debug)]
pub struct Tally {
    /// When the run starts, finishes its warm-up, and ends.
    pub window: Window,
    records: AtomicU64,
    bytes: AtomicU64,
    /// Records and bytes per second since the start of the load, including the warm-up.
    seconds: Vec<(AtomicU64, AtomicU64)>,
    /// Records and bytes after the last second, when a slow cluster works off its backlog.
    late: (AtomicU64, AtomicU64),
}

impl Tally {
    /// Creates the counters of a run.
    pub fn new(window: Window) -> Self {
        let seconds = (window.until - window.start).div_ceil(1_000_000_000);
        let seconds = (0..seconds).map(|_| (AtomicU64::new(0), AtomicU64::new(0))).collect();
        Self { window, records: AtomicU64::new(0), bytes: AtomicU64::new(0), seconds, late: Default::default() }
    }

    /// Adds records and bytes that were completed at `moment` to the timeline. Also adds them to the totals if `moment`
    /// is in the measurement window.
    pub fn add(&self, moment: u64, records: u64, bytes: u64) {
        if self.window.contains(moment) {
            self.records.fetch_add(records, Ordering::Relaxed);
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        let second = usize::try_from(moment.saturating_sub(self.window.start) / 1_000_000_000).unwrap_or(usize::MAX);
        let (all_records, all_bytes) = self.seconds.get(second).unwrap_or(&self.late);
        all_records.fetch_add(records, Ordering::Relaxed);
        all_bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Adds the records and bytes that were acknowledged at `now`, and their latency to `outcome`.
    pub fn acknowledged(&self, since: Since, now: u64, records: u64, bytes: u64, outcome: &mut Outcome) {
        self.add(now, records, bytes);
        self.waited(since, now, outcome);
    }

    /// Records the latency of a request that was answered or given up at `now`. That may be after the measurement
    /// window, so a stall at the end shows.
    pub fn waited(&self, since: Since, now: u64, outcome: &mut Outcome) {
        let (start, is_measured) = match since {
            Since::Sent(sent) => (sent, self.window.overlaps(sent, now)),
            Since::Due(due) => (due, self.window.contains(due)),
        };
        if is_measured {
            outcome.latency("ack", now.saturating_sub(start));
        }
    }

    /// Removes records that the cluster lacks from the measurement window. All workers must have ended.
    pub fn withdraw(&self, records: u64, bytes: u64) {
        self.records.store(self.records().saturating_sub(records), Ordering::Relaxed);
        self.bytes.store(self.bytes().saturating_sub(bytes), Ordering::Relaxed);
    }

    /// Ends the window and the timeline at `until`, for a load whose length was not known at its start.
    pub fn shorten(&mut self, until: u64) {
        self.window.until = until.max(self.window.from + 1);
        self.seconds.truncate((self.window.until - self.window.start).div_ceil(1_000_000_000) as usize);
    }

    /// All records and bytes, including those before and after the measurement window.
    pub fn total(&self) -> (u64, u64) {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let counters = self.seconds.iter().chain([&self.late]);
        counters.fold((0, 0), |sum, (records, bytes)| (sum.0 + read(records), sum.1 + read(bytes)))
    }

    /// Records in the measurement window so far.
    pub fn records(&self) -> u64 {
        self.records.load(Ordering::Relaxed)
    }

    /// Bytes in the measurement window so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Records and bytes of each second. The last one may be incomplete.
    pub fn timeline(&self) -> Vec<(u64, u64)> {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        self.seconds.iter().map(|(records, bytes)| (read(records), read(bytes))).collect()
    }
}

/// A result that only one kind of workload has, such as transactions per second.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct OwnFigure {
    /// The measured value.
    pub value: f64,
    /// Whether a lower value is better.
    pub lower_is_better: bool,
}

/// The results of one worker.
#[derive(Debug, Default)]
pub struct Outcome {
    /// Latencies by the name of the measurement.
    pub latencies: BTreeMap<&'static str, Latencies>,
    /// Error counts by name.
    pub errors: BTreeMap<String, u64>,
    /// The workload's own figures, by their name with unit.
    pub figures: BTreeMap<&'static str, OwnFigure>,
    /// Reasons to doubt the figures. They do not fail the run.
    pub warnings: BTreeSet<String>,
    /// The settings that were in effect.
    pub settings: crate::raw::settings::Settings,
}

impl Outcome {
    /// Records a latency in nanoseconds.
    pub fn latency(&mut self, what: &'static str, nanos: u64) {
        self.latencies.entry(what).or_default().record_ns(nanos);
    }

    /// Sets a figure for which a lower value is better.
    pub fn lower_is_better(&mut self, name: &'static str, value: f64) {
        self.figures.insert(name, OwnFigure { value, lower_is_better: true });
    }

    /// Sets a figure for which a higher value is better.
    pub fn higher_is_better(&mut self, name: &'static str, value: f64) {
        self.figures.insert(name, OwnFigure { value, lower_is_better: false });
    }

    /// Counts an error code of the protocol.
    pub fn refused(&mut self, code: i16) {
        self.fault(&format!("{:?}", ErrorCode::from_code(code)), 1);
    }

    /// Counts a failed delivery by its code, if it has one. The text names the key, so each record would get a line.
    pub fn undelivered(&mut self, error: &ClientError) {
        let name = error.code().map_or_else(|| error.to_string(), |code| format!("record not acknowledged: {code}"));
        self.fault(&name, 1);
    }

    /// Counts errors that have no Kafka error code, under `name`.
    pub fn fault(&mut self, name: &str, count: u64) {
        if count > 0 {
            *self.errors.entry(name.to_owned()).or_default() += count;
        }
    }

    /// Adds the results of another worker.
    pub fn merge(&mut self, other: Self) {
        self.figures.extend(other.figures);
        self.warnings.extend(other.warnings);
        self.settings.extend(other.settings);
        for (what, latencies) in other.latencies {
            self.latencies.entry(what).or_default().merge(&latencies);
        }
        for (name, count) in other.errors {
            *self.errors.entry(name).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_total_includes_the_warm_up_and_the_backlog() {
        let second = std::time::Duration::from_secs(1);
        let tally = Tally::new(Window::new(0, second, second));
        for moment in [0, 1_500_000_000, 9_000_000_000] {
            tally.add(moment, 1, 10);
        }
        assert_eq!((tally.records(), tally.total()), (1, (3, 30)));
    }

    #[test]
    fn totals_exclude_the_warm_up_and_the_timeline_includes_it() {
        let second = 1_000_000_000;
        let tally = Tally::new(Window::new(0, Duration::from_secs(1), Duration::from_secs(2)));
        tally.add(second / 2, 1, 10);
        tally.add(second, 2, 20);
        tally.add(3 * second - 1, 4, 40);
        tally.add(3 * second, 8, 80);
        assert_eq!((tally.records(), tally.bytes()), (6, 60));
        assert_eq!(tally.timeline(), [(1, 10), (2, 20), (4, 40)]);
    }

    #[test]
    fn a_request_has_a_latency_if_it_was_due_or_waiting_in_the_window() {
        let counts = |since, now| {
            let tally = Tally::new(Window { start: 0, from: 10, until: 20 });
            let mut outcome = Outcome::default();
            tally.acknowledged(since, now, 2, 30, &mut outcome);
            assert_eq!(tally.total(), (2, 30));
            (tally.records(), outcome.latencies.contains_key("ack"))
        };
        assert_eq!([counts(Since::Due(5), 15), counts(Since::Due(15), 25)], [(2, false), (0, true)]);
        assert_eq!([counts(Since::Sent(5), 15), counts(Since::Sent(15), 25)], [(2, true), (0, true)]);
        assert_eq!([counts(Since::Sent(5), 9), counts(Since::Sent(5), 25)], [(0, false), (0, true)]);
    }

    #[test]
    fn refused_records_with_different_keys_share_a_fault() {
        let mut outcome = Outcome::default();
        let code = ErrorCode::InvalidRecord;
        for key in ["a", "b"] {
            outcome.undelivered(&ClientError::Broker { api: "Produce", code, message: Some(key.into()) });
        }
        assert_eq!(outcome.errors.into_values().collect::<Vec<_>>(), [2]);
    }

    #[test]
    fn outcomes_add_up() {
        let mut a = Outcome::default();
        a.latency("ack", 5_000);
        a.refused(6);
        let mut b = Outcome::default();
        b.latency("ack", 7_000);
        b.refused(6);
        b.fault("lost", 0);
        a.merge(b);
        assert_eq!(a.latencies["ack"].summary().count, 2);
        assert_eq!(a.errors, BTreeMap::from([("NotLeaderOrFollower".to_owned(), 2)]));
    }
}
