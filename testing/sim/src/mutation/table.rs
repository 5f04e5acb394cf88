//! Joins the mutations of all kinds of runs, and lists those of single brokers and fixed clusters.

use millrace_cluster::mutation::Mutation as Peer;
use millrace_metadata::mutation::Mutation as Metadata;
use millrace_node::mutation::Mutation as Node;
use millrace_raft::mutation::Mutation as Raft;
use millrace_replica::mutation::Mutation as Replica;
use millrace_storage::mutation::Mutation as Storage;

use super::Catcher::{self, Simulator, Test};
use super::{
    Profile, Rule, adoption, corruption, degraded, exactly_once, full_disk, journals, keys, membership, noise, restore,
    security, services, share, streams, tiered,
};

pub(super) fn all() -> Vec<Rule> {
    let storage = STORAGE.iter().chain(full_disk::STORAGE).map(|(mutation, catcher)| single(mutation, *catcher));
    let replica = REPLICA.iter().chain(full_disk::REPLICA).map(|(mutation, catcher)| single(mutation, *catcher));
    let groups = GROUPS.iter().map(|(mutation, catcher)| single(mutation, *catcher));
    let peer = PEER.iter().map(|(mutation, catcher)| cluster(mutation, *catcher));
    let members = MEMBERS.iter().map(|(mutation, catcher)| cluster(mutation, *catcher));
    let targets = TARGETS.iter().map(|(mutation, catcher)| cluster(mutation, *catcher));
    let metadata = METADATA.iter().map(|(mutation, catcher)| cluster(mutation, *catcher));
    storage
        .chain(replica)
        .chain(members)
        .chain(groups)
        .chain(targets)
        .chain(metadata)
        .chain(peer)
        .chain(raft().map(|(mutation, catcher)| cluster(&mutation, catcher)))
        .chain(only_in(Profile::Membership, membership::CLUSTER))
        .chain(only_in(Profile::Membership, membership::METADATA))
        .chain(only_in(Profile::Membership, membership::REPLICA))
        .chain(only_in(Profile::ExactlyOnce, exactly_once::STORAGE))
        .chain(only_in(Profile::ExactlyOnce, exactly_once::RAFT))
        .chain(only_in(Profile::ExactlyOnce, exactly_once::REPLICA))
        .chain(only_in(Profile::ExactlyOnce, exactly_once::COORDINATOR))
        .chain(only_in(Profile::ExactlyOnce, exactly_once::CLUSTER))
        .chain(only_in(Profile::ExactlyOnce, exactly_once::NODE))
        .chain(only_in(Profile::Streams, streams::COORDINATOR))
        .chain(only_in(Profile::Security, security::NODE))
        .chain(only_in(Profile::Security, security::METADATA))
        .chain(share::rules())
        .chain(only_in(Profile::Tiered, tiered::TIER))
        .chain(only_in(Profile::Tiered, tiered::STORAGE))
        .chain(only_in(Profile::Tiered, tiered::METADATA))
        .chain(only_in(Profile::Keys, keys::REPLICA))
        .chain(only_in(Profile::Adoption, adoption::MIRROR))
        .chain(only_in(Profile::Adoption, adoption::REPLICA))
        .chain(only_in(Profile::Adoption, adoption::NODE))
        .chain(only_in(Profile::Adoption, adoption::COORDINATOR))
        .chain(only_in(Profile::Corruption, corruption::STORAGE))
        .chain(only_in(Profile::Corruption, corruption::REPLICA))
        .chain(only_in(Profile::Journals, journals::STORAGE))
        .chain(only_in(Profile::Journals, journals::NODE))
        .chain(only_in(Profile::Restore, restore::BACKUP))
        .chain(only_in(Profile::Restore, restore::TIER))
        .chain(only_in(Profile::Restore, restore::REPLICA))
        .chain(only_in(Profile::Restore, restore::NODE))
        .chain(only_in(Profile::Restore, restore::METADATA))
        .chain(only_in(Profile::Degraded, degraded::RAFT))
        .chain(only_in(Profile::Degraded, degraded::CLUSTER))
        .chain(only_in(Profile::Degraded, degraded::NODE))
        .chain(only_in(Profile::Noise, noise::RAFT))
        .chain(only_in(Profile::Noise, noise::CLUSTER))
        .chain(only_in(Profile::Noise, noise::NODE))
        .chain(only_in(Profile::Services, services::REGISTRY))
        .collect()
}

