//! The jobs of a queue, as its producer and its workers know them.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::Offset;

use crate::observed::Value;
use crate::queue::Micros;

/// A job. Its offset alone can belong to another one after a restore.
pub(super) type Job = (Offset, Value);

/// The time of all that a point or a link has carried.
pub(super) const CARRIED: Micros = 0;

#[derive(Debug, Clone, Default)]
pub(in crate::world) struct Book {
    /// The acknowledged jobs, with the time of that.
    pub(super) sent: BTreeMap<Job, Micros>,
    /// The jobs whose acceptance or rejection is confirmed, with the time of that.
    pub(super) finished: BTreeMap<Job, Micros>,
    /// The jobs that a worker has accepted, with or without a confirmation.
    pub(super) done: BTreeSet<Job>,
}

impl Book {
    /// The book of a copy that `began` then, and is complete now.
    pub(in crate::world) fn carried(&self, began: Micros) -> Self {
        let before = |all: &BTreeMap<Job, Micros>| -> BTreeMap<Job, Micros> {
            all.iter().filter(|(_, at)| **at < began).map(|(job, _)| (*job, CARRIED)).collect()
        };
        Self { sent: before(&self.sent), finished: before(&self.finished), done: self.done.clone() }
    }

    /// Whether `copy` has a job that was sent to this cluster.
    pub(in crate::world) fn has_new_job_in(&self, copy: &Self) -> bool {
        self.sent.iter().any(|(job, at)| *at != CARRIED && copy.sent.contains_key(job))
    }
}
