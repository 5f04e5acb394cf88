//! The readers of all assigned partitions, and the sets of those that need attention.
//!
//! Mutable access to a reader marks it as dirty, and only dirty readers are filed into the sets anew. So the cost of a
//! record or a response does not depend on the number of partitions.

mod room;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use millrace_types::Instant;

use self::room::Shortage;
use super::memory::{Budget, Held};
use super::reader::{Reader, Stage};
use crate::config::ConsumerConfig;
use crate::error::Result;
use crate::model::{ConsumerRecord, TopicPartition};

/// The index of a reader. It is valid until [`Readers::version`] changes.
pub(super) type Slot = usize;

/// A reader, and its place in the sets.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) partition: TopicPartition,
    pub(super) reader: Reader,
    /// Tells this assignment of the partition from all others.
    pub(super) id: u64,
    /// Whether records were returned that no commit or transaction has covered yet.
    pub(super) is_uncovered: bool,
    /// Whether a stream of its own takes the records.
    pub(super) is_split: bool,
    /// Whether an eager rebalance is taking the partition away, and may give it back.
    pub(super) may_return: bool,
    /// Whether the position has moved since the last poll began.
    has_moved: bool,
    pub(super) filed: SetMembership,
}

#[derive(Debug, Default)]
pub(super) struct SetMembership {
    is_dirty: bool,
    is_ready: bool,
    is_waiting: bool,
    held: Held,
    timer: Option<Instant>,
    pub(super) is_pausing: bool,
    /// The broker in whose session the partition is.
    pub(super) broker: Option<i32>,
}

#[derive(Debug, Default)]
pub(super) struct Readers {
    /// Sorted by partition.
    entries: Vec<Entry>,
    pub(super) version: u64,
    pub(super) last_id: u64,
    /// The partitions that rebalances have taken away, for as long as the consumer uses their topics.
    pub(super) parked: BTreeMap<TopicPartition, Entry>,
    /// The receipts of ended streams that the application still holds. The partition's next stream waits for them.
    pub(super) awaited: BTreeMap<TopicPartition, BTreeSet<u64>>,
    pub(super) budget: Budget,
    /// The bytes that each partition has for an excerpt, and again for its window.
    pub(super) share: usize,
    sets: Sets,
    /// Whether a partition was removed while it had uncovered records.
    pub(super) is_torn: bool,
    /// The ids of the split partitions that have got records, or have ended.
    pub(super) woken: BTreeSet<u64>,
    /// During `run`, the ids of the partitions that have changed since its last review.
    pub(super) touched: Option<BTreeSet<u64>>,
}

#[derive(Debug, Default)]
struct Sets {
    dirty: Vec<Slot>,
    moved: Vec<Slot>,
    /// The readers with records, in the order of their turns. Split ones are left out.
    ready: VecDeque<Slot>,
    /// The number of records that the first of `ready` has returned in its turn.
    taken: usize,
    failed: BTreeSet<Slot>,
    /// The readers that need a position, or a check of it.
    unsettled: BTreeSet<Slot>,
    /// The readers that can be split off.
    unsplit: BTreeSet<Slot>,
    /// The closing readers that have unfinished records.
    draining: BTreeSet<Slot>,
    timers: BTreeSet<(Instant, Slot)>,
    /// The paused readers that hold records.
    paused: BTreeSet<Slot>,
    /// The readers that wait for room to decompress a batch, in the order of their turns.
    waiting: VecDeque<Slot>,
    shortage: Option<Shortage>,
    /// The bytes that all readers hold.
    held: Held,
}

/// Makes `slot` a member of `set` or not. Returns whether that has changed the set.
pub(super) fn put(set: &mut BTreeSet<Slot>, slot: Slot, is_member: bool) -> bool {
    if is_member { set.insert(slot) } else { set.remove(&slot) }
}

