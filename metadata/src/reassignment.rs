//! Reassignments (KIP-455): the brokers that a partition has, the target, and the brokers that may hold data meanwhile.
//!
//! The metadata log only names the target. The partition's leader adds and removes voters until the target's brokers
//! vote. Then its broker reports it, and only then the target becomes the assignment (rule R15).

use millrace_types::{BrokerId, DirectoryId, TopicId};
use serde::{Deserialize, Serialize};

/// A reassignment in progress.
///
/// Invariants: no broker is in two of the lists, and no witness is a broker that may hold records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Reassignment {
    /// The metadata epoch that has set the target. It distinguishes a report about this target from one about an
    /// earlier target.
    pub epoch: u64,
    /// The target brokers of the replicas, the preferred leader first. There is at least one, and none twice.
    pub replicas: Vec<BrokerId>,
    /// The target broker of the witness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<BrokerId>,
    /// Brokers of earlier targets that may still have a replica. Neither the assignment nor the target names them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<BrokerId>,
    /// Brokers of earlier targets that may still be a witness.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving_witnesses: Vec<BrokerId>,
}

/// Targets for partitions of one topic, as an entry has them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicTargets {
    /// The topic.
    pub id: TopicId,
    /// The targets, at most one for each partition.
    pub targets: Vec<PartitionTarget>,
}

/// The target of one partition, as an entry has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionTarget {
    /// The partition.
    pub partition: i32,
    /// The target brokers of the replicas.
    pub replicas: Vec<BrokerId>,
    /// The target broker of the witness.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub witness: Option<BrokerId>,
}

/// A completed reassignment, as an entry has it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetReached {
    /// The topic.
    pub id: TopicId,
    /// The partition.
    pub partition: i32,
    /// The metadata epoch that has set the target.
    pub epoch: u64,
    /// The data directories under which the target's brokers vote: those of the replicas, then that of the witness.
    pub directories: Vec<DirectoryId>,
}
