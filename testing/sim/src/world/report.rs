//! The result of a run.

use millrace_metadata::membership::FEATURE_LEVEL;
use std::fmt;
use std::ops::AddAssign;

use super::{BEGIN, World};
use crate::coverage::Coverage;
use crate::invariant::delivered::Shared;
use crate::invariant::jobs::JobCases;
use crate::observed::{Guarded, Reached, Violation};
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
    /// The changes of membership.
    pub changes: Changes,
    /// The events of compaction, transactions and groups.
    pub reached: Reached,
    /// The events of logins, ACLs and quotas.
    pub guarded: Guarded,
    /// The events of the share group.
    pub shared: Shared,
    /// The events of slow jobs.
    pub jobs: JobCases,
    /// The events of tiered storage, of keys and locks, or of adoption.
    pub coverage: Coverage,
}

/// Counts the changes of membership, to show which cases a sweep has reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Changes {
    /// Brokers that registered for the first time after the cluster had opened to clients.
    pub joins: u64,
    /// Brokers that were removed.
    pub removals: u64,
    /// Changes of the set of brokers that vote in the metadata log.
    pub acceptors: u64,
    /// Operations that the operator began, such as a decommission, and that completed.
    pub operations: u64,
    /// Operations that were cancelled.
    pub cancelled: u64,
    /// Lost brokers that the cluster replaced by itself.
    pub healed: u64,
    /// Disks that were wiped or lost.
    pub destroyed: u64,
    /// Brokers that the cluster had to refuse: those on a copied disk, and new ones that asked for a member's id.
    pub intruders: u64,
    /// Configurations that lacked a data voter, during a move to the broker of a witness.
    pub short: u64,
    /// Restarts of old brokers with this release, by the feature level that the old release had finalized.
    pub upgrades: [u64; FEATURE_LEVEL as usize],
}

impl AddAssign for Changes {
    fn add_assign(&mut self, other: Self) {
        self.joins += other.joins;
        self.removals += other.removals;
        self.acceptors += other.acceptors;
        self.operations += other.operations;
        self.cancelled += other.cancelled;
        self.healed += other.healed;
        self.destroyed += other.destroyed;
        self.intruders += other.intruders;
        self.short += other.short;
        self.upgrades.iter_mut().zip(other.upgrades).for_each(|(own, other)| *own += other);
    }
}

impl fmt::Display for Changes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { joins, removals, acceptors, operations, cancelled, healed, destroyed, intruders, short, upgrades } =
            self;
        write!(
            f,
            "{joins} brokers joined, {removals} removed, {acceptors} changes of acceptors, \
             {operations} operations done, {cancelled} cancelled, {healed} brokers healed, \
             {destroyed} disks destroyed, {intruders} intruders, {short} configurations short of a voter, \
             {upgrades:?} brokers upgraded by level"
        )
    }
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
        self.changes += other.changes;
        self.reached += other.reached;
        self.guarded += other.guarded;
        self.shared += other.shared;
        self.jobs += other.jobs;
        self.coverage += other.coverage;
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
    /// The calls to the key-value store, as lines of JSON.
    pub calls: String,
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
        let mut report = Report {
            seed,
            counts: Counts {
                events: self.events,
                acks: self.history.acks,
                reads: self.history.reads,
                starts: self.starts,
                power_losses: self.brokers.iter().map(|machine| machine.boot - 1).sum(),
                elections: self.ghosts.values().map(|ghost| ghost.leaders.len() as u64).sum(),
                moves: self.retired,
                changes: self.operator.changes,
                reached: self.history.reached,
                guarded: self.history.guarded,
                shared: self.history.deliveries.counts,
                jobs: self.history.jobs.cases,
                coverage: self.history.coverage,
                commits: self.ghosts.values().map(|ghost| ghost.committed.len() as u64).sum(),
            },
            time: self.now.instant.as_micros() - BEGIN,
            trace: self.trace.hash() ^ self.source_trace(),
            violation: self.history.violation().cloned().map(|violation| self.with_vitals(violation)),
            calls: self.history.keys.lines.clone(),
        };
        let Report { counts, time, trace, .. } = &self.restore.earlier;
        report.counts += *counts;
        report.time += time;
        report.trace ^= trace;
        report
    }
}
