//! The requests to the group coordinator, in types that are the same for every version of the Kafka APIs.

pub(crate) mod share;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_pools::Owner;
use millrace_types::{LeaderEpoch, Marker, Offset, Principal, Producer, Timestamp, TopicPartition, VerificationToken};

use crate::import::Import;
use crate::streams::StreamsHeartbeat;

/// A request about groups. Each gets exactly one response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupRequest {
    /// `JoinGroup`.
    Join(JoinGroup),
    /// `SyncGroup`.
    Sync(SyncGroup),
    /// `Heartbeat`.
    Heartbeat(Heartbeat),
    /// `LeaveGroup`.
    Leave(LeaveGroup),
    /// `OffsetCommit`.
    Commit(CommitOffsets),
    /// `TxnOffsetCommit`. The response is [`GroupResponse::Commit`](crate::GroupResponse::Commit).
    CommitInTransaction(CommitInTransaction),
    /// Ends the transaction of a producer in this partition of `__consumer_offsets`. With a token, the
    /// marker is refused if the producer has written since then.
    WriteMarker(Marker, Option<VerificationToken>),
    /// Takes over the offsets that this group has at the source of an adoption.
    Import(Arc<str>, Import),
    /// Lists the imports, to compare them with a read of the source in this epoch of the metadata.
    ListImports(u64),
    /// Asks whether all members have lost their positions in the topics that an undo has replaced.
    Fence {
        /// An epoch of the metadata that has the new topic.
        epoch: u64,
        /// Whether the remaining members are removed without waiting for their heartbeats.
        is_forced: bool,
    },
    /// `OffsetFetch` of one group.
    Fetch(FetchOffsets),
    /// `OffsetDelete`.
    DeleteOffsets(DeleteOffsets),
    /// `DeleteGroups`.
    DeleteGroups(Vec<Arc<str>>),
    /// `DescribeGroups`.
    Describe(Vec<Arc<str>>),
    /// `ConsumerGroupHeartbeat`.
    ConsumerHeartbeat(Box<ConsumerHeartbeat>),
    /// `ConsumerGroupDescribe`.
    DescribeConsumerGroups(Vec<Arc<str>>),
    /// `StreamsGroupHeartbeat`.
    StreamsHeartbeat(Box<StreamsHeartbeat>),
    /// `StreamsGroupDescribe`.
    DescribeStreamsGroups(Vec<Arc<str>>),
    /// A request about share groups.
    Share(share::ShareRequest),
    /// A request that can create a group, with the client that pays if the group's name has no room.
    OfClient {
        /// The user or the address of the client.
        client: Owner,
        /// The group id.
        group: Arc<str>,
        /// The request.
        request: Box<Self>,
    },
    /// `ListGroups`.
    List {
        /// Lists only groups in these states, matched case-insensitively; empty lists all groups (KIP-518).
        states: Vec<String>,
    },
}

/// A member joins the group, or joins again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinGroup {
    /// The group id.
    pub group: Arc<str>,
    /// The member's id; empty when it has none yet.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// The identity whose permissions limit the topics that the coordinator assigns; `None` if it may do everything.
    pub principal: Option<Principal>,
    /// Time without a heartbeat after which the member is removed.
    pub session_timeout: Duration,
    /// How long a rebalance waits for the member.
    pub rebalance_timeout: Duration,
    /// The kind of group, such as `consumer` or `connect`.
    pub protocol_type: Arc<str>,
    /// The supported protocols (assignors) with their metadata, the preferred one first.
    pub protocols: Vec<JoinProtocol>,
    /// Whether a new member must first obtain a member id and then rejoin with it (`JoinGroup` v4+, KIP-394).
    pub requires_known_member_id: bool,
    /// Whether the client, as group leader, can be told to skip the assignment (`JoinGroup` v9+, KIP-814).
    pub supports_skipping_assignment: bool,
}

/// A protocol (assignor) that a member supports.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinProtocol {
    /// The protocol's name.
    pub name: Arc<str>,
    /// The member's metadata for this protocol. Opaque to the coordinator, except for a consumer's subscribed topics.
    pub metadata: Bytes,
}

/// A member asks for its assignment. The leader sends the assignments of all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncGroup {
    /// The group id.
    pub group: Arc<str>,
    /// The member id.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The last generation that the member has joined.
    pub generation: i32,
    /// The protocol type that the member expects, if it sends one (KIP-559).
    pub protocol_type: Option<Arc<str>>,
    /// The protocol that the member expects, if it sends one.
    pub protocol: Option<Arc<str>>,
    /// The assignments by member id. Only the leader sends them.
    pub assignments: Vec<(Arc<str>, Bytes)>,
}

