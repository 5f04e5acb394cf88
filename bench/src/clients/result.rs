//! Output of the measured times as a table or as JSON.

use std::fmt::{self, Display, Formatter};
use std::path::Path;

use millrace_driver::error::BenchError;
use millrace_driver::machine::{Machine, commit};
use millrace_driver::stats::Spread;
use serde::Serialize;

use super::Clients;
use super::driver::Outcomes;
use crate::failover::Action;
use crate::report;

/// One trial: the leader fails and comes back.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Trial {
    /// The leader at the start of the trial.
    pub(super) leader: i32,
    /// The longest time without an acknowledgement.
    pub(super) longest_ms: f64,
    /// Whether records that were sent after the failure were acknowledged before the timeout.
    pub(super) recovered: bool,
    /// The longest time without an acknowledgement while the failed broker was rejoining the cluster.
    pub(super) return_ms: f64,
}

/// All trials of one client at one rate, for one way of failing the leader (`action`).
#[derive(Debug, Serialize)]
pub(super) struct Measured {
    client: String,
    /// Records per second.
    rate: u64,
    action: Action,
    longest_ms: Option<Spread>,
    return_ms: Option<Spread>,
    given_up: u64,
    first_error: Option<String>,
    trials: Vec<Trial>,
}

impl Measured {
    /// Creates the result of a client, without trials.
    pub(super) const fn new(client: String, rate: u64, action: Action) -> Self {
        Self {
            client,
            rate,
            action,
            longest_ms: None,
            return_ms: None,
            given_up: 0,
            first_error: None,
            trials: Vec::new(),
        }
    }

    /// Adds a trial and the outcomes of its records.
    pub(super) fn add(&mut self, trial: Trial, outcomes: Outcomes) {
        self.trials.push(trial);
        self.given_up += outcomes.undelivered();
        self.first_error = self.first_error.take().or(outcomes.first_error);
        let spread = |of: fn(&Trial) -> f64| Spread::of(&self.trials.iter().map(of).collect::<Vec<_>>());
        self.longest_ms = spread(|trial| trial.longest_ms);
        self.return_ms = spread(|trial| trial.return_ms);
    }
}

/// The results of all clients.
#[derive(Debug, Serialize)]
pub(super) struct Report<'a> {
    options: &'a Clients,
    machine: Machine,
    commit: Option<String>,
    skipped: Vec<String>,
    measured: Vec<Measured>,
}

impl<'a> Report<'a> {
    pub(super) fn new(options: &'a Clients, measured: Vec<Measured>, skipped: Vec<String>) -> Self {
        Self {
            options,
            machine: Machine::read(),
            commit: options.commit.clone().or_else(|| commit(&options.millrace)),
            skipped,
            measured,
        }
    }

    /// Writes the report as JSON if `json` gives a path, and prints the table. If the path is `-`, prints only the
    /// JSON.
    pub(super) fn publish(&self, json: Option<&Path>) -> Result<(), BenchError> {
        report::show(self, json, || print!("{self}"))
    }
}

impl Display for Report<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            out,
            "| client | records/s | leader | median, ms | worst, ms | worst after its restart, ms | records given up |"
        )?;
        writeln!(out, "|---|---|---|---|---|---|---|")?;
        for it in &self.measured {
            let action = match it.action {
                Action::Kill => "`kill -9`",
                Action::Stop => "halted (SIGSTOP)",
                Action::Term => "stopped (SIGTERM)",
            };
            let (Some(longest), Some(back)) = (it.longest_ms, it.return_ms) else { continue };
            let median = longest.median;
            let worst = longest.max;
            let back = back.max;
            let Measured { client, rate, given_up, .. } = it;
            let worst = if it.trials.iter().all(|trial| trial.recovered) {
                format!("{worst:.0}")
            } else {
                "no recovery".to_owned()
            };
            writeln!(out, "| {client} | {rate} | {action} | {median:.0} | {worst} | {back:.0} | {given_up} |")?;
        }
        for name in &self.skipped {
            writeln!(out, "| {name} | its toolchain is missing | | | | | |")?;
        }
        Ok(())
    }
}
