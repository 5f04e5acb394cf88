//! The events and effects of the metadata core.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::{Command, CommandResult, Image, Proposer};
use millrace_raft::Voter;
#[cfg(doc)]
use millrace_replica::ReplicaEvent;
use millrace_replica::{HardState, ReplyTo};
use millrace_storage::{DiskError, LogConfig};
use millrace_types::{BrokerId, DirectoryId, Instant, TopicPartition};

#[cfg(doc)]
use crate::group::GroupEvent;

/// An input of the metadata core.
#[derive(Debug)]
pub enum MetadataEvent {
    /// The process is ready: create the cluster if there is none, register this broker, and start its replicas.
    Start,
    /// A call from another core.
    Command {
        /// Where the answer goes.
        from: ReplyTo,
        /// The command.
        command: Command,
    },
    /// A command that gets no answer. Its sender sees the result when the changed metadata is published.
    Propose(Command),
    /// The records of a `Persist` effect are durable, or could not be written.
    Persisted {
        /// The token of the effect.
        token: u64,
        /// The result of the write.
        result: Result<(), DiskError>,
    },
    /// A message of the metadata log arrived from another broker.
    PeerMessage {
        /// The process that sent the message, as identified by the session.
        from: Proposer,
        /// The encoded message (`docs/metadata_protocol.md`).
        bytes: Bytes,
    },
    /// A peer has become reachable. The value identifies the peer's current process, which replaces any earlier process
    /// of that peer.
    BrokerUp(Proposer),
    /// The broker is no longer reachable.
    BrokerDown(BrokerId),
    /// A local replica has learned of a leader, on any broker, for the first time. Sent once per `CreateReplica`
    /// effect.
    ///
    /// The core delays its answer to the command that created the partition until this event arrives, but for at most
    /// [`super::LEADER_WAIT`].
    ReplicaLed {
        /// The partition.
        partition: TopicPartition,
    },
    /// A leader on this broker reports that its partition has reached its target, which is the set of voters that the
    /// metadata assigns to it; see [`millrace_replica::ReplicaEffect::TargetReached`].
    TargetReached {
        /// The partition.
        partition: TopicPartition,
        /// The metadata epoch that set the target.
        epoch: u64,
        /// The voters.
        voters: Vec<(BrokerId, DirectoryId)>,
    },
    /// A replica or witness that is no longer assigned here has left its Raft group, and its data has been removed.
    ReplicaRetired {
        /// The partition.
        partition: TopicPartition,
        /// The hard state that outlives the replica. The host keeps it for a later replica of the partition on this
        /// broker; the core does not read it.
        hard_state: Box<HardState>,
    },
    /// Whether this process must wait with its registration, since it may run on a copy of a data directory.
    HoldRegistration(bool),
    /// The timer set by the latest `Timer` effect has fired.
    Timer,
}

/// An operation that the metadata core asks its host to perform.
#[derive(Debug)]
pub enum MetadataEffect {
    /// Append `records` to the metadata journal and flush it; completes as [`MetadataEvent::Persisted`].
    ///
    /// If `snapshot` is set, afterwards replace the journal's content with the snapshot, which already includes
    /// `records`. A failure to write the snapshot does not fail the `Persist`, since the records are durable anyway. A
    /// failed snapshot is not retried: the next one is written after the usual number of entries.
    Persist {
        /// The token that the completion event carries.
        token: u64,
        /// The records, in order.
        records: Vec<Bytes>,
        /// A snapshot of the metadata as of the last of `records`.
        snapshot: Option<Vec<Bytes>>,
    },
    /// Durably replace the content of the metadata journal by these records, which came from another broker. Completes
    /// as [`MetadataEvent::Persisted`], whether it succeeds or fails.
    Replace {
        /// The token that the completion event carries.
        token: u64,
        /// The records.
        snapshot: Vec<Bytes>,
    },
    /// Send a metadata log message to another broker. The message may be lost.
    SendPeer {
        /// The receiver.
        to: BrokerId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// Mark these new partitions as electing a leader, so that requests for them wait instead of failing
    /// ([`millrace_cluster::leaders::LeaderlessPartitions::begin`]). Emitted before the image that contains them is
    /// published.
    Expect(Vec<TopicPartition>),
    /// Publish a newer metadata image in the `Directory` that connections read, and update the dynamic settings with
    /// [`crate::Settings::refresh`].
    Publish(Arc<Image>),
    /// This process is now registered in the metadata, which has assigned it a start number. The host passes that
    /// number to [`crate::ProducerIds::begin`], so that producer ids are unique across restarts.
    Registered {
        /// The sequence number of this process start among all starts of the broker.
        start: u64,
    },
    /// Open the log of a partition and start its replica.
    CreateReplica {
        /// The partition.
        partition: TopicPartition,
        /// The settings of its log.
        config: LogConfig,
        /// The initial voters, beginning with the preferred leader.
        voters: Vec<Voter>,
    },
    /// Start a partition's witness, a voter without a log. Unlike with `CreateReplica`, no command waits for the
    /// witness to learn of a leader.
    CreateWitness {
        /// The partition.
        partition: TopicPartition,
        /// The initial voters.
        voters: Vec<Voter>,
    },
    /// Tell a partition's running replica or witness to retire ([`ReplicaEvent::Retire`]): to stop and be removed,
    /// because the metadata no longer assigns it to this broker.
    ///
    /// If the metadata assigns the partition to this broker again, `retire: false` cancels the request. With each
    /// request to retire, the host also tells the replica who the leader is, if known ([`ReplicaEvent::Hint`]).
    ///
    /// The replica retires only once it is no longer a Raft member. The host then trims its state in the write-ahead
    /// log to the hard state that must be kept, removes its data, and sends [`MetadataEvent::ReplicaRetired`]. A
    /// replica that is already unassigned when it starts is told to retire immediately.
    ///
    /// The core repeats this effect until the replica has retired. The effect is ignored if no replica is running.
    RetireReplica {
        /// The partition.
        partition: TopicPartition,
        /// True if the replica or witness should retire, false if it should stay after all.
        retire: bool,
    },
    /// Stop a replica or a witness, and keep its data. The metadata lack its topic, but have not recorded a deletion.
    KeepReplica {
        /// The partition.
        partition: TopicPartition,
    },
    /// Stop a replica or a witness, and remove its data. The deletion of its topic is recorded.
    DeleteReplica {
        /// The partition.
        partition: TopicPartition,
    },
    /// Tell every local group coordinator that these topics were deleted ([`GroupEvent::Forget`]).
    ///
    /// The response to the client's deletion waits until all reachable brokers have applied the deletion. So every
    /// reachable broker emits this effect before the client gets its response.
    ForgetTopics(Arc<BTreeSet<Arc<str>>>),
    /// The settings of a replica's log changed.
    ConfigureReplica {
        /// The partition.
        partition: TopicPartition,
        /// The new settings of the log.
        config: LogConfig,
    },
    /// The voters that a partition should have (its target) have changed: send [`super::target`] to its replica. Every
    /// replica also receives its target when it starts.
    RetargetReplica {
        /// The partition.
        partition: TopicPartition,
    },
    /// Deliver an answer.
    Answer {
        /// The call that it answers.
        to: ReplyTo,
        /// The answer.
        result: CommandResult,
    },
    /// Deliver [`MetadataEvent::Timer`] at this moment; replaces the previous timer.
    Timer(Instant),
}
