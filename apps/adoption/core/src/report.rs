//! The state of adopted partitions, as their leaders report it.
//!
//! A partition that has stopped copying (rule E8) has one of these states:
//!
//! - *diverged*: The source truncated below our end, or the last batches differ. It lasts for good, in the metadata.
//! - *diverged*: The log of the source's leader ends below our log end, and was never seen to reach it. That leader may
//!   have been deposed. It lasts until a later leader of the source has our last batch; for good if the same leader
//!   later reaches our log end, since it has then taken other records at those offsets.
//! - *diverged*: The source's topic now has another id, or its leader epochs have reached the mirror's (E4). It lasts
//!   while the source says so.
//! - *gone*: The source has no such topic. It lasts while the source says so.
//! - *stale*: A compacted mirror was behind for `delete.retention.ms`, and then finds that the source has compacted
//!   records away. These may have been tombstones that it needs. The metadata record when the mirror was last caught
//!   up. It lasts for good.
//! - *unreadable*: The next batch is corrupt. It lasts until the source deletes or repairs it.
//!
//! A broker of the source may answer from outdated metadata. So a cause that can pass stops the partition only when it
//! has lasted for 2 s.

use std::collections::BTreeMap;

use millrace_metadata::adoption::Stop;
use millrace_types::{LeaderEpoch, Offset, ProducerId, Timestamp, TopicPartition};
use serde::{Deserialize, Serialize};

/// The report of each partition's newest leader.
pub type Reports = BTreeMap<TopicPartition, Report>;

/// The state of one partition of an adopted topic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The partition, with our topic id.
    pub partition: TopicPartition,
    /// The epoch of the reporting leader.
    pub epoch: LeaderEpoch,
    /// The log start offset.
    pub start: Offset,
    /// The last stable offset.
    pub stable: Offset,
    /// The high watermark.
    pub end: Offset,
    /// The cut, once the partition takes writes (rule E11).
    pub cut: Option<Offset>,
    /// The transactions that this leader has aborted at the cut, each with its first offset.
    pub aborted: Vec<(ProducerId, Offset)>,
    /// A mirror's open transactions: producer, epoch and first offset. A broker of an earlier release tells none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<(ProducerId, i16, Offset)>,
    /// The source's high watermark, as this leader last saw it.
    pub source_end: Option<Offset>,
    /// The source's leader epoch in which the last batches are known to be equal (rule E8).
    pub equal_in: Option<LeaderEpoch>,
    /// The partition has committed all records that the source had at this time.
    pub level_at: Timestamp,
    /// The offsets that the partition has recently copied in a second.
    pub copied_per_second: u64,
    /// The offsets that the source has recently added in a second.
    pub added_per_second: u64,
    /// The reason why the partition has stopped.
    pub stop: Option<Stop>,
    /// The error of the last attempt to copy, which will be repeated.
    pub error: Option<String>,
    /// Whether that error is a lack of disk space (rule E16).
    #[serde(default)]
    pub is_paused: bool,
    /// The time of the report. A broker of an earlier release does not tell it.
    #[serde(default)]
    pub at: Option<Timestamp>,
    /// The time of the last fetch in which the source has confirmed our position.
    #[serde(default)]
    pub confirmed_at: Option<Timestamp>,
}

impl Report {
    /// Whether the source has confirmed our position since the `earlier` report of this partition.
    #[must_use]
    pub fn is_confirmed_since(&self, earlier: &Self) -> bool {
        self.equal_in.is_some() && (self.at.is_none() || self.confirmed_at > earlier.at)
    }
}

/// Joins the reports of several brokers. A deposed leader's report gives way to that of its successor.
pub fn newest(reports: impl IntoIterator<Item = Report>) -> Reports {
    let mut newest = Reports::new();
    for report in reports {
        if newest.get(&report.partition).is_none_or(|known| known.epoch < report.epoch) {
            newest.insert(report.partition, report);
        }
    }
    newest
}
