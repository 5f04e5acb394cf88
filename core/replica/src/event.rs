//! The interface of a replica with its host: the events that it takes and the effects that it asks for.

use std::any::Any;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use millrace_raft::{Change, Envelope, InvariantViolation, Message, ReplicaInstance, ReplicaKey, Voter};
use millrace_storage::wal;
use millrace_storage::{DiskError, Failure, FlushWork, LogConfig, StorageJob};
use millrace_tier::{Lane, Outcome, Request, Ticket};
use millrace_types::{BrokerId, DirectoryId, Instant, LeaderEpoch, Offset};
use thiserror::Error;

use crate::apps::{AppAnswer, AppQuestion};
use crate::call::{PartitionAnswer, PartitionOp, ReplyTo};
use crate::job::{DiskJob, JobResult};
use crate::settings::Replication;

/// The intended voters of a partition.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetVoters {
    /// The voters, with the directory ids that their brokers have registered. Empty until those ids are known.
    pub voters: Vec<Voter>,
    /// During a reassignment: the metadata epoch in which these voters were requested. Once the actual voters equal
    /// `voters`, the leader reports this epoch in `TargetReached`.
    pub epoch: Option<u64>,
    /// Whether the reassignment began at an only replica, whose broker has another data directory now.
    pub is_source_lost: bool,
    /// While the witness's broker gets a replica: the lesser of the numbers of replicas before and after the move,
    /// otherwise 0. `min.insync.replicas` is capped no lower, so a lost replica may leave before its successor votes.
    pub kept_copies: u8,
}

impl From<Vec<Voter>> for TargetVoters {
    fn from(voters: Vec<Voter>) -> Self {
        Self { voters, ..Self::default() }
    }
}

/// Leads the outcome of a call of the store back to its caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreTicket {
    /// The leader's uploader.
    Upload(Ticket),
    /// The repair of corrupt records.
    Repair,
}

/// An input to the replica's state machine.
#[derive(Debug)]
pub enum ReplicaEvent {
    /// The process has opened the log. The replica takes part in the consensus; a single voter elects itself.
    Start,
    /// A request from a connection, a group coordinator or the metadata core.
    Call {
        /// The receiver of the answer.
        from: ReplyTo,
        /// The operation.
        op: PartitionOp,
    },
    /// Calls that have waited together. They share the work that follows each event, and one flush.
    Calls(Vec<(ReplyTo, PartitionOp)>),
    /// The caller withdraws a `Watch`.
    Cancel {
        /// Identifies the watch to cancel.
        from: ReplyTo,
    },
    /// A flush is done: everything below `upto` is durable, or the flush failed.
    Flushed {
        /// The log end offset when the flush began.
        upto: Offset,
        /// The leader epoch when the flush began.
        epoch: LeaderEpoch,
        /// The outcome. After a failure the log takes no writes until the process restarts (rule W7).
        result: Result<(), DiskError>,
    },
    /// Records of the write-ahead log are durable, or could not be written.
    WriteDone {
        /// The token of the `WriteWal` effect.
        token: u64,
        /// The outcome.
        result: Result<(), DiskError>,
    },
    /// A storage thread has finished a [`ReplicaEffect::Job`].
    JobDone(JobResult),
    /// The result of [`ReplicaEffect::ReadHardState`].
    HardStateRead(Box<Result<wal::HardState, DiskError>>),
    /// A [`ReplicaEffect::Store`] has ended.
    Stored(StoreTicket, Outcome),
    /// The result of [`ReplicaEffect::Ask`].
    Answered(AppAnswer),
    /// The timer set by the latest `Timer` effect has fired.
    Timer,
    /// The topic's settings changed.
    Configure {
        /// The settings of the log.
        log: Box<LogConfig>,
        /// The settings of replication.
        replication: Replication,
    },
    /// A message of another replica of the partition arrived.
    Peer {
        /// The message, its sender and its receiver.
        envelope: Box<Envelope>,
        /// The record batches of a fetch or repair response. Empty for other messages.
        records: Bytes,
    },
    /// The broker of the given replica has become reachable, for the first time or after an outage.
    SessionUp(ReplicaInstance),
    /// A broker has become unreachable: its frames have stopped arriving.
    SessionDown {
        /// The broker.
        broker: BrokerId,
        /// When the last frame arrived.
        last_frame: Instant,
    },
    /// Holds back the election that is due, or lets it begin ([`millrace_raft::Event::HoldCampaign`]).
    HoldCampaign(bool),
    /// Send the last fetch again: the session was renewed, or an answer is overdue.
    Refetch,
    /// Another broker reports the leader. This is only a hint.
    Hint {
        /// The leader.
        leader: ReplicaKey,
        /// The leader's epoch.
        epoch: LeaderEpoch,
    },
    /// Hand leadership over.
    Transfer {
        /// The next leader.
        to: ReplicaKey,
    },
    /// The metadata assigns other voters to the partition. The leader changes the membership step by step to match.
    Target(TargetVoters),
    /// Sets whether the partition has been reassigned away from this broker. If so, the replica stops for good as soon
    /// as its newest configuration excludes it. [`super::Replica::is_retired`] then returns true.
    Retire(bool),
    /// Apply a single membership change.
    Change(Change),
    /// The operator forces a configuration after the loss of a majority: the given data voters become the only voters.
    /// Answered by [`ReplicaEffect::Forced`].
    Force {
        /// Chosen by the host to match the result to this request.
        token: u64,
        /// The next voters. The broker of this replica must be among them.
        voters: Vec<BrokerId>,
    },
    /// Sets whether a part of this broker's process hangs and keeps other brokers from reaching it. While this is set,
    /// the replica leaves leadership to other replicas.
    ProcessHangs(bool),
    /// The disk has become full. This wakes an idle replica, so that it frees the space that its settings allow.
    DiskFull,
    /// The broker is about to stop, so the replica hands leadership over and continues as a follower.
    /// [`super::Replica::has_handed_over`] returns true once the handover is finished.
    Leave,
    /// Shut down cleanly: hand leadership over, answer the waiting requests, flush, write the files that make the next
    /// start quick, then push [`ReplicaEffect::Stopped`].
    Stop,
}