pub(super) fn only_in<M: std::fmt::Debug>(profile: Profile, rows: &[(M, Catcher)]) -> impl Iterator<Item = Rule> {
    rows.iter().map(move |(mutation, catcher)| Rule { only_in: Some(profile), ..cluster(mutation, *catcher) })
}

fn single(mutation: &impl std::fmt::Debug, catcher: Catcher) -> Rule {
    Rule { name: format!("{mutation:?}"), single: Some(catcher), cluster: None, only_in: None }
}

fn cluster(mutation: &impl std::fmt::Debug, catcher: Catcher) -> Rule {
    Rule { name: format!("{mutation:?}"), single: None, cluster: Some(catcher), only_in: None }
}

/// Returns the Raft mutations, each with the test that detects it. The `raft` crate's own tests also detect each of
/// them, with a seed or a script.
pub(super) fn raft() -> impl Iterator<Item = (Raft, Catcher)> {
    let of = |mutation: &Raft| {
        let caught = CAUGHT.contains(mutation);
        (
            *mutation,
            if caught { Simulator } else { Test("core/raft/tests/cluster/mutations.rs: every_mutation_has_a_finder") },
        )
    };
    let elsewhere = || exactly_once::RAFT.iter().chain(degraded::RAFT).chain(noise::RAFT);
    Raft::ALL.iter().filter(move |one| elsewhere().all(|row| row.0 != **one)).map(of)
}

/// The consensus mutations that simulated three-broker clusters detect within two dozen seeds.
const CAUGHT: &[Raft] = &[
    Raft::AdoptEpochBeforeLog,
    Raft::VoteForAnyPosition,
    Raft::VoteTwice,
    Raft::CountEarlierEpoch,
    Raft::CountBeforeFlush,
    Raft::TruncationKeepsEpochs,
    Raft::AppendBeforeTruncation,
    Raft::PassMajority,
    Raft::PassCopies,
    Raft::CountOldIncarnation,
    Raft::UncleanMajority,
    Raft::UnanimousRecoversNone,
];

/// Mutations of the sessions between brokers. The tests of the `cluster` crate also detect each of them.
pub(super) const PEER: &[(Peer, Catcher)] = &[
    (Peer::AcceptStale, SESSIONS),
    (Peer::IgnoreHistory, SESSIONS),
    (
        Peer::IgnoreWalHeartbeats,
        Test("core/cluster/src/sessions/peer/known_starts.rs: ignored_wal_heartbeats_are_noticed"),
    ),
    (
        Peer::CopyDisplacesOriginal,
        Test("core/cluster/src/sessions/tests/membership.rs: a_copy_that_displaces_its_original_is_noticed"),
    ),
    (Peer::UpBeforeDurable, SESSIONS),
    (Peer::AcceptOldConnection, SESSIONS),
    (Peer::ForgetQueued, SESSIONS),
    (Peer::ShareControl, SESSIONS),
    (Peer::AnswerTwice, SESSIONS),
    (Peer::IgnorePartialFrames, SESSIONS),
    (Peer::KeepSilent, Simulator),
    (Peer::IgnoreLag, SESSIONS),
    (Peer::CampaignAtOnce, Test("core/cluster/src/directory/campaigns.rs: an_election_begins_when_another_ends")),
    (Peer::QueueWithoutBound, SESSIONS),
    (Peer::BoundByNumber, SESSIONS),
    (Peer::IgnoreQuota, SESSIONS),
    (Peer::KeepClosedShortcut, SESSIONS),
    (Peer::DeliverAfterSessionEnd, SESSIONS),
    (
        Peer::OvertakeQueued,
        Test(
            "core/cluster/src/sessions/peer/tests/stories.rs: a_connection_becomes_a_shortcut_once_its_queue_is_empty",
        ),
    ),
    (
        Peer::DeliverToUninformed,
        Test("core/cluster/src/sessions/tests.rs: only_a_replica_that_knows_the_sessions_has_a_shortcut"),
    ),
];

