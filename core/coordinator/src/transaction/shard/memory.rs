//! Charges ids and open transactions to their owners.
//!
//! No id makes way for another. Only its state tells a live producer from a zombie, and answers a repeated commit.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_pools::{Charge, Full, Owner};
use millrace_types::acl::ResourceType;

use super::TransactionShard;
use crate::memory::{check_room, current_owner, is_charged_to_client};
use crate::transaction::series::{Numbered, job_of};
use crate::transaction::stored::TransactionMetadata;

/// The charges of a shard, by transactional id.
#[derive(Debug, Default)]
pub(super) struct Charges {
    pub(super) ids: BTreeMap<Arc<str>, Charge>,
    open: BTreeMap<Arc<str>, Charge>,
}

/// The memory of an id with its deadline and its connection. The tables can have the name from different requests.
pub(super) fn id_memory(id: &str, stored: &TransactionMetadata) -> usize {
    let fold = stored.fold.as_ref().map_or(0, |fold| 64 + 16 * fold.producers.len());
    512 + 3 * id.len() + job_of(id).map_or(0, |_| 96 + id.len()) + fold
}

/// The memory of a transaction's partitions with their markers.
pub(super) fn open_memory(stored: &TransactionMetadata) -> usize {
    stored.partitions.iter().map(|(topic, _)| 256 + topic.len()).sum()
}

impl TransactionShard {
    pub(super) fn owner(&self, id: &str) -> Owner {
        let charged = self.charges.ids.get(id).map(|charge| charge.account().owner());
        current_owner(self.config.owner(ResourceType::TransactionalId, id), charged)
    }

    /// Changes the state of `id` in memory.
    pub(super) fn apply(&mut self, id: &Arc<str>, stored: Option<TransactionMetadata>) {
        self.charges.open.remove(id);
        let before = if let Some(stored) = stored {
            let owner = self.owner(id);
            let pools = &self.config.pools;
            let charge = self.charges.ids.entry(Arc::clone(id));
            let charge = charge.or_insert_with(|| pools.ids.account(&owner).charge(0));
            charge.move_to(&owner);
            charge.set(id_memory(id, &stored));
            self.series.ids.extend(Numbered::of(id));
            if !stored.partitions.is_empty() {
                self.charges.open.insert(Arc::clone(id), pools.open.account(&owner).charge(open_memory(&stored)));
            }
            self.counts.add(id, &stored);
            self.entries.insert(Arc::clone(id), stored)
        } else {
            self.charges.ids.remove(id);
            if let Some(own) = Numbered::of(id) {
                self.series.ids.remove(&own);
            }
            self.histories.retired.remove(id);
            self.entries.remove(id)
        };
        before.iter().for_each(|stored| self.counts.subtract(id, stored));
    }

    /// Charges `id` if it is new. The caller must then write it.
    pub(super) fn admit(&mut self, id: &Arc<str>, next: &TransactionMetadata, client: &Owner) -> Result<(), Full> {
        if self.entries.contains_key(id) || self.fold_of(id).is_some() {
            return self.check_known(id, 0);
        }
        // Until the upgrade is finalized a series cannot shrink, and a refusal would stop a job that ran before it.
        if self.series.is_enabled || job_of(id).is_none() {
            let named = self.owner(id);
            let pools = &self.config.pools;
            let owner = if is_charged_to_client([&pools.ids, &pools.open], &named, client) { client } else { &named };
            self.charges.ids.insert(Arc::clone(id), pools.ids.account(owner).take(id_memory(id, next))?);
        }
        Ok(())
    }

    /// Checks that there is room for the partitions that `next` adds to `before`, and for their histories.
    pub(super) fn check_growth(
        &self,
        id: &str,
        before: &TransactionMetadata,
        next: &TransactionMetadata,
    ) -> Result<(), Full> {
        let owner = self.owner(id);
        let pools = &self.config.pools;
        check_room(&pools.open.account(&owner), open_memory(next).saturating_sub(open_memory(before)))?;
        let growth = self.histories.growth(next.producer.id, next.partitions.difference(&before.partitions));
        self.check_known(id, growth)
    }

    /// Checks that a known id has room for `growth`, and for leaving its fold.
    pub(super) fn check_known(&self, id: &str, growth: usize) -> Result<(), Full> {
        let unfolding = self.fold_of(id).map_or(0, |(_, stored, _)| 2 * id_memory(id, stored));
        let growth = growth + unfolding;
        let pools = &self.config.pools;
        // Only stored data exceeds the pool. Its producers go on, with as much again for their histories.
        let stored = pools.ids.used().saturating_sub(pools.histories.used());
        let for_histories = if stored > pools.ceiling { stored } else { pools.histories.size() };
        let is_set_aside = unfolding == 0 && pools.histories.used() + growth <= for_histories;
        if is_set_aside || growth <= pools.ceiling.saturating_sub(pools.ids.used()) {
            return Ok(());
        }
        check_room(&pools.ids.account(&self.owner(id)), growth)
    }
}
