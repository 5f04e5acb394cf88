//! The mutations of share groups and of queues. They take effect only in runs with `--share` or `--queue`.

use millrace_coordinator::mutation::Mutation as Coordinator;
use millrace_node::mutation::Mutation as Node;

use super::Catcher::{self, Simulator, Test};

const COORDINATOR_TESTS: Catcher = Test("the tests of core/coordinator/");
const NODE_TESTS: Catcher = Test("the tests of core/node/");

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::KeepDeliveryInMemory, Simulator),
    (Coordinator::AcknowledgeWithoutLock, Simulator),
    // `Offer::read_end` also keeps records below an offer from their members. So this loses records only if the group
    // goes back while a session keeps its position, and no simulated administrator resets offsets.
    (Coordinator::TakeOfferBehindPosition, COORDINATOR_TESTS),
    (Coordinator::DeliverWithoutLimit, Simulator),
    (Coordinator::ForgetUnknownShareTopic, COORDINATOR_TESTS),
    (Coordinator::DeliverSuspectsTogether, Simulator),
    (Coordinator::KeepPositionAfterLoss, Simulator),
    (Coordinator::TrustReusedEpoch, COORDINATOR_TESTS),
    (Coordinator::ServeDeposedLeader, COORDINATOR_TESTS),
    (Coordinator::SkipAddedPartition, Simulator),
    (Coordinator::RefuseRepeatedRelease, COORDINATOR_TESTS),
    (Coordinator::CountLostDelivery, COORDINATOR_TESTS),
    (Coordinator::CloseReleasesAllLocks, COORDINATOR_TESTS),
];

pub(super) const QUEUE_COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::DropDeadJob, Simulator),
    (Coordinator::TrustFailedDeadLetter, Simulator),
    (Coordinator::RetryAtOnce, Simulator),
    (Coordinator::DeliverWholePage, Simulator),
    (Coordinator::KeepDelayedInMemory, Simulator),
    (Coordinator::OvertakeKey, Simulator),
    (Coordinator::OvertakeDelayed, Simulator),
    (Coordinator::ForgetKeys, Simulator),
    (Coordinator::TrustOldSettings, COORDINATOR_TESTS),
    (Coordinator::OvertakeLostWorker, COORDINATOR_TESTS),
];

pub(super) const QUEUE_NODE: &[(Node, Catcher)] =
    &[(Node::WriteDeadLettersForAnybody, NODE_TESTS), (Node::FetchBeforeDue, NODE_TESTS)];