pub(super) fn replica() -> impl Iterator<Item = (Replica, Catcher)> {
    REPLICA
        .iter()
        .chain(MEMBERS)
        .chain(full_disk::REPLICA)
        .chain(adoption::REPLICA)
        .chain(corruption::REPLICA)
        .chain(restore::REPLICA)
        .copied()
}

/// The mutations of the metadata core and the group coordinators.
pub(super) fn node() -> impl Iterator<Item = (Node, Catcher)> {
    GROUPS.iter().chain(TARGETS).chain(security::NODE).chain(adoption::NODE).chain(restore::NODE).copied()
}

/// Mutations that answer a request before its change is durable.
const GROUPS: &[(Node, Catcher)] =
    &[(Node::AnswerMetadataBeforeDurable, Simulator), (Node::AnswerGroupBeforeCommit, Simulator)];

/// Mutations of the messages by which the metadata core tells a replica its intended voters, or tells it to
/// retire.
const TARGETS: &[(Node, Catcher)] = &[
    (Node::TargetOfFirstDirectories, DIRECTORIES),
    (Node::TrustForgottenPartition, Test("core/node/src/host/tests.rs")),
    (Node::RetargetNobody, DIRECTORIES),
    (Node::RetireBeforeDone, RETIREMENT),
    (Node::RetireOnce, RETIREMENT),
];

/// Mutations of the changes to a partition's voters, and of witnesses (voters without records).
const MEMBERS: &[(Replica, Catcher)] = &[
    (Replica::KeepStrayLearner, STEPS),
    (Replica::VacateEarly, STEPS),
    (Replica::GrowFirst, STEPS),
    (Replica::DipBelowMinimum, STEPS),
    (Replica::AcknowledgeAloneInMove, MOVES),
    (Replica::CacheAloneInMove, MOVES),
    (Replica::LeadByRestoredConfiguration, RESTORED),
    (Replica::DestroyCommitted, RESTORED),
    (Replica::ForgetCommittedAlone, RESTORED),
    (Replica::UnreachableFirst, STEPS),
    (Replica::TwoWitnesses, STEPS),
    (Replica::ForgetWitnessEnd, WITNESSES),
    (Replica::WitnessBeforeDurable, WITNESSES),
    (Replica::WitnessTrustsFailedWrite, WITNESSES),
    (Replica::WitnessStopsAtOnce, WITNESSES),
    (Replica::RetireInside, MOVES),
    (Replica::LeaveWithoutHandingOver, MOVES),
];

/// Mutations of reassignments in the metadata, and of restored acceptors.
pub(super) const METADATA: &[(Metadata, Catcher)] = &[
    (
        Metadata::BelieveLateTarget,
        Test("core/metadata/src/plan/tests/reassignments.rs: a_report_about_an_earlier_target_changes_nothing"),
    ),
    (Metadata::DecideWithoutForgottenBrokers, Test("core/metadata/src/log/tests/restored.rs")),
    (Metadata::CountRestoredAcceptor, Test("core/metadata/src/log/tests/restored.rs")),
];

const DISKS: Catcher = Test("core/replica/src/tests/stall.rs: a_broken_rule_of_full_and_hung_disks_is_noticed");
const MOVES: Catcher = Test("core/replica/src/tests/moving.rs: broken_rules_of_moves_are_noticed");
const RETIREMENT: Catcher = Test("core/node/src/metadata_core/tests/cluster/moving.rs: the tests of retirement");

const DIRECTORIES: Catcher = Test("core/node/src/metadata_core/tests/cluster.rs: a_broken_rule_of_targets_is_noticed");
const STEPS: Catcher = Test("core/replica/src/members/tests.rs: a_broken_rule_of_members_is_noticed");
const RESTORED: Catcher = Test("core/replica/src/tests/restored.rs: a_broken_rule_of_restored_replicas_is_noticed");
const COMMITTED: Catcher = Test("storage/src/log/tests/set_aside.rs: a_broken_rule_of_committed_records_is_noticed");
const POINTS: Catcher = Test("storage/src/log/tests/recovery_point.rs: a_broken_rule_of_recovery_points_is_noticed");
const JOURNAL: Catcher = Test("storage/src/shared_journal/tests.rs: a_broken_rule_of_the_shared_journal_is_noticed");
const JOURNAL_CRASHES: Catcher =
    Test("storage/tests/storage/crash/mod.rs: a_broken_rule_of_the_shared_journal_is_caught");
