//! The state of idempotent and transactional producers of a log (KIP-98). The rules are those of `ProducerStateManager`
//! and `ProducerAppendInfo` in Apache Kafka.
//!
//! The state is derived from the log's batches, so it is the same on every replica and after every restart. The
//! exceptions are expiry, which depends on the clock, and eviction, which depends on the configured producer limit.

mod entry;
mod rebuild;
mod snapshot;
mod summary;

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_types::{Offset, ProducerId, Timestamp};

use crate::error::AppendError;

use entry::{Entry, end_marker};
pub(crate) use rebuild::{has_snapshot, list_snapshots, rebuild};
pub(crate) use snapshot::{decode_snapshot, encode_snapshot};
pub use summary::ProducerSummary;

/// To evict a producer, the log searches this many of the longest-idle ones for one without an open transaction.
const EVICTION_ROUNDS: usize = 64;

/// Whether a batch continues the sequence of its producer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sequence {
    /// The batch may be appended.
    Due,
    /// The batch is in the log already.
    Duplicate {
        /// Offset of the original batch's first record.
        base_offset: Offset,
        /// Offset of the original batch's last record.
        last_offset: Offset,
        /// The original batch's greatest timestamp.
        timestamp: Timestamp,
    },
}

/// Producers by their ids. Invariant: `entries` and `by_activity` hold the same producers.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProducerState {
    entries: BTreeMap<ProducerId, Entry>,
    /// Producers keyed by their latest offset, so the longest-idle producer comes first. Two producers never have the
    /// same offset.
    by_activity: BTreeMap<Offset, ProducerId>,
}

impl ProducerState {
    /// Checks whether the batch of a client may be appended.
    ///
    /// # Errors
    /// The batch breaks a sequence, epoch or transaction rule.
    pub(crate) fn check(&self, header: &BatchHeader) -> Result<Sequence, AppendError> {
        match self.entries.get(&header.producer_id) {
            Some(entry) if header.has_producer() => entry.check(header),
            // As in Kafka, an unknown producer may begin with any sequence: its state may have been lost by retention,
            // DeleteRecords or expiry (KIP-360).
            _ => Ok(Sequence::Due),
        }
    }

    /// Updates the state with a batch that is in the log. `payload` holds the bytes after the batch header.
    pub(crate) fn update(&mut self, header: &BatchHeader, payload: &[u8], max_producers: usize) {
        if !header.has_producer() {
            return;
        }
        let entry = self.entries.entry(header.producer_id).or_default();
        if entry.last_offset >= 0 {
            self.by_activity.remove(&entry.last_offset);
        }
        if header.is_control() {
            entry.end_transaction(header, end_marker(payload));
        } else {
            entry.add(header);
        }
        entry.last_offset = header.last_offset();
        self.by_activity.insert(entry.last_offset, header.producer_id);
        while self.entries.len() > max_producers.max(1) {
            self.evict_one();
        }
    }

    /// Forgets the longest idle producer, if possible one without an open transaction.
    fn evict_one(&mut self) {
        let idle = |id: &&ProducerId| self.entries.get(id).is_some_and(|entry| entry.transaction_start.is_none());
        let victim =
            self.by_activity.values().take(EVICTION_ROUNDS).find(idle).or_else(|| self.by_activity.values().next());
        if let Some(id) = victim.copied() {
            self.forget(id);
        }
    }

    fn forget(&mut self, id: ProducerId) {
        if let Some(entry) = self.entries.remove(&id) {
            self.by_activity.remove(&entry.last_offset);
        }
    }

    /// Forgets producers without an open transaction that are idle for `expiration_ms` or longer.
    pub(crate) fn expire(&mut self, now: Timestamp, expiration_ms: i64) {
        let expired = |entry: &Entry| {
            entry.transaction_start.is_none() && now.saturating_sub(entry.last_timestamp) >= expiration_ms
        };
        let ids: Vec<_> = self.entries.iter().filter(|(_, entry)| expired(entry)).map(|(id, _)| *id).collect();
        for id in ids {
            self.forget(id);
        }
    }

    /// When the next producer expires, by the wall clock.
    pub(crate) fn next_expiry(&self, expiration_ms: i64) -> Option<Timestamp> {
        let expirable = self.entries.values().filter(|entry| entry.transaction_start.is_none());
        expirable.map(|entry| entry.last_timestamp.saturating_add(expiration_ms)).min()
    }

    /// First offset of the oldest open transaction.
    pub(crate) fn first_undecided(&self) -> Option<Offset> {
        self.entries.values().filter_map(|entry| entry.transaction_start).min()
    }

    /// Number of producers.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether no producer is known.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The producers in the order of their ids.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = ProducerSummary> + '_ {
        self.entries.iter().map(|(id, entry)| ProducerSummary {
            producer_id: *id,
            producer_epoch: entry.epoch,
            last_sequence: entry.last_sequence(),
            last_timestamp: entry.last_timestamp,
            coordinator_epoch: entry.coordinator_epoch,
            current_txn_start: entry.transaction_start.unwrap_or(-1),
        })
    }
}

#[cfg(test)]
mod tests;
