//! The state that an injected error leaves. A test would otherwise pass for a program that the real error breaks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kafka_protocol::messages::ApiKey;
use millrace_types::ErrorCode;

/// What has happened at a real broker that answers a request with an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Aftermath {
    /// The broker has refused the request, and nothing has changed.
    Nothing,
    /// The request has taken effect, or its effect was there before.
    CarriedOut,
    /// The group no longer has the member.
    MemberRemoved,
    /// The classic group has begun a rebalance.
    Rebalance,
    /// The producer has lost its epoch, and its transaction is aborted.
    ProducerFenced,
    /// The locks of the acknowledged records have ended, so the group delivers them again.
    LocksLost,
}

/// The requests whose change goes on after their wait for it has timed out.
const CHANGES: [ApiKey; 24] = [
    ApiKey::Produce,
    ApiKey::InitProducerId,
    ApiKey::LeaveGroup,
    ApiKey::OffsetCommit,
    ApiKey::OffsetDelete,
    ApiKey::DeleteGroups,
    ApiKey::AddPartitionsToTxn,
    ApiKey::AddOffsetsToTxn,
    ApiKey::TxnOffsetCommit,
    ApiKey::EndTxn,
    ApiKey::CreateTopics,
    ApiKey::DeleteTopics,
    ApiKey::CreatePartitions,
    ApiKey::DeleteRecords,
    ApiKey::AlterConfigs,
    ApiKey::IncrementalAlterConfigs,
    ApiKey::AlterPartitionReassignments,
    ApiKey::ElectLeaders,
    ApiKey::CreateAcls,
    ApiKey::DeleteAcls,
    ApiKey::AlterClientQuotas,
    ApiKey::AlterUserScramCredentials,
    ApiKey::AlterShareGroupOffsets,
    ApiKey::DeleteShareGroupOffsets,
];

impl Aftermath {
    /// Returns the aftermath of `error` in a response of `api`. An error with several real causes, such as
    /// NOT_LEADER_OR_FOLLOWER, has that of the usual one.
    #[must_use]
    pub fn of(api: ApiKey, error: ErrorCode) -> Self {
        use ApiKey as A;
        use ErrorCode as E;
        let is_commit = matches!(api, A::OffsetCommit | A::TxnOffsetCommit);
        let is_classic = matches!(api, A::Heartbeat | A::SyncGroup) || is_commit;
        let is_heartbeat = matches!(api, A::ConsumerGroupHeartbeat | A::ShareGroupHeartbeat | A::StreamsGroupHeartbeat);
        let is_of_member = is_classic || is_heartbeat || api == A::JoinGroup;
        let is_of_transaction =
            matches!(api, A::Produce | A::AddPartitionsToTxn | A::AddOffsetsToTxn | A::TxnOffsetCommit | A::EndTxn);
        match (api, error) {
            (_, E::RequestTimedOut | E::NetworkException) if CHANGES.contains(&api) => Self::CarriedOut,
            (A::Produce, E::NotEnoughReplicasAfterAppend | E::DuplicateSequenceNumber)
            | (A::CreateTopics, E::TopicAlreadyExists)
            | (A::DeleteTopics, E::UnknownTopicOrPartition | E::UnknownTopicId)
            | (A::DeleteGroups, E::GroupIdNotFound)
            | (A::LeaveGroup, E::UnknownMemberId)
            | (A::ElectLeaders, E::ElectionNotNeeded)
            | (A::AlterPartitionReassignments, E::NoReassignmentInProgress)
            | (A::AlterUserScramCredentials, E::ResourceNotFound) => Self::CarriedOut,
            (_, E::UnknownMemberId | E::FencedInstanceId | E::GroupIdNotFound) if is_of_member => Self::MemberRemoved,
            (_, E::RebalanceInProgress | E::IllegalGeneration) if is_classic => Self::Rebalance,
            (_, E::ProducerFenced | E::InvalidProducerEpoch | E::InvalidProducerIdMapping | E::InvalidTxnState)
                if is_of_transaction =>
            {
                Self::ProducerFenced
            }
            (A::ShareFetch | A::ShareAcknowledge, E::InvalidRecordState) => Self::LocksLost,
            _ => Self::Nothing,
        }
    }
}

/// Whether `error` concerns the sender or its coordinator, so that a real broker refuses all partitions with it.
pub(crate) fn concerns_sender(api: ApiKey, error: ErrorCode) -> bool {
    use ErrorCode as E;
    let has_cause = !matches!(Aftermath::of(api, error), Aftermath::Nothing | Aftermath::CarriedOut);
    let is_of_coordinator = matches!(
        error,
        E::NotCoordinator
            | E::CoordinatorNotAvailable
            | E::CoordinatorLoadInProgress
            | E::StaleMemberEpoch
            | E::FencedMemberEpoch
            | E::GroupAuthorizationFailed
    );
    matches!(api, ApiKey::OffsetCommit | ApiKey::TxnOffsetCommit) && (has_cause || is_of_coordinator)
}

/// The ids by which a request names its sender.
#[derive(Debug, Clone, Default)]
pub struct Sender {
    /// The groups of the request. A member's request has one.
    pub groups: Vec<String>,
    /// The member id, or an empty text.
    pub member: String,
    /// The instance id of a static member.
    pub instance: Option<String>,
    /// The transactional ids of the request. A producer's request has at most one.
    pub transactional_ids: Vec<String>,
}

/// The real cause of an error, which a coordinator must bring about. The request waits until this value is dropped.
#[derive(Debug)]
pub struct Cause {
    /// The state to reach.
    pub aftermath: Aftermath,
    /// The API of the request.
    pub api: ApiKey,
    /// The member or the producer.
    pub sender: Sender,
    pub(super) is_pending: Arc<AtomicBool>,
}

impl Drop for Cause {
    fn drop(&mut self) {
        self.is_pending.store(false, Ordering::Release);
    }
}
