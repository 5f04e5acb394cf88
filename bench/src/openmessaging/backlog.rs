//! Fills and drains a backlog, and waits for the last records of a run.

use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_driver::clock::{Window, now_ns, pause, since};

use super::ledger::LOST;
use super::shared::Shared;

pub(super) const NOT_FILLED: &str = "the backlog was not filled within --backlog-timeout";
pub(super) const NOT_DRAINED: &str = "the backlog was not drained within --backlog-timeout";

/// A backlog of this many records counts as empty, because the producers go on.
const EMPTY: u64 = 1_000;
const STEP: Duration = Duration::from_millis(5);

/// Pauses the groups until the backlog has its size. The file's duration begins when they have drained it.
pub(super) fn fill_and_drain(shared: &Shared) {
    let Shared { plan, ledger, .. } = shared;
    shared.is_filling.store(true, Ordering::Relaxed);
    let is_filled = wait(shared, NOT_FILLED, || ledger.backlog() >= plan.backlog);
    let begun = now_ns();
    let reads = ledger.reads();
    shared.is_filling.store(false, Ordering::Relaxed);
    let rest = (((1.0 - plan.file.drain_ratio) * plan.backlog as f64) as u64).max(EMPTY.min(plan.backlog / 10));
    let must_drain = plan.file.drain_ratio > 0.0;
    if is_filled && must_drain && wait(shared, NOT_DRAINED, || ledger.backlog() <= rest) {
        let seconds = since(begun).max(STEP).as_secs_f64();
        let megabytes = (ledger.reads() - reads) as f64 * plan.file.record_size as f64 / 1e6;
        let mut outcome = shared.outcome(0);
        outcome.lower_is_better("backlog drain, s", seconds);
        outcome.higher_is_better("backlog drain, MB/s", megabytes / seconds);
    }
    shared.end_at(Window::new(now_ns(), Duration::ZERO, plan.duration).until);
}

/// Returns whether `is_done` became true. At the time limit, it ends the load with `fault`.
fn wait(shared: &Shared, fault: &str, is_done: impl Fn() -> bool) -> bool {
    while !is_done() {
        if since(shared.tally.window.from) >= shared.plan.backlog_timeout {
            shared.outcome(0).fault(fault, 1);
            shared.end_at(now_ns());
        }
        if now_ns() >= shared.until() {
            return false;
        }
        pause(STEP);
    }
    true
}

/// Waits until the groups have all acknowledged records, or have stopped making progress.
pub(super) fn await_reads(shared: &Shared) {
    let mut least = u64::MAX;
    let mut progressed = now_ns();
    while let Some(unread) = shared.ledger.differences().errors.remove(LOST) {
        if unread < least {
            least = unread;
            progressed = now_ns();
        } else if since(progressed) > shared.plan.timeout {
            return;
        }
        pause(10 * STEP);
    }
}
