//! The invariants of the log of an adopted partition.
//!
//! I51: below the cut, the log is one that the source has shown. It lacks only what the source may have removed, and no
//! tombstone or marker that one of its records needs. It stops only for a true cause.
//!
//! I52: the partition has one cut. No copied batch lies above it, no produced one below, and only a carried
//! transaction spans it.
//!
//! A leader appends only while a majority of the voters agrees with it on the cut, or on having none yet.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use millrace_metadata::adoption::Stop;
use millrace_types::{Offset, ProducerId, TransactionOutcome};

use crate::ledger::{Batch, Entry, Kind, Ledger};

/// The checker of one partition.
#[derive(Debug, Default)]
pub struct Mirrored {
    /// The committed batches that have records or a marker.
    pub ledger: Ledger,
    /// The cut that a leader has acted on.
    pub cut: Option<Offset>,
    /// The values that producers have sent to this cluster.
    pub sent: BTreeSet<Bytes>,
    /// The producers whose transactions the promotion has carried.
    pub carried: Option<Arc<[ProducerId]>>,
    /// The producer that has asked this cluster for a commit.
    pub committing: Option<ProducerId>,
}

impl Mirrored {
    /// Records the cut of a leader that takes writes.
    ///
    /// # Errors
    /// The partition had another cut, or has copied beyond this one.
    pub fn cut_at(&mut self, cut: Offset) -> Result<(), String> {
        match self.cut.replace(cut) {
            Some(known) if known != cut => Err(format!("the cut was at {known}, and is now at {cut}")),
            None if cut < self.ledger.end => Err(format!("the cut is at {cut}, below copies to {}", self.ledger.end)),
            _ => Ok(()),
        }
    }

    /// Records a replica's log start offset.
    ///
    /// # Errors
    /// A mirror has deleted records before its source.
    pub fn start_at(&mut self, start: Offset, source: &Ledger, is_mirror: bool) -> Result<(), String> {
        self.ledger.start = self.ledger.start.max(start);
        self.ledger.end = self.ledger.end.max(start);
        if is_mirror && start > highest_start(source) {
            return Err(format!("the log begins at {start}, and the source's at {}", highest_start(source)));
        }
        Ok(())
    }

    /// Adds the next committed batch.
    ///
    /// # Errors
    /// The batch breaks I51 or I52.
    pub fn commit(&mut self, batch: Batch, source: &Ledger, is_compacted: bool) -> Result<(), String> {
        let result = match self.cut.filter(|cut| *cut < batch.offsets.end) {
            Some(cut) => self.check_produced(&batch, cut),
            None => self
                .check_gaps(&batch, source, is_compacted)
                .and_then(|()| self.check_copied(&batch, source, is_compacted)),
        };
        self.ledger.end = batch.offsets.end;
        if !is_empty(&batch) {
            self.ledger.append(batch, 0);
        }
        result
    }

    fn check_produced(&self, batch: &Batch, cut: Offset) -> Result<(), String> {
        let Ledger { start, end, .. } = self.ledger;
        let is_asked = matches!(batch.kind, Kind::Marker(_)) && self.committing == Some(batch.producer.id);
        if batch.kind == Kind::Marker(TransactionOutcome::Abort) || is_asked {
            return Ok(());
        }
        let value = batch.records.first().and_then(|record| record.value.as_ref());
        let Some(value) = value.filter(|value| self.sent.contains(*value)) else {
            return Err(format!("no producer has sent {batch:?} above the cut at {cut}"));
        };
        if let Some(earlier) = self.offset_of(value).filter(|offset| *offset >= start) {
            return Err(format!("{value:?} is at {earlier}, and again at {end}"));
        }
        let is_carried = |entry: &Entry| self.carried.iter().any(|all| all.contains(&entry.batch.producer.id));
        let is_open = |entry: &Entry| {
            entry.batch.kind == Kind::Transactional && entry.marker.is_none() && entry.batch.offsets.end > start
        };
        match self.ledger.entries.values().find(|entry| is_open(entry) && !is_carried(entry)).map(base) {
            Some(open) => Err(format!("{end} is written while the transaction at {open} is open")),
            None => Ok(()),
        }
    }

    fn check_copied(&self, batch: &Batch, source: &Ledger, is_compacted: bool) -> Result<(), String> {
        let mut histories = source.histories().filter(|history| has(history, batch)).peekable();
        // A mirror aborts the transactions whose ends the source has deleted.
        let is_own =
            batch.kind == Kind::Marker(TransactionOutcome::Abort) && batch.offsets.end <= highest_start(source);
        if is_empty(batch) || is_own {
            Ok(())
        } else if histories.peek().is_none() {
            Err(format!("the source has never shown {batch:?}"))
        } else if histories.any(|history| self.ends_in(history, source, is_compacted)) {
            Ok(())
        } else {
            Err(format!("{:?} follows a batch that the source had truncated", batch.offsets))
        }
    }

