//! The mutations of degraded brokers. They take effect only in runs with `--degraded`.

use millrace_cluster::mutation::Mutation as Cluster;
use millrace_node::mutation::Mutation as Node;
use millrace_raft::mutation::Mutation as Raft;

use super::Catcher::{self, Simulator, Test};

const CONSENSUS: Catcher = Test("the tests of core/raft/");
const VITALS: Catcher = Test("the tests of core/cluster/src/vitals/");

pub(super) const RAFT: &[(Raft, Catcher)] = &[
    (Raft::FixedTimers, Simulator),
    (Raft::KeepStraggler, Simulator),
    (Raft::DropNeededStraggler, CONSENSUS),
    (Raft::LeadDegraded, Simulator),
    (Raft::LeadWithoutCommit, CONSENSUS),
    (Raft::SplitPair, CONSENSUS),
    (Raft::ResignWithoutSuccessor, CONSENSUS),
];

pub(super) const CLUSTER: &[(Cluster, Catcher)] = &[
    (Cluster::IgnoreSlowDisk, Simulator),
    (Cluster::IgnoreLinks, Simulator),
    (Cluster::JudgeOneStall, VITALS),
    (Cluster::JudgeShortCut, VITALS),
    (Cluster::CountAftermath, VITALS),
    (Cluster::MeasureOwnStall, VITALS),
    (Cluster::BlameLargeRecord, VITALS),
    (Cluster::DrainAll, VITALS),
    (Cluster::DrainAgain, VITALS),
    (Cluster::RefuseAfterSleep, VITALS),
    (Cluster::DoubtSleep, VITALS),
    (Cluster::TrustOwnClock, Simulator),
];

pub(super) const NODE: &[(Node, Catcher)] = &[(Node::KeepClientsWhenCutOff, Test("the tests of core/node/"))];
