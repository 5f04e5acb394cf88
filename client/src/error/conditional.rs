//! The errors of conditional appends.

use millrace_protocol::conditional::{Condition, Unmet};
use millrace_types::Offset;

use super::ClientError;

impl ClientError {
    pub(crate) const EMPTY_BATCH: Self = Self::State { reason: "a batch needs at least one record" };
    pub(crate) const KV_STORE_REPLACED: Self =
        Self::State { reason: "the store's topic was deleted and created again, so its revisions are obsolete" };

    /// The condition that has failed, if it is certain that nothing was written.
    #[must_use]
    pub fn unmet(&self) -> Option<Unmet> {
        match self {
            Self::ConditionFailed { unmet } => Some(*unmet),
            Self::NotDelivered { cause, possibly_written: false } => cause.unmet(),
            _ => None,
        }
    }

    /// Whether the holder of a lock must stop: its fence has failed, or its store was deleted and created again.
    #[must_use]
    pub fn is_lock_lost(&self) -> bool {
        *self == Self::KV_STORE_REPLACED || self.unmet().is_some_and(|unmet| unmet.condition == Condition::Fence)
    }

    /// Whether a condition has failed that can never hold again, so that a delayed attempt fails too. That is so if it
    /// names an offset that is already used, as all below `committed` are. A key can always become absent again.
    pub(crate) fn fails_for_good(&self, committed: Offset) -> bool {
        self.unmet().is_some_and(|unmet| (0..committed.max(unmet.found)).contains(&unmet.expected))
    }
}