impl Readers {
    pub(super) fn new(limit: usize) -> Self {
        Self { budget: Budget::new(limit), ..Self::default() }
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&TopicPartition, &Reader)> {
        self.entries.iter().map(|entry| (&entry.partition, &entry.reader))
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &TopicPartition> {
        self.entries.iter().map(|entry| &entry.partition)
    }

    pub(super) fn slot(&self, partition: &TopicPartition) -> Option<Slot> {
        self.entries.binary_search_by(|entry| entry.partition.cmp(partition)).ok()
    }

    /// Finds the assignment `id`, which was last seen at `slot`.
    pub(super) fn slot_of(&self, id: u64, slot: Slot) -> Option<Slot> {
        let is_it = |entry: &Entry| entry.id == id;
        if self.entries.get(slot).is_some_and(is_it) { Some(slot) } else { self.entries.iter().position(is_it) }
    }

    pub(super) fn contains_key(&self, partition: &TopicPartition) -> bool {
        self.slot(partition).is_some()
    }

    pub(super) fn get_mut(&mut self, partition: &TopicPartition) -> Option<&mut Reader> {
        Some(&mut self.at_mut(self.slot(partition)?)?.reader)
    }

    pub(super) fn at(&self, slot: Slot) -> Option<&Entry> {
        self.entries.get(slot)
    }

    pub(super) fn at_mut(&mut self, slot: Slot) -> Option<&mut Entry> {
        let entry = self.entries.get_mut(slot)?;
        if !std::mem::replace(&mut entry.filed.is_dirty, true) {
            self.sets.dirty.push(slot);
        }
        Some(entry)
    }

    /// Access for a change that concerns no set.
    pub(super) fn at_quietly(&mut self, slot: Slot) -> Option<&mut Entry> {
        self.entries.get_mut(slot)
    }

    pub(super) fn for_each(&mut self, mut change: impl FnMut(&mut Entry)) {
        (0..self.len()).for_each(|slot| self.at_mut(slot).into_iter().for_each(&mut change));
    }

    /// Adds a reader for each of `partitions` that has none. Returns those partitions.
    pub(super) fn add(&mut self, mut partitions: Vec<TopicPartition>) -> Vec<TopicPartition> {
        let mut seen = BTreeSet::new();
        partitions.retain(|partition| !self.contains_key(partition) && seen.insert(partition.clone()));
        for partition in partitions.iter().cloned() {
            if let Some(mut entry) = self.parked.remove(&partition) {
                entry.reader.unpark();
                entry.may_return = false;
                self.entries.push(entry);
                continue;
            }
            self.last_id += 1;
            let reader = Reader::new(Stage::Committed);
            let id = self.last_id;
            let filed = SetMembership::default();
            let entry = Entry {
                partition,
                reader,
                id,
                is_uncovered: false,
                is_split: false,
                may_return: false,
                has_moved: false,
                filed,
            };
            self.entries.push(entry);
        }
        if !partitions.is_empty() {
            self.entries.sort_by(|one, other| one.partition.cmp(&other.partition));
            self.renumber();
        }
        partitions
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&Entry) -> bool) {
        for entry in self.remove(|entry| !is_kept(entry)).into_iter().filter(|entry| entry.is_split) {
            self.woken.insert(entry.id);
            self.await_handlers(&entry.partition, entry.reader.receipts.numbers());
        }
    }

    pub(super) fn remove(&mut self, is_removed: impl Fn(&Entry) -> bool) -> Vec<Entry> {
        let removed: Vec<Entry> = self.entries.extract_if(.., |entry| is_removed(entry)).collect();
        self.is_torn |= removed.iter().any(|entry| entry.is_uncovered);
        if !removed.is_empty() {
            self.renumber();
        }
        removed
    }

    pub(super) fn clear(&mut self) {
        self.retain(|_| false);
        self.end_parked();
        self.parked.clear();
    }

    fn renumber(&mut self) {
        self.version += 1;
        self.share = self.budget.share(self.len());
        self.sets = Sets { dirty: (0..self.len()).collect(), ..Sets::default() };
        for (slot, entry) in self.entries.iter_mut().enumerate() {
            entry.filed = SetMembership { is_dirty: true, ..SetMembership::default() };
            self.sets.moved.extend(entry.has_moved.then_some(slot));
        }
    }

    pub(super) fn has_dirty(&self) -> bool {
        !self.sets.dirty.is_empty()
    }

