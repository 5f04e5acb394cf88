//! The events and effects of the executor of operations.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_metadata::membership::MembershipCommand;
use millrace_raft::ReplicaKey;
use millrace_types::{BrokerId, Instant, TopicPartition};

use crate::sessions::SubsystemMessage;

/// An input of the executor.
#[derive(Debug, Clone)]
pub enum OperationsEvent {
    /// The directory has a newer image, or a broker has become reachable or unreachable.
    Changed,
    /// The leader of a local replica has changed, or the replica was removed.
    Leader(TopicPartition),
    /// A message has arrived from the executor of another broker.
    Subsystem {
        /// The sender.
        from: BrokerId,
        /// The encoded message.
        body: Bytes,
    },
    /// The timer of the latest `Timer` effect has fired.
    Timer,
}

/// A request of the executor to its host.
#[derive(Debug, Clone)]
pub enum OperationsEffect {
    /// Send a message to another broker.
    Send {
        /// The receiver.
        to: BrokerId,
        /// The encoded message.
        message: SubsystemMessage,
    },
    /// Submit a command to the metadata log. The core needs no result: it sees the outcome in the next metadata image.
    Propose(MembershipCommand),
    /// Make the local replica hand leadership over ([`millrace_replica::ReplicaEvent::Transfer`]).
    Transfer {
        /// The partition.
        partition: TopicPartition,
        /// The replica that should become the leader.
        to: ReplicaKey,
    },
    /// Pass these limits to the sessions ([`crate::sessions::SessionsEvent::LimitCatchUp`]).
    LimitCatchUp(BTreeMap<BrokerId, u64>),
    /// Send a `Timer` event at this time. Replaces any previously requested timer.
    Timer(Instant),
}
