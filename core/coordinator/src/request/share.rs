//! The requests about share groups (KIP-932): those of clients, and the calls of partition leaders.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use millrace_types::{BrokerId, LeaderEpoch, Offset, Timestamp, TopicId, TopicPartition};

use super::TopicPartitions;
use crate::state::SharePosition;

/// The longest id of a share group's member in bytes. A partition's record names every member that holds a lock, so
/// longer ids could make it too large for a batch. Kafka's client uses 22 bytes.
pub const MAX_SHARE_MEMBER_ID: usize = 64;

/// A request about share groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareRequest {
    /// A leader's question for this group's unfinished records in one partition. It changes nothing.
    Backlog(Arc<str>, Box<BacklogQuery>),
    /// `ShareGroupHeartbeat`.
    Heartbeat(ShareHeartbeat),
    /// `ShareGroupDescribe`.
    Describe(Vec<Arc<str>>),
    /// `DescribeShareGroupOffsets` of one group; `None` asks for all its partitions.
    DescribeOffsets(Arc<str>, Option<Vec<TopicPartitions>>),
    /// `AlterShareGroupOffsets`: the group, and its new start offsets by topic name and partition.
    AlterOffsets(Arc<str>, Vec<(Arc<str>, StartOffsets)>),
    /// `DeleteShareGroupOffsets`: the group, and the names of the topics.
    DeleteOffsets(Arc<str>, Vec<Arc<str>>),
    /// Asks for all start offsets of a group. The answer is a [`GroupResponse::Fetch`](crate::GroupResponse::Fetch)
    /// whose metadata are the [`Deliveries`](crate::Deliveries).
    Export(Arc<str>),
    /// Gives a group without members its deliveries from the present start offsets on, by topic name and partition.
    Resume(Arc<str>, Vec<(Arc<str>, crate::CarriedStates)>),
    /// A call to this group from the leader of some partitions.
    Call(Arc<str>, ShareCall),
}

/// Partition numbers of one topic, each with a start offset and the partition's current leader epoch, or 0 if that is
/// unknown.
pub type StartOffsets = Vec<(i32, Offset, LeaderEpoch)>;

/// A member of a share group joins, stays or leaves. An optional field is `None` if it has not changed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ShareHeartbeat {
    /// The group id.
    pub group: Arc<str>,
    /// The member id, which the member has chosen.
    pub member_id: Arc<str>,
    /// The member epoch: 0 to join, and -1 to leave.
    pub epoch: i32,
    /// `client.rack` of the member.
    pub rack: Option<Arc<str>>,
    /// `client.id` of the member.
    pub client_id: Arc<str>,
    /// Address of the member.
    pub client_host: Arc<str>,
    /// The names of the subscribed topics.
    pub topics: Option<Vec<Arc<str>>>,
}

/// A call that a broker makes to a share group's coordinator while it serves `ShareFetch` or `ShareAcknowledge`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ShareCall {
    /// Applies a member's acknowledgements, then acquires records for it.
    Exchange {
        /// The member id.
        member: Arc<str>,
        /// The source of the call. Brokers that serve only version 1 of `ShareFetch` name none.
        origin: Option<ShareOrigin>,
        /// No further batch is acquired once the member has this many records.
        max_records: i32,
        /// Whether `max_records` also cuts a batch (KIP-1206). It needs an `origin`.
        is_exact: bool,
        /// Whether the member's share session ends. The locks that it has taken over this connection in `partitions`
        /// are then released.
        closes: bool,
        /// The partitions, in the order in which records are acquired.
        partitions: Vec<PartitionExchange>,
    },
    /// Waits until a partition has records for the member that the caller does not know of.
    Wait {
        /// The member id.
        member: Arc<str>,
        /// The calling broker. This call makes that broker's previous wait for the same member fail.
        broker: BrokerId,
        /// The longest wait.
        timeout: Duration,
        /// The position that the caller last heard for each partition.
        seen: BTreeMap<TopicPartition, SharePosition>,
    },
    /// Counts the jobs of each partition. The answer is [`ShareResponse::Jobs`](crate::ShareResponse::Jobs).
    CountJobs,
    /// Holds back the dead letters for this topic, which is about to be deleted, and answers like [`Self::CountJobs`].
    /// The hold also begins if the group does not exist.
    HoldDeadLetters(TopicId),
    /// Handles the jobs of a worker that is no member. The answer is a [`LeaseAnswer`](crate::LeaseAnswer).
    Lease(LeaseCall),
    /// Removes unfinished jobs, and answers like [`Self::CountJobs`]. With order by key, running jobs stay.
    Purge {
        /// For each partition, the offset below which the jobs are removed.
        ends: BTreeMap<TopicPartition, Offset>,
        /// The current leader epochs, as far as the caller knows them. With them, the group notices if a log loses its
        /// end before the next fetch.
        epochs: BTreeMap<TopicPartition, LeaderEpoch>,
    },
    /// Ends the back-off of all failed jobs, and answers like [`Self::CountJobs`].
    RetryNow,
}