impl ReplicaEvent {
    /// Takes the output out of the event, if it is that of a task's job and has the type `T`.
    pub(crate) fn into_task_output<T: Any>(self) -> ControlFlow<T, Self> {
        let Self::JobDone(JobResult::Task(output)) = self else { return ControlFlow::Continue(self) };
        match output.downcast() {
            Ok(output) => ControlFlow::Break(*output),
            Err(other) => ControlFlow::Continue(Self::JobDone(JobResult::Task(other))),
        }
    }
}

/// Everything that a replica asks of its host.
#[derive(Debug)]
pub enum ReplicaEffect {
    /// Write the records durably to the write-ahead log, in effect order; completes as [`ReplicaEvent::WriteDone`].
    ///
    /// If the host's queue is full, the host must hold the write until there is room, and not report a failure: after a
    /// failed write, the replica is offline.
    WriteWal {
        /// Identifies the write in its `WriteDone` event.
        token: u64,
        /// The records.
        records: Vec<wal::Record>,
    },
    /// Read the partition's state from the write-ahead log ([`wal::Wal::stored`]); completes as
    /// [`ReplicaEvent::HardStateRead`]. No write of the partition is under way.
    ReadHardState,
    /// Make appended data durable; completes as [`ReplicaEvent::Flushed`]. Flushes end in their order. A host merges those
    /// that have not begun ([`millrace_storage::WaitingFlushes`]), and answers only the last of them. A host whose queue
    /// is full holds the flush until there is room, as it does for a `WriteWal`.
    Flush(FlushWork),
    /// Run a job on a storage thread; completes as [`ReplicaEvent::JobDone`]. A replica has only a few jobs in
    /// progress. If the host's queue is full, the host holds the job until there is room.
    Job(DiskJob),
    /// Do a job on a storage thread, such as the removal of files. No event reports its end.
    DetachedJob(StorageJob),
    /// Call the remote store; completes as [`ReplicaEvent::Stored`]. A replica has at most three calls under way.
    Store {
        /// Identifies the call in its event.
        ticket: StoreTicket,
        /// The lane.
        lane: Lane,
        /// The request.
        request: Request,
    },
    /// Pass on the question of a task; completes as [`ReplicaEvent::Answered`].
    Ask(AppQuestion),
    /// Send the answer to a call.
    Answer {
        /// The caller.
        to: ReplyTo,
        /// The answer.
        answer: PartitionAnswer,
    },
    /// Send a message to another replica of the partition. It may be lost, delayed or duplicated.
    Send {
        /// The receiver.
        to: ReplicaKey,
        /// The message.
        message: Message,
        /// The record batches of a fetch or repair response. Empty for other messages.
        records: Bytes,
        /// Whether this is a fetch response to a follower that is far behind. A follower is far behind if it is not in
        /// sync and the leader has more records for it than this response holds.
        catch_up: bool,
    },
    /// Tell the metadata core that the voters match the reassignment target, and that a majority of them has persisted
    /// this configuration. The replica repeats this effect until it gets another target.
    TargetReached {
        /// The metadata epoch that has set the target.
        epoch: u64,
        /// The voters.
        voters: Vec<(BrokerId, DirectoryId)>,
    },
    /// The outcome of [`ReplicaEvent::Force`]. On success, the configuration is durable and in effect on this replica.
    /// A refused request changes nothing.
    Forced {
        /// The token of the `Force` event.
        token: u64,
        /// The forced configuration, or the reason of the refusal.
        result: Result<ForceResult, ForceRefusal>,
    },
    /// Wake the replica at this moment; replaces the timer asked for before.
    Timer(Instant),
    /// An invariant is violated, and the replica or witness takes no part until the process restarts. Comes at most
    /// once.
    Violated(InvariantViolation),
    /// The replica or witness has failed, or stays offline for another cause. After a passing failure, it opens again by
    /// itself (rule R28).
    Offline(Box<Failure>),
    /// The replica or witness has opened again.
    Reopened {
        /// Whether acknowledged records may be missing from the end of the log.
        suffix_lost: bool,
    },
    /// The replica has stopped cleanly; the host may drop it.
    Stopped,
}

