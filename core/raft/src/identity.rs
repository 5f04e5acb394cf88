//! The identity of a replica: its broker, its data directory, and the incarnation of its process.

use std::fmt;

use millrace_types::{BrokerId, DirectoryId, Incarnation};

/// Identity of a replica of the partition (KIP-853 voter keys). A broker whose disk was wiped comes back with another
/// directory id, so it is not the replica that voted before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaKey {
    /// The broker.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
}

/// A replica and the incarnation of its process. Messages of an earlier incarnation are ignored: they may acknowledge
/// data that a crash has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaInstance {
    /// The replica.
    pub key: ReplicaKey,
    /// Increases each time a broker process starts on this data directory.
    pub incarnation: Incarnation,
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.broker.fmt(f)
    }
}