/// The source of a [`ShareCall::Exchange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShareOrigin {
    /// A random number that the calling process has drawn at its start.
    pub process: u64,
    /// The member's connection to that process.
    pub connection: u64,
    /// Identifies the connection's response that will have the acquired records. It stays the same until such a
    /// response is sent, so the member has never seen records that an earlier call has acquired with this number.
    pub response: u64,
    /// Whether an earlier call with the same acknowledgements has failed. That call may have taken effect.
    pub is_repeat: bool,
    /// Whether the session ends because its connection has, and not at the member's request.
    pub is_cut: bool,
}

/// The part of a [`ShareCall::Exchange`] that concerns one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PartitionExchange {
    /// The partition.
    pub partition: TopicPartition,
    /// The caller's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition's log start offset.
    pub log_start: Offset,
    /// The acknowledgements, in ascending order and without overlap.
    pub acknowledgements: Vec<Acknowledgement>,
    /// The offset at which the group begins if it has never read the partition (`share.auto.offset.reset`).
    pub initial: Option<Offset>,
    /// The records that the caller can deliver.
    pub offer: Option<Offer>,
    /// The last leader epochs of the caller's log with their first offsets, in ascending order. They come with
    /// `initial`, and after [`SharePosition::Unverified`]. They need an origin.
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// The known nonces of those epochs (rule R24), in ascending order of the epochs.
    pub nonces: Vec<(LeaderEpoch, u32)>,
}

/// A member's acknowledgement on consecutive offsets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The offsets.
    pub offsets: RangeInclusive<Offset>,
    /// The effect on their records.
    pub ack: AckType,
}

/// The effect of an [`Acknowledgement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AckType {
    /// The records are accepted, or missing in the log.
    Finish,
    /// The member gives the records up. Without an origin, the coordinator sees [`AckType::Finish`].
    Reject,
    /// The records should be delivered again.
    Release,
    /// The member keeps the records, and their locks get the full time again (KIP-1222).
    Renew,
}

impl PartitionExchange {
    /// Whether an acknowledgement renews a lock.
    pub(crate) fn renews(&self) -> bool {
        self.acknowledgements.iter().any(|one| one.ack == AckType::Renew)
    }
}

/// A stretch of a partition's log that its leader has read.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Offer {
    /// The first offset of the stretch.
    pub from: Offset,
    /// The offset after the stretch.
    pub to: Offset,
    /// The batches with records for the group, in ascending order. A batch that compaction has thinned out is listed in
    /// pieces. The other offsets are never delivered: they hold markers, aborted records, or no records any more.
    pub batches: Vec<RangeInclusive<Offset>>,
    /// Set if the leader has followed a [`ReadPlan`](crate::ReadPlan). It needs an origin.
    pub planned: Option<QueueOffer>,
}

/// The additions of an [`Offer`] for a queue.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct QueueOffer {
    /// The offsets within the stretch that the leader has not read, in ascending order.
    pub unread: Vec<RangeInclusive<Offset>>,
    /// The leader has looked at the single records from this offset on.
    pub inspected_from: Offset,
    /// Whether `jobs` has all of those records that have a key.
    pub has_keys: bool,
    /// The inspected records that are not due by the leader's clock, in ascending order. See also `has_keys`.
    pub jobs: Vec<Job>,
}

/// The properties of a record that decide when it may be delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Job {
    /// The record's offset.
    pub offset: Offset,
    /// The earliest time of its delivery; 0 for any time.
    pub due: Timestamp,
    /// The result of [`Job::hash`].
    pub key: u64,
}

impl Job {
    /// The hash of a null key.
    pub const NO_KEY: u64 = 0;
    /// The hash of a key that cannot be read. Its record keeps its order with all keys in flight.
    pub const ANY_KEY: u64 = u64::MAX;

    /// Hashes a key with FNV-1a. The hash is stored, so it must never change. Two keys with one hash share their order.
    #[must_use]
    pub fn hash(key: Option<&[u8]>) -> u64 {
        let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        key.map_or(Self::NO_KEY, |key| key.iter().fold(0xcbf2_9ce4_8422_2325, step).clamp(1, Self::ANY_KEY - 1))
    }
}

/// The partition and the log about which a [`ShareRequest::Backlog`] asks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BacklogQuery {
    /// The partition.
    pub partition: TopicPartition,
    /// The caller's leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// See [`ShareOrigin::process`].
    pub process: u64,
    /// See [`PartitionExchange::epochs`].
    pub epochs: Vec<(LeaderEpoch, Offset)>,
    /// See [`PartitionExchange::nonces`].
    pub nonces: Vec<(LeaderEpoch, u32)>,
    /// The delayed jobs for which the queue is to keep room: their number, their first offset, and their end.
    pub unread: [i64; 3],
}

/// A call about jobs that a broker has acquired for a worker without a Kafka client. It is safe to repeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseCall {
    /// The id that the fetch had in place of a member id.
    pub holder: Arc<str>,
    /// The effect on the jobs.
    pub step: LeaseStep,
    /// The jobs.
    pub jobs: Vec<(TopicPartition, Offset)>,
}

/// The effect of a [`LeaseCall`]. The numbers travel between brokers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseStep {
    /// The worker gets these jobs. All other jobs of the holder are returned.
    Confirm = 0,
    /// The locks get their full time again, within the queue's limit.
    Renew = 1,
    /// The jobs are done.
    Accept = 2,
    /// The jobs have failed, and are retried.
    Release = 3,
    /// The jobs are given up.
    Reject = 4,
    /// The jobs have not run, and their deliveries do not count.
    Return = 5,
}