const WITNESSES: Catcher = Test("core/replica/src/witness/tests.rs: a_broken_rule_of_witnesses_is_noticed");

const SESSIONS: Catcher = Test("core/cluster/src/sessions/peer/tests/seeds.rs: every_broken_rule_is_noticed");

pub(super) const STORAGE: &[(Storage, Catcher)] = &[
    (Storage::NeverReopen, Simulator),
    (
        Storage::NoDurableTruncation,
        Test("storage/tests/storage/crash/mod.rs: a_truncation_that_is_not_durable_is_caught"),
    ),
    (
        Storage::ForgetTruncation,
        Test("storage/src/log/truncate/tests.rs: a_truncation_that_a_start_forgets_is_noticed"),
    ),
    (
        Storage::TruncateWithoutZeroing,
        Test("storage/tests/storage/crash/mod.rs: a_truncation_without_zeroing_is_caught"),
    ),
    (Storage::RestoredReplicasCount, Test("storage/src/layout/restored.rs: restored_replicas_that_count_are_noticed")),
    (Storage::NoFdatasyncAfterScan, Simulator),
    (Storage::NoTruncRecord, Simulator),
    (Storage::AcceptDecreasingEpoch, Test("storage/tests/storage/crash/mod.rs: a_falling_epoch_is_caught")),
    (
        Storage::AcceptAnyEpoch,
        Test("storage/src/recovery/scan.rs: every_flipped_bit_behind_the_trusted_part_is_noticed"),
    ),
    (Storage::SkipChecksum, Simulator),
    (Storage::SkipOffsetCheck, Test("storage/tests/storage/crash/mod.rs: an_offset_that_is_not_compared_is_caught")),
    (Storage::RetryFailedFlush, Test("storage/tests/storage/crash/mod.rs: a_failed_flush_that_is_retried_is_caught")),
    (
        Storage::TrustSuspect,
        Test("storage/tests/storage/crash/mod.rs: a_start_that_trusts_the_page_cache_after_a_failed_flush_is_caught"),
    ),
    (
        Storage::TrustFlushedNote,
        Test("storage/src/log/tests.rs: a_log_that_counts_as_flushed_after_a_failed_flush_is_noticed"),
    ),
    (
        Storage::SkipLargeRewrite,
        Test("storage/src/log/tests/rewrite.rs: a_start_makes_exactly_the_records_durable_that_it_keeps"),
    ),
    (
        Storage::TrustRewrittenBytes,
        Test("storage/src/log/tests/rewrite.rs: a_start_makes_exactly_the_records_durable_that_it_keeps"),
    ),
    (Storage::IgnoreRecoveryPoint, POINTS),
    (Storage::TrustRecoveryPoint, POINTS),
    (Storage::PointWithoutProducers, POINTS),
    (Storage::TrustLoneSnapshot, POINTS),
    (Storage::PointBeforeFlush, POINTS),
    (Storage::KeepTruncatedPoint, POINTS),
    (Storage::NoUpkeepRetry, POINTS),
    (Storage::ForgetCommitted, COMMITTED),
    (Storage::SetAsideNotDurable, COMMITTED),
    (Storage::JournalNotFlushed, JOURNAL_CRASHES),
    (Storage::JournalNameNotSynced, JOURNAL_CRASHES),
    (Storage::JournalUnnamedSegment, JOURNAL_CRASHES),
    (Storage::JournalPartOfFlush, JOURNAL_CRASHES),
    (Storage::CheckpointWithoutFlush, JOURNAL_CRASHES),
    (Storage::JournalClearedInCache, JOURNAL_CRASHES),
    (Storage::TruncateWithEntries, JOURNAL_CRASHES),
    (Storage::NoReplay, JOURNAL_CRASHES),
    (Storage::DropFailedEntries, JOURNAL),
    (Storage::KeepFailureToItself, JOURNAL),
    (Storage::ReplayForeignFile, JOURNAL),
    (Storage::RefuseTornHeader, JOURNAL),
    (Storage::RepeatRestoredEpoch, Test("storage/src/layout/restored.rs: restored_replicas_that_count_are_noticed")),
    (Storage::OpenWithEntries, JOURNAL),
    (Storage::SwapWithEntries, JOURNAL),
    (Storage::RepairWithEntries, JOURNAL),
    (Storage::NoDirectorySync, Simulator),
    (
        Storage::KeepSnapshotsAboveTruncation,
        Test("storage/tests/storage/crash/mod.rs: a_producer_snapshot_above_a_truncation_is_caught"),
    ),
    (Storage::JournalTailNotZeroed, Test("storage/src/journal/tests.rs: breaking_a_rule_of_the_journal_is_noticed")),
    (Storage::TruncateCorruptJournal, Test("storage/src/journal/tests.rs: breaking_a_rule_of_the_journal_is_noticed")),
    (Storage::SnapshotNotFlushed, Simulator),
    (Storage::SnapshotNameNotSynced, Simulator),
    (Storage::TruncateAtCorruptSegment, Test("storage/src/integrity/tests.rs: a_broken_rule_of_repair_is_noticed")),
    (Storage::TakeAnyRepair, Test("storage/src/integrity/tests.rs: a_broken_rule_of_repair_is_noticed")),
    (Storage::RepairNotFlushed, Test("storage/src/integrity/tests.rs: a_broken_rule_of_repair_is_noticed")),
    (Storage::RepairTooLate, Test("storage/src/integrity/tests.rs: a_broken_rule_of_repair_is_noticed")),
    (Storage::TruncVoidsNothing, Test("storage/src/wal/tests.rs: breaking_a_rule_of_the_write_ahead_log_is_noticed")),
    (Storage::IncarnationNotFlushed, Simulator),
];