    /// Whether `history` has our last batch. It counts as there if a new leader may be unable to compare it (rule E8).
    #[must_use]
    pub fn ends_in(&self, history: &Ledger, source: &Ledger, is_compacted: bool) -> bool {
        let Some(Entry { batch, .. }) = self.ledger.entries.values().next_back() else { return true };
        let may_be_gone = |offset| source.histories().any(|one| is_removable(one, offset, is_compacted));
        has(history, batch) || may_be_gone(self.ledger.end - 1)
    }

    fn check_gaps(&self, batch: &Batch, source: &Ledger, is_compacted: bool) -> Result<(), String> {
        let is_held = |at: &Offset| batch.coordinator_epoch.is_some() || batch.records.iter().any(|r| r.offset == *at);
        for offset in batch.offsets.clone().filter(|offset| !is_held(offset)) {
            if !source.histories().any(|history| is_removable(history, offset, is_compacted)) {
                return Err(format!("offset {offset} is empty, but the source cannot have removed it"));
            }
            let needed_by = match (source.record(offset), source.entries.get(&offset)) {
                (Some((_, record)), _) => {
                    let key = record.key.as_ref().filter(|key| source.latest.get(*key) == Some(&offset));
                    key.and_then(|key| self.live_offset(key))
                }
                (None, marker) => marker.and_then(|one| self.ledger.open_of(one.batch.producer.id)).map(base),
            };
            if let Some(at) = needed_by.filter(|at| *at >= source.start && source.losses == 0) {
                return Err(format!("offset {at} lives on, since the tombstone or marker at {offset} is missing"));
            }
        }
        Ok(())
    }

    /// The offset of the value that `key` has here.
    fn live_offset(&self, key: &Bytes) -> Option<Offset> {
        let offset = *self.ledger.latest.get(key)?;
        let (_, entry) = self.ledger.entries.range(..=offset).next_back()?;
        entry.batch.records.iter().any(|record| record.offset == offset && record.value.is_some()).then_some(offset)
    }

    /// The last offset that has `value`.
    #[must_use]
    pub fn offset_of(&self, value: &Bytes) -> Option<Offset> {
        let mut records = self.ledger.entries.values().flat_map(|entry| &entry.batch.records);
        records.rfind(|record| record.value.as_ref() == Some(value)).map(|record| record.offset)
    }
}

/// Whether the history of `source` explains a stop for good. `forgets` tells whether it removes tombstones in time.
#[must_use]
pub fn explains(source: &Ledger, stop: Stop, forgets: bool) -> bool {
    match stop {
        Stop::Truncated(at) | Stop::Differs(at) => source.former.iter().any(|history| at < history.end),
        Stop::Stale(at) => forgets && source.histories().any(|one| (at..one.end).any(|at| is_removable(one, at, true))),
        _ => false,
    }
}

const fn base(entry: &Entry) -> Offset {
    entry.batch.offsets.start
}

fn is_empty(batch: &Batch) -> bool {
    batch.records.is_empty() && !matches!(batch.kind, Kind::Marker(_))
}

fn highest_start(source: &Ledger) -> Offset {
    source.histories().map(|history| history.start).max().unwrap_or(0)
}

/// Whether `copy` is a batch of `history`, but for its leader epoch and for removed records.
fn has(history: &Ledger, copy: &Batch) -> bool {
    let Some(Entry { batch: original, .. }) = history.entries.get(&copy.offsets.start) else { return false };
    let header = |one: &Batch| (one.offsets.end, one.producer, one.sequence, one.kind, one.coordinator_epoch);
    let originals: Vec<_> = original.records.iter().zip(&original.timestamps).zip(&original.headers).collect();
    let mut records = copy.records.iter().zip(&copy.timestamps).zip(&copy.headers);
    header(original) == header(copy) && records.all(|record| originals.contains(&record))
}

fn is_removable(history: &Ledger, offset: Offset, is_compacted: bool) -> bool {
    let is_obsolete =
        |(entry, record): (&Entry, _)| entry.outcome == Some(TransactionOutcome::Abort) || history.is_removable(record);
    offset < history.start || (is_compacted && offset < history.end && history.record(offset).is_none_or(is_obsolete))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ledger::testing::{batches, ledger};

    #[test]
    fn a_copy_lacks_only_what_it_does_not_need() {
        let source = ledger("a=1 b=1 a= b=2");
        let passes = |copy, is_compacted| {
            let mut mirror = Mirrored::default();
            batches(copy).into_iter().all(|batch| mirror.commit(batch, &source, is_compacted).is_ok())
        };
        assert!(passes("a=1 b=1 a= b=2", false) && !passes("a=1 b=3", false));
        assert!(passes("_ _ _ b=2", true) && !passes("_ _ _ b=2", false));
        assert!(!passes("a=1 _ _ b=2", true) && !passes("_ _ _ _", true));
    }
}
