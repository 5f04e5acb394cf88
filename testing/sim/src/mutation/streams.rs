//! The mutations of streams groups. They take effect only in runs with `--streams`.

use millrace_coordinator::mutation::Mutation as Coordinator;

use super::Catcher::{self, Simulator, Test};

pub(super) const COORDINATOR: &[(Coordinator, Catcher)] = &[
    (Coordinator::GiveUnreleasedTask, Simulator),
    (Coordinator::TwoCopiesInProcess, Simulator),
    (Coordinator::CommitOnlyInOwnEpoch, Simulator),
    (Coordinator::IgnoreTaskEpoch, Simulator),
    (Coordinator::ForgetValidation, Simulator),
    (Coordinator::ConvertGroupWithMembers, Test("the tests of core/coordinator/")),
];
