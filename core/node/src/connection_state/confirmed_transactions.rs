//! The transactions of earlier leaders that a connection may continue.

use std::collections::BTreeMap;

use millrace_mutation::mutation;
use millrace_types::{InheritedTransaction, LeaderEpoch, TopicPartition};

/// The maximum number of transactions that one connection remembers.
const MAX_TRANSACTIONS: usize = 10_000;

/// For each partition, the inherited transaction that its coordinator has last confirmed as ongoing (transactions T15).
/// Its further batches need no question.
#[derive(Debug, Default)]
pub(crate) struct ConfirmedTransactions(BTreeMap<TopicPartition, InheritedTransaction>);

impl ConfirmedTransactions {
    /// The bytes in use, with half-empty nodes.
    pub(crate) fn memory(&self) -> usize {
        self.0.len() * 2 * size_of::<(TopicPartition, InheritedTransaction)>()
    }

    /// Remembers a confirmation, if it is tied to a leader's epoch. The log can lose no marker within that epoch.
    pub(crate) fn add(&mut self, partition: TopicPartition, open: InheritedTransaction) {
        if self.0.len() >= MAX_TRANSACTIONS {
            self.0.pop_first();
        }
        if open.leader_epoch < LeaderEpoch::MAX {
            self.0.insert(partition, open);
        }
    }

    #[mutation(JoinInheritedTransaction => true)]
    pub(crate) fn contains(&self, partition: TopicPartition, open: &InheritedTransaction) -> bool {
        self.0.get(&partition) == Some(open)
    }
}
