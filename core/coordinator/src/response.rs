//! The responses of the group coordinator.

pub(crate) mod share;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_pools::{Full, Kind};
use millrace_types::{ErrorCode, LeaderEpoch, MarkerSpan, Offset, Timestamp, TopicId};

use crate::config::Assignor;
use crate::import::{HeldImports, ImportResult};
use crate::state::{ConsumerState, GroupState, GroupType};
use crate::streams::{DescribedStreamsGroup, StreamsHeartbeatResult};

/// The response to a [`GroupRequest`](crate::GroupRequest): the variant of the same name, or [`GroupResponse::Failed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum GroupResponse {
    /// `JoinGroup`.
    Join(JoinedGroup),
    /// `SyncGroup`.
    Sync(SyncedGroup),
    /// `Heartbeat`.
    Heartbeat(ErrorCode),
    /// `LeaveGroup`.
    Leave(LeftGroup),
    /// `OffsetCommit`: topics and partitions in the order of the request.
    Commit(Vec<CommittedTopic>),
    /// A marker is committed, and the offsets of its transaction are committed or dropped.
    MarkerWritten(Option<MarkerSpan>),
    /// A `TxnOffsetCommit` is not served, because its producer has used a newer connection since. The broker closes the
    /// request's connection.
    Superseded,
    /// The offsets of an import are committed.
    Import(ImportResult),
    /// The groups that hold imports.
    ListImports(Vec<HeldImports>),
    /// No member has a position in a replaced topic.
    Fenced,
    /// `OffsetFetch`.
    Fetch(FetchedOffsets),
    /// `OffsetDelete`: topics and partitions in the order of the request.
    DeleteOffsets(Vec<CommittedTopic>),
    /// `DeleteGroups`: in the order of the request.
    DeleteGroups(Vec<(Arc<str>, ErrorCode)>),
    /// `DescribeGroups`: in the order of the request.
    Describe(Vec<DescribedGroup>),
    /// `ConsumerGroupHeartbeat`.
    ConsumerHeartbeat(Result<ConsumerHeartbeatResult, Refusal>),
    /// `ConsumerGroupDescribe`: in the order of the request.
    DescribeConsumerGroups(Vec<Result<DescribedConsumerGroup, Refusal>>),
    /// `StreamsGroupHeartbeat`.
    StreamsHeartbeat(Result<Box<StreamsHeartbeatResult>, Refusal>),
    /// `StreamsGroupDescribe`: in the order of the request.
    DescribeStreamsGroups(Vec<Result<DescribedStreamsGroup, Refusal>>),
    /// The response to a request about share groups.
    Share(share::ShareResponse),
    /// `ListGroups`: in the order of the group ids, with share groups last.
    List(Vec<ListedGroup>),
    /// The request failed as a whole. It may or may not have taken effect.
    Failed(ErrorCode),
}

/// The response to a member that joins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedGroup {
    /// The error, if the member could not join.
    pub error: ErrorCode,
    /// The generation that the member has joined; `-1` on error.
    pub generation: i32,
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The protocol selected by the members' votes.
    pub protocol: Option<Arc<str>>,
    /// Member id of the leader.
    pub leader: Arc<str>,
    /// Whether the leader keeps the current assignment instead of computing one (KIP-814).
    pub skip_assignment: bool,
    /// The member's id.
    pub member_id: Arc<str>,
    /// All members. Only the leader gets them.
    pub members: Vec<JoinedMember>,
}

/// A member, as the leader sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinedMember {
    /// The member id.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
}

/// The response to a member that asks for its assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SyncedGroup {
    /// The error, if there is no assignment.
    pub error: ErrorCode,
    /// The group's protocol type.
    pub protocol_type: Option<Arc<str>>,
    /// The selected protocol.
    pub protocol: Option<Arc<str>>,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// The response to members that leave.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftGroup {
    /// The error of the whole request.
    pub error: ErrorCode,
    /// The result for each member, in the order of the request.
    pub members: Vec<LeftMember>,
}

/// One member of a [`LeftGroup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeftMember {
    /// The member id of the request.
    pub member_id: Arc<str>,
    /// The instance id of the request.
    pub instance_id: Option<Arc<str>>,
    /// The error, if the member could not leave.
    pub error: ErrorCode,
}

/// Error codes by partition of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CommittedTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// Partition and error code.
    pub partitions: Vec<(i32, ErrorCode)>,
}

/// The committed offsets of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffsets {
    /// The group id.
    pub group: Arc<str>,
    /// The offsets by topic.
    pub topics: Vec<FetchedTopic>,
}

/// The committed offsets of one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The offsets.
    pub partitions: Vec<FetchedOffset>,
}