    /// Returns the dirty readers, and those whose timer has expired. Each stays dirty until [`Self::reviewed`].
    pub(super) fn take_dirty(&mut self, now: Instant) -> Vec<Slot> {
        while let Some((_, slot)) = self.sets.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.sets.timers.pop_first();
            self.at_mut(slot).into_iter().for_each(|entry| entry.filed.timer = None);
        }
        std::mem::take(&mut self.sets.dirty)
    }

    pub(super) fn reviewed(&mut self, now: Instant, slot: Slot, is_unsettled: bool) {
        self.file(slot);
        let (Some(Entry { reader, filed, is_split, .. }), sets) = (self.entries.get_mut(slot), &mut self.sets) else {
            return;
        };
        let timer = reader.preferred.map(|(_, until)| until).into_iter().chain([reader.retry_at]);
        let timer = timer.filter(|at| *at > now).min();
        if timer != filed.timer {
            std::mem::replace(&mut filed.timer, timer).map(|old| sets.timers.remove(&(old, slot)));
            sets.timers.extend(timer.map(|at| (at, slot)));
        }
        put(&mut sets.unsettled, slot, is_unsettled);
        put(&mut sets.unsplit, slot, !*is_split && !reader.is_closing && reader.retry_at <= now);
        filed.is_dirty = false;
    }

    /// Updates the sets that a poll needs, without a wait for the next review.
    pub(super) fn file_dirty(&mut self) {
        (0..self.sets.dirty.len())
            .for_each(|at| self.sets.dirty.get(at).copied().into_iter().for_each(|it| self.file(it)));
    }

    fn file(&mut self, slot: Slot) {
        let (Some(Entry { reader, filed, is_split, id, .. }), sets) = (self.entries.get_mut(slot), &mut self.sets)
        else {
            return;
        };
        if let Some(touched) = &mut self.touched {
            touched.insert(*id);
        }
        if *is_split {
            self.woken.extend((reader.has_records() || reader.is_closing).then_some(*id));
        } else if reader.has_records() && !std::mem::replace(&mut filed.is_ready, true) {
            sets.ready.push_back(slot);
        }
        if reader.lacks_room && !std::mem::replace(&mut filed.is_waiting, true) {
            sets.waiting.push_back(slot);
        }
        put(&mut sets.failed, slot, matches!(reader.stage, Stage::Failed(_)));
        put(&mut sets.draining, slot, reader.is_closing && reader.receipts.is_draining());
        let held = reader.held();
        put(&mut sets.paused, slot, reader.paused && reader.is_ahead());
        sets.held = sets.held.plus(held).minus(std::mem::replace(&mut filed.held, held));
    }

    pub(super) fn deadline(&self) -> Instant {
        let check_at = self.sets.shortage.map_or(Instant::NEVER, |shortage| shortage.check_at);
        self.sets.timers.first().map_or(check_at, |(at, _)| check_at.min(*at))
    }

    pub(super) const fn buffered(&self) -> usize {
        self.sets.held.fetched + self.sets.held.expanded
    }

    pub(super) const fn is_full(&self) -> bool {
        self.sets.held.fetched >= self.budget.fetched()
    }

    const fn can_expand(&self) -> bool {
        self.sets.held.expanded < self.budget.expanded()
    }

    pub(super) fn unsettled(&self) -> Vec<Slot> {
        self.sets.unsettled.iter().copied().collect()
    }

    pub(super) fn first_failed(&self) -> Option<&Reader> {
        Some(&self.at(*self.sets.failed.first()?)?.reader)
    }

    pub(super) fn take_unsplit(&mut self) -> Option<Slot> {
        self.sets.unsplit.pop_first()
    }

    /// Whether a closing reader has unfinished records.
    pub(super) fn is_draining(&mut self) -> bool {
        self.file_dirty();
        !self.sets.draining.is_empty()
    }

    /// Lets the records that were returned so far count as processed.
    pub(super) fn mark_processed(&mut self) {
        for slot in self.sets.moved.drain(..) {
            let Some(Entry { reader, has_moved, .. }) = self.entries.get_mut(slot) else { continue };
            *has_moved = false;
            if reader.has_position() {
                reader.processed = Some((reader.position, reader.leader_epoch));
            }
        }
    }

    /// Returns the reader whose turn it is. A turn ends after `quantum` records.
    pub(super) fn next_ready(&mut self, quantum: usize) -> Option<Slot> {
        loop {
            let slot = *self.sets.ready.front()?;
            let entry = self.entries.get_mut(slot)?;
            let is_ready = !entry.is_split && entry.reader.has_records();
            // Each turn may decompress a batch. When room gets short, a turn lasts until its batch is freed.
            let lacks_room = entry.reader.open.expanded > 0 && self.sets.held.expanded >= self.budget.expanded() / 2;
            if is_ready && (self.sets.taken < quantum.max(1) || lacks_room) {
                self.sets.taken += 1;
                return Some(slot);
            }
            entry.filed.is_ready = is_ready;
            self.sets.taken = 0;
            self.sets.ready.pop_front();
            self.sets.ready.extend(is_ready.then_some(slot));
        }
    }

    /// Counts the memory of a reader anew. That makes it dirty only if a fetch or a waiting batch may have got room.
    pub(super) fn recount(&mut self, slot: Slot) {
        let Some(Entry { reader, filed, .. }) = self.entries.get_mut(slot) else { return };
        let held = reader.held();
        if held == filed.held {
            return;
        }
        let before = std::mem::replace(&mut filed.held, held);
        let most = self.budget.share(1);
        let was_full = self.is_full();
        self.sets.held = self.sets.held.plus(held).minus(before);
        let ends_wait = self.can_expand() && !self.sets.waiting.is_empty();
        if ends_wait || (was_full && !self.is_full()) || (held.fetched..before.fetched).contains(&most) {
            self.at_mut(slot);
        }
    }

    /// Takes the next record of a reader. That makes it dirty only if a fetch may have become possible.
    pub(super) fn take(&mut self, slot: Slot, config: &ConsumerConfig) -> Result<Option<ConsumerRecord>> {
        let may_expand = self.can_expand() && self.sets.waiting.is_empty();
        let Some(entry) = self.entries.get_mut(slot) else { return Ok(None) };
        if !std::mem::replace(&mut entry.has_moved, true) {
            self.sets.moved.push(slot);
        }
        let was_full = entry.reader.is_full(config);
        let open_until = entry.reader.open_until();
        let record = entry.reader.next(&entry.partition, config, may_expand);
        entry.is_uncovered |= matches!(record, Ok(Some(_)));
        // The memory changes only between batches.
        if matches!(&record, Ok(Some(record)) if Some(record.offset) < open_until) {
            return record;
        }
        if record.is_err() || entry.reader.lacks_room || was_full != entry.reader.is_full(config) {
            self.at_mut(slot);
        }
        self.recount(slot);
        record
    }
}
