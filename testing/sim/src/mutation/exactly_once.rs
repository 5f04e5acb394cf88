//! The mutations of compaction, transactions and KIP-848 groups. They take effect only in runs with `--exactly-once`.

use millrace_cluster::mutation::Mutation as Cluster;
use millrace_coordinator::mutation::Mutation as Coordinator;
use millrace_node::mutation::Mutation as Node;
use millrace_raft::mutation::Mutation as Raft;
use millrace_replica::mutation::Mutation as Replica;
use millrace_storage::mutation::Mutation as Storage;

use super::Catcher::{self, Simulator, Test};

const COORDINATOR_TESTS: Catcher = Test("the tests of core/coordinator/");
const NODE_TESTS: Catcher = Test("the tests of core/node/");
const RAFT_TESTS: Catcher = Test("the tests of core/raft/");
const REPLICA_TESTS: Catcher = Test("the tests of core/replica/");
const STORAGE_TESTS: Catcher = Test("the tests of storage/");

pub(super) const CLUSTER: &[(Cluster, Catcher)] = &[
    (Cluster::DeletedWithoutRefresh, Simulator),
    (Cluster::CallOfAnyEpoch, Simulator),
    (Cluster::AnswerInNextSession, Simulator),
];

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::GiveUnreleasedPartition, Simulator),
    (Coordinator::SilenceReleasesPartitions, Simulator),
    (Coordinator::FenceAfterLostResponse, Simulator),
    (Coordinator::AcceptLateHeartbeat, COORDINATOR_TESTS),
    (Coordinator::CommitByFormerOwner, Simulator),
    (Coordinator::ReplaceLiveStaticMember, Simulator),
    (Coordinator::KeepOffsetsOfReplacedTopic, COORDINATOR_TESTS),
    (Coordinator::ReplaceTopicByOldMetadata, COORDINATOR_TESTS),
    (Coordinator::AssignHiddenTopic, Simulator),
    (Coordinator::AssignBeforeHiding, COORDINATOR_TESTS),
    (Coordinator::TrustClassicSubscription, Simulator),
    (Coordinator::StagedOffsetWinsByMarker, Simulator),
    (Coordinator::MarkerEndsLaterOffsets, Simulator),
    (Coordinator::ApplyRepeatedMarker, Simulator),
    (Coordinator::DeleteStagedOffset, Simulator),
    (Coordinator::MarkersBeforeDecision, Simulator),
    (Coordinator::CompleteBeforeMarkers, Simulator),
    (Coordinator::GiveUpMarkers, Simulator),
    (Coordinator::AbortWithoutFencing, Simulator),
    (Coordinator::HandOutHighestEpoch, Simulator),
    (Coordinator::ServeOlderConnections, Simulator),
    (Coordinator::RestartTimeoutAtLoad, Simulator),
    (Coordinator::OverlookLostMarker, COORDINATOR_TESTS),
    (Coordinator::RepeatDecisionAfterLeap, COORDINATOR_TESTS),
];

pub(super) const NODE: &[(Node, Catcher)] = &[
    (Node::LoadAcrossRemovals, NODE_TESTS),
    (Node::LoadUnverified, NODE_TESTS),
    (Node::FetchFromDeposedCoordinator, NODE_TESTS),
    (Node::RefuseAsDeposedCoordinator, NODE_TESTS),
    (Node::AbortWithoutAllCoordinators, NODE_TESTS),
    (Node::JoinInheritedTransaction, NODE_TESTS),
    (Node::TakeMarkerBehindLostOne, NODE_TESTS),
    (Node::AbortLostCommit, NODE_TESTS),
    (Node::OvertakeRefusedBatch, Simulator),
];

pub(super) const RAFT: &[(Raft, Catcher)] = &[
    (Raft::KeepLogAfterAbsence, Simulator),
    (Raft::CopyAcrossLeaders, Simulator),
    (Raft::CopyAcrossRemovals, Simulator),
    (Raft::TakeEarlierCopy, RAFT_TESTS),
    (Raft::RemoveAheadOfMembers, Simulator),
    (Raft::ResetWhileCorrupt, RAFT_TESTS),
    (Raft::TruncateCompacted, RAFT_TESTS),
    (Raft::ElectPartialCopy, RAFT_TESTS),
    (Raft::KeepCompactedLog, RAFT_TESTS),
    (Raft::ResumeAnyCopy, RAFT_TESTS),
    (Raft::ResumeAfterRecovery, RAFT_TESTS),
    (Raft::RemoveDuringCopy, RAFT_TESTS),
    (Raft::AwaitForEver, RAFT_TESTS),
    (Raft::LatestBeforeDeletions, REPLICA_TESTS),
];

pub(super) const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::ServeWholeFiller, Simulator),
    (Replica::ServeAfterRemoval, REPLICA_TESTS),
    (Replica::ForgetSourceCompaction, Simulator),
    (Replica::BorrowAnyRange, Simulator),
    (Replica::RepairFromAnySource, REPLICA_TESTS),
    (Replica::StayCleanAfterRepair, REPLICA_TESTS),
    (Replica::SwapBeforeItsRecord, Simulator),
    (Replica::ResumeInTransaction, REPLICA_TESTS),
    (Replica::OverrateCleanPrefix, REPLICA_TESTS),
    (Replica::StableBeforeDeletion, REPLICA_TESTS),
    (Replica::StableBeforeMajority, REPLICA_TESTS),
];

pub(super) const STORAGE: &[(Storage, Catcher)] = &[
    (Storage::FillerOverEpochs, Simulator),
    (Storage::SwapNotFlushed, Simulator),
    (Storage::NoSwapNote, Test("storage/src/compaction/tests/crashes.rs: every_broken_rule_of_a_swap_is_noticed")),
    (Storage::SwapInAnyOrder, Test("storage/src/compaction/tests/crashes.rs: every_broken_rule_of_a_swap_is_noticed")),
    (Storage::AppendWithoutProducers, Test("core/replica/src/tests/tiering/producers.rs")),
    (Storage::SwapTooLate, STORAGE_TESTS),
    (Storage::SwapTakesAllSpace, STORAGE_TESTS),
    (Storage::CompactToLogEnd, Simulator),
    (Storage::CompactByUnflushedMarker, STORAGE_TESTS),
    (Storage::CompactUnverified, STORAGE_TESTS),
    (Storage::CompactLastRecord, Simulator),
    (Storage::ServeFillersAlone, Simulator),
    (Storage::CompactByAborted, Simulator),
    (Storage::MarkerBeforeItsBatches, Simulator),
    (Storage::PurgeInOnePass, Simulator),
    (Storage::ForgetRecentBatches, Simulator),
    (Storage::ForgetLastMarker, Simulator),
    (Storage::MergeAcrossRetention, Simulator),
    (Storage::NoVerificationToken, Simulator),
    (Storage::TakeMarkerTwice, Simulator),
    (
        Storage::TakeMarkerOfEarlierTransaction,
        Test("storage/src/log/tests/transactions.rs: late_batches_and_markers_are_fenced"),
    ),
    (Storage::TakeMarkerOfFormerCoordinator, Simulator),
    (Storage::TakeMarkerOfSameEpoch, Simulator),
    (Storage::StableAtAppendedMarker, Simulator),
    (Storage::AbortedOfOneSegment, Simulator),
    (Storage::ForgetAbortedAtStart, Simulator),
    (Storage::KeepTruncatedAborts, Simulator),
    (Storage::BorrowUnlistedAborts, STORAGE_TESTS),
    (Storage::ServeEmptyRuns, STORAGE_TESTS),
    (Storage::PassDeletedTransaction, STORAGE_TESTS),
];
