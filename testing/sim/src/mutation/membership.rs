//! The mutations of joining, gossip, operations and upgrades. They take effect only in runs whose brokers join and
//! leave.

use millrace_cluster::mutation::Mutation as Cluster;
use millrace_metadata::mutation::Mutation as Metadata;
use millrace_replica::mutation::Mutation as Replica;

use super::Catcher::{self, Simulator, Test};

const JOIN: Catcher = Test("the tests of core/cluster/src/join/");
const HEAL: Catcher = Test("the tests of core/cluster/src/operations/");
const TRUST: Catcher = Test("the tests of core/cluster/src/trust/");
const LOG: Catcher = Test("the tests of core/metadata/src/log/");
const PLAN: Catcher = Test("the tests of core/metadata/src/plan/");
const MOVES: Catcher = Test("the tests of core/metadata/src/moves/");
const GOSSIP: Catcher = Test("the tests of core/metadata/src/gossip/");

pub(super) const CLUSTER: &[(Cluster, Catcher)] = &[
    (Cluster::SendUnknownSubsystem, Test("the tests of core/cluster/src/sessions/")),
    (Cluster::HealInCut, HEAL),
    (Cluster::HealOnOwnView, HEAL),
    (Cluster::RebalanceInTurmoil, HEAL),
    (Cluster::MoveWithoutMajority, HEAL),
    (Cluster::ForgetCancel, HEAL),
    (Cluster::RebalanceWithoutPause, HEAL),
    (Cluster::LeaveRacks, Test("the tests of core/cluster/src/leaders/")),
    (Cluster::OneKey, Test("the tests of core/cluster/src/keys/")),
    (Cluster::AnyEcho, Test("the tests of core/cluster/src/keys/")),
    (Cluster::SerialTwice, Test("the tests of core/cluster/src/keys/")),
    (Cluster::FoundAsOwnSeed, Simulator),
    (Cluster::FoundByAnyName, JOIN),
    (Cluster::FoundWithMostSeeds, JOIN),
    (Cluster::KeepAnswers, JOIN),
    (Cluster::JoinUnnamed, JOIN),
    (Cluster::FoundUnnamed, JOIN),
    (Cluster::YieldWithTopics, JOIN),
    (Cluster::DiscoveryWithoutKey, JOIN),
    (Cluster::MoveReachable, JOIN),
    (Cluster::PlainDespiteRequire, TRUST),
    (Cluster::CertificateOfAnyBroker, TRUST),
    (Cluster::RelayAnyRequest, TRUST),
    (Cluster::DisplaceNewest, TRUST),
];

pub(super) const REPLICA: &[(Replica, Catcher)] =
    &[(Replica::CopyIntoReserve, Simulator), (Replica::VoterKeepsReserve, Test("core/replica/src/tests/reserve.rs"))];

pub(super) const METADATA: &[(Metadata, Catcher)] = &[
    (Metadata::AdmitTwice, Simulator),
    (Metadata::AdmitOverLiving, Simulator),
    (Metadata::OpenWithoutMajority, Simulator),
    (Metadata::OpenWithFewAcceptors, Simulator),
    (Metadata::KeepInternalReplicas, LOG),
    (Metadata::WitnessDuringMove, PLAN),
    (Metadata::AcceptorsUnheard, LOG),
    (Metadata::WaitForNewcomers, LOG),
    (Metadata::ForwardUnknownCommand, LOG),
    (Metadata::FinalizeEarly, Simulator),
    (Metadata::MoveUnguarded, PLAN),
    (Metadata::MoveWithoutLimit, Simulator),
    (Metadata::StuckMoveKeepsPlace, PLAN),
    (Metadata::HealAllOrNothing, PLAN),
    (Metadata::LoseRack, Simulator),
    (Metadata::IgnoreDiskSizes, MOVES),
    (Metadata::RebalanceForLittle, MOVES),
    (Metadata::ChaseWriteRates, MOVES),
    (Metadata::RemoveNamed, Simulator),
    (Metadata::RegisterRemoved, PLAN),
    (Metadata::NoWakeBySession, GOSSIP),
    (Metadata::IgnoreVerdict, Simulator),
    (Metadata::OldestStartWins, GOSSIP),
    (Metadata::LastReportWins, GOSSIP),
    (Metadata::NoIndirectProbe, GOSSIP),
    (Metadata::CountOwnPause, GOSSIP),
    (Metadata::GossipOfRemoved, GOSSIP),
    // The remaining mutations break the consensus of the metadata log. They are in this list because they take effect
    // only when that log's voters change or disks are wiped.
    (Metadata::AcceptorsOfEarlierState, Simulator),
    (Metadata::CountWipedAcceptor, PAXOS),
    (Metadata::AnswerWithoutBarrier, Simulator),
    (Metadata::AdoptNothing, Simulator),
    (Metadata::ShareBeforeDurable, PAXOS),
];

const PAXOS: Catcher = Test("core/metadata/tests/cluster/");
