//! The mutations of logins, permissions and quotas. They take effect only in runs with `--security`.
//!
//! A comment names the first seed that notices the mutation, and the invariant. The tests of its crate notice it too.

use millrace_metadata::mutation::Mutation as Metadata;
use millrace_node::mutation::Mutation as Node;

use super::Catcher::{self, Simulator, Test};

const NODE_TESTS: Catcher = Test("the tests of core/node/");
const METADATA_TESTS: Catcher = Test("the tests of core/metadata/");

pub(super) const NODE: &[(Node, Catcher)] = &[
    (Node::ServeWithoutLogin, Simulator), // seed 0, session
    (Node::RefuseBeforeReady, NODE_TESTS),
    (Node::AnyAuthorizationId, NODE_TESTS),
    (Node::AnyScramHeader, NODE_TESTS),
    (Node::AnyScramNonce, NODE_TESTS),
    (Node::AnyScramProof, Simulator), // seed 0, session
    (Node::RepeatScramNonce, NODE_TESTS),
    (Node::RefuseUnknownUserEarly, NODE_TESTS),
    (Node::OneDecoyForAll, NODE_TESTS),
    (Node::LogInAsAnonymous, NODE_TESTS),
    (Node::AnyTokenIssuer, NODE_TESTS),
    (Node::AnyTokenAudience, NODE_TESTS),
    (Node::AcceptExpiredToken, NODE_TESTS),
    (Node::AcceptEarlyToken, NODE_TESTS),
    (Node::OutliveToken, NODE_TESTS),
    (Node::KeepExpiredSession, Simulator),         // seed 1, session
    (Node::KeepSessionOfOldCredential, Simulator), // seed 0, session
    (Node::RenewAsOtherUser, Simulator),           // seed 7, session
    (Node::AllowEverything, Simulator),            // seed 0, permitted
    (Node::KeepOldDecisions, Simulator),           // seed 1, permitted
    (Node::TrustIdlePartitions, NODE_TESTS),
    (Node::ShareAcrossPrincipals, NODE_TESTS),
    (Node::TopicsNewerThanAcls, NODE_TESTS),
    (Node::IgnoreConditionsWhileCutOff, NODE_TESTS),
    (Node::ConfirmConditionsEarly, NODE_TESTS),
    (Node::NeverMute, Simulator), // seed 0, muted
    (Node::FetchWithoutTurns, NODE_TESTS),
    (Node::ForgetQuotaDebt, NODE_TESTS),
    (Node::BurstEveryWindow, NODE_TESTS),
    (Node::RatePerClientId, NODE_TESTS),
    (Node::UnboundedRates, NODE_TESTS),
    (Node::IgnoreMutationQuota, NODE_TESTS),
    (Node::CreateTopicsForAnyMember, NODE_TESTS),
];

pub(super) const METADATA: &[(Metadata, Catcher)] = &[
    (Metadata::AllowOverDeny, Simulator),       // seed 0, permitted
    (Metadata::EveryoneDespiteAcls, Simulator), // seed 4, permitted
    (Metadata::LongestPrefixOnly, Simulator),   // seed 0, permitted
    (Metadata::ImpliedDeny, Simulator),         // seed 1, permitted
    (Metadata::HostAsSpelled, Simulator),       // seed 1, permitted
    (Metadata::SecurityBeforeFinalize, METADATA_TESTS),
    (Metadata::InitialUsersAgain, METADATA_TESTS),
    (Metadata::RepeatIdsOfLostSchemas, METADATA_TESTS),
    (Metadata::RepeatTokensOfDeletedStore, METADATA_TESTS),
    (Metadata::IgnoreClusterSwitches, Simulator),
    (Metadata::LoosenAgainstDissent, METADATA_TESTS),
    (Metadata::OwnSuperUsersFromAnywhere, METADATA_TESTS),
];
