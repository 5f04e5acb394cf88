//! An operation on the cluster, such as a drain or a decommission. The log stores only its goal. The remaining steps
//! are computed from the current replica assignments (membership P1).

use std::fmt;

use millrace_types::BrokerId;
use serde::{Deserialize, Serialize};

/// An operation in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Operation {
    /// Identifies the operation. Numbers are never used twice.
    pub number: u64,
    /// The kind of operation, with its arguments.
    pub kind: OperationKind,
    /// The most bytes per second that the operation copies; `None` for `replica.catch.up.bytes.per.second`.
    pub bytes_per_second: Option<u64>,
    /// The number of partition reassignments that the operation has finished. It is shown to operators, and no step
    /// depends on it.
    pub moved: u64,
}

/// The aim of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum OperationKind {
    /// The broker leads no partition and keeps its replicas, until it restarts or the operation is cancelled.
    Drain {
        /// The broker.
        broker: BrokerId,
    },
    /// The broker gives up all replicas, and is then removed.
    Decommission {
        /// The broker.
        broker: BrokerId,
        /// Whether partitions may lose a replica if too few brokers remain.
        reduce_replicas: bool,
    },
    /// One broker takes all replicas of another, which is then removed.
    Replace {
        /// The broker that leaves.
        old: BrokerId,
        /// The broker that takes its place.
        new: BrokerId,
    },
    /// Replicas are spread evenly over the brokers.
    Rebalance {
        /// If set, partitions with fewer replicas than this are raised to this number. For 0, see
        /// [`OperationKind::AUTOMATIC_REBALANCE`].
        replicas: Option<u16>,
    },
    /// A lost broker is decommissioned, unless it returns first.
    Heal {
        /// The broker.
        broker: BrokerId,
        /// The broker's count of process starts ([`crate::Image::start_of`]) when it was declared lost. If the count
        /// has grown since, the broker has restarted.
        start: u64,
    },
}

impl OperationKind {
    /// The rebalance that the cluster begins by itself (membership P11). No request can ask for 0 replicas, and
    /// earlier releases read this as an ordinary rebalance. So the mark needs no new format.
    pub const AUTOMATIC_REBALANCE: Self = Self::Rebalance { replicas: Some(0) };

    /// Whether this is [`Self::AUTOMATIC_REBALANCE`].
    #[must_use]
    pub const fn is_automatic_rebalance(self) -> bool {
        matches!(self, Self::AUTOMATIC_REBALANCE)
    }

    /// The broker that the operation is about.
    #[must_use]
    pub const fn subject(self) -> Option<BrokerId> {
        match self {
            Self::Drain { broker } => Some(broker),
            _ => self.leaving(),
        }
    }

    /// The broker that the operation removes at its end.
    #[must_use]
    pub const fn leaving(self) -> Option<BrokerId> {
        match self {
            Self::Decommission { broker, .. } | Self::Replace { old: broker, .. } | Self::Heal { broker, .. } => {
                Some(broker)
            }
            Self::Drain { .. } | Self::Rebalance { .. } => None,
        }
    }

    /// The name by which operators know the kind.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Drain { .. } => "drain",
            Self::Decommission { .. } => "decommission",
            Self::Replace { .. } => "replace",
            Self::Rebalance { .. } => "rebalance",
            Self::Heal { .. } => "heal",
        }
    }
}

impl fmt::Display for OperationKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (*self, self.subject()) {
            (Self::Replace { old, new }, _) => write!(f, "replace broker {old} with broker {new}"),
            (Self::AUTOMATIC_REBALANCE, _) => f.write_str("automatic rebalance"),
            (Self::Rebalance { replicas: Some(count) }, _) => write!(f, "rebalance to {count} replicas"),
            (kind, Some(broker)) => write!(f, "{} broker {broker}", kind.name()),
            (kind, None) => f.write_str(kind.name()),
        }
    }
}

/// How an operation ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ended {
    /// It reached its aim.
    Done,
    /// An operator cancelled it, or its lost broker returned.
    Cancelled,
}

/// An operation that has ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedOperation {
    /// The operation.
    pub operation: Operation,
    /// How it ended.
    pub ended: Ended,
}
