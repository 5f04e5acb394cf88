//! The mutations of share groups and of queues. They take effect only with `--share`, `--queue` or `--jobs`.

use millrace_coordinator::mutation::Mutation as Coordinator;
use millrace_metadata::mutation::Mutation as Metadata;
use millrace_node::mutation::Mutation as Node;
use millrace_replica::mutation::Mutation as Replica;

use super::Catcher::{self, Simulator, Test};
use super::table::only_in;
use super::{Profile, Rule};

const COORDINATOR_TESTS: Catcher = Test("the tests of core/coordinator/");
const NODE_TESTS: Catcher = Test("the tests of core/node/");

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::KeepDeliveryInMemory, Simulator),
    (Coordinator::AcknowledgeWithoutLock, Simulator),
    // `Offer::read_end` also keeps records below an offer from their members. So this loses records only if the group
    // goes back while a session keeps its position, and the simulated operator resets only empty groups.
    (Coordinator::TakeOfferBehindPosition, COORDINATOR_TESTS),
    (Coordinator::DeliverWithoutLimit, Simulator),
    (Coordinator::ForgetUnknownShareTopic, COORDINATOR_TESTS),
    (Coordinator::DeliverSuspectsTogether, Simulator),
    (Coordinator::KeepPositionAfterLoss, Simulator),
    (Coordinator::TrustReusedEpoch, COORDINATOR_TESTS),
    (Coordinator::CarryOnlyStart, COORDINATOR_TESTS),
    (Coordinator::CarryPagesUnguarded, COORDINATOR_TESTS),
    (Coordinator::ServeDeposedLeader, COORDINATOR_TESTS),
    (Coordinator::SkipAddedPartition, Simulator),
    (Coordinator::RefuseRepeatedRelease, COORDINATOR_TESTS),
    (Coordinator::CountLostDelivery, COORDINATOR_TESTS),
    (Coordinator::CloseReleasesAllLocks, COORDINATOR_TESTS),
];

pub(super) const QUEUE_COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::DropDeadJob, Simulator),
    (Coordinator::TrustFailedDeadLetter, Simulator),
    (Coordinator::WriteDeadLetterDuringDeletion, COORDINATOR_TESTS),
    (Coordinator::RetryAtOnce, Simulator),
    (Coordinator::DeliverWholePage, Simulator),
    (Coordinator::KeepDelayedInMemory, Simulator),
    (Coordinator::OvertakeKey, Simulator),
    (Coordinator::OvertakeDelayed, Simulator),
    (Coordinator::ForgetKeys, Simulator),
    (Coordinator::CountUnconfirmedJob, COORDINATOR_TESTS),
    (Coordinator::TrustOldSettings, COORDINATOR_TESTS),
    (Coordinator::OvertakeLostWorker, COORDINATOR_TESTS),
    (Coordinator::ProlongForgottenLock, COORDINATOR_TESTS),
    (Coordinator::KeepStuckBuffer, COORDINATOR_TESTS),
    (Coordinator::RetriesGoFirst, COORDINATOR_TESTS),
];

pub(super) const QUEUE_NODE: &[(Node, Catcher)] = &[
    (Node::WriteDeadLettersForAnybody, NODE_TESTS),
    (Node::FetchBeforeDue, NODE_TESTS),
    (Node::TrustDueTimeOfHeader, NODE_TESTS),
    (Node::TrustCompressedHeader, NODE_TESTS),
    (Node::RedriveToAllGroups, NODE_TESTS),
];

const JOBS_COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::IgnorePace, Simulator),
    (Coordinator::DealOutQueue, Simulator),
    (Coordinator::ExpireLiveLock, Simulator),
    (Coordinator::RefuseLateAcceptance, Simulator),
    (Coordinator::AcceptContestedJob, Simulator),
    (Coordinator::KeepWaitingInFlight, Simulator),
];

pub(super) const METADATA: &[(Metadata, Catcher)] = &[(Metadata::UnguardedQueues, Simulator)];

pub(super) const REPLICA: &[(Replica, Catcher)] = &[(Replica::DeleteUnfinishedJobs, Simulator)];

pub(super) fn coordinator() -> impl Iterator<Item = &'static (Coordinator, Catcher)> {
    COORDINATOR.iter().chain(QUEUE_COORDINATOR).chain(JOBS_COORDINATOR)
}

pub(super) fn rules() -> impl Iterator<Item = Rule> {
    only_in(Profile::Share, COORDINATOR)
        .chain(only_in(Profile::Queue, QUEUE_COORDINATOR))
        .chain(only_in(Profile::Queue, QUEUE_NODE))
        .chain(only_in(Profile::Jobs, JOBS_COORDINATOR))
        .chain(only_in(Profile::Jobs, METADATA))
        .chain(only_in(Profile::Jobs, REPLICA))
}
