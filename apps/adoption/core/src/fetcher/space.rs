//! Keeps the copy out of the reserve of each disk (rule E16).
//!
//! Once a second, brokers report their *room*, the free space beyond that reserve. All brokers together copy at most at
//! the rate that would fill the smallest reported room in 6 s, since a report may be outdated. That limit never falls
//! below 4 MiB/s, so the copy can use up the room.

use std::collections::BTreeMap;

use millrace_cluster::{Directory, size};
use millrace_metadata::Topic;
use millrace_replica::SpaceReport;
use millrace_types::BrokerId;

/// The seconds for which the room on a disk must last. A report may be a second old, and the journal writes each byte
/// once more.
const SPACE_HORIZON_SECONDS: u64 = 6;

/// The bytes per second that are allowed while there is any room, so that the copy reaches the reserve.
const MIN_RATE: u64 = 4 << 20;

/// The last reports about the disks. A broker without one limits nothing: it is down, and so writes nothing.
pub(super) struct Disks {
    reports: BTreeMap<BrokerId, SpaceReport>,
    /// The least room on the disks of the partitions that may copy.
    least: Option<u64>,
}

impl Disks {
    pub(super) fn new(directory: &Directory) -> Self {
        let image = directory.image();
        let reports = image.data_brokers().filter_map(|broker| Some((broker.id, directory.space_of(broker.id)?)));
        Self { reports: reports.collect(), least: None }
    }

    /// Names a replica of the partition whose disk has no room.
    pub(super) fn lack(&mut self, topic: &Topic, partition: i32) -> Option<String> {
        let replicas = topic.assignment(partition)?.replicas.iter();
        let (broker, report) = replicas.filter_map(|id| self.reports.get_key_value(id)).min_by_key(|one| one.1.room)?;
        if report.room > 0 {
            self.least = Some(self.least.map_or(report.room, |least| least.min(report.room)));
            return None;
        }
        let reserve = size(report.reserve);
        Some(format!("the copy pauses, since the disk of broker {broker} has reached its reserve of {reserve}"))
    }

    /// The bytes per second at which all brokers together cannot pass a reserve between two reports.
    pub(super) fn bytes_per_second(&self) -> Option<u64> {
        Some((self.least? / SPACE_HORIZON_SECONDS).max(MIN_RATE) / self.reports.len().max(1) as u64)
    }
}
