//! Status reports that Millrace adds to the `DescribeLogDirs` and `DescribeCluster` responses, in a tagged field of its
//! own (`docs/compatibility.md`).
//!
//! The reports travel in the Kafka protocol because the admin interface listens only on loopback by default: a tool on
//! another machine can then reach only the client port. A request asks for the reports by carrying a field with the tag
//! [`TAG`]. Brokers that do not know the tag ignore it. A reader ignores any bytes after a [`ReplicaReport`], so that a
//! later release can add fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use millrace_cluster::{Directory, Progress};
use millrace_metadata::membership::Ended;
use millrace_replica::PartitionView;
use millrace_types::{BrokerId, LeaderEpoch, Offset};

/// The tag of the field that holds the reports. Kafka's own tags cannot collide with it: Kafka counts them from 0, and
/// has fewer than ten in any struct.
pub const TAG: i32 = 10_000;

/// The tagged fields of a struct in a Kafka request or response, by tag.
pub type Tags = BTreeMap<i32, Bytes>;

/// Returns the tagged fields to put in a request to ask for reports.
#[must_use]
pub fn asking() -> Tags {
    tagged(Vec::new())
}

fn tagged(bytes: Vec<u8>) -> Tags {
    Tags::from([(TAG, Bytes::from(bytes))])
}

/// The state of one replica. A `DescribeLogDirs` response carries one report for each partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The log end offset.
    pub log_end: Offset,
    /// The greatest leader epoch that the replica knows of.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, if the replica knows it.
    pub leader: Option<BrokerId>,
    /// On a leader: the number of records that its slowest follower lacks, according to the followers' last reports.
    pub max_lag: u64,
    /// The faults of the replica's disk.
    pub faults: BTreeSet<DiskFault>,
    /// The in-sync replicas if the replica leads, else empty.
    pub in_sync: Vec<BrokerId>,
}

/// A fault of a replica's disk. The discriminant is its bit on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskFault {
    /// A write or flush has not completed for a long time.
    Hung = 1,
    /// Appends are refused for lack of space.
    Full = 2,
    /// The end of the log is not served, after a failed flush or corruption.
    Failed = 4,
    /// The log has corrupt records that have not been repaired yet.
    Corrupt = 8,
    /// The replica is new, and its copy does not fit beside the reserve of the disk.
    NoRoom = 16,
}

impl ReplicaReport {
    /// The report about a local replica.
    pub(super) fn of(view: &PartitionView) -> Self {
        let faults = [
            (view.is_hung(), DiskFault::Hung),
            (view.is_full(), DiskFault::Full),
            (view.readable_end() != Offset::MAX, DiskFault::Failed),
            (!view.log.quarantined().is_empty(), DiskFault::Corrupt),
            (view.waits_for_space(), DiskFault::NoRoom),
        ];
        Self {
            log_end: view.log.log_end(),
            epoch: view.epoch(),
            leader: view.leader().map(|(leader, _)| leader),
            max_lag: view.max_lag(),
            faults: faults.into_iter().filter_map(|(has, fault)| has.then_some(fault)).collect(),
            in_sync: view.leader_epoch().map(|_| view.in_sync_brokers().to_vec()).unwrap_or_default(),
        }
    }

    pub(super) fn write(&self) -> Tags {
        let mut out = Vec::new();
        out.put_i64(self.log_end);
        out.put_i32(self.epoch);
        out.put_i32(self.leader.map_or(-1, |leader| leader.0));
        out.put_u64(self.max_lag);
        out.put_u8(self.faults.iter().map(|fault| *fault as u8).sum());
        put_brokers(&mut out, &self.in_sync);
        tagged(out)
    }

    /// Reads the report in a partition's tagged fields; `None` if it is missing or malformed.
    #[must_use]
    pub fn read(tags: &Tags) -> Option<Self> {
        let bytes = &mut &tags.get(&TAG)?[..];
        let (log_end, epoch) = (bytes.try_get_i64().ok()?, bytes.try_get_i32().ok()?);
        let leader = Some(BrokerId(bytes.try_get_i32().ok()?)).filter(|leader| leader.0 >= 0);
        let (max_lag, bits) = (bytes.try_get_u64().ok()?, bytes.try_get_u8().ok()?);
        let all = [DiskFault::Hung, DiskFault::Full, DiskFault::Failed, DiskFault::Corrupt, DiskFault::NoRoom];
        let faults = all.into_iter().filter(|fault| bits & *fault as u8 != 0).collect();
        Some(Self { log_end, epoch, leader, max_lag, faults, in_sync: get_brokers(bytes)? })
    }
}

