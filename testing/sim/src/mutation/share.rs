//! The mutations of share groups. They take effect only in runs with `--share`.

use millrace_coordinator::mutation::Mutation as Coordinator;

use super::Catcher::{self, Simulator, Test};

const COORDINATOR_TESTS: Catcher = Test("the tests of core/coordinator/");

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::KeepDeliveryInMemory, Simulator),
    (Coordinator::AcknowledgeWithoutLock, Simulator),
    (Coordinator::TakeOfferBehindPosition, Simulator),
    (Coordinator::DeliverWithoutLimit, Simulator),
    (Coordinator::ForgetUnknownShareTopic, COORDINATOR_TESTS),
    (Coordinator::DeliverSuspectsTogether, Simulator),
    (Coordinator::KeepPositionAfterLoss, Simulator),
    (Coordinator::ServeDeposedLeader, COORDINATOR_TESTS),
    (Coordinator::SkipAddedPartition, Simulator),
    (Coordinator::RefuseRepeatedRelease, COORDINATOR_TESTS),
    (Coordinator::CountLostDelivery, COORDINATOR_TESTS),
    (Coordinator::CloseReleasesAllLocks, COORDINATOR_TESTS),
];
