//! The participants of the metadata log: acceptors, and proposers of entries.

use std::fmt;

use millrace_types::{BrokerId, DirectoryId, Incarnation};
use serde::{Deserialize, Serialize};

/// A Paxos acceptor: a broker together with the data directory that stores its promises. The same broker with a
/// different directory does not count as this acceptor.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acceptor {
    /// The broker.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
}

/// Identifies one process of a broker. The directory id is included because incarnation numbers start over when the
/// disk is wiped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Proposer {
    /// The broker.
    pub broker: BrokerId,
    /// Its data directory.
    pub directory: DirectoryId,
    /// Number of the process start.
    pub incarnation: Incarnation,
}

/// Identifies a proposed entry, so that two proposals with the same changes can be told apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Proposal {
    /// The process that has proposed the entry.
    #[serde(flatten)]
    pub by: Proposer,
    /// The sequence number of the proposal within the proposing process.
    pub number: u64,
}

impl Proposer {
    /// Returns this process's identity as an acceptor: its broker id and data directory.
    #[must_use]
    pub const fn acceptor(self) -> Acceptor {
        Acceptor { broker: self.broker, directory: self.directory }
    }
}

impl fmt::Display for Proposer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker {} (directory {}, incarnation {})", self.broker, self.directory, self.incarnation)
    }
}
