//! The results of the trials.

use std::path::Path;

use millrace_driver::error::BenchError;
use millrace_driver::stats::Spread;
use serde::Serialize;

use super::Failover;
use crate::report;

/// One trial.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Trial {
    /// The leader at the start of the trial.
    pub(super) leader: i32,
    /// The baseline: the longest time without an acknowledgement during the undisturbed load before this failure.
    ///
    /// With `--leaders`, it is instead the time that writing one record to every partition took before the failure.
    pub(super) steady_ms: f64,
    /// The longest time without an acknowledgement after the failure.
    pub(super) longest_ms: f64,
    /// Time from the failure until one second's worth of records were acknowledged.
    pub(super) took_ms: f64,
}

/// The results of all trials.
#[derive(Debug, Serialize)]
pub(super) struct Summary<'a> {
    options: &'a Failover,
    /// Median, minimum and maximum of each trial's longest time without an acknowledgement.
    longest_ms: Option<Spread>,
    /// Number of records that the client has failed to deliver.
    failed: u64,
    trials: Vec<Trial>,
}

impl<'a> Summary<'a> {
    /// Summarises the trials.
    pub(super) fn new(options: &'a Failover, trials: Vec<Trial>, failed: u64) -> Self {
        let longest: Vec<f64> = trials.iter().map(|trial| trial.longest_ms).collect();
        Self { options, longest_ms: Spread::of(&longest), failed, trials }
    }

    /// Writes the summary as JSON if `json` gives a path, and prints it as text. If the path is `-`, prints only the
    /// JSON. Afterwards, returns an error if any record could not be delivered.
    pub(super) fn publish(&self, json: Option<&Path>) -> Result<(), BenchError> {
        report::show(self, json, || self.print())?;
        if self.failed > 0 { Err(BenchError::Faults(1)) } else { Ok(()) }
    }

    fn print(&self) {
        if let Some(spread) = self.longest_ms {
            let what = match self.options.leaders {
                Some(partitions) => format!("the last of {partitions} partitions accepted records again after"),
                None => format!("no acknowledgement at {} records/s for", self.options.rate),
            };
            println!(
                "{:?}, {} trials: {what} {:.0} ms (median), {:.0} ms (minimum), {:.0} ms (maximum); {} records given up",
                self.options.action,
                self.trials.len(),
                spread.median,
                spread.min,
                spread.max,
                self.failed
            );
        }
    }
}
