//! Finds partition data at startup that does not match the replayed metadata. Such data is left when the process stops
//! in the middle of a topic deletion or a reassignment.
//!
//! A deletion is recorded in the metadata first, then in the write-ahead log, and the directory is removed last. The
//! data of a topic are removed only if the metadata have that record (rule W11). Replicas that were reassigned to other
//! brokers are removed if the write-ahead log has recorded that. One that may still be a Raft member keeps running until
//! it has left the Raft group ([`Orphans::left_behind`]).

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::Image;
use millrace_raft::ReplicaKey;
use millrace_replica::{HardState, ReplicaKind};
use millrace_storage::wal;
use millrace_types::TopicPartition;

use super::replicas::part;
use super::unknown::{UnknownLog, is_deleted};

/// The data on the disk that does not match the metadata.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Orphans {
    /// Partitions that belong to deleted topics and still have state in the write-ahead log.
    remembered: Vec<TopicPartition>,
    /// Partitions that belong to deleted topics and still have a directory.
    directories: Vec<TopicPartition>,
    /// Partitions whose local replica or witness has retired: it is neither assigned to this broker nor a Raft member
    /// any more. Each comes with the hard state that must be kept.
    retired: Vec<(TopicPartition, HardState)>,
    /// Partitions for which this broker is now a witness (a voter without a log) or a new replica, but still has the log
    /// directory of an earlier replica. That happens if a crash came before the directory's removal was durable.
    former: Vec<TopicPartition>,
    /// Partitions whose local replica or witness is no longer assigned to this broker, but may still be a Raft member.
    left: Vec<(TopicPartition, ReplicaKind)>,
    /// Partitions that the metadata neither list nor have deleted.
    pub(super) unknown: BTreeMap<TopicPartition, UnknownLog>,
}

impl Orphans {
    /// Compares the data on the disk with `image`, the replayed metadata.
    ///
    /// `remembered` is the state in the write-ahead log, `directories` are the partitions with a directory, and `me` is
    /// this broker with the identity of its data directory.
    #[must_use]
    pub fn find(
        image: &Image,
        remembered: &BTreeMap<TopicPartition, HardState>,
        directories: &BTreeSet<TopicPartition>,
        me: ReplicaKey,
    ) -> Self {
        let is_orphan = |partition: &TopicPartition| is_deleted(image, partition.topic);
        let mut orphans = Self {
            remembered: remembered.keys().copied().filter(is_orphan).collect(),
            directories: directories.iter().copied().filter(is_orphan).collect(),
            ..Self::default()
        };
        let known: BTreeSet<TopicPartition> = remembered.keys().chain(directories).copied().collect();
        for partition in known.into_iter().filter(|partition| !is_orphan(partition)) {
            let hard_state = remembered.get(&partition).cloned().unwrap_or_default();
            let has_directory = directories.contains(&partition);
            if image.lists(partition) {
                orphans.check_partition(partition, hard_state, has_directory, image, me);
            } else {
                orphans.keep_unknown(partition, &hard_state, has_directory, me);
            }
        }
        orphans
    }

    /// Keeps a partition that the metadata lack. A replica may start on it later, so a log that the write-ahead log has
    /// given up must go now.
    fn keep_unknown(&mut self, partition: TopicPartition, hard_state: &HardState, has_directory: bool, me: ReplicaKey) {
        let is_witness = hard_state.part(me, has_directory, None) == Some(ReplicaKind::Witness);
        let is_former = has_directory && (is_witness || hard_state.is_retired(me));
        self.former.extend(is_former.then_some(partition));
        let has_directory = has_directory && !is_former;
        self.unknown.insert(partition, UnknownLog { kind: hard_state.part(me, has_directory, None), has_directory });
    }

    /// Compares the data of one partition with the image.
    fn check_partition(
        &mut self,
        partition: TopicPartition,
        hard_state: HardState,
        has_directory: bool,
        image: &Image,
        me: ReplicaKey,
    ) {
        let named = part(image, partition, me.broker);
        let is_here = hard_state.part(me, has_directory, named);
        // A replica that has retired and is assigned again keeps that state until it has a leader.
        let has_returned = hard_state.is_retired(me) && named == Some(ReplicaKind::Replica);
        if has_directory && (is_here == Some(ReplicaKind::Witness) || has_returned) {
            self.former.push(partition);
        }
        // A leader must check such a log before it is removed (rule R23). Retirement erases the epochs.
        // Without a configuration, nothing has recorded that the replica was removed.
        let is_unchecked = !hard_state.epochs.is_empty() || hard_state.configuration.is_none();
        let has_log = is_here == Some(ReplicaKind::Replica) && has_directory && is_unchecked;
        match is_here {
            None => {}
            Some(is_here) if Some(is_here) == named => {}
            Some(_) if hard_state.is_outside(me) && !has_log => self.retired.push((partition, hard_state.retired())),
            Some(is_here) => self.left.push((partition, is_here)),
        }
    }

    /// Returns the replicas and witnesses that are no longer assigned to this broker but may still be Raft members.
    /// They must run until they can retire ([`super::MetadataCore::with_left_behind`]).
    #[must_use]
    pub fn left_behind(&self) -> Vec<(TopicPartition, ReplicaKind)> {
        self.left.clone()
    }

    /// Returns the records that drop the orphans from the write-ahead log; a retired replica keeps its vote and epochs.
    ///
    /// The caller must write the records together, and make them durable before it removes any files. Otherwise a crash
    /// could leave a partition's state without its files, which would look like data loss.
    #[must_use]
    pub fn records(&self) -> Vec<wal::Record> {
        let forgotten = self.remembered.iter().map(|tp| wal::Record::Forget { tp: *tp });
        forgotten.chain(self.retired.iter().flat_map(|(tp, hard_state)| hard_state.retirement(*tp))).collect()
    }

    /// Returns the replicas and witnesses that have left both this broker and their Raft group, each with the hard
    /// state to keep.
    ///
    /// Their directories are removed before the broker starts serving, so that a new replica of the same partition
    /// cannot open the stale files.
    #[must_use]
    pub fn retired(&self) -> &[(TopicPartition, HardState)] {
        &self.retired
    }

    /// Returns the partitions for which this broker is a witness or a new replica, but still has an old replica's log directory. These
    /// directories are removed before the broker starts serving.
    #[must_use]
    pub fn former(&self) -> &[TopicPartition] {
        &self.former
    }

    /// Whether the metadata neither list nor have deleted the partition of some log.
    #[must_use]
    pub fn has_unknown_logs(&self) -> bool {
        self.unknown.values().any(|log| log.has_directory)
    }

    /// Returns the partitions of deleted topics. Their directories are removed while the broker serves.
    #[must_use]
    pub fn deleted(&self) -> &[TopicPartition] {
        &self.directories
    }
}
