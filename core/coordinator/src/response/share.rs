//! The responses about share groups (KIP-932).

use std::ops::RangeInclusive;
use std::sync::Arc;

use millrace_types::{ErrorCode, LeaderEpoch, Offset, TopicId};

use super::{AssignedTopic, ConsumerBeat, Refusal};
use crate::state::{GroupState, SharePosition};

/// The response to a [`ShareRequest`](crate::ShareRequest).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareResponse {
    /// `ShareGroupHeartbeat`.
    Heartbeat(Result<ConsumerBeat, Refusal>),
    /// `ShareGroupDescribe`: in the order of the request.
    Describe(Vec<Result<DescribedShareGroup, Refusal>>),
    /// The start offsets that were described, altered or deleted.
    Offsets(Result<Vec<ShareTopic>, Refusal>),
    /// The answer to a leader's call.
    Call(ShareAnswer),
}

/// A share group, as `ShareGroupDescribe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedShareGroup {
    /// The group's state, which is empty or stable.
    pub state: GroupState,
    /// The group epoch.
    pub epoch: i32,
    /// The group's members, ordered by member id.
    pub members: Vec<DescribedShareMember>,
}

/// A member, as `ShareGroupDescribe` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedShareMember {
    /// The member id.
    pub member_id: Arc<str>,
    /// `client.rack` of the member.
    pub rack: Option<Arc<str>>,
    /// The member epoch.
    pub epoch: i32,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// The subscribed topics.
    pub topics: Vec<Arc<str>>,
    /// The partitions from which the member should fetch.
    pub assignment: Vec<AssignedTopic>,
}

/// The start offsets of a share group in one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShareTopic {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic id; `None` if the topic does not exist.
    pub id: Option<TopicId>,
    /// The partitions. After a deletion, these are the ones that had an offset.
    pub partitions: Vec<ShareOffset>,
}

/// The start offset of a share group in one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareOffset {
    /// The partition.
    pub partition: i32,
    /// The lowest offset that the group has not finished with; -1 if the group has not read the partition.
    pub start: Offset,
    /// The number of offsets that the group has finished with, counted from offset 0. The lag is the high watermark
    /// minus this number (KIP-1226).
    pub finished: i64,
    /// The newest leader epoch in which the group has read the partition; -1 if there is none.
    pub leader_epoch: LeaderEpoch,
    /// The error, if the offset could not be altered.
    pub error: ErrorCode,
}

impl ShareOffset {
    /// A partition without a start offset.
    #[must_use]
    pub const fn none(partition: i32, error: ErrorCode) -> Self {
        Self { partition, start: -1, finished: 0, leader_epoch: -1, error }
    }
}

/// The answer to a [`ShareCall`](crate::ShareCall). It has the partitions of an exchange in the order of the call, and
/// none after a wait.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareAnswer(pub Vec<PartitionExchanged>);

/// The result of an exchange for one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionExchanged {
    /// The result of the acknowledgements. After an error, none of them has taken effect.
    pub acknowledged: ErrorCode,
    /// The offsets that are now locked for the member, in ascending order, each with its delivery count.
    pub acquired: Vec<(RangeInclusive<Offset>, i16)>,
    /// Where the next delivery begins.
    pub position: SharePosition,
}
