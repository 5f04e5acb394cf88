//! Remembers the markers that partitions have committed, and tells a partition the outcome of a lost one
//! (transactions T15).

use std::collections::{BTreeMap, BTreeSet};

use millrace_mutation::mutation;
use millrace_pools::Account;
use millrace_types::acl::ResourceType;
use millrace_types::{InheritedTransaction, LogPlace, MarkerSpan, Now, Timestamp, TransactionOutcome};

use super::TransactionShard;
use super::memory::Skipped;
use crate::outcome::Record;
use crate::record::FormatError;
use crate::transaction::Out;
use crate::transaction::config::TransactionConfig;
use crate::transaction::history::{History, HistoryKey, MAX_RECORD_BYTES, encode_key};
use crate::transaction::ledger::Ledger;
use crate::transaction::stored::time_left;

/// Loads and sweeps keep the histories of this many milliseconds, whose markers are the likeliest to be lost.
const RECENT_MS: Timestamp = 60_000;

/// The histories of a shard. Invariant: `by_age` and `ledger` have exactly the keys of `all`.
#[derive(Debug, Default)]
pub(super) struct Histories {
    /// Whether all brokers can read the records of histories.
    is_enabled: bool,
    all: BTreeMap<HistoryKey, History>,
    by_age: BTreeSet<(Timestamp, HistoryKey)>,
    ledger: Ledger<HistoryKey>,
    /// Whether the log has histories for which the load had no room.
    has_dropped: bool,
}

/// The record of a history names no transactional id, so the topic's owner is charged.
fn account_of(key: &HistoryKey, config: &TransactionConfig) -> Account {
    let (_, (topic, _)) = key;
    config.pools.histories.account(&config.owner(ResourceType::Topic, topic))
}

/// The time up to which an owner's histories give way to new ones. Only a flood costs recent ones.
fn replaceable(account: &Account, now: Now) -> Timestamp {
    let pool = account.pool();
    let is_flood = account.held() / 2 > pool.size() || pool.used() / 4 > pool.size();
    if is_flood { Timestamp::MAX } else { now.wall.saturating_sub(RECENT_MS) }
}

impl Histories {
    pub(super) fn replay(
        &mut self,
        key: &HistoryKey,
        value: Option<&[u8]>,
        config: &TransactionConfig,
        skipped: &mut Skipped,
    ) -> Result<(), FormatError> {
        let history = value.map(History::decode).transpose()?;
        self.remove(key);
        if let Some(history) = history {
            let old = history.updated.saturating_sub(RECENT_MS);
            self.insert(key.clone(), history, &account_of(key, config));
            while let Some(oldest) = self.ledger.overflow(key, old) {
                self.remove(&oldest);
                self.has_dropped = true;
                skipped.add(encode_key(&oldest), config.pools.ids.size());
            }
        }
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    fn remove(&mut self, key: &HistoryKey) -> Option<History> {
        let history = self.all.remove(key)?;
        self.by_age.remove(&(history.updated, key.clone()));
        self.ledger.remove(key);
        Some(history)
    }

    /// Adds a history under a key that has none.
    fn insert(&mut self, key: HistoryKey, history: History, account: &Account) {
        let (_, (topic, _)) = &key;
        self.ledger.set(&key, account.charge(history.memory() + topic.len()), Some(history.updated));
        self.by_age.insert((history.updated, key.clone()));
        self.all.insert(key, history);
    }

    pub(super) fn last_marker(&self, key: &HistoryKey) -> Option<LogPlace> {
        self.all.get(key)?.last_marker()
    }

    /// Returns the history if it shows that `open` has lost its marker.
    #[mutation(OverlookLostMarker => None)]
    pub(super) fn of_lost(&self, key: &HistoryKey, open: &InheritedTransaction) -> Option<&History> {
        self.all.get(key).filter(|history| history.has_ended(open))
    }
}

impl TransactionShard {
    /// Lets the shard keep histories of markers, once the cluster's upgrade is finalized. An earlier release would not
    /// continue them, and a history with a gap gives wrong outcomes.
    pub const fn set_keeps_histories(&mut self, is_enabled: bool) {
        self.histories.is_enabled = is_enabled;
    }

    /// Adds a committed marker to its history. A marker without a `span` would leave a gap, so it ends the history.
    pub(super) fn note_marker(
        &mut self,
        now: Now,
        key: HistoryKey,
        span: Option<MarkerSpan>,
        outcome: TransactionOutcome,
        out: &mut Out,
    ) {
        let earlier = self.histories.remove(&key);
        match span.filter(|_| self.histories.is_enabled && MAX_RECORD_BYTES <= self.config.max_record_bytes) {
            Some(span) => {
                let account = account_of(&key, &self.config);
                if earlier.is_none()
                    && account.room() == 0
                    && let Some(oldest) = self.histories.ledger.oldest(account.owner(), replaceable(&account, now))
                {
                    self.delete_history(&oldest, out);
                }
                self.histories.insert(key, History::with_marker(earlier, span, outcome, now.wall), &account);
            }
            None if earlier.is_some() || self.histories.has_dropped => self.push_history(&key, out),
            None => {}
        }
    }

    /// Returns the records of these histories in `out`. They precede the transaction's Complete record, so a
    /// coordinator that lacks them sends the markers again.
    pub(super) fn write_histories(&mut self, keys: Vec<HistoryKey>, out: &mut Out) {
        for key in keys {
            if self.histories.all.contains_key(&key) {
                self.push_history(&key, out);
            }
        }
    }

    /// Deletes the histories that are as old as an expired id.
    pub(super) fn expire_histories(&mut self, now: Now, out: &mut Out) {
        while let Some((updated, key)) = self.histories.by_age.first()
            && time_left(self.config.id_expiration, *updated, now.wall.saturating_sub(self.clock_doubt)).is_zero()
        {
            let key = key.clone();
            self.delete_history(&key, out);
        }
    }

    /// Deletes the oldest histories of the owners that are short of room.
    pub(super) fn sweep_histories(&mut self, now: Now, out: &mut Out) {
        self.expire_histories(now, out);
        for key in self.histories.ledger.surplus(&self.config.pools.histories, now.wall.saturating_sub(RECENT_MS)) {
            self.delete_history(&key, out);
        }
    }

    fn delete_history(&mut self, key: &HistoryKey, out: &mut Out) {
        self.histories.remove(key);
        self.push_history(key, out);
    }

    fn push_history(&mut self, key: &HistoryKey, out: &mut Out) {
        out.records.push(Record { key: encode_key(key), value: self.histories.all.get(key).map(History::encode) });
        self.written += 1;
    }
}
