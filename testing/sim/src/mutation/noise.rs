//! The mutations of stalls. The simulator tries them in runs with `--noise`.

use millrace_cluster::mutation::Mutation as Cluster;
use millrace_node::mutation::Mutation as Node;
use millrace_raft::mutation::Mutation as Raft;

use super::Catcher::{self, Simulator, Test};

const CONSENSUS: Catcher = Test("the tests of core/raft/");

pub(super) const RAFT: &[(Raft, Catcher)] = &[
    (Raft::WaitForOverdue, CONSENSUS),
    (Raft::StallMakesStraggler, CONSENSUS),
    (Raft::AcknowledgeAfterAbsence, Simulator),
    (Raft::AcknowledgeWhenDeposed, Simulator),
    (Raft::ConfirmDuringElection, CONSENSUS),
    (Raft::BlameFollowerForAbsence, CONSENSUS),
];

pub(super) const CLUSTER: &[(Cluster, Catcher)] = &[
    (Cluster::DeposeWhenSilent, Simulator),
    (Cluster::CountOwnStall, Simulator),
    (Cluster::AwaitSessionsAfterStall, Test("the tests of core/cluster/src/directory/presence.rs")),
    (Cluster::IgnoreIsolation, Test("the tests of core/cluster/src/sessions/")),
];

pub(super) const NODE: &[(Node, Catcher)] = &[(Node::SendAnswerFromBeforeStall, Simulator)];
