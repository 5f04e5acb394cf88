//! The messages between the replicas of a partition. They contain no record batches: the host sends those alongside the
//! message.
//!
//! A host carries the messages of many partitions between two brokers in one frame. The frame names sender, receiver
//! and the sender's incarnation once.

use millrace_mutation::mutation;
use millrace_types::{Incarnation, LeaderEpoch, Offset, Tiered};

use crate::compacted::{Compacted, Prefix};
use crate::configuration::{Configuration, ConfigurationId};
use crate::identity::{ReplicaInstance, ReplicaKey};
use crate::position::{Acknowledged, EpochStart, Position, Span};

/// A message with its sender and its receiver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Envelope {
    /// The sender.
    pub from: ReplicaInstance,
    /// The receiver. If its broker has a different data directory by now, the message is dropped (KIP-853).
    pub to: ReplicaKey,
    /// The message.
    pub message: Message,
}

/// A message from one replica to another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Asks for a vote or a pre-vote.
    Vote(VoteRequest),
    /// Answers a [`VoteRequest`].
    VoteResponse(VoteResponse),
    /// A leader announces its leadership (KIP-595 BeginQuorumEpoch).
    BeginEpoch(BeginEpoch),
    /// A leader ends its leadership (KIP-595 EndQuorumEpoch).
    EndEpoch(EndEpoch),
    /// Informs a leader that its epoch is over.
    Fenced(Fenced),
    /// A follower asks for the records after its position, and reports its durable position.
    Fetch(FetchRequest),
    /// Answers a [`FetchRequest`].
    FetchResponse(FetchResponse),
    /// A follower reports its durable position between two fetches.
    Ack(Ack),
    /// A leader asks whether its epoch is still the voter's, or a voter confirms that.
    Probe(Probe),
    /// Asks for committed records that are corrupt in the sender's log. The hosts of the replicas exchange this message
    /// themselves, and the Raft state machine ignores it.
    Repair(RepairRequest),
    /// Answers a [`RepairRequest`]. The records are sent alongside the message, if the replica has them.
    RepairResponse(RepairResponse),
    /// A follower reports that it is short of memory, or its leader answers. The Raft state machine ignores this too.
    Memory(MemoryReport),
}

/// A follower's shortage of memory, or the leader's answer to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryReport {
    /// The leader's epoch.
    pub epoch: LeaderEpoch,
    /// Whether the follower has no room for new producers.
    pub lacks_producers: bool,
    /// Whether the follower has no room for new keys.
    pub lacks_keys: bool,
    /// In an answer: no producer still repeats a batch below this offset.
    pub idle_below: Offset,
}

/// Requests a copy of committed records, to repair a corrupt log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RepairRequest {
    /// Chosen by the sender to match the response to this request.
    pub token: u64,
    /// Base offset of the first batch.
    pub from: Offset,
    /// The last batch ends at or below this offset.
    pub upto: Offset,
}

/// Answers a [`RepairRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RepairResponse {
    /// The token of the request.
    pub token: u64,
    /// Base offset of the first batch, as in the request.
    pub from: Offset,
    /// How far the sender's log was compacted when it read the records.
    pub compacted: Compacted,
}

/// Asks for a vote (Raft 5.2, KIP-996).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteRequest {
    /// The candidate's epoch. A pre-vote carries the current epoch, not yet incremented.
    pub epoch: LeaderEpoch,
    /// Whether this is a pre-vote, which is not binding.
    pub pre: bool,
    /// The leader that named the candidate its successor. Followers of that leader grant the pre-vote even though they
    /// can still reach it.
    pub transfer: Option<ReplicaKey>,
    /// End of the candidate's log.
    pub position: Position,
    /// The candidate's configuration. The receiver adopts a newer configuration, which may make the receiver a voter.
    pub configuration: Configuration,
}

/// Why a vote is denied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denial {
    /// The request's epoch is stale.
    Epoch,
    /// The voter has given its vote in this epoch to another candidate.
    Voted,
    /// The voter has a live leader.
    Leader,
    /// The voter's log is ahead of the candidate's.
    Position,
    /// The voter has a newer configuration.
    Configuration,
}

/// Answers a [`VoteRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoteResponse {
    /// The voter's epoch.
    pub epoch: LeaderEpoch,
    /// The epoch that the vote request carried.
    pub asked: LeaderEpoch,
    /// Whether this answers a pre-vote.
    pub pre: bool,
    /// The vote, or why it is denied.
    pub vote: Result<(), Denial>,
    /// Whether the voter may have lost records that it had acknowledged (rule R11).
    pub recovering: bool,
    /// Leader of the voter's epoch, where known.
    pub leader: Option<ReplicaKey>,
    /// The voter's configuration, if it is newer than the candidate's.
    pub configuration: Option<Configuration>,
}

