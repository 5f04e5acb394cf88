//! Charges ids and open transactions to their owners, and expires idle ids early when their owner lacks room.
//!
//! An id stays for its transaction timeout after its last change. Until then its producer may be live, or repeat its
//! commit after a recovery, as Flink does.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_pools::{Charge, Full};
use millrace_types::acl::ResourceType;
use millrace_types::{Now, Timestamp};

use super::TransactionShard;
use super::due::Timer;
use crate::memory::check_room;
use crate::outcome::Record;
use crate::transaction::ledger::Ledger;
use crate::transaction::state::TransactionState::{Complete, Empty};
use crate::transaction::stored::TransactionMetadata;
use crate::transaction::{Out, record};

/// The interval at which a shard makes room for the other shards of its broker.
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// A pool of this size never fills, and needs no sweeps.
const UNLIMITED: u64 = 1 << 48;

/// The charges of a shard, by transactional id.
#[derive(Debug, Default)]
pub(super) struct Charges {
    ids: Ledger<Arc<str>>,
    open: BTreeMap<Arc<str>, Charge>,
}

/// The keys whose last record a load has skipped. It can write their tombstones only at its end.
#[derive(Debug, Default)]
pub(super) struct Skipped {
    keys: BTreeSet<Bytes>,
    bytes: usize,
}

impl Skipped {
    const KEY_BYTES: usize = 128;

    /// Notes `key`, up to an eighth of `pool_bytes`. A later load finds the further keys again. That is safe, because
    /// any new use of a key replaces its record.
    pub(super) fn add(&mut self, key: Bytes, pool_bytes: usize) {
        if self.bytes < (pool_bytes / 8).min(4 << 20) {
            self.bytes += Self::KEY_BYTES + key.len();
            self.keys.insert(key);
        }
    }

    /// Notes that `key` has a newer record.
    pub(super) fn remove(&mut self, key: &[u8]) {
        if self.keys.remove(key) {
            self.bytes -= Self::KEY_BYTES + key.len();
        }
    }
}

/// The memory of an id with its deadline and its connection. The tables can have the name from different requests.
pub(super) const fn id_memory(id: &str) -> usize {
    640 + 3 * id.len()
}

/// The memory of a transaction's partitions with their markers.
pub(super) fn open_memory(stored: &TransactionMetadata) -> usize {
    stored.partitions.iter().map(|(topic, _)| 256 + topic.len()).sum()
}

impl TransactionShard {
    /// Changes the state of `id` in memory.
    pub(super) fn apply(&mut self, id: &Arc<str>, stored: Option<TransactionMetadata>) {
        self.charges.open.remove(id);
        let before = if let Some(stored) = stored {
            let (owner, pools) = (self.config.owner(ResourceType::TransactionalId, id), &self.config.pools);
            let is_idle = matches!(stored.state, Empty | Complete(_));
            let removable_from = is_idle.then(|| stored.updated.saturating_add(stored.timeout_ms.into()));
            self.charges.ids.set(id, pools.ids.account(&owner).charge(id_memory(id)), removable_from);
            if !is_idle {
                self.charges.open.insert(Arc::clone(id), pools.open.account(&owner).charge(open_memory(&stored)));
            }
            self.counts.add(id, &stored);
            self.entries.insert(Arc::clone(id), stored)
        } else {
            self.charges.ids.remove(id);
            self.entries.remove(id)
        };
        before.iter().for_each(|stored| self.counts.subtract(id, stored));
    }

    /// Bounds a load's memory after the record of `id`, whose time stands for the clock.
    pub(super) fn drop_overflow(&mut self, id: &Arc<str>) {
        let Some(now) = self.entries.get(id).map(|stored| self.certain(stored.updated)) else { return };
        while let Some(idle) = self.charges.ids.overflow(id, now) {
            self.apply(&idle, None);
            self.skipped.add(record::encode_key(&idle), self.config.pools.ids.size());
        }
    }

    /// Deletes the records that the load has skipped.
    pub(super) fn delete_skipped(&mut self, out: &mut Out) {
        let keys = std::mem::take(&mut self.skipped).keys;
        self.written += keys.len() as u64;
        out.records.extend(keys.into_iter().map(|key| Record { key, value: None }));
    }

    /// Whether the owner of the unknown `id` is so short of room that the id may have expired early.
    pub(super) fn may_have_expired_early(&self, id: &str) -> bool {
        let account = self.config.pools.ids.account(&self.config.owner(ResourceType::TransactionalId, id));
        account.room() < account.held()
    }

    const fn certain(&self, wall: Timestamp) -> Timestamp {
        wall.saturating_sub(self.clock_doubt)
    }

    /// Finds room for the state `next` of `id`.
    pub(super) fn make_room(
        &mut self,
        now: Now,
        id: &str,
        next: &TransactionMetadata,
        out: &mut Out,
    ) -> Result<(), Full> {
        let owner = self.config.owner(ResourceType::TransactionalId, id);
        if let Some(before) = self.entries.get(id) {
            let growth = open_memory(next).saturating_sub(open_memory(before));
            return check_room(&self.config.pools.open.account(&owner), growth);
        }
        // An id that takes the place of others needs no room, so an owner above its limit keeps running too.
        let (account, mut needed) = (self.config.pools.ids.account(&owner), id_memory(id));
        let room = account.room();
        while needed > room {
            let idle = self.charges.ids.oldest(&owner, self.certain(now.wall)).ok_or_else(|| account.refuse())?;
            needed = needed.saturating_sub(id_memory(&idle));
            self.expire(&idle, out);
        }
        Ok(())
    }

    /// Deletes an idle id.
    pub(super) fn expire(&mut self, id: &Arc<str>, out: &mut Out) {
        self.push_record(id, None, out);
        self.connections.remove(id);
        self.timers.cancel(&Timer::State(Arc::clone(id)));
        self.apply(id, None);
    }

    pub(super) fn schedule_sweep(&mut self, now: Now) {
        let has_state = !self.entries.is_empty() || !self.histories.is_empty();
        if has_state && UNLIMITED > self.config.pools.ids.size() as u64 && !self.timers.contains(&Timer::Sweep) {
            self.timers.set(Timer::Sweep, now.instant.after(SWEEP_INTERVAL));
        }
    }

    /// Deletes the oldest ids and histories of the owners that are short of room.
    pub(super) fn sweep(&mut self, now: Now, out: &mut Out) {
        for id in self.charges.ids.surplus(&self.config.pools.ids, self.certain(now.wall)) {
            self.expire(&id, out);
        }
        self.sweep_histories(now, out);
        self.schedule_sweep(now);
    }
}
