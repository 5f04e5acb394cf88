//! The limits that can end a point before its printed expiry (rule B23). A command that prints the time names them.
//!
//! Whether a point is safe from thinning follows from the listing alone: it has fewer than [`MAX_PROMISED`] older points
//! without a name. That number only falls. So every broker can tell, and neither later deletions, a restart nor another
//! executor change the answer.

use millrace_mutation::mutation;

use crate::backup_folder::PointKind;

/// Points of commands and of deleted topics stay for the whole retention if they are among so many oldest points.
/// Each point has all metadata and an anchor in each busy partition, so their number needs a bound.
pub(super) const MAX_PROMISED: usize = 700;

/// Whether a point with so many `older` ones without a name is safe from later ones.
#[mutation(ThinPromisedPoint => false)]
pub(super) fn is_promised(older: usize) -> bool {
    older < MAX_PROMISED
}

/// A cause for which a point can be deleted before its expiry, although no command names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EarlyEnd {
    /// The operator lowers `remote.backup.retention.ms`.
    LowerRetention,
    /// The store is in the broker's data directory, and that disk fills.
    FullDisk,
    /// Further points of commands or deletions follow, and the store has too many already.
    MorePoints,
}

impl EarlyEnd {
    /// The causes for the point at `path`, if a command has taken it, or it is the last of a topic. `listed` has the
    /// paths of all points.
    #[must_use]
    pub fn of(path: &str, listed: &[String], is_store_local: bool) -> Vec<Self> {
        let expires = |path: &str| !matches!(PointKind::of(path), PointKind::Named(_));
        let older = listed.iter().filter(|other| other.as_str() < path && expires(other)).count();
        let all =
            [(Self::MorePoints, older >= MAX_PROMISED), (Self::LowerRetention, true), (Self::FullDisk, is_store_local)];
        all.into_iter().filter(|(_, applies)| *applies && expires(path)).map(|(cause, _)| cause).collect()
    }

    /// A sentence that names `causes`, unless there are none.
    #[must_use]
    pub fn warning(causes: &[Self]) -> Option<String> {
        let text = |cause: &Self| match cause {
            Self::LowerRetention => "remote.backup.retention.ms is lowered".to_owned(),
            Self::FullDisk => "the broker's disk fills".to_owned(),
            Self::MorePoints => format!("more deletions or backups follow (the store has over {MAX_PROMISED} points)"),
        };
        let texts: Vec<_> = causes.iter().map(text).collect();
        (!texts.is_empty()).then(|| format!("The point can be deleted early if {}.", texts.join(", or if ")))
    }
}
