//! The coordinator of the transactional ids whose state is in one partition of `__transaction_state`.

mod promotions;
mod shard;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use millrace_coordinator::transaction::{TransactionCounts, TransactionResponse, TransactionShard};
use millrace_metadata::Image;
use millrace_metadata::membership::Feature;
use millrace_replica::PartitionView;

use crate::coordinator::{Backlog, Coordinator, CoordinatorEffect};
use crate::front_state::FrontState;

/// How long an append may wait for its replicas. Clients wait 30 s for a response, so they still get the error and can
/// look for another coordinator.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The core of one transaction coordinator.
pub type TransactionCoordinator = Coordinator<TransactionShard>;
/// An operation that a transaction coordinator asks its host to perform.
pub type TransactionEffect = CoordinatorEffect<TransactionResponse>;

/// Statistics about one transaction coordinator, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TransactionCoordinatorStats {
    /// The size of the state; all zero while it is not loaded.
    pub counts: TransactionCounts,
    /// The requests and records that wait.
    pub backlog: Backlog,
}

impl TransactionCoordinator {
    /// Creates the coordinator for the partition of `view`. It stays idle until its `Start` event.
    #[must_use]
    pub fn for_transactions(view: Arc<PartitionView>, front: &Arc<FrontState>) -> Self {
        Self::with_config(view, Arc::clone(front), COMMIT_TIMEOUT, 0)
    }

    /// Tells the shard which features the cluster has. The host calls this before each event.
    pub(crate) fn set_image(&mut self, image: &Image) {
        self.may_probe = image.membership().supports(Feature::LeadershipProbes);
        if let (_, Some(shard)) = self.config_and_shard() {
            shard.set_keeps_histories(image.membership().supports(Feature::MarkerHistory));
            shard.set_folds_ids(image.membership().supports(Feature::FoldedIds));
        }
    }

    /// Returns statistics for the metrics.
    #[must_use]
    pub fn stats(&self) -> TransactionCoordinatorStats {
        let counts = self.shard().map(TransactionShard::counts).unwrap_or_default();
        TransactionCoordinatorStats { counts, backlog: self.backlog() }
    }
}
