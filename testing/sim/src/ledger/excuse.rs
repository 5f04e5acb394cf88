//! The two events that void the guarantees for single records: the loss of a log's end, and a forgotten producer.
//!
//! The checkers *excuse* the affected records, that is, do not check their outcome. The events are:
//!
//! - A topic that acknowledges from the page cache loses committed records (R13).
//! - A replica accepts a batch out of order, because the producer's previous batch was deleted before the replica could
//!   copy it. This counts as a *forgotten producer*.
//!
//! These exceptions must stay rare, or they could hide a bug that causes them. So a sweep fails if it exceeds one of
//! these bounds:
//!
//! - excused records: 300, plus 1 % of all records;
//! - forgotten producers: 10, plus one for each 10,000 records;
//! - followers that drop their log and copy it again, because they have missed a removed tombstone or marker (K9): 50,
//!   plus one for each 100 records.

use millrace_types::{Offset, ProducerId};

use super::{Entry, Ledger, Record};

/// The reason why the guarantees of transactions do not cover a batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Excuse {
    /// The partition has lost the marker of the batch's transaction, and perhaps some of its batches.
    /// `invariant/restored.rs` checks its second outcome.
    Reopened,
    /// The batch repeats one that was deleted, at a replica that did not know the producer any more.
    Repeated,
}

impl Ledger {
    /// Removes the batches from `end` on, which the partition has lost. Returns their records, and those of the
    /// transactions that have lost their marker.
    pub fn lose(&mut self, end: Offset) -> Vec<Record> {
        let mut former = std::mem::take(&mut self.former);
        former.push(self.clone());
        let Self { start, entries, forgotten, lost_keys, losses, .. } = std::mem::take(self);
        *self = Self { start: start.min(end), forgotten, lost_keys, losses: losses + 1, former, ..Self::default() };
        let mut records = Vec::new();
        for (base, Entry { batch, outcome, marker, lost_outcome, since, excuse }) in entries {
            let is_kept = batch.offsets.end <= end;
            let is_reopened = marker.is_some_and(|marker| marker >= end);
            if !is_kept || is_reopened {
                records.extend(batch.records.iter().cloned());
            }
            if is_kept {
                self.append(batch, since);
                self.excuse(base, if is_reopened { Some(Excuse::Reopened) } else { excuse });
                let lost_outcome = lost_outcome.or_else(|| outcome.filter(|_| is_reopened));
                self.entries.entry(base).and_modify(|entry| entry.lost_outcome = lost_outcome);
            }
        }
        // A durable log start offset may lie inside a lost batch. The log then goes on from there.
        self.end = self.end.max(self.start);
        self.lost_keys.extend(records.iter().filter_map(|record| record.key.clone()));
        records
    }

    /// This ledger, and the ones before its losses.
    pub fn histories(&self) -> impl Iterator<Item = &Self> {
        self.former.iter().chain([self])
    }

    /// Sets the excuse of the batch at `base`.
    pub fn excuse(&mut self, base: Offset, excuse: Option<Excuse>) {
        self.entries.entry(base).and_modify(|entry| entry.excuse = excuse);
    }

    /// Whether the record at `offset` may read as committed and as aborted. Its transaction has lost its marker and
    /// got another outcome, while a footer in the store still tells the first.
    #[must_use]
    pub fn has_two_outcomes(&self, offset: Offset) -> bool {
        self.was_tiered
            && self.record(offset).is_some_and(|(entry, _)| {
                entry.excuse == Some(Excuse::Reopened) && entry.outcome.is_some() && !entry.is_restored()
            })
    }

    /// The first batch of the open transaction of `producer`.
    #[must_use]
    pub fn open_of(&self, producer: ProducerId) -> Option<&Entry> {
        self.entries.get(self.open.get(&producer)?.first()?)
    }

    /// Whether the open transaction of `producer` had a marker that was lost.
    #[must_use]
    pub fn is_reopened(&self, producer: ProducerId) -> bool {
        self.open_of(producer).is_some_and(|first| first.excuse == Some(Excuse::Reopened))
    }

    /// The first batch of each open transaction that must get a marker. Nobody knows of a transaction whose marker is
    /// lost and whose batches are all deleted.
    pub fn unended(&self) -> impl Iterator<Item = &Entry> {
        let is_deleted = |base: &Offset| self.entries[base].batch.offsets.end <= self.start;
        let known =
            self.open.iter().filter(move |(id, bases)| !(self.is_reopened(**id) && bases.iter().all(is_deleted)));
        known.filter_map(|(producer, _)| self.open_of(*producer))
    }
}
