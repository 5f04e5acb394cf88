//! Tells coordinators where a batch stands in the partition's history, so that they notice a log that has lost records.

use std::sync::Arc;

use millrace_raft::Raft;
use millrace_storage::OpenTransaction;
use millrace_types::{InheritedTransaction, LeaderEpoch, LogPlace, Offset};

use super::PartitionView;

/// The most epochs whose nonces a view holds.
const MAX_NONCES: usize = 256;
/// The most leader epochs that a coordinator is told of one log.
const MAX_EPOCHS: usize = 256;

impl PartitionView {
    /// The last epochs that have a nonce (rule R24), in ascending order, as of this replica's latest election.
    #[must_use]
    pub fn nonces(&self) -> Arc<Vec<(LeaderEpoch, u32)>> {
        self.nonces.load_full().unwrap_or_default()
    }

    /// Returns the last leader epochs of the log with their first offsets. The last of them is `own`.
    #[must_use]
    pub fn last_epochs(&self, own: LeaderEpoch) -> Vec<(LeaderEpoch, Offset)> {
        let mut all = self.log.epochs().entries().to_vec();
        all.retain(|(epoch, _)| *epoch <= own);
        if all.last().is_none_or(|(epoch, _)| *epoch < own) {
            all.push((own, self.log.log_end()));
        }
        all.split_off(all.len().saturating_sub(MAX_EPOCHS))
    }

    pub(crate) fn set_nonces(&self, raft: &Raft) {
        let known = raft.epochs().rev().filter(|one| one.nonce != 0).take(MAX_NONCES);
        let mut nonces: Vec<_> = known.map(|one| (one.epoch, one.nonce)).collect();
        nonces.reverse();
        self.nonces.store(Some(Arc::new(nonces)));
    }

    /// The place of the batch at `offset`. A batch whose epoch was deleted counts as one of the oldest remaining epoch.
    #[must_use]
    pub fn place(&self, offset: Offset) -> LogPlace {
        let oldest = || self.log.epochs().entries().first().map_or(0, |(epoch, _)| *epoch);
        let epoch = self.log.epoch_at(offset).unwrap_or_else(oldest);
        let nonce = self.nonces().iter().rev().find(|(own, _)| *own == epoch).map_or(0, |(_, nonce)| *nonce);
        LogPlace { topic: self.partition.topic, epoch, nonce, offset }
    }

    /// Describes `open`, unless it began in the epoch that this replica leads. A replica that does not lead yet may get
    /// a queued write after its election, so it has inherited all its transactions.
    #[must_use]
    pub fn inherited(&self, open: OpenTransaction) -> Option<InheritedTransaction> {
        let first = self.place(open.first_offset);
        let leader_epoch = self.leader_epoch().unwrap_or(LeaderEpoch::MAX);
        (first.epoch < leader_epoch).then_some(InheritedTransaction { first, leader_epoch })
    }
}
