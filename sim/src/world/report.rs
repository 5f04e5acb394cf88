//! The result of a run.

use std::ops::AddAssign;

use super::{BEGIN, World};
use crate::observed::Violation;
use crate::queue::Micros;

/// The counters of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Counts {
    /// Events processed.
    pub events: u64,
    /// Acknowledged sends and commits.
    pub acks: u64,
    /// Records that consumers received.
    pub reads: u64,
    /// The number of broker process starts.
    pub starts: u64,
    /// Power losses.
    pub power_losses: u64,
    /// Epochs that had a leader. Counted only in runs with several brokers.
    pub elections: u64,
    /// Batches committed by a majority.
    pub commits: u64,
    /// Replicas deleted after a reassignment.
    pub moves: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.events += other.events;
        self.acks += other.acks;
        self.reads += other.reads;
        self.starts += other.starts;
        self.power_losses += other.power_losses;
        self.elections += other.elections;
        self.commits += other.commits;
        self.moves += other.moves;
    }
}

/// The result of a run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The run's counters.
    pub counts: Counts,
    /// The run's duration in virtual microseconds.
    pub time: Micros,
    /// Hash of the trace.
    pub trace: u64,
    /// The first violation, if any.
    pub violation: Option<Violation>,
}

impl Report {
    /// Creates the report for a run that panicked before it could produce one.
    #[must_use]
    pub fn broken(seed: u64, violation: Violation) -> Self {
        Self { seed, violation: Some(violation), ..Self::default() }
    }
}

impl World {
    pub(super) fn report(&self, seed: u64) -> Report {
        Report {
            seed,
            counts: Counts {
                events: self.events,
                acks: self.history.acks,
                reads: self.history.reads,
                starts: self.starts,
                power_losses: self.brokers.iter().map(|machine| machine.boot - 1).sum(),
                elections: self.ghosts.values().map(|ghost| ghost.leaders.len() as u64).sum(),
                moves: self.retired,
                commits: self.ghosts.values().map(|ghost| ghost.committed.len() as u64).sum(),
            },
            time: self.now.instant.as_micros() - BEGIN,
            trace: self.trace.hash(),
            violation: self.history.violation().cloned(),
        }
    }
}