/// Announces the sender's leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BeginEpoch {
    /// The epoch that the sender leads.
    pub epoch: LeaderEpoch,
}

/// Answers a [`BeginEpoch`] of an epoch that is over. The old leader may have been removed from the partition, and
/// would not learn of the new epoch otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fenced {
    /// The present epoch.
    pub epoch: LeaderEpoch,
    /// The leader of that epoch, if known.
    pub leader: Option<ReplicaKey>,
}

/// Confirms a leader (rule C4).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Probe {
    /// The sender's epoch.
    pub epoch: LeaderEpoch,
    /// The number of the probe in this epoch.
    pub number: u64,
    /// Whether a voter answers the probe.
    pub is_answer: bool,
}

/// Ends the sender's leadership.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EndEpoch {
    /// The epoch that the sender led.
    pub epoch: LeaderEpoch,
    /// The replicas that should lead next, the best first.
    pub successors: Vec<ReplicaKey>,
}

/// Asks for the records after `position` (KIP-595 Fetch), and acknowledges the durable position, which may be lower.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FetchRequest {
    /// The follower's epoch.
    pub epoch: LeaderEpoch,
    /// End of the follower's log.
    pub position: Position,
    /// The [`EpochStart::nonce`] of the epoch in `position`.
    pub nonce: u32,
    /// The follower's durable position.
    pub acknowledged: Acknowledged,
    /// Whether the follower may have lost records that it had acknowledged. Its acknowledgements do not count then.
    pub recovering: bool,
    /// Whether the follower is ineligible to lead, for example because its disk hangs or its log is corrupt. The leader
    /// does not transfer leadership to an ineligible follower (rule R18).
    pub ineligible: bool,
    /// The id of the follower's current configuration. The follower has already made that configuration durable.
    pub configuration: ConfigurationId,
    /// The follower's high watermark.
    pub high_watermark: Offset,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// Set while the follower copies a log from which tombstones or transaction markers are removed. It is the leader's
    /// [`Compacted::removals`] at the time when the copy began or resumed under that leader.
    pub copying: Option<u64>,
    /// The follower's [`Compacted::compared`] if that is above its log end offset, and otherwise 0.
    pub compared: Offset,
    /// Set if the follower's log is a partial copy that may go on from another source.
    pub prefix: Option<Prefix>,
    /// The last [`FetchResponse::keeps_tombstones`] that the follower knows. `None` if its release has no such field.
    pub keeps_tombstones: Option<bool>,
    /// The last [`FetchResponse::tiered`] that the follower has got in this epoch.
    pub tiered: Option<Tiered>,
    /// The number of the stream that the follower accepts, or 0 for none. A new number voids the responses that are on
    /// their way (rule R25).
    pub stream: u32,
}

/// Reports the follower's durable position.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ack {
    /// The follower's epoch.
    pub epoch: LeaderEpoch,
    /// The follower's durable position.
    pub acknowledged: Acknowledged,
    /// Whether the follower may have lost records that it had acknowledged, as in [`FetchRequest`].
    pub recovering: bool,
}

/// Answers a [`FetchRequest`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchResponse {
    /// Epoch of the sender.
    pub epoch: LeaderEpoch,
    /// Leader of that epoch, where known.
    pub leader: Option<ReplicaKey>,
    /// The log position from the request, or in a stream the end of the response before. The follower drops the
    /// response unless that is its position.
    pub position: Position,
    /// The follower's incarnation when it sent the request. A follower that has restarted since drops the response.
    pub incarnation: Incarnation,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The leader's log start offset.
    pub log_start: Offset,
    /// The offset replicated on a majority. `None` until a majority has reached the start of the leader's epoch (rule
    /// R12).
    pub commit: Option<Offset>,
    /// Whether the leader won a unanimous election in which this follower voted, and the follower has not restarted
    /// since.
    ///
    /// In such an election all data voters must vote, because too many voters may have lost records (rule R13).
    pub unanimous: bool,
    /// The leader's configuration, if the follower's is older.
    pub configuration: Option<Configuration>,
    /// How far the leader's log is compacted. It is the default for a follower that has fetched the whole compacted
    /// part.
    pub compacted: Compacted,
    /// Whether the follower must keep all tombstones and transaction markers, because a member is copying the log. That
    /// copy can then go on if this follower becomes the leader.
    pub keeps_tombstones: bool,
    /// The tiered offset, if the leader has confirmed one that the follower does not know (rule B6).
    pub tiered: Option<Tiered>,
    /// The [`FetchRequest::stream`] if more responses may follow without a fetch, and otherwise 0.
    pub stream: u32,
    /// The result of the fetch.
    pub body: FetchBody,
}

