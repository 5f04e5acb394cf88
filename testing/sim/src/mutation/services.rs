//! The mutations of the brokers' services. They take effect only in runs with `--services`.

use millrace_app_registry::mutation::Mutation as Registry;

use super::Catcher::{self, Simulator};

pub(super) const REGISTRY: &[(Registry, Catcher)] = &[
    (Registry::ListFromOldState, Simulator),
    (Registry::AppendBehindUnseenChange, Simulator),
    (Registry::TrustDeposedLeader, Simulator),
];
