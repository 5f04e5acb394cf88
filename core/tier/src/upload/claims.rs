//! Reads the listing of the claims and manifests, in which a leader finds its successor (rule B5).

use millrace_mutation::mutation;

use super::line::CallSequence;
use crate::name::Name;
use crate::status::TieringProblem;

/// The next page of the claims and manifests.
pub(super) fn manifests(line: &mut CallSequence, after: &mut Option<String>) -> Option<Vec<Name>> {
    Some(
        line.list(line.partition_path.manifests(), after)?.iter().filter_map(|object| Name::of(&object.path)).collect(),
    )
}

/// A listing that lacks this leader's last put lags or lies, so it may lack the names of others too.
#[mutation(TrustListing => true)]
pub(super) fn is_fresh(line: &mut CallSequence, has_own: bool) -> bool {
    if !has_own {
        line.fail(TieringProblem::Store(format!(
            "the listing of {} lacks an object that was just put",
            line.partition_path.manifests()
        )));
    }
    has_own
}

/// The name of a later leader among `names`. That leader may have read an earlier manifest than `own`.
#[mutation(NoConfirm => None)]
pub(super) fn successor(names: &[Name], own: Name) -> Option<Name> {
    names.last().copied().filter(|last| *last > own)
}
