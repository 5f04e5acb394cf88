//! The state that the producers and consumers of a run share.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use millrace_driver::clock::{Window, now_ns};
use millrace_driver::generator::SEND_LAG;
use millrace_driver::tally::{Outcome, Tally};

use super::ledger::{Ledger, lock};
use super::options::{Pace, Plan};
use super::records::Records;

/// Clients share this many outcomes, because each histogram takes 200 kB.
const OUTCOMES: usize = 64;
/// The bytes that all producers together may buffer, and likewise all consumers.
const BUFFERS_BYTES: usize = 1 << 30;

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) plan: Plan,
    pub(super) records: Records,
    pub(super) ledger: Ledger,
    /// Its window includes the whole time limit of the backlog.
    pub(super) tally: Tally,
    /// Whether the consumers pause for the backlog.
    pub(super) is_filling: AtomicBool,
    /// Whether the consumers must close.
    pub(super) is_over: AtomicBool,
    until: AtomicU64,
    outcomes: Vec<Mutex<Outcome>>,
}

impl Shared {
    /// Prepares a run, and starts its warm-up.
    pub(super) fn start(plan: Plan) -> Self {
        let records = Records::new(&plan.file);
        let ledger = Ledger::new(&plan.file);
        let window = Window::new(now_ns(), plan.warm_up, plan.backlog_timeout + plan.duration);
        Self {
            plan,
            records,
            ledger,
            tally: Tally::new(window),
            is_filling: AtomicBool::new(false),
            is_over: AtomicBool::new(false),
            until: AtomicU64::new(window.until),
            outcomes: (0..OUTCOMES).map(|_| Mutex::default()).collect(),
        }
    }

    /// The end of the load, as far as it is known.
    pub(super) fn until(&self) -> u64 {
        self.until.load(Ordering::Relaxed)
    }

    /// Ends the load at `moment`, unless it ends earlier.
    pub(super) fn end_at(&self, moment: u64) {
        self.until.fetch_min(moment, Ordering::Relaxed);
    }

    /// The outcome into which the client with this index writes.
    pub(super) fn outcome(&self, client: usize) -> MutexGuard<'_, Outcome> {
        lock(&self.outcomes[client % OUTCOMES])
    }

    /// Records a latency unless it ended in the warm-up. Under overload, every record may have been due before.
    pub(super) fn latency(&self, client: usize, what: &'static str, due: u64, now: u64) {
        if self.tally.window.overlaps(due, now) {
            self.outcome(client).latency(what, now.saturating_sub(due));
        }
    }

    /// Gives each due record after the first `sent` of a producer its wait until `now` as latency. Otherwise a stall
    /// would hide the records that it has held back.
    pub(super) fn abandon(&self, producer: usize, sent: u64, now: u64) {
        let Pace::Rate(rate) = self.plan.pace else { return };
        let start = self.tally.window.start;
        let file = &self.plan.file;
        let producers = file.producers() as u64;
        let index = producer as u64;
        let end = self.due().saturating_sub(index).div_ceil(producers);
        // There may be billions, so neighbours share a latency.
        let step = end.saturating_sub(sent).div_ceil(1_000).max(1);
        let series = [(SEND_LAG, 1), ("ack", 1), ("end to end", file.groups_per_topic as u64)];
        let mut outcome = self.outcome(producer);
        for first in (sent..end).step_by(step as usize) {
            let due = start.saturating_add(((first * producers + index) as f64 * 1e9 / rate) as u64);
            for (what, times) in series.into_iter().filter(|(_, times)| *times > 0) {
                let count = step.min(end - first).saturating_mul(times);
                outcome.latencies.entry(what).or_default().record_many_ns(now.saturating_sub(due), count);
            }
        }
    }

    /// The number of records that are due until the end of the load, or 0 without a fixed rate.
    pub(super) fn due(&self) -> u64 {
        let Pace::Rate(rate) = self.plan.pace else { return 0 };
        ((self.until() - self.tally.window.start) as f64 / 1e9 * rate) as u64
    }

    /// Merges the outcomes so far into the first, and returns that.
    pub(super) fn gather(&self) -> MutexGuard<'_, Outcome> {
        let mut first = self.outcome(0);
        for client in 1..OUTCOMES {
            first.merge(std::mem::take(&mut *self.outcome(client)));
        }
        first
    }

    /// Returns the results of all clients and of the ledger.
    pub(super) fn finish(mut self) -> (Tally, Outcome) {
        let mut outcome = self.ledger.differences();
        outcome.merge(std::mem::take(&mut *self.gather()));
        let until = self.until();
        self.tally.shorten(until);
        (self.tally, outcome)
    }
}

/// The buffer of each of so many `clients`: the `usual` size if they are few, and always room for some records.
pub(super) fn buffer_bytes(usual: usize, clients: usize, record_size: usize) -> usize {
    usual.min(BUFFERS_BYTES / clients.max(1)).max(4 * record_size)
}
