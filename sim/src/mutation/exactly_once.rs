//! The mutations of compaction, transactions and KIP-848 groups. They take effect only in runs with `--exactly-once`.

use millrace_cluster::mutation::Mutation as Cluster;
use millrace_coordinator::mutation::Mutation as Coordinator;
use millrace_node::mutation::Mutation as Node;
use millrace_raft::mutation::Mutation as Raft;
use millrace_replica::mutation::Mutation as Replica;
use millrace_storage::mutation::Mutation as Storage;

use super::Catcher::{self, Simulator, Test};

const CLUSTER_TESTS: Catcher = Test("the tests of cluster/");
const COORDINATOR_TESTS: Catcher = Test("the tests of coordinator/");
const NODE_TESTS: Catcher = Test("the tests of node/");
const RAFT_TESTS: Catcher = Test("the tests of raft/");
const REPLICA_TESTS: Catcher = Test("the tests of replica/");
const STORAGE_TESTS: Catcher = Test("the tests of storage/");

pub(super) const CLUSTER: &[(Cluster, Catcher)] = &[
    (Cluster::DeletedWithoutRefresh, CLUSTER_TESTS),
    (Cluster::CallOfAnyEpoch, CLUSTER_TESTS),
    (Cluster::AnswerInNextSession, CLUSTER_TESTS),
];

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::GiveUnreleasedPartition, Simulator),
    (Coordinator::SilenceReleasesPartitions, COORDINATOR_TESTS),
    (Coordinator::FenceAfterLostResponse, COORDINATOR_TESTS),
    (Coordinator::CommitByFormerOwner, COORDINATOR_TESTS),
    (Coordinator::ReplaceLiveStaticMember, COORDINATOR_TESTS),
    (Coordinator::AssignHiddenTopic, COORDINATOR_TESTS),
    (Coordinator::AssignBeforeHiding, COORDINATOR_TESTS),
    (Coordinator::TrustClassicSubscription, COORDINATOR_TESTS),
    (Coordinator::StagedOffsetWinsByMarker, COORDINATOR_TESTS),
    (Coordinator::MarkerEndsLaterOffsets, COORDINATOR_TESTS),
    (Coordinator::ApplyRepeatedMarker, COORDINATOR_TESTS),
    (Coordinator::DeleteStagedOffset, COORDINATOR_TESTS),
    (Coordinator::MarkersBeforeDecision, Simulator),
    (Coordinator::CompleteBeforeMarkers, Simulator),
    (Coordinator::GiveUpMarkers, Simulator),
    (Coordinator::AbortWithoutFencing, Simulator),
    (Coordinator::HandOutHighestEpoch, COORDINATOR_TESTS),
    (Coordinator::ServeOlderConnections, Simulator),
    (Coordinator::RestartTimeoutAtLoad, COORDINATOR_TESTS),
];

pub(super) const NODE: &[(Node, Catcher)] = &[
    (Node::LoadAcrossRemovals, NODE_TESTS),
    (Node::AbortWithoutAllCoordinators, NODE_TESTS),
    (Node::OvertakeRefusedBatch, NODE_TESTS),
];

pub(super) const RAFT: &[(Raft, Catcher)] = &[
    (Raft::KeepLogAfterAbsence, Simulator),
    (Raft::CopyAcrossLeaders, RAFT_TESTS),
    (Raft::CopyAcrossRemovals, RAFT_TESTS),
    (Raft::TakeEarlierCopy, RAFT_TESTS),
    (Raft::RemoveAheadOfMembers, RAFT_TESTS),
    (Raft::ResetWhileCorrupt, RAFT_TESTS),
    (Raft::TruncateCompacted, RAFT_TESTS),
    (Raft::KeepCompactedLog, RAFT_TESTS),
    (Raft::ResumeAnyCopy, RAFT_TESTS),
    (Raft::ResumeAfterRecovery, RAFT_TESTS),
    (Raft::RemoveDuringCopy, RAFT_TESTS),
    (Raft::AwaitForEver, RAFT_TESTS),
    (Raft::LatestBeforeDeletions, REPLICA_TESTS),
];

pub(super) const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::ServeWholeFiller, REPLICA_TESTS),
    (Replica::ServeAfterRemoval, REPLICA_TESTS),
    (Replica::ForgetSourceCompaction, REPLICA_TESTS),
    (Replica::BorrowAnyRange, REPLICA_TESTS),
    (Replica::BorrowFromAnyLender, REPLICA_TESTS),
    (Replica::StayCleanAfterRepair, REPLICA_TESTS),
    (Replica::ExchangeBeforeItsRecord, REPLICA_TESTS),
    (Replica::ResumeInTransaction, REPLICA_TESTS),
    (Replica::OverrateCleanPrefix, REPLICA_TESTS),
    (Replica::StableBeforeDeletion, REPLICA_TESTS),
];

pub(super) const STORAGE: &[(Storage, Catcher)] = &[
    (Storage::FillerOverEpochs, Simulator),
    (Storage::ExchangeNotFlushed, Simulator),
    (Storage::NoExchangeNote, Simulator),
    (Storage::ExchangeTooLate, STORAGE_TESTS),
    (Storage::ExchangeTakesAllSpace, STORAGE_TESTS),
    (Storage::CompactToLogEnd, Simulator),
    (Storage::CompactByUnflushedMarker, STORAGE_TESTS),
    (Storage::CompactUnverified, STORAGE_TESTS),
    (Storage::CompactLastRecord, STORAGE_TESTS),
    (Storage::ServeFillersAlone, STORAGE_TESTS),
    (Storage::CompactByAborted, Simulator),
    (Storage::MarkerBeforeItsBatches, Simulator),
    (Storage::PurgeInOnePass, Simulator),
    (Storage::ForgetRecentBatches, Simulator),
    (Storage::ForgetLastMarker, Simulator),
    (Storage::MergeAcrossRetention, STORAGE_TESTS),
    (Storage::NoVerificationToken, STORAGE_TESTS),
    (Storage::TakeMarkerTwice, Simulator),
    (Storage::TakeMarkerOfFormerCoordinator, STORAGE_TESTS),
    (Storage::TakeMarkerOfSameEpoch, STORAGE_TESTS),
    (Storage::StableAtAppendedMarker, Simulator),
    (Storage::AbortedOfOneSegment, Simulator),
    (Storage::ForgetAbortedAtStart, Simulator),
    (Storage::KeepTruncatedAborts, STORAGE_TESTS),
    (Storage::BorrowUnlistedAborts, STORAGE_TESTS),
    (Storage::ServeEmptyRuns, STORAGE_TESTS),
    (Storage::PassDeletedTransaction, STORAGE_TESTS),
];
