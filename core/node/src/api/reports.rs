//! Status reports that Millrace adds to the `DescribeLogDirs` and `DescribeCluster` responses, in a tagged field of its
//! own (`docs/compatibility.md`).
//!
//! The reports travel in the Kafka protocol because the admin interface listens only on loopback by default: a tool on
//! another machine can then reach only the client port. A request asks for the reports by carrying a field with the tag
//! [`TAG`]. Brokers that do not know the tag ignore it. A reader ignores any bytes after a [`ReplicaReport`], so that a
//! later release can add fields.
//!
//! Millrace's tags: 10000 in DescribeLogDirs and DescribeCluster; 10001 (commands) in DescribeCluster; 10002
//! (conditions) in Produce and ListOffsets; 10003 to 10005, 10007, 10016 and 10017 in DescribeLogDirs; 10006 in
//! Metadata; 10020 in Fetch and the offsets of share groups; 10021 in ShareGroupHeartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_cluster::{Directory, Progress};
use millrace_metadata::membership::Ended;
use millrace_replica::PartitionView;
use millrace_storage::Failure;
use millrace_types::field::{Field, FieldError, Format, Reader, Writer};
use millrace_types::{BrokerId, DirectoryId, LeaderEpoch, Offset};

/// The tag of the field that holds the reports. Kafka's own tags cannot collide with it: Kafka counts them from 0, and
/// has fewer than ten in any struct.
pub const TAG: i32 = 10_000;

/// The tag of the field with [`ReplicaReport::violation`], as text. Earlier releases ignore it, and see a failed log.
const VIOLATION_TAG: i32 = 10_003;

/// The tag of the field with [`ReplicaReport::voters`]. Earlier releases neither send nor read it.
const VOTERS_TAG: i32 = 10_004;

/// The tag of the field with [`ReplicaReport::reopening`], as text. Earlier releases ignore it.
const REOPENING_TAG: i32 = 10_005;

/// The tag of the field with [`ReplicaReport::full_pool`], as text. Earlier releases ignore it.
const POOL_TAG: i32 = 10_007;

/// The tag of the field with [`ReplicaReport::full_queue`], as text. Earlier releases ignore it.
const QUEUE_TAG: i32 = 10_016;

/// The tag of an empty field that stands for [`ReplicaReport::has_too_many_keys`]. Earlier releases ignore it.
const KEYS_TAG: i32 = 10_017;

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

struct Reports;

impl Format for Reports {
    type Out = Vec<u8>;
    const COUNT_LEN: usize = 8;
}

fn reader(tags: &Tags) -> Option<Reader<'_, Reports>> {
    tags.get(&TAG).map(Reader::sharing)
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
    /// The violated invariant that has stopped the replica. It is then the cause of [`DiskFault::Failed`].
    pub violation: Option<String>,
    /// The passing failure after which the replica opens again. It is then the cause of [`DiskFault::Failed`].
    pub reopening: Option<String>,
    /// The name of a pool in which the topic's owner lacks the room for writes.
    pub full_pool: Option<String>,
    /// See [`PartitionView::queue_refusal`].
    pub full_queue: Option<String>,
    /// See [`PartitionView::has_too_many_keys`].
    pub has_too_many_keys: bool,
    /// The voters, if the replica knows any.
    pub voters: Option<ReportedVoters>,
}

/// The voters in a replica's configuration. They differ from the assignment during a move, and after a wiped disk or a
/// forced configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ReportedVoters {
    /// The generation of the configuration.
    pub generation: u32,
    /// The epoch of the leader that has issued it.
    pub epoch: LeaderEpoch,
    /// Its version.
    pub version: u32,
    /// The voters with their data directories.
    pub keys: Vec<(BrokerId, DirectoryId)>,
}

