//! The checker: a pure function that returns the anomalies of a history.
//!
//! Each acknowledgement contains the offset of its record, so the order of the records is known. Unlike a general
//! linearizability checker, this one does not have to search for a valid order. Each rule compares the responses that
//! clients have received. The rules cover the non-transactional anomalies of Jepsen's Kafka workload, plus real-time
//! order, partition end offsets and committed group offsets. The anomalies are:
//!
//! - `inconsistent-offsets`: one offset has two values.
//! - `duplicate`: one value is at two offsets.
//! - `lost-write`, `unseen`: no client has read an acknowledged record, although later ones or the log's end were read.
//! - `refused-read`, `phantom`: a value was read that was refused, or never sent to that partition.
//! - `nonmonotonic-poll`: a consumer got the same or an earlier offset.
//! - `poll-skip`: a consumer missed a record that some client has seen.
//! - `truncated`: a consumer was told that the log ends before its position (KIP-320).
//! - `nonmonotonic-send`: a producer's records have another order than it sent them.
//! - `realtime-order`: a record that was sent after the acknowledgement of another has a lower offset.
//! - `stale-end`, `lost-commit`: a reported end or committed offset was below an earlier acknowledgement or answer.
//! - `group-skip`: a group has committed past a record that none of its members got.
//! - `undrained`: the final reads did not reach every end, so losses would not show.
//!
//! The prefix `int-` marks an anomaly within one poll or send. An offset commit that got no answer may still take
//! effect late and replace a newer one, so `lost-commit` does not report that case.
//!
//! `--weak` tests the checker itself: its producers use acks=1 without idempotence, so a run with faults should show
//! anomalies.
//!
//! A broker that is isolated from its peers answers clients from its old state for a moment after it is replaced,
//! but acknowledges no record. So `stale-end` and `lost-commit` tolerate answers that are up to 600 ms old. With
//! `--stale 0`, runs with network partitions report these two anomalies.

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