/// The result of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchBody {
    /// The sender does not lead the follower's epoch.
    NotLeader,
    /// The records after the follower's position.
    Records {
        /// The records end at or below this offset; the leader chooses how many to send. A witness (a voter without a
        /// log) gets no records and uses this offset as its log end offset.
        upto: Offset,
        /// Epochs that begin within the response, those without records included.
        epoch_markers: Vec<EpochStart>,
        /// The offset ranges and epochs of the received records. The follower's host fills this in.
        spans: Vec<Span>,
    },
    /// The logs differ. The follower finds its own last epoch at or below `epoch`. It truncates to the end of that
    /// epoch or to `end`, whichever is lower, and fetches again.
    Diverging {
        /// The leader's greatest epoch not above the follower's.
        epoch: LeaderEpoch,
        /// The offset at which `epoch` ends in the leader's log.
        end: Offset,
    },
    /// The leader has deleted records that the follower lacks, or compaction has removed tombstones or transaction
    /// markers that the follower lacks. The follower resets its log to `start`, as after a Raft snapshot.
    Reset {
        /// The follower's new log start offset.
        start: Offset,
        /// The newest epoch that begins below `start`.
        below: Option<EpochStart>,
    },
    /// The follower's log matches, and the store has its next records. It skips them (rule B8). The host sends the
    /// producer snapshot at `tail` alongside the message.
    Tail {
        /// The follower's new local start and log end offset, and the folder with the records below it.
        tail: Tiered,
        /// The epochs that begin among the skipped records.
        epoch_markers: Vec<EpochStart>,
    },
}

impl FetchBody {
    /// The epoch markers that the body has.
    #[must_use]
    pub fn epoch_markers(&self) -> &[EpochStart] {
        match self {
            Self::Records { epoch_markers, .. } | Self::Tail { epoch_markers, .. } => epoch_markers,
            Self::Reset { below, .. } => below.as_slice(),
            Self::NotLeader | Self::Diverging { .. } => &[],
        }
    }

    /// Like [`FetchBody::epoch_markers`], for changing them.
    pub fn epoch_markers_mut(&mut self) -> &mut [EpochStart] {
        match self {
            Self::Records { epoch_markers, .. } | Self::Tail { epoch_markers, .. } => epoch_markers,
            Self::Reset { below, .. } => below.as_mut_slice(),
            Self::NotLeader | Self::Diverging { .. } => &mut [],
        }
    }
}

impl FetchResponse {
    /// Builds the "not leader" response on behalf of a replica that is missing or inactive on this broker.
    ///
    /// Without a response, the follower `from` would wait for ever. It would also keep telling other replicas that the
    /// missing replica is the leader.
    #[must_use]
    pub fn refusing(request: &FetchRequest, from: ReplicaInstance) -> Self {
        Self {
            epoch: request.epoch,
            leader: None,
            position: request.position,
            incarnation: from.incarnation,
            high_watermark: 0,
            log_start: 0,
            commit: None,
            unanimous: false,
            configuration: None,
            compacted: Compacted::default(),
            keeps_tombstones: false,
            tiered: None,
            stream: 0,
            body: FetchBody::NotLeader,
        }
    }

    /// Removes the records, epoch starts and leader's offsets from the response, but keeps the configuration.
    pub(crate) fn with_members_alone(self) -> Self {
        let body = FetchBody::Records { upto: self.position.offset, epoch_markers: Vec::new(), spans: Vec::new() };
        Self { body, compacted: Compacted::default(), tiered: None, ..self.without_log() }
    }

    /// Clears the leader's offsets from a response to a non-member. It may be a removed witness, whose position nobody
    /// has checked, so it must not apply these offsets (rule R15).
    #[mutation(SendCommitToOutsiders => self)]
    fn without_log(self) -> Self {
        Self { high_watermark: 0, log_start: 0, commit: None, unanimous: false, ..self }
    }

    /// Lowers the end of the records served to `end`. The leader's host calls it when it has read fewer records than
    /// `upto` allows; the rest is left for the next fetch.
    pub fn limit(&mut self, end: Offset) {
        if let FetchBody::Records { upto, epoch_markers, .. } = &mut self.body {
            *upto = (*upto).min(end);
            epoch_markers.retain(|epoch_marker| epoch_marker.start <= end);
        }
    }
}