/// A heartbeat, which keeps a member's session alive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heartbeat {
    /// The group id.
    pub group: Arc<str>,
    /// The member id.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The last generation that the member has joined.
    pub generation: i32,
}

/// A heartbeat of the consumer protocol (KIP-848). An optional field is `None` if it has not changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ConsumerHeartbeat {
    /// The group id.
    pub group: Arc<str>,
    /// The member id; empty if the coordinator is to generate one.
    pub member_id: Arc<str>,
    /// Whether the member must bring its own member id (version 1, KIP-1082).
    pub names_itself: bool,
    /// The member epoch: 0 to join, -1 to leave, and -2 for a static member that will come back.
    pub epoch: i32,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack` of the member.
    pub rack: Option<Arc<str>>,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// The identity whose permissions limit the matches of the pattern; `None` if it may do everything.
    pub principal: Option<Principal>,
    /// How long the member may take to give up partitions.
    pub rebalance_timeout: Option<Duration>,
    /// The names of the subscribed topics.
    pub topics: Option<Vec<Arc<str>>>,
    /// A regular expression for further topics; empty for none.
    pub pattern: Option<Arc<str>>,
    /// The name of the assignor that the member asks for.
    pub assignor: Option<Arc<str>>,
    /// The partitions that the member is consuming.
    pub owned: Option<BTreeSet<TopicPartition>>,
}

/// Members leave, or an administrator removes them (KIP-345).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaveGroup {
    /// The group id.
    pub group: Arc<str>,
    /// The members.
    pub members: Vec<LeavingMember>,
}

/// One member of a [`LeaveGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingMember {
    /// The member id; empty when only its instance id is given.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
}

/// Offsets to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// The member id; empty for a consumer without group management.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The last generation that the member has joined, negative without group management.
    pub generation: i32,
    /// How long to keep the offsets (`OffsetCommit` v2 to v4); `None` for the broker's retention.
    pub retention: Option<Duration>,
    /// Whether the client understands `GROUP_ID_NOT_FOUND` (`OffsetCommit` v9, KIP-848). Older clients get
    /// `ILLEGAL_GENERATION` for a missing group.
    pub knows_missing_group: bool,
    /// The offsets.
    pub topics: Vec<CommitTopic>,
}

/// The offsets of one topic to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The offsets by partition.
    pub partitions: Vec<CommitOffset>,
}

/// One offset to commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitOffset {
    /// The partition.
    pub partition: i32,
    /// The offset of the next record to consume.
    pub offset: Offset,
    /// Leader epoch of the last consumed record; `-1` if unknown (KIP-320).
    pub leader_epoch: LeaderEpoch,
    /// Arbitrary metadata of the client.
    pub metadata: Arc<str>,
    /// The client-supplied commit time (`OffsetCommit` v1 only); with `None`, the coordinator uses the current time.
    pub commit_timestamp: Option<Timestamp>,
}

/// Which committed offsets of a group to return.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// The partitions to look up, by topic; `None` returns all of the group's committed offsets.
    pub topics: Option<Vec<TopicPartitions>>,
    /// Whether to refuse offsets of open transactions (KIP-447).
    pub require_stable: bool,
    /// The member id and member epoch of a sender that uses the consumer protocol (KIP-848).
    pub member: Option<(Arc<str>, i32)>,
}

/// Partitions of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicPartitions {
    /// The topic's name.
    pub name: Arc<str>,
    /// The partitions.
    pub partitions: Vec<i32>,
}

/// Which committed offsets to delete (KIP-496).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// The partitions by topic.
    pub topics: Vec<TopicPartitions>,
}

/// Offsets that count as committed once the producer's transaction commits (`TxnOffsetCommit`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommitInTransaction {
    /// The group, its member and the offsets.
    pub commit: CommitOffsets,
    /// The producer that owns the transaction.
    pub producer: Producer,
    /// The position of the group's partition just before the transaction's coordinator confirmed the transaction.
    pub verified: VerificationToken,
    /// The serial number of the client's connection, which is higher for a newer one. It is `None` with KIP-890, where
    /// the producer epoch reveals a delayed request.
    pub connection: Option<u64>,
    /// Whether the producer can abort after `GROUP_ID_NOT_FOUND` and `STALE_MEMBER_EPOCH` (KIP-1319).
    pub knows_group_errors: bool,
}
