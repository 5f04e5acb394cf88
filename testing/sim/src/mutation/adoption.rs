//! The mutations of adoption. They take effect only in runs with `--adoption`.

use millrace_coordinator::mutation::Mutation as Coordinator;
use millrace_mirror::mutation::Mutation as Mirror;
use millrace_node::mutation::Mutation as Node;
use millrace_replica::mutation::Mutation as Replica;

use super::Catcher::{self, Simulator, Test};

pub(super) const MIRROR: &[(Mirror, Catcher)] = &[
    // One seed in a hundred notices it, such as 420.
    (Mirror::TrustLastBatch, Test("apps/adoption/core/src/fetcher/tests.rs: the_tests_notice_their_mutations")),
    (Mirror::IgnoreStaleGap, Simulator),
    (Mirror::ImportBeforeRecords, Simulator),
    (Mirror::ForgetGap, Simulator),
    (Mirror::WaitWithoutImport, Simulator),
    (Mirror::VerifyOnlyCopied, Simulator),
    (Mirror::FenceWithoutProof, Simulator),
    (Mirror::ReturnKeepsFence, Simulator),
    (Mirror::DeleteWithSource, Test("apps/adoption/core/src/fetcher/tests.rs: an_untimely_deletion_is_noticed")),
    (Mirror::PromoteDeletedRecords, Test("apps/adoption/core/src/fetcher/tests.rs: an_untimely_deletion_is_noticed")),
    (Mirror::KilledReturnLiftsFence, Test("apps/adoption/core/src/tests/standby.rs: an_abandoned_return_is_noticed")),
    (Mirror::ReturnWithoutTombstones, Test("apps/adoption/core/src/job/tests/back.rs: an_unguarded_return_is_noticed")),
    (Mirror::ImportPastStop, Test("apps/adoption/core/src/tests/standby.rs: an_import_past_a_stop_is_noticed")),
    (Mirror::FailedReturnLiftsFence, Test("apps/adoption/core/src/job/tests/back.rs: an_unguarded_return_is_noticed")),
    (Mirror::ReturnOnlyAboveCut, Test("apps/adoption/core/src/job/tests/carried.rs: a_torn_return_is_noticed")),
    (Mirror::ReturnWithoutStages, Test("apps/adoption/core/src/job/tests/back.rs: an_unguarded_return_is_noticed")),
    (Mirror::ShareFence, Test("apps/adoption/core/src/job/tests/back.rs: an_unguarded_return_is_noticed")),
    (Mirror::EndWithoutLook, Simulator),
    (Mirror::QueueWithoutSettings, Test("apps/adoption/core/src/tests/queues.rs: the_tests_notice_their_mutations")),
    (Mirror::KeepDeletedQueue, Test("apps/adoption/core/src/tests/queues.rs: the_tests_notice_their_mutations")),
    (Mirror::PromoteWithoutChangelog, Test("apps/adoption/core/src/tests/streams.rs: a_lost_changelog_is_noticed")),
    // The simulated sources keep their settings.
    (Mirror::SettingsOfAnyTopic, Test("apps/adoption/core/src/tests/readiness.rs: the_tests_notice_their_mutations")),
    // A whole promotion rarely fits into one simulated read of the source.
    (Mirror::CopyPassingFence, Test("apps/adoption/core/src/tests/standby.rs: a_copied_fence_is_noticed")),
    // The last look at the fence leaves this race only the time of one command.
    (Mirror::LiftAnyFence, Test("apps/adoption/core/src/tests/readiness.rs: the_tests_notice_their_mutations")),
];

pub(super) const REPLICA: &[(Replica, Catcher)] = &[
    (Replica::CopyAtAnyEnd, Simulator),
    (Replica::PromoteByMetadata, Simulator),
    (Replica::WriteBeforeCutHeld, Simulator),
    (Replica::CopyBeforeConfigurationHeld, Simulator),
    (Replica::PromoteOpenTransaction, Simulator),
    (Replica::AbortCarriedTransaction, Simulator),
];

pub(super) const NODE: &[(Node, Catcher)] = &[
    (Node::ForeignEpochEndsAtStart, Simulator),
    (Node::SameProducerIds, Simulator),
    (Node::AbortMirroredTransaction, Simulator),
];

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::ImportOverCommit, Simulator),
    (Coordinator::ImportBelowFloor, Test("core/coordinator/src/share/tests/imports.rs: a_revived_offset_is_noticed")),
    (Coordinator::ForgetImportFloor, Test("core/coordinator/src/share/tests/imports.rs: a_revived_offset_is_noticed")),
];