/// How long a partition must be without a leader before a configuration may be forced. This leaves enough time for an
/// ordinary election to succeed.
pub const FORCE_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of forcing a configuration, with the log offsets of the replica that handled the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForceResult {
    /// The generation number of the forced configuration. Each forced configuration raises it, and supersedes all
    /// configurations with a lower number.
    pub generation: u32,
    /// The voters from now on.
    pub voters: Vec<BrokerId>,
    /// The first offset of this replica's log.
    pub log_start: Offset,
    /// The high watermark as this replica knows it.
    pub high_watermark: Offset,
    /// This replica's log end offset. Acknowledged records at or above it are lost, unless another of the new voters
    /// holds them.
    pub log_end: Offset,
    /// The leader epoch at `log_end`.
    pub log_epoch: LeaderEpoch,
}

/// The reason why no configuration is forced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ForceRefusal {
    /// This broker has no running data replica of the partition.
    #[error("this broker has no replica of the partition that takes part; ask a broker that has one")]
    NotHere,
    /// The partition has a leader.
    #[error("broker {0} leads the partition: nothing is lost")]
    Led(BrokerId),
    /// The partition has been without a leader for less than `FORCE_TIMEOUT`.
    #[error("the partition has had no leader for {} ms only: an election may still help; ask again after {} s", .0.as_millis(), FORCE_TIMEOUT.as_secs())]
    Recent(Duration),
    /// A broker listed in the request is not a data voter.
    #[error("broker {0} has no replica with a vote and records")]
    Unknown(BrokerId),
    /// The broker that got the request is not among the named voters.
    #[error("the voters do not name broker {0}, which got this request: send it to one of the named voters")]
    NotNamed(BrokerId),
    /// A reachable broker is missing from the requested voters.
    #[error("broker {0} is reachable and holds records: name it too, or stop it if its replica is to be given up")]
    LeftOut(BrokerId),
    /// The replica was waiting for corrupt records of its log.
    #[error("this replica was waiting for corrupt records; it now sets the later ones aside: ask again after 5 s")]
    Corrupt,
    /// Another forced configuration is still being persisted.
    #[error("a configuration is being forced already")]
    UnderWay,
}
