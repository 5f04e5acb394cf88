//! The kinds of tasks, their order, and the topics that have them. A new task is registered here.

use millrace_metadata::config::Origin;
use millrace_protocol::conditional::KeyedBatch;
use millrace_types::ErrorCode;

use super::adoption::Adoption;
use super::keys::KeyStore;
use super::queues::Queues;
use super::restore_points::Hold;
use super::tiering::Tiering;
use crate::call::PartitionOp;
use crate::lifecycle::Phase;
use crate::state::State;
use crate::task::Task;

/// The kinds of tasks, in the order in which the replica calls them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Comes first, so that no other task sees a write before its hold ends.
    RestorePoints,
    /// Decides whether the leader takes writes, before the keys look at that.
    Adoption,
    /// Adds the records that have expired in the store, before the queues spare their jobs.
    Tiering,
    Queues,
    Keys,
}

impl Kind {
    pub(super) const ALL: [Self; 5] = [Self::RestorePoints, Self::Adoption, Self::Tiering, Self::Queues, Self::Keys];

    /// Whether the topic's settings require this task.
    pub(super) fn is_required(self, state: &State) -> bool {
        let log = state.log.stored();
        match self {
            Self::RestorePoints => false,
            Self::Adoption => state.replication.origin != Origin::Own,
            Self::Tiering => log.config().tier.is_some() || log.local_start() > log.log_start(),
            Self::Queues => log.config().queues.is_some(),
            Self::Keys => log.config().conditional.is_some(),
        }
    }

    /// The task that a topic gets by the call `op`, whatever its settings are.
    pub(super) const fn started_by(op: &PartitionOp) -> Option<Self> {
        match op {
            PartitionOp::Hold { .. } | PartitionOp::Cut(_) => Some(Self::RestorePoints),
            _ => None,
        }
    }

    /// The task without whose check the replica must not carry out `op`.
    pub(super) fn must_check(op: &PartitionOp) -> Option<Self> {
        let PartitionOp::Produce { batches, .. } = op else { return None };
        batches.keyed().is_some_and(KeyedBatch::has_conditions).then_some(Self::Keys)
    }

    pub(super) fn create(self, state: &mut State) -> Box<dyn Task> {
        match self {
            Self::RestorePoints => Box::new(Hold::default()),
            Self::Adoption => Box::new(Adoption::new(state)),
            Self::Tiering => Box::new(Tiering::new()),
            Self::Queues => Box::new(Queues::default()),
            Self::Keys => Box::new(KeyStore::new(state)),
        }
    }
}

/// The error for a call that needs a task which this replica lacks. The caller may know of a setting before the replica
/// does, so most such calls are to be retried.
pub(crate) fn refusal_without_task(op: &PartitionOp, state: &State) -> ErrorCode {
    match op {
        PartitionOp::Copy(_) => ErrorCode::PolicyViolation,
        _ if state.lifecycle.phase() == Phase::Failed => ErrorCode::KafkaStorageError,
        _ => ErrorCode::NotLeaderOrFollower,
    }
}
