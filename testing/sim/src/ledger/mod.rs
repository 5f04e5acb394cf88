//! A ledger is the checkers' copy of everything that a partition has committed, before compaction removes any of it.
//!
//! The ledger works out by itself how each transaction has ended. The checkers compare replicas and consumers with it.

mod batch;
mod deliveries;
mod entry;
mod excuse;
mod keys;
mod roster;
mod stable;
mod tasks;
#[cfg(test)]
pub(crate) mod testing;

pub use batch::{Batch, Kind, Record, Unreadable, find_tag, parse, read, tag};
pub use deliveries::{DeliveryState, Hold, InFlight, ShareChange, ShareLog};
pub use entry::Entry;
pub use excuse::Excuse;
pub use keys::{Change, Key, KeyLog};
pub use roster::Roster;
pub use tasks::{Holding, StreamsRecord, Task};

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use millrace_types::{LeaderEpoch, Offset, ProducerId, TransactionOutcome};

use crate::queue::Micros;

/// The batches that a high watermark of one partition has passed.
#[derive(Debug, Clone, Default)]
pub struct Ledger {
    /// The offset after the last batch.
    pub end: Offset,
    /// The highest log start offset of any replica. Retention or DeleteRecords has removed the records below it there.
    pub start: Offset,
    /// The batches by base offset.
    pub entries: BTreeMap<Offset, Entry>,
    /// The offset of the last committed record of each key.
    pub latest: BTreeMap<Bytes, Offset>,
    /// The base offset of each producer's last batch, which may be a marker.
    pub producers: BTreeMap<ProducerId, Offset>,
    /// The offset at which a replica has last shown that it had forgotten each producer.
    pub forgotten: BTreeMap<ProducerId, Offset>,
    /// The keys of the records that were lost, or that have [`Excuse::Reopened`].
    pub lost_keys: BTreeSet<Bytes>,
    /// How often the partition has lost its end.
    pub losses: u64,
    /// The ledger before each of these losses.
    pub former: Vec<Self>,
    /// The epoch that began with the last loss. A replica whose log has not reached it may still hold lost batches.
    pub valid_from: LeaderEpoch,
    /// Whether the store may have batches from before that loss.
    pub was_tiered: bool,
    /// The latest epoch whose leader has reported a last stable offset, and that offset.
    pub reported: (LeaderEpoch, Offset),
    /// The base offsets of the batches of each open transaction.
    open: BTreeMap<ProducerId, Vec<Offset>>,
    /// The first offset and the marker's offset of each transaction that has ended, in the order of the markers.
    ended: Vec<(Offset, Offset)>,
}

impl Ledger {
    /// Adds the next batch. Returns the base offsets of the batches whose outcome has become known.
    pub fn append(&mut self, batch: Batch, now: Micros) -> Vec<Offset> {
        let base = batch.offsets.start;
        let producer = batch.producer.id;
        let kind = batch.kind;
        self.end = batch.offsets.end;
        let excuse = (kind == Kind::Transactional && self.is_reopened(producer)).then_some(Excuse::Reopened);
        if excuse.is_some() {
            self.lost_keys.extend(batch.records.iter().filter_map(|record| record.key.clone()));
        }
        self.entries.insert(base, Entry { batch, outcome: None, marker: None, lost_outcome: None, since: now, excuse });
        if producer >= 0 {
            self.producers.insert(producer, base);
        }
        match kind {
            Kind::Plain => self.decide(vec![base], TransactionOutcome::Commit, None),
            Kind::Transactional => {
                self.open.entry(producer).or_default().push(base);
                Vec::new()
            }
            Kind::Marker(outcome) => {
                let bases = self.open.remove(&producer).unwrap_or_default();
                self.ended.extend(bases.first().map(|first| (*first, base)));
                self.decide(bases, outcome, Some(base))
            }
        }
    }

    fn decide(&mut self, bases: Vec<Offset>, outcome: TransactionOutcome, marker: Option<Offset>) -> Vec<Offset> {
        for base in &bases {
            let Some(entry) = self.entries.get_mut(base) else { continue };
            entry.outcome = Some(outcome);
            entry.marker = marker;
            for record in entry.batch.records.iter().filter(|_| outcome == TransactionOutcome::Commit) {
                let latest = self.latest.entry(record.key.clone().unwrap_or_default()).or_default();
                *latest = record.offset.max(*latest);
            }
        }
        bases
    }

    /// The first batch of each open transaction.
    fn open(&self) -> impl Iterator<Item = &Entry> {
        self.open.values().filter_map(|bases| self.entries.get(bases.first()?))
    }

    /// The record at `offset`, with its batch.
    #[must_use]
    pub fn record(&self, offset: Offset) -> Option<(&Entry, &Record)> {
        let (base, entry) = self.entries.range(..=offset).next_back()?;
        Some((entry, entry.batch.records.get(usize::try_from(offset - base).ok()?)?))
    }

    /// The committed records at `offsets`.
    pub fn committed(&self, offsets: Range<Offset>) -> impl Iterator<Item = &Record> {
        let records = offsets.filter_map(|offset| self.record(offset));
        records.filter(|(entry, _)| entry.outcome == Some(TransactionOutcome::Commit)).map(|(_, record)| record)
    }

    /// Whether compaction may remove a committed record: it is a tombstone, or its key has a later committed record.
    #[must_use]
    pub fn is_removable(&self, record: &Record) -> bool {
        let latest = record.key.as_ref().and_then(|key| self.latest.get(key));
        record.value.is_none() || latest.is_some_and(|latest| *latest > record.offset)
    }
}
