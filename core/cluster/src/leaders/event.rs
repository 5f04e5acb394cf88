//! The events and effects of the leader table.

use bytes::Bytes;
use millrace_raft::{ReplicaInstance, ReplicaKey};
use millrace_replica::ReplyTo;
use millrace_types::{BrokerId, ErrorCode, Instant, LeaderEpoch, TopicPartition};

use crate::sessions::SubsystemMessage;

/// An input of the leader table.
#[derive(Debug, Clone)]
pub enum LeadersEvent {
    /// A local replica has published a new leader or new in-sync replicas in its read view.
    View(TopicPartition),
    /// The local replica was removed.
    Unhosted(TopicPartition),
    /// A broker has become reachable.
    Reachable(ReplicaInstance),
    /// A broker has become unreachable.
    Unreachable(BrokerId),
    /// A message has arrived from the leader table of another broker.
    Subsystem {
        /// The sender.
        from: ReplicaInstance,
        /// The encoded [`super::LeadersMessage`].
        body: Bytes,
    },
    /// A call to transfer the leadership of a partition. The current leader may be on any broker.
    Elect {
        /// Where the answer goes.
        from: ReplyTo,
        /// The partition.
        partition: TopicPartition,
        /// The intended leader.
        to: BrokerId,
        /// When to give up with `REQUEST_TIMED_OUT`.
        deadline: Instant,
    },
    /// The timer of the latest `Timer` effect has fired.
    Timer,
}

/// A request of the leader table to its host.
#[derive(Debug, Clone)]
pub enum LeadersEffect {
    /// Send a message to another broker.
    Send {
        /// The receiver.
        to: BrokerId,
        /// The encoded message.
        message: SubsystemMessage,
    },
    /// Notify the local replica of its leader ([`millrace_replica::ReplicaEvent::Hint`]).
    Hint {
        /// The partition.
        partition: TopicPartition,
        /// The leader.
        leader: ReplicaKey,
        /// The leader's epoch.
        epoch: LeaderEpoch,
    },
    /// Make the local replica hand leadership over ([`millrace_replica::ReplicaEvent::Transfer`]).
    Transfer {
        /// The partition.
        partition: TopicPartition,
        /// The replica that should become the leader.
        to: ReplicaKey,
    },
    /// Answer an `Elect` call, or wake a request that waited for the partition to have any leader.
    Elected {
        /// The caller.
        to: ReplyTo,
        /// The result. An `Elect` call gets no error if the intended leader leads.
        error: ErrorCode,
    },
    /// Send a `Timer` event at this time. Replaces any previously requested timer.
    Timer(Instant),
}
