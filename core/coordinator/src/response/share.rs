//! The responses about share groups (KIP-932).

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{ErrorCode, LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition};

use super::{AssignedTopic, ConsumerHeartbeatResult, Refusal};
use crate::state::{DelayCapacity, GroupState, SharePosition};

/// The response to a [`ShareRequest`](crate::ShareRequest).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareResponse {
    /// The answer to [`ShareRequest::Backlog`](crate::ShareRequest::Backlog).
    Backlog(Backlog),
    /// `ShareGroupHeartbeat`.
    Heartbeat(Result<ConsumerHeartbeatResult, Refusal>),
    /// `ShareGroupDescribe`: in the order of the request.
    Describe(Vec<Result<DescribedShareGroup, Refusal>>),
    /// The start offsets that were described, altered or deleted.
    Offsets(Result<Vec<ShareTopic>, Refusal>),
    /// The answer to a leader's call.
    Call(ShareAnswer),
    /// The answer to a [`LeaseCall`](crate::LeaseCall).
    Lease(LeaseAnswer),
    /// The answer to [`ShareCall::CountJobs`](crate::ShareCall::CountJobs).
    Jobs(Vec<JobCounts>),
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
    /// The result of the acknowledgements. After an error, none of them has taken effect, except in a queue.
    pub acknowledged: ErrorCode,
    /// The offsets that are now locked for the member, in ascending order, each with its delivery count.
    pub acquired: Vec<(RangeInclusive<Offset>, i16)>,
    /// Where the next delivery begins.
    pub position: SharePosition,
    /// For a queue, the records that the next offer should have. It replaces the offset of [`SharePosition::At`].
    pub plan: Option<ReadPlan>,
}

/// The records that a coordinator wants to be offered. The free jobs of a queue can lie far apart.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ReadPlan {
    /// The offsets, in ascending order. Those below the position are wanted only together with acknowledgements.
    pub ranges: Vec<RangeInclusive<Offset>>,
    /// The coordinator needs the due times of the records from this offset on.
    pub inspect_from: Offset,
    /// Whether it needs their keys too.
    pub needs_keys: bool,
    /// Its room for the partition's delayed jobs, by which the leader refuses new ones.
    pub room: DelayCapacity,
    /// Whether a job waits for an acknowledgement of this member.
    pub awaits_member: bool,
    /// A number up to 7 that stands for [`Self::max_wait`].
    pub wait_exponent: u8,
}

impl ReadPlan {
    /// How long the fetch may wait for records. `None` leaves that to the leader.
    #[must_use]
    pub fn max_wait(&self) -> Option<Duration> {
        (self.wait_exponent > 0).then(|| Duration::from_millis(2 << self.wait_exponent.min(7)))
    }
}

/// The unfinished jobs of a group in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobCounts {
    /// The partition.
    pub partition: TopicPartition,
    /// The group has not looked at the offsets from this one on.
    pub next: Offset,
    /// Jobs below `next` that any member can get.
    pub free: i64,
    /// Jobs that wait for an earlier one of their key.
    pub blocked: i64,
    /// Jobs that wait for their due time.
    pub delayed: i64,
    /// Jobs that a member holds.
    pub running: i64,
    /// Jobs in their back-off.
    pub retrying: i64,
    /// Jobs that were given up, and wait for their dead letter.
    pub dead: i64,
    /// The earliest end of a delay or a back-off.
    pub next_due: Option<Timestamp>,
    /// Whether the records in flight are at their limit.
    pub is_full: bool,
    /// The room for delayed jobs.
    pub room: DelayCapacity,
    /// The reason why the last dead letters could not be written.
    pub problem: Option<Arc<str>>,
    /// The oldest unfinished job, or else `next`. A coordinator of 0.1.3 gives 0 or `None` from this field on.
    pub start: Offset,
    /// The lowest job below `next` that is due and does not run.
    pub first_due: Option<Offset>,
    /// The members that subscribe to the topic.
    pub workers: i64,
    /// Those of them that hold no job of any partition.
    pub idle_workers: i64,
    /// The age of the oldest lock, at most since this coordinator began.
    pub longest_run: Duration,
    /// The jobs whose locks have expired lately. The count ends after ten minutes without an expiry.
    pub expired_locks: i64,
    /// The unfinished offsets that have vanished from the log.
    pub lost: i64,
}

/// The unfinished records of a group in the log of the leader that asks. By default, that is the whole log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Backlog {
    /// All records below this offset are finished.
    pub start: Offset,
    /// No record from this offset on is finished.
    pub next: Offset,
    /// The number of unfinished records between the two.
    pub between: i64,
    /// The bytes that the group has left for delayed jobs, in all partitions together.
    pub delay_room: i64,
}

/// For each job of a [`LeaseCall`](crate::LeaseCall), the time for which it stays locked; `None` if the holder has lost
/// it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseAnswer(pub Vec<Option<Duration>>);