/// One committed offset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchedOffset {
    /// The partition.
    pub partition: i32,
    /// The committed offset; `-1` if there is none.
    pub offset: Offset,
    /// The committed leader epoch; `-1` if unknown.
    pub leader_epoch: LeaderEpoch,
    /// The metadata of the client.
    pub metadata: Arc<str>,
    /// The error, if the offset could not be read.
    pub error: ErrorCode,
}

/// A group, as `DescribeGroups` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedGroup {
    /// The group id.
    pub group: Arc<str>,
    /// The protocol that the group uses. A group of the consumer protocol is described in the nearest classic terms.
    pub group_type: GroupType,
    /// The group's state; [`GroupState::Dead`] for a group that does not exist.
    pub state: GroupState,
    /// The group's protocol type; empty if it has none.
    pub protocol_type: Arc<str>,
    /// The selected protocol; empty unless the group is stable.
    pub protocol: Arc<str>,
    /// The group's members, ordered by member id.
    pub members: Vec<DescribedMember>,
}

/// A member, as `DescribeGroups` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member id.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// The member's metadata for the selected protocol.
    pub metadata: Bytes,
    /// The member's assignment.
    pub assignment: Bytes,
}

/// A group, as `ListGroups` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group id.
    pub group: Arc<str>,
    /// The group's protocol type; empty if it has none.
    pub protocol_type: Arc<str>,
    /// The protocol that the group uses.
    pub group_type: GroupType,
    /// The name of the group's state.
    pub state: &'static str,
    /// The time of its last member or commit. `None` while it is in use, and for a share group.
    pub idle_since: Option<Timestamp>,
}

/// An error with an explanation for the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The error code.
    pub error: ErrorCode,
    /// The explanation; `None` if the code says everything.
    pub message: Option<String>,
}

impl DescribedMember {
    /// Returns the topics of a consumer's assignment. Returns none if the assignment has another format.
    #[must_use]
    pub fn assigned_topics(&self) -> Vec<Arc<str>> {
        let (topics, _) = crate::record::decode_assignment(&self.assignment).unwrap_or_default();
        topics.into_iter().map(|(name, _)| name).collect()
    }
}

impl From<Full> for Refusal {
    /// Clients report this code to the application. With a retriable one they would retry forever.
    fn from(full: Full) -> Self {
        let remedy = match full.kind {
            Kind::Groups => "`millrace group delete --idle 1h` lists the unused groups, and deletes them with --yes",
            _ => "Stop unused consumers",
        };
        let text = format!("The group is refused: {full}. {remedy}. Or raise group.state.total.bytes.");
        Self::new(ErrorCode::PolicyViolation, &text)
    }
}

impl Refusal {
    /// Creates an error with an explanation.
    #[must_use]
    pub fn new(error: ErrorCode, message: &str) -> Self {
        Self { error, message: Some(message.to_owned()) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(error: ErrorCode) -> Self {
        Self { error, message: None }
    }
}

/// The response to a heartbeat of the consumer protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerHeartbeatResult {
    /// The member id.
    pub member_id: Arc<str>,
    /// The member epoch.
    pub epoch: i32,
    /// The time until the member's next heartbeat.
    pub interval: Duration,
    /// The partitions that the member may consume, by topic; `None` if they have not changed.
    pub assignment: Option<Vec<(TopicId, Vec<i32>)>>,
}

/// A group of the consumer protocol, as `ConsumerGroupDescribe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumerGroup {
    /// The group's state.
    pub state: ConsumerState,
    /// The group epoch.
    pub epoch: i32,
    /// The group epoch for which the target assignment was computed.
    pub assignment_epoch: i32,
    /// The assignor in use.
    pub assignor: Assignor,
    /// The group's members, ordered by member id.
    pub members: Vec<DescribedConsumer>,
}

/// A member, as `ConsumerGroupDescribe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedConsumer {
    /// The member id.
    pub member_id: Arc<str>,
    /// `group.instance.id` of a static member.
    pub instance_id: Option<Arc<str>>,
    /// `client.rack` of the member.
    pub rack: Option<Arc<str>>,
    /// The member epoch.
    pub epoch: i32,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// The topics to which the member subscribes by name.
    pub topics: Vec<Arc<str>>,
    /// The regular expression by which the member subscribes to further topics.
    pub pattern: Option<Arc<str>>,
    /// The partitions that the member may consume now, with those that it has yet to give up.
    pub assignment: Vec<AssignedTopic>,
    /// The partitions that the member is meant to get.
    pub target: Vec<AssignedTopic>,
    /// Whether the member uses the classic protocol.
    pub is_classic: bool,
}

/// Partitions of one topic in an assignment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AssignedTopic {
    /// The topic id.
    pub id: TopicId,
    /// The topic's name.
    pub name: Arc<str>,
    /// The partitions.
    pub partitions: Vec<i32>,
}
