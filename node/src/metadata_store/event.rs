//! The events and effects of the metadata store.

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

/// An input of the metadata store.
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
    /// The given process of another broker has become reachable. A later process of a broker replaces an earlier one.
    BrokerUp(Proposer),
    /// The broker is no longer reachable.
    BrokerDown(BrokerId),
    /// A replica of this broker has its first leader, itself or another broker. This event arrives once for every
    /// `CreateReplica` effect. The answer to the command that created the partition waits for this event, for
    /// [`super::LEADER_WAIT`] at most.
    ReplicaLed {
        /// The partition.
        partition: TopicPartition,
    },
    /// A leader reports that its partition has reached its target voters, see
    /// [`millrace_replica::ReplicaEffect::TargetReached`].
    TargetReached {
        /// The partition.
        partition: TopicPartition,
        /// The metadata epoch that set the target.
        epoch: u64,
        /// The voters.
        voters: Vec<(BrokerId, DirectoryId)>,
    },
    /// A replica or a witness has retired, and its data is removed.
    ReplicaRetired {
        /// The partition.
        partition: TopicPartition,
        /// The hard state that outlives the replica. The host keeps it for a later replica of the partition on this
        /// broker; the store does not read it.
        hard_state: Box<HardState>,
    },
    /// The timer set by the latest `Timer` effect has fired.
    Timer,
}

/// An operation that the metadata store asks its host to perform.
#[derive(Debug)]
pub enum MetadataEffect {
    /// Append the records to the metadata journal and flush it; completes as [`MetadataEvent::Persisted`]. With a
    /// snapshot, then replace the journal's content by it: the snapshot covers all records up to the last of `records`.
    /// If only the snapshot fails, the `Persist` still succeeds, since the records are durable without it. The next
    /// snapshot follows after the usual number of entries.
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
    /// Send a message of the metadata log; the message may be lost.
    SendPeer {
        /// The receiver.
        to: BrokerId,
        /// The encoded message.
        bytes: Bytes,
    },
    /// These partitions are new, and will soon have leaders: requests for them wait
    /// ([`millrace_cluster::leaders::Leaderless::begin`]). The effect precedes the image with these partitions.
    Expect(Vec<TopicPartition>),
    /// Publish a newer image to the directory, and to the settings by [`crate::Settings::refresh`].
    Publish(Arc<Image>),
    /// This process is registered in the metadata and has been assigned a start number, which
    /// [`crate::ProducerIds::begin`] needs.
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
    /// Start the witness of a partition, which has no log. No answer waits for its first leader.
    CreateWitness {
        /// The partition.
        partition: TopicPartition,
        /// The initial voters.
        voters: Vec<Voter>,
    },
    /// Tell the running replica or witness of a partition to retire, or to stay after all ([`ReplicaEvent::Retire`]),
    /// because the metadata no longer assign it to this broker, or assign it again. Each time the host adds the current
    /// leader, if it is known ([`ReplicaEvent::Hint`]).
    ///
    /// A replica retires when it is no longer a member. Then the host replaces its state in the write-ahead log by the
    /// part that must outlive it, removes its data, and sends [`MetadataEvent::ReplicaRetired`]. A replica that starts
    /// although the image does not assign it here is told at once.
    ///
    /// The store repeats the effect until the replica has retired. It has no meaning while no replica runs.
    RetireReplica {
        /// The partition.
        partition: TopicPartition,
        /// True if the replica or witness should retire, false if it should stay after all.
        retire: bool,
    },
    /// Stop a replica or a witness, and remove its data.
    DeleteReplica {
        /// The partition.
        partition: TopicPartition,
    },
    /// Topics are deleted: notify every group coordinator of this broker ([`GroupEvent::Forget`]). The effect precedes
    /// the answer to the command, also on other brokers, since the answer waits for all reachable brokers.
    ForgetTopics(Arc<BTreeSet<Arc<str>>>),
    /// The settings of a replica's log changed.
    ConfigureReplica {
        /// The partition.
        partition: TopicPartition,
        /// The new settings of the log.
        config: LogConfig,
    },
    /// The target voters of a partition have changed: send [`super::target`] to its replica. Every replica also
    /// receives the target when it starts.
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
