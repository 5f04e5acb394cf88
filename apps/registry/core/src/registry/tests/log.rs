//! A model of a replicated, compacted log.

use std::collections::BTreeMap;

use millrace_types::Offset;

use crate::registry::{Page, Position, Record, Registry};

#[derive(Default)]
pub(super) struct Log {
    /// The committed records by offset; `None` if compaction has removed one.
    committed: Vec<Option<Record>>,
    /// The batches that are not committed yet.
    pending: Vec<Vec<Record>>,
}

impl Log {
    pub(super) fn end(&self) -> Offset {
        (self.committed.len() + self.pending.iter().map(Vec::len).sum::<usize>()) as Offset
    }

    /// The number of committed records that compaction has left.
    pub(super) fn kept(&self) -> usize {
        self.committed.iter().flatten().count()
    }

    pub(super) fn append(&mut self, batch: Vec<Record>) {
        self.pending.push(batch);
    }

    /// Commits all batches, and returns their records.
    pub(super) fn commit(&mut self) -> Vec<Record> {
        let records: Vec<_> = self.pending.drain(..).flatten().collect();
        self.committed.extend(records.iter().cloned().map(Some));
        records
    }

    /// A new leader has only the first `kept` of the batches that are not committed.
    pub(super) fn elect(&mut self, kept: usize) {
        self.pending.truncate(kept);
    }

    /// Keeps the last record of each key below `before`. With `purges`, the tombstones go too.
    pub(super) fn compact(&mut self, before: Offset, purges: bool) {
        let mut last = BTreeMap::new();
        for slot in self.committed.iter_mut().take(before as usize).rev() {
            slot.take_if(|record| last.insert(record.key.clone(), ()).is_some() || purges && record.value.is_none());
        }
    }

    /// Replays up to `count` offsets, and returns whether the registry has reached the committed end.
    pub(super) fn step(&self, registry: &mut Registry, count: usize) -> bool {
        let from = registry.position().offset as usize;
        let end = self.committed.len();
        let to = end.min(from + count);
        let records = self.committed[from..to].iter().flatten().cloned().map(Some).collect();
        let next = Position { offset: to as Offset, epoch: 1 };
        registry.replay(&Page { records, next, end: end as Offset }).unwrap();
        !registry.is_loading() && to == end
    }

    pub(super) fn follow(&self, registry: &mut Registry) {
        while !self.step(registry, 3) {}
    }
}
