//! Reads a shard: the requests that change nothing, and the figures for metrics.

use std::sync::Arc;

use millrace_types::{ErrorCode, InheritedTransaction, Now, ProducerId};

use super::TransactionShard;
use super::memory::{id_memory, open_memory};
use crate::transaction::request::{NamedPartition, TransactionFilter};
use crate::transaction::response::{DescribedTransaction, ListedTransaction, TransactionResponse};
use crate::transaction::state::TransactionState;
use crate::transaction::stored::{TransactionMetadata, by_topic};

/// The size of a shard, for metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TransactionCounts {
    /// The number of transactional ids.
    pub ids: usize,
    /// The number of transactions that are open, or decided but not complete.
    pub open: usize,
    /// The number of markers that are not committed yet.
    pub markers: usize,
    /// The estimated memory of all ids, in bytes.
    pub bytes: usize,
    /// The number of transactions that were aborted for their timeout since the shard was loaded.
    pub timed_out: u64,
}

impl TransactionCounts {
    pub(super) fn add(&mut self, id: &str, stored: &TransactionMetadata) {
        self.ids += 1;
        self.open += usize::from(!stored.partitions.is_empty());
        self.bytes += memory_of(id, stored);
    }

    pub(super) fn subtract(&mut self, id: &str, stored: &TransactionMetadata) {
        self.ids -= 1;
        self.open -= usize::from(!stored.partitions.is_empty());
        self.bytes -= memory_of(id, stored);
    }
}

/// Estimates the memory of one id in bytes.
fn memory_of(id: &str, stored: &TransactionMetadata) -> usize {
    id_memory(id, stored) + open_memory(stored)
}

impl TransactionShard {
    /// Returns the size of the shard.
    #[must_use]
    pub fn counts(&self) -> TransactionCounts {
        TransactionCounts { markers: self.markers.len(), ..self.counts }
    }

    pub(super) fn find(
        &self,
        producer: ProducerId,
        partition: &NamedPartition,
        inherited: Option<&InheritedTransaction>,
    ) -> TransactionResponse {
        let not_found = TransactionResponse::Failed(ErrorCode::TransactionalIdNotFound);
        if let Some(open) = inherited
            && let Some(history) = self.histories.of_lost(&(producer, partition.clone()), open)
        {
            return history.outcome(open).map_or(not_found, TransactionResponse::Ended);
        }
        if self.entries.values().any(|stored| stored.producer.id == producer && stored.partitions.contains(partition)) {
            TransactionResponse::Done
        } else {
            not_found
        }
    }

    pub(super) fn describe(&self, id: &str) -> TransactionResponse {
        let Some(stored) = self.entries.get(id).filter(|stored| stored.fold.is_none()) else {
            let error = if id.is_empty() { ErrorCode::InvalidRequest } else { ErrorCode::TransactionalIdNotFound };
            return TransactionResponse::Failed(error);
        };
        TransactionResponse::Described(Box::new(DescribedTransaction {
            state: stored.state,
            producer: stored.producer,
            timeout_ms: stored.timeout_ms,
            started: stored.started,
            topics: by_topic(self.completing.get(id).unwrap_or(&stored.partitions)),
        }))
    }

    pub(super) fn list(&self, now: Now, filter: &TransactionFilter) -> TransactionResponse {
        let has_state = |state: TransactionState| filter.states.is_empty() || filter.states.contains(state.name());
        let passes = |stored: &TransactionMetadata| {
            let age = u128::try_from(now.wall.saturating_sub(stored.started)).unwrap_or(0);
            has_state(stored.state)
                && stored.fold.is_none()
                && (filter.producers.is_empty() || filter.producers.contains(&stored.producer.id))
                && filter.older_than.is_none_or(|limit| age > limit.as_millis())
        };
        let listed = self.entries.iter().filter(|(_, stored)| passes(stored)).map(|(id, stored)| ListedTransaction {
            id: Arc::clone(id),
            producer: stored.producer.id,
            state: stored.state,
        });
        TransactionResponse::Listed(listed.collect())
    }
}