const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::CommitBeforeFlush, Simulator),
    (Replica::FlushOneAtATime, Test("core/replica/src/tests/streams.rs")),
    (Replica::StreamBeyondBudget, Test("core/replica/src/tests/streams.rs")),
    (Replica::DropWaitingResponse, Test("core/replica/src/tests/streams.rs")),
    (Replica::LeadBeforeDurable, Simulator),
    (Replica::CommitBeforeVolatile, Simulator),
    (Replica::TrustFailedFlush, Simulator),
    (Replica::AcknowledgeDuplicateAtOnce, Simulator),
    (
        Replica::TruncateBeforeRecovering,
        Test("core/replica/src/tests/corruption.rs: a_replica_that_forgets_its_corruption_is_noticed"),
    ),
    (Replica::ServeUnchecked, Test("core/replica/src/tests/repair.rs: a_broken_rule_of_integrity_is_noticed")),
    (Replica::LeadCorrupt, Test("core/replica/src/tests/repair.rs: a_broken_rule_of_integrity_is_noticed")),
    (Replica::NeverLeadCorrupt, Test("core/replica/src/tests/repair.rs: a_broken_rule_of_integrity_is_noticed")),
    (Replica::LeadUncommittable, Test("core/replica/src/tests/repair.rs: a_broken_rule_of_integrity_is_noticed")),
    (Replica::NeverStalled, DISKS),
    (Replica::BlameDiskForPause, DISKS),
    (Replica::LeadFull, DISKS),
    (Replica::LeadWithoutProducers, Test("core/replica/src/tests/tiering/producers.rs")),
    (Replica::NoPause, DISKS),
    (
        Replica::ForgetCorruptionAtTruncation,
        Test("core/replica/src/tests/repair.rs: a_broken_rule_of_integrity_is_noticed"),
    ),
    (
        Replica::DeleteBeforeDurable,
        Test("core/replica/src/tests/deleting.rs: a_deletion_is_answered_when_it_is_durable_everywhere"),
    ),
    (Replica::DrawAlike, Test("core/replica/src/consensus.rs: the_delays_of_replicas_have_nothing_in_common")),
];