/// Encodes the list of registered brokers that this broker cannot reach. A `DescribeLogDirs` response carries the list
/// in its top-level tagged fields.
pub(super) fn write_unreachable(directory: &Directory) -> Tags {
    let image = directory.image();
    let unreachable: Vec<BrokerId> =
        image.brokers().keys().copied().filter(|id| !directory.is_reachable(*id)).collect();
    let mut out = Vec::new();
    put_brokers(&mut out, &unreachable);
    tagged(out)
}

/// Reads the brokers that the responding broker cannot reach; `None` if the list is missing or malformed.
#[must_use]
pub fn read_unreachable(tags: &Tags) -> Option<Vec<BrokerId>> {
    get_brokers(&mut &tags.get(&TAG)?[..])
}

fn put_brokers(out: &mut Vec<u8>, brokers: &[BrokerId]) {
    out.put_u64(brokers.len() as u64);
    brokers.iter().for_each(|broker| out.put_i32(broker.0));
}

/// Reads a list of brokers. No memory is reserved from the encoded count, so a bogus count cannot cause a large
/// allocation.
fn get_brokers(bytes: &mut &[u8]) -> Option<Vec<BrokerId>> {
    (0..bytes.try_get_u64().ok()?).map(|_| bytes.try_get_i32().ok().map(BrokerId)).collect()
}

/// The state of one cluster operation, such as a drain or a rebalance. A `DescribeCluster` response carries the reports
/// of all operations in its top-level tagged fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OperationReport {
    /// The operation's number.
    pub number: u64,
    /// How it ended; `None` while it is in progress.
    pub ended: Option<Ended>,
    /// The number of partition reassignments that the operation has finished.
    pub moved: u64,
    /// The progress last reported by the broker that carries out the operation.
    pub progress: Option<Progress>,
}

impl OperationReport {
    /// The operations that are in progress or have recently ended.
    pub(super) fn all(directory: &Directory) -> Vec<Self> {
        let image = directory.image();
        let running = image.membership().operations.values().map(|operation| (operation, None));
        let ended = image.membership().ended.iter().map(|one| (&one.operation, Some(one.ended)));
        let reports = running.chain(ended).map(|(operation, ended)| {
            let progress = directory.observed().progress(operation.number).filter(|_| ended.is_none());
            Self { number: operation.number, ended, moved: operation.moved, progress }
        });
        reports.collect()
    }

    pub(super) fn write_all(reports: &[Self]) -> Tags {
        let mut out = Vec::new();
        for report in reports {
            out.put_u64(report.number);
            out.put_u64(report.moved);
            out.put_u8(match (report.ended, &report.progress) {
                (None, None) => 0,
                (None, Some(_)) => 1,
                (Some(Ended::Done), _) => 2,
                (Some(Ended::Cancelled), _) => 3,
            });
            if let (None, Some(progress)) = (report.ended, &report.progress) {
                put_progress(&mut out, progress);
            }
        }
        tagged(out)
    }

    /// Reads the reports in a response's tagged fields; `None` if they are missing or malformed.
    #[must_use]
    pub fn read_all(tags: &Tags) -> Option<Vec<Self>> {
        let (bytes, mut reports) = (&mut &tags.get(&TAG)?[..], Vec::new());
        while !bytes.is_empty() {
            let (number, moved) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
            let (ended, progress) = match bytes.try_get_u8().ok()? {
                0 => (None, None),
                1 => (None, Some(get_progress(bytes)?)),
                2 => (Some(Ended::Done), None),
                3 => (Some(Ended::Cancelled), None),
                _ => return None,
            };
            reports.push(Self { number, ended, moved, progress });
        }
        Some(reports)
    }
}

fn put_progress(out: &mut Vec<u8>, progress: &Progress) {
    out.put_i32(progress.executor.0);
    out.put_u64(progress.partitions_left);
    out.put_u64(progress.bytes_left);
    out.put_i64(progress.time_left.map_or(-1, |left| i64::try_from(left.as_millis()).unwrap_or(i64::MAX)));
    let cause = progress.waits_for.as_deref().unwrap_or_default();
    out.put_u64(cause.len() as u64);
    out.put_slice(cause.as_bytes());
}

fn get_progress(bytes: &mut &[u8]) -> Option<Progress> {
    let executor = BrokerId(bytes.try_get_i32().ok()?);
    let (partitions_left, bytes_left) = (bytes.try_get_u64().ok()?, bytes.try_get_u64().ok()?);
    let time_left = u64::try_from(bytes.try_get_i64().ok()?).ok().map(Duration::from_millis);
    let length = usize::try_from(bytes.try_get_u64().ok()?).ok()?;
    let cause = String::from_utf8_lossy(bytes.split_off(..length)?);
    let waits_for = (!cause.is_empty()).then(|| cause.into_owned());
    Some(Progress { executor, partitions_left, bytes_left, time_left, waits_for })
}

#[cfg(test)]
mod tests;
