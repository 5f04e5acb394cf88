//! Measures the CPU time that programs other than the brokers and the generator take during a run.

use millrace_driver::machine::CpuTime;
use millrace_driver::process::{Meter, own_cpu_seconds};
use millrace_driver::stats::ratio;

/// The machine counts as busy if other programs take this share of its CPU time.
pub(super) const BUSY: f64 = 0.25;

/// A measurement in progress.
pub(super) struct Others {
    machine: Option<CpuTime>,
    brokers: Meter,
    own_s: f64,
}

impl Others {
    /// Starts a measurement beside the brokers with these process ids.
    pub(super) fn watch(pids: &[u32]) -> Self {
        Self { machine: CpuTime::read(), brokers: Meter::start(pids), own_s: own_cpu_seconds() }
    }

    /// Returns the other programs' share of the machine, from 0 to 1.
    pub(super) fn share(self) -> Option<f64> {
        let (before, after) = self.machine.zip(CpuTime::read())?;
        let ours = own_cpu_seconds() - self.own_s + self.brokers.stop().map_or(0.0, |used| used.cpu_s);
        ratio(after.used - before.used - ours, after.available - before.available).map(|share| share.clamp(0.0, 1.0))
    }
}

/// Returns the warning for a `share` of other programs. `has_brokers` tells whether the brokers' processes are known.
pub(super) fn warning(share: f64, has_brokers: bool) -> Option<String> {
    let hint = if has_brokers { "" } else { "; if they are the brokers, name them with --pid" };
    let text = format!("the machine was busy: other programs took {:.0} % or more of its CPU time{hint}", BUSY * 100.0);
    (share >= BUSY).then_some(text)
}
