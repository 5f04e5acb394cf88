//! The mutations of logins, permissions and quotas.

use millrace_metadata::mutation::Mutation as Metadata;
use millrace_node::mutation::Mutation as Node;

use super::Catcher::{self, Test};

const NODE_TESTS: Catcher = Test("the tests of node/");
const METADATA_TESTS: Catcher = Test("the tests of metadata/");

pub(super) const NODE: &[(Node, Catcher)] = &[
    (Node::ServeWithoutLogin, NODE_TESTS),
    (Node::RefuseBeforeReady, NODE_TESTS),
    (Node::AnyAuthorizationId, NODE_TESTS),
    (Node::AnyScramHeader, NODE_TESTS),
    (Node::AnyScramNonce, NODE_TESTS),
    (Node::AnyScramProof, NODE_TESTS),
    (Node::RepeatScramNonce, NODE_TESTS),
    (Node::RefuseUnknownUserEarly, NODE_TESTS),
    (Node::OneDecoyForAll, NODE_TESTS),
    (Node::LogInAsAnonymous, NODE_TESTS),
    (Node::AnyTokenIssuer, NODE_TESTS),
    (Node::AnyTokenAudience, NODE_TESTS),
    (Node::AcceptExpiredToken, NODE_TESTS),
    (Node::AcceptEarlyToken, NODE_TESTS),
    (Node::OutliveToken, NODE_TESTS),
    (Node::KeepExpiredSession, NODE_TESTS),
    (Node::KeepSessionOfOldCredential, NODE_TESTS),
    (Node::RenewAsOtherUser, NODE_TESTS),
    (Node::AllowEverything, NODE_TESTS),
    (Node::KeepOldDecisions, NODE_TESTS),
    (Node::TrustIdlePartitions, NODE_TESTS),
    (Node::ShareAcrossPrincipals, NODE_TESTS),
    (Node::TopicsNewerThanAcls, NODE_TESTS),
    (Node::NeverMute, NODE_TESTS),
    (Node::FetchWithoutTurns, NODE_TESTS),
    (Node::ForgetQuotaDebt, NODE_TESTS),
    (Node::BurstEveryWindow, NODE_TESTS),
    (Node::RatePerClientId, NODE_TESTS),
    (Node::UnboundedRates, NODE_TESTS),
    (Node::IgnoreMutationQuota, NODE_TESTS),
];

pub(super) const METADATA: &[(Metadata, Catcher)] = &[
    (Metadata::AllowOverDeny, METADATA_TESTS),
    (Metadata::EveryoneDespiteAcls, METADATA_TESTS),
    (Metadata::LongestPrefixOnly, METADATA_TESTS),
    (Metadata::ImpliedDeny, METADATA_TESTS),
    (Metadata::HostAsSpelled, METADATA_TESTS),
    (Metadata::SecurityBeforeFinalize, METADATA_TESTS),
    (Metadata::InitialUsersAgain, METADATA_TESTS),
];
