//! The charges of a shard's entries in one pool, and the order in which each owner's entries expire early.

use std::collections::{BTreeMap, BTreeSet};

use millrace_pools::{Account, Charge, Owner, Pool};
use millrace_types::Timestamp;

/// The most entries of one owner that one sweep removes, so that other work on the thread is not delayed.
const MAX_SWEPT: usize = 4_096;

/// Invariant: `queues` has exactly the entries of `charges` that have a time, and no queue is empty.
#[derive(Debug)]
pub(super) struct Ledger<K> {
    /// Each entry's charge, and the time from which the entry may be removed.
    charges: BTreeMap<K, (Charge, Option<Timestamp>)>,
    queues: BTreeMap<Owner, BTreeSet<(Timestamp, K)>>,
}

impl<K> Default for Ledger<K> {
    fn default() -> Self {
        Self { charges: BTreeMap::new(), queues: BTreeMap::new() }
    }
}

impl<K: Ord + Clone> Ledger<K> {
    /// Replaces the charge of `key`.
    pub(super) fn set(&mut self, key: &K, charge: Charge, removable_from: Option<Timestamp>) {
        self.remove(key);
        if let Some(time) = removable_from {
            self.queues.entry(charge.account().owner().clone()).or_default().insert((time, key.clone()));
        }
        self.charges.insert(key.clone(), (charge, removable_from));
    }

    pub(super) fn remove(&mut self, key: &K) {
        let Some((charge, Some(time))) = self.charges.remove(key) else { return };
        let owner = charge.account().owner();
        let Some(queue) = self.queues.get_mut(owner) else { return };
        queue.remove(&(time, key.clone()));
        if queue.is_empty() {
            self.queues.remove(owner);
        }
    }

    /// The first entry of `owner` that may be removed at `now`.
    pub(super) fn oldest(&self, owner: &Owner, now: Timestamp) -> Option<K> {
        self.queues.get(owner)?.first().filter(|(time, _)| *time <= now).map(|(_, key)| key.clone())
    }

    /// Like [`Self::oldest`] for the owner of `key`, if that owner alone holds twice the pool. Below that, sweeps
    /// take from all shards alike, so that a failover does not cost one shard its young entries.
    pub(super) fn overflow(&self, key: &K, now: Timestamp) -> Option<K> {
        let account = self.charges.get(key)?.0.account();
        self.oldest(account.owner(), now).filter(|_| account.held().div_ceil(2) > account.pool().size())
    }

    /// The entries that a sweep removes. They are at most an eighth of an owner's, since other shards may have older
    /// ones.
    pub(super) fn surplus(&self, pool: &Pool, now: Timestamp) -> Vec<K> {
        let pressed = self.queues.iter().filter(|(owner, _)| is_pressed(&pool.account(owner)));
        let oldest = pressed.flat_map(|(_, queue)| queue.iter().take(queue.len().div_ceil(8).min(MAX_SWEPT)));
        oldest.filter(|(time, _)| *time <= now).map(|(_, key)| key.clone()).collect()
    }
}

/// Whether a large owner is about to lack room. A small one loses nothing because others have filled the pool.
fn is_pressed(account: &Account) -> bool {
    account.held() > account.pool().size() / 64 && account.room() < account.held() / 32
}
