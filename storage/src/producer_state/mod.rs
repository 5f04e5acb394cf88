//! The state of idempotent and transactional producers of a log (KIP-98). The rules are those of `ProducerStateManager`
//! and `ProducerAppendInfo` in Apache Kafka.
//!
//! The state is derived from the log's batches, so it is the same on every replica and after every restart. The
//! exceptions are expiry, which depends on the clock, and eviction, which depends on the broker's limits.

mod entry;
mod idle;
mod rebuild;
mod restored;
mod snapshot;
mod start_snapshot;
mod summary;
mod transaction;
mod update;

use std::collections::BTreeMap;

use millrace_protocol::BatchHeader;
use millrace_types::{Offset, Producer, ProducerId, Timestamp, VerificationToken};

use crate::error::AppendError;

use entry::Entry;
pub(crate) use rebuild::{advance, find_aborted, list_snapshots, read_snapshot, rebuild, replay_start};
pub(crate) use restored::ProducerLimits;
pub use restored::restored_snapshot;
pub use snapshot::is_snapshot;
pub(crate) use snapshot::{decode_snapshot, encode_snapshot};
pub(crate) use start_snapshot::{keep_start_snapshot, read_start_snapshot};
pub use summary::ProducerSummary;
pub use transaction::OpenTransaction;
pub(crate) use transaction::{MarkerCheck, Transition};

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

/// Producers by their ids. Invariant: `by_activity` holds exactly the producers without an open transaction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ProducerState {
    entries: BTreeMap<ProducerId, Entry>,
    /// Producers keyed by their latest offset, so the longest-idle producer comes first. Two producers never have the
    /// same offset.
    by_activity: BTreeMap<Offset, ProducerId>,
    /// The offset after the last record of all producers that have expired or were evicted.
    forgotten_below: Offset,
    /// Only an open transaction keeps a producer whose last record is below this offset.
    idle_below: Offset,
}

impl ProducerState {
    /// Checks whether a data batch may be appended. The order of the checks is that of Kafka: duplicate, epoch,
    /// verification, sequence. A batch that begins a transaction needs `token`, and fewer than `max_open` open ones.
    ///
    /// # Errors
    /// The batch breaks a sequence, epoch or transaction rule.
    pub(crate) fn check(
        &self,
        header: &BatchHeader,
        token: Option<VerificationToken>,
        max_open: usize,
    ) -> Result<Sequence, AppendError> {
        let entry = if header.has_producer() { self.entries.get(&header.producer_id) } else { None };
        if let Some(duplicate @ Sequence::Duplicate { .. }) =
            entry.map(|entry| entry.check_epoch(header)).transpose()?
        {
            return Ok(duplicate);
        }
        if header.is_transactional() && !header.is_control() {
            self.check_transactional(header, token, max_open)?;
        }
        // As in Kafka, an unknown producer may begin with any sequence: its state may have been lost by retention,
        // DeleteRecords or expiry (KIP-360).
        entry.map_or(Ok(Sequence::Due), |entry| entry.check_sequence(header))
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

    /// The open transactions, in the order of their producer ids.
    pub(crate) fn open_transactions(&self) -> impl Iterator<Item = OpenTransaction> + '_ {
        self.entries.iter().filter_map(|(id, entry)| {
            let producer = Producer { id: *id, epoch: entry.epoch };
            Some(OpenTransaction { producer, first_offset: entry.transaction_start? })
        })
    }

    /// The offset of the producer's last record or marker.
    pub(crate) fn last_offset(&self, producer: ProducerId) -> Option<Offset> {
        self.entries.get(&producer).map(|entry| entry.last_offset)
    }

    /// An offset at or above the latest marker of every known producer; `None` if no producer has a marker.
    pub(crate) fn last_marker_bound(&self) -> Option<Offset> {
        let with_marker = self.entries.values().filter(|entry| entry.coordinator_epoch >= 0);
        with_marker.map(|entry| entry.transaction_start.map_or(entry.last_offset, |first| first - 1)).max()
    }

    /// Returns, for each producer, the offsets from the oldest batch that it may still retry to its last record or
    /// marker.
    pub(crate) fn recent_offsets(&self) -> BTreeMap<ProducerId, std::ops::Range<Offset>> {
        let first = |entry: &Entry| entry.window.front().map_or(entry.last_offset, |batch| batch.base_offset);
        self.entries.iter().map(|(id, entry)| (*id, first(entry)..entry.last_offset + 1)).collect()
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