millrace_types::fields!(Reports, ReportedVoters { generation, epoch, version, keys });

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
    pub(super) fn of(view: &PartitionView, failure: Option<Failure>) -> Self {
        let faults = [
            (view.is_hung(), DiskFault::Hung),
            (view.is_full(), DiskFault::Full),
            (view.readable_end() != Offset::MAX, DiskFault::Failed),
            (view.log.is_corrupt(), DiskFault::Corrupt),
            (view.waits_for_space(), DiskFault::NoRoom),
        ];
        let voters = view.configuration().filter(|known| !known.voters.is_empty()).map(|known| ReportedVoters {
            generation: known.id.generation,
            epoch: known.id.epoch,
            version: known.id.version,
            keys: known.voters.iter().map(|voter| (voter.key.broker, voter.key.directory)).collect(),
        });
        Self {
            voters,
            full_pool: None,
            full_queue: view.queue_refusal().map(Arc::unwrap_or_clone),
            has_too_many_keys: view.has_too_many_keys(),
            log_end: view.log.log_end(),
            epoch: view.epoch(),
            leader: view.leader().map(|(leader, _)| leader),
            max_lag: view.max_lag(),
            faults: faults.into_iter().filter_map(|(has, fault)| has.then_some(fault)).collect(),
            in_sync: view.leader_epoch().map(|_| view.in_sync_brokers().to_vec()).unwrap_or_default(),
            violation: view.violation().map(|violation| violation.to_string()),
            reopening: failure.filter(Failure::is_passing).map(|failure| failure.to_string()),
        }
    }

    pub(super) fn write(&self) -> Tags {
        let mut bytes = Vec::new();
        let faults = self.faults.iter().map(|fault| *fault as u8).sum::<u8>();
        let mut out = Writer::<Reports>(&mut bytes);
        let leader = self.leader.unwrap_or(BrokerId(-1));
        out.put(&self.log_end).put(&self.epoch).put(&leader).put(&self.max_lag).put(&faults).put(&self.in_sync);
        let mut tags = tagged(bytes);
        tags.extend(self.violation.clone().map(|text| (VIOLATION_TAG, Bytes::from(text))));
        tags.extend(self.reopening.clone().map(|text| (REOPENING_TAG, Bytes::from(text))));
        tags.extend(self.full_pool.clone().map(|text| (POOL_TAG, Bytes::from(text))));
        tags.extend(self.full_queue.clone().map(|text| (QUEUE_TAG, Bytes::from(text))));
        tags.extend(self.has_too_many_keys.then(|| (KEYS_TAG, Bytes::new())));
        if let Some(voters) = &self.voters {
            let mut bytes = Vec::new();
            Writer::<Reports>(&mut bytes).put(voters);
            tags.insert(VOTERS_TAG, Bytes::from(bytes));
        }
        tags
    }

    /// Reads the report in a partition's tagged fields; `None` if it is missing or malformed.
    #[must_use]
    pub fn read(tags: &Tags) -> Option<Self> {
        let mut from = reader(tags)?;
        let (log_end, epoch) = from.get("position").ok()?;
        let leader = Some(from.get::<BrokerId>("leader").ok()?).filter(|leader| leader.0 >= 0);
        let (max_lag, bits): (u64, u8) = from.get("state").ok()?;
        let all = [DiskFault::Hung, DiskFault::Full, DiskFault::Failed, DiskFault::Corrupt, DiskFault::NoRoom];
        let faults = all.into_iter().filter(|fault| bits & *fault as u8 != 0).collect();
        let [violation, reopening, full_pool, full_queue] = [VIOLATION_TAG, REOPENING_TAG, POOL_TAG, QUEUE_TAG]
            .map(|tag| tags.get(&tag).map(|text| String::from_utf8_lossy(text).into_owned()));
        let in_sync = from.get("in sync").ok()?;
        let voters = tags.get(&VOTERS_TAG).and_then(|bytes| Reader::<Reports>::sharing(bytes).get("voters").ok());
        Some(Self {
            log_end,
            epoch,
            leader,
            max_lag,
            faults,
            in_sync,
            violation,
            reopening,
            full_pool,
            full_queue,
            has_too_many_keys: tags.contains_key(&KEYS_TAG),
            voters,
        })
    }
}

/// Encodes the list of registered brokers that this broker cannot reach. A `DescribeLogDirs` response carries the list
/// in its top-level tagged fields.
pub(super) fn write_unreachable(directory: &Directory) -> Tags {
    let image = directory.image();
    let unreachable: Vec<BrokerId> =
        image.brokers().keys().copied().filter(|id| !directory.is_reachable(*id)).collect();
    let mut out = Vec::new();
    Writer::<Reports>(&mut out).put(&unreachable);
    tagged(out)
}

/// Reads the brokers that the responding broker cannot reach; `None` if the list is missing or malformed.
#[must_use]
pub fn read_unreachable(tags: &Tags) -> Option<Vec<BrokerId>> {
    reader(tags)?.get("brokers").ok()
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
            let progress = if ended.is_none() { directory.observed().progress(operation.number) } else { None };
            Self { number: operation.number, ended, moved: operation.moved, progress }
        });
        reports.collect()
    }

    pub(super) fn write_all(reports: &[Self]) -> Tags {
        let mut out = Vec::new();
        for report in reports {
            let (kind, progress) = match (report.ended, report.progress.as_ref()) {
                (None, progress) => (u8::from(progress.is_some()), progress),
                (Some(Ended::Done), _) => (2, None),
                (Some(Ended::Cancelled), _) => (3, None),
            };
            Writer::<Reports>(&mut out).put(&report.number).put(&report.moved).put(&kind).all(progress);
        }
        tagged(out)
    }

    /// Reads the reports in a response's tagged fields; `None` if they are missing or malformed.
    #[must_use]
    pub fn read_all(tags: &Tags) -> Option<Vec<Self>> {
        let mut from = reader(tags)?;
        let mut reports = Vec::new();
        while !from.rest().is_empty() {
            let (number, moved) = from.get("operation").ok()?;
            let (ended, progress) = match from.get::<u8>("kind").ok()? {
                0 => (None, None),
                1 => (None, Some(from.get("progress").ok()?)),
                2 => (Some(Ended::Done), None),
                3 => (Some(Ended::Cancelled), None),
                _ => return None,
            };
            reports.push(Self { number, ended, moved, progress });
        }
        Some(reports)
    }
}

impl Field<Reports> for Progress {
    fn put(&self, out: &mut Writer<'_, Reports>) {
        out.put(&self.executor).put(&self.partitions_left).put(&self.bytes_left);
        out.put(&self.time_left.map_or(-1, |left| i64::try_from(left.as_millis()).unwrap_or(i64::MAX)));
        out.bytes(self.waits_for.as_deref().unwrap_or_default().as_bytes());
    }

    fn get(from: &mut Reader<'_, Reports>, name: &'static str) -> Result<Self, FieldError> {
        let executor = from.get(name)?;
        let partitions_left = from.get(name)?;
        let bytes_left = from.get(name)?;
        let time_left = u64::try_from(from.get::<i64>(name)?).ok().map(Duration::from_millis);
        let waits_for = Some(String::from_utf8_lossy(from.bytes(name)?).into_owned()).filter(|cause| !cause.is_empty());
        Ok(Self { executor, partitions_left, bytes_left, time_left, waits_for })
    }
}

#[cfg(test)]
mod tests;
