//! The commands that change membership, and their results.

use millrace_types::{BrokerId, DirectoryId, SchemaIdRanges, TopicId};
use serde::{Deserialize, Serialize};

use super::OperationKind;
use crate::broker::PeerAddress;

/// A change of membership, requested by an operator or a broker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipCommand {
    /// Finalize the upgrade, if every registered broker supports this release's feature level.
    Finalize,
    /// Finalize the upgrade although these unreachable brokers have not started with this release.
    FinalizeWithout(Vec<BrokerId>),
    /// Open a new cluster to clients, once enough of its founding brokers have joined (membership J8).
    Open,
    /// Give a broker id to a data directory. The same directory gets the same id again.
    Admit(Applicant),
    /// Remove a broker at once, if it is neither assigned to a partition nor an acceptor. This is Kafka's
    /// UnregisterBroker.
    Forget(BrokerId),
    /// Forget a broker that was admitted with this directory, unless it has registered.
    ForgetAdmission(BrokerId, DirectoryId),
    /// Begin an operation such as a decommission. If the same operation is already in progress, return its number.
    Begin {
        /// The kind of operation, with its arguments.
        kind: OperationKind,
        /// The most bytes per second that the operation copies.
        bytes_per_second: Option<u64>,
    },
    /// Cancel an operation. Partitions that it is still moving go back to their previous replicas.
    Cancel(u64),
    /// Begin partition reassignments (moves) for an operation. A move is skipped if the partition's replicas have
    /// changed since the move was planned (membership P2).
    Move {
        /// The operation.
        operation: u64,
        /// The moves.
        moves: Vec<Move>,
        /// The running moves that do not advance, and so leave their places to others (membership P4). Earlier releases
        /// ignore the field.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        stuck: Vec<StuckMove>,
    },
    /// End an operation that has reached its goal. If the operation removes a broker (decommission, replace or heal),
    /// that broker is removed now.
    Finish(u64),
    /// Reserve an additional range of producer ids, for a broker that has used up those of its start.
    ReserveProducerIds,
    /// Give a witness to partitions that lack one (membership J17).
    AddWitnesses,
    /// Record ranges of schema ids, besides those that are recorded.
    AddSchemaIds(SchemaIdRanges),
}

/// A broker that asks to join.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applicant {
    /// Its data directory.
    pub directory: DirectoryId,
    /// Its `node.id`, if that is set.
    pub id: Option<BrokerId>,
    /// The address at which the other brokers reach it.
    pub peer: PeerAddress,
}

/// A reassignment that an operation asks for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The partition's replicas when the move was planned, or its target replicas if it was already moving.
    pub from: Vec<BrokerId>,
    /// The target replicas, the preferred leader first.
    pub to: Vec<BrokerId>,
}

/// A running move that does not advance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StuckMove {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: i32,
    /// The epoch of the reassignment. A delayed command must not describe a later move of the partition.
    pub epoch: u64,
}

/// The result of a [`MembershipCommand`] that was not refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MembershipResult {
    /// The command has taken effect, now or earlier.
    Done,
    /// The broker that asked to join has been given this id.
    Admitted(BrokerId),
    /// The operation has this number.
    Begun(u64),
    /// The range of producer ids with this number belongs to the caller. Ranges are numbered from 0.
    Reserved(u64),
}
