//! The checker: a pure function that returns the anomalies of a history.
//!
//! Each acknowledgement contains the offset of its record, so the order of the records is known. Unlike a general
//! linearizability checker, this one does not have to search for a valid order. Each rule compares the responses that
//! clients have received. The rules cover the non-transactional anomalies of Jepsen's Kafka workload, plus real-time
//! order, partition end offsets and committed group offsets. docs/internals/histories.md explains each anomaly.

mod anomaly;
mod ends;
mod group;
mod index;
mod polls;
mod sends;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use serde::Serialize;

use super::event::Event;
use anomaly::{Anomaly, Counts, Kind};
use index::Index;

/// The result of the checker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Findings {
    /// Statistics of the history.
    pub(crate) counts: Counts,
    /// The anomalies, sorted by kind.
    pub(crate) anomalies: Vec<Anomaly>,
}

impl Findings {
    /// Counts the anomalies of each kind.
    pub(crate) fn by_kind(&self) -> BTreeMap<Kind, usize> {
        let mut kinds = BTreeMap::new();
        for anomaly in &self.anomalies {
            *kinds.entry(anomaly.kind).or_default() += 1;
        }
        kinds
    }
}

/// Checks a history whose events are in chronological order. Reported end offsets and committed offsets may be out of
/// date by `stale` nanoseconds.
pub(crate) fn check(events: &[Event], stale: u64) -> Findings {
    let index = Index::of(events);
    let mut anomalies = Vec::new();
    index::values(&index, &mut anomalies);
    sends::order(&index, &mut anomalies);
    sends::realtime(&index, &mut anomalies);
    polls::order(events, &index, &mut anomalies);
    ends::stale(events, &index, stale, &mut anomalies);
    group::commits(events, &index, stale, &mut anomalies);
    index::lost(&index, &mut anomalies);
    anomalies.sort();
    anomalies.dedup();
    Findings { counts: index.counts, anomalies }
}
