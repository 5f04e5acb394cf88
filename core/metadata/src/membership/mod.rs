//! The part of the image that describes how the set of brokers changes: the feature level, brokers that join or were
//! removed, and the operations in progress. The rules are in `docs/design/membership.md#the-life-of-a-broker`.

mod change;
mod command;
mod operation;

use std::collections::BTreeMap;

use millrace_types::{BrokerId, DirectoryId, SchemaIdRanges};
use serde::{Deserialize, Serialize};

pub use self::change::MembershipChange;
pub use self::command::{Applicant, MembershipCommand, MembershipResult, Move, StuckMove};
pub use self::operation::{Ended, EndedOperation, Operation, OperationKind};
use crate::broker::PeerAddress;
pub use crate::feature::{FEATURE_LEVEL, Feature};

/// The highest broker id. Producer ids have no room for a greater one.
pub const MAX_BROKER_ID: BrokerId = BrokerId(524_287);

/// The replicated state of membership. It stays at its default until the first upgrade is finalized.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Membership {
    /// The finalized feature level. Brokers use no feature above it.
    pub feature_level: u16,
    /// The brokers that are founding the cluster together; `None` once the cluster is open to clients (membership J8).
    pub founders: Option<Vec<Founder>>,
    /// The highest id that was ever admitted or removed. Registered brokers may have a higher one.
    pub highest_id: Option<BrokerId>,
    /// Brokers that have an id and have not registered yet.
    pub admitted: BTreeMap<BrokerId, Admission>,
    /// The most recently removed brokers, oldest first. Their data directories are refused.
    pub removed: Vec<Removed>,
    /// The operations in progress, by number.
    pub operations: BTreeMap<u64, Operation>,
    /// The most recently ended operations, oldest first.
    pub ended: Vec<EndedOperation>,
    /// The number of the newest operation.
    pub last_operation: u64,
    /// The number of additional ranges of producer ids that brokers have reserved.
    pub producer_id_ranges: u64,
    /// Whether unset replication factors follow the size of the cluster. An upgraded cluster keeps the old defaults.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follows_size: bool,
    /// The cluster's values of the safety switches, by key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub switches: BTreeMap<String, String>,
    /// The ranges of the ids that schemas have had. They outlive `_schemas`.
    #[serde(skip_serializing_if = "SchemaIdRanges::is_empty")]
    pub schema_ids: SchemaIdRanges,
    /// The key-value stores that were deleted last, oldest first, each with the first generation of its successor.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub deleted_stores: Vec<(String, u32)>,
}

/// One of the new brokers that found a cluster together, as recorded by the broker that wrote the first entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founder {
    /// The broker's data directory.
    pub directory: DirectoryId,
    /// The broker's peer address. It identifies the broker if its disk is replaced before the cluster opens.
    pub peer: PeerAddress,
}

/// A broker that has been given an id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Admission {
    /// The data directory that owns the id.
    pub directory: DirectoryId,
    /// The address at which the other brokers reach it.
    pub peer: PeerAddress,
}

/// A broker that has left the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removed {
    /// Its id.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Whether healing has removed it, and no operator. It may then return as an empty broker.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub was_lost: bool,
}

/// The id that a directory takes when its broker returns after healing. It follows from the `old` one, so a repeated
/// attempt gets the same admission, and the cluster tells a return from a new disk.
#[must_use]
pub const fn returned_directory(old: DirectoryId) -> DirectoryId {
    DirectoryId(uuid::Uuid::from_u128(old.0.as_u128().wrapping_add(1)))
}

impl Membership {
    /// Whether brokers may use `feature`. None of them can then return to a release without it.
    #[must_use]
    pub const fn supports(&self, feature: Feature) -> bool {
        self.feature_level >= feature.level()
    }

    /// Whether the cluster serves clients. When several brokers found a cluster together, it stays closed until a
    /// majority of them has joined (membership J8).
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.founders.is_none()
    }

    /// The lowest generation for a new key-value store of this name.
    pub(crate) fn store_generation(&self, name: &str) -> u32 {
        self.deleted_stores.iter().find(|(deleted, _)| deleted == name).map_or(0, |(_, next)| *next)
    }

    /// Whether this data directory belongs to a removed broker.
    #[must_use]
    pub fn has_removed(&self, directory: DirectoryId) -> bool {
        self.removed.iter().any(|removed| removed.directory == directory)
    }

    /// Whether a broker with this id was ever removed. Another data directory may have the id now.
    #[must_use]
    pub fn has_removed_id(&self, id: BrokerId) -> bool {
        self.removed.iter().any(|removed| removed.broker == id)
    }

    /// The operation in progress that drains or removes `broker`. There is at most one for each broker.
    #[must_use]
    pub fn operation_of(&self, broker: BrokerId) -> Option<&Operation> {
        self.operations.values().find(|operation| operation.kind.subject() == Some(broker))
    }

    /// Whether an operation will remove `broker`. Such a broker gets no new replica and stops being an acceptor.
    #[must_use]
    pub fn is_leaving(&self, broker: BrokerId) -> bool {
        self.operation_of(broker).is_some_and(|operation| operation.kind.leaving().is_some())
    }
}
