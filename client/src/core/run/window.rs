//! The records of one partition from the first unfinished one on, and the order among them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use millrace_types::Offset;

use super::Item;
use crate::config::Order;
use crate::model::Header;
use crate::record::detach;

pub(super) struct Entry<T> {
    pub(super) item: T,
    number: u64,
    pub(super) failures: u32,
    bytes: usize,
    /// The number of the record that waits for this one.
    successor: Option<u64>,
    is_done: bool,
}

/// Records are numbered in the order of their arrival.
pub(crate) struct Window<T> {
    order: Order,
    pub(super) entries: VecDeque<Entry<T>>,
    /// The number of the next record.
    next: u64,
    last_offset: Option<Offset>,
    /// The records below this number have their own memory.
    detached: u64,
    /// The records that wait for no other. The lowest starts first, so that commits advance.
    pub(super) ready: BinaryHeap<Reverse<u64>>,
    /// The last unfinished record for each hash of a key. A collision only costs concurrency.
    tails: BTreeMap<u64, u64>,
    bytes: usize,
    /// The number and the bytes of the entries that are done, behind one that is not.
    overtaking: (usize, usize),
    pub(super) running: usize,
    /// The highest number that has started.
    pub(super) reached: u64,
    /// Only records below this number may start.
    pub(super) limit: u64,
    pub(super) is_paused: bool,
    pub(super) has_turn: bool,
    pub(super) is_changed: bool,
}

fn key_hash(item: &impl Item) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(&item.record().key)
}

impl<T: Item> Window<T> {
    pub(super) const fn new(order: Order, entries: VecDeque<Entry<T>>) -> Self {
        Self {
            order,
            entries,
            next: 0,
            last_offset: None,
            detached: 0,
            ready: BinaryHeap::new(),
            tails: BTreeMap::new(),
            bytes: 0,
            overtaking: (0, 0),
            running: 0,
            reached: 0,
            limit: u64::MAX,
            is_paused: false,
            has_turn: false,
            is_changed: false,
        }
    }

    /// The first record that is not done.
    pub(crate) fn first(&self) -> Option<&T> {
        self.entries.front().map(|entry| &entry.item)
    }

    /// The offset of the latest record, also if that is done.
    pub(crate) const fn last_offset(&self) -> Option<Offset> {
        self.last_offset
    }

    /// Copies the records out of their batches.
    pub(crate) fn detach(&mut self) {
        for entry in self.entries.iter_mut().rev().take_while(|entry| entry.number >= self.detached) {
            let record = entry.item.record_mut();
            detach(&mut record.key, &mut record.value, &mut record.headers);
        }
        self.detached = self.next;
    }

    /// Whether the window has less than both amounts. An empty one takes a record of any size, and a starved one any
    /// number of records.
    pub(crate) fn is_below(&self, records: usize, bytes: usize) -> bool {
        self.entries.is_empty() || ((self.entries.len() < records || self.is_starved()) && self.bytes < bytes)
    }

    /// Whether no record is ready, although a further one could be.
    pub(super) fn is_starved(&self) -> bool {
        self.order != Order::Partition && self.ready.is_empty()
    }

    /// Forgets the records that are done, if they reach one of these amounts. Returns whether it has.
    pub(crate) fn forget_done(&mut self, records: usize, bytes: usize) -> bool {
        let (done, done_bytes) = self.overtaking;
        let is_due = done > 0 && (done >= records || done_bytes >= bytes);
        if is_due {
            self.entries.retain(|entry| !entry.is_done);
            self.bytes -= done_bytes;
            self.overtaking = (0, 0);
        }
        is_due
    }

    pub(crate) fn push(&mut self, item: T) {
        let number = self.next;
        self.next += 1;
        let previous = match self.order {
            Order::Partition => number.checked_sub(1),
            Order::Key => self.tails.insert(key_hash(&item), number),
            Order::Any => None,
        };
        match previous.and_then(|previous| self.entry(previous)) {
            Some(previous) => previous.successor = Some(number),
            None => self.ready.push(Reverse(number)),
        }
        let record = item.record();
        let size = |field: Option<&Bytes>| field.map_or(0, Bytes::len);
        let headers: usize =
            record.headers.iter().map(|it| size_of::<Header>() + it.key.len() + size(it.value.as_ref())).sum();
        let bytes = size_of::<Entry<T>>() + size(record.key.as_ref()) + size(record.value.as_ref()) + headers;
        self.bytes += bytes;
        self.last_offset = Some(record.offset);
        self.entries.push_back(Entry { item, number, failures: 0, bytes, successor: None, is_done: false });
    }

    #[inline]
    fn place_of(&self, number: u64) -> Option<usize> {
        let without_gaps = usize::try_from(number.checked_sub(self.entries.front()?.number)?).ok()?;
        if self.entries.get(without_gaps).is_some_and(|entry| entry.number == number) {
            return Some(without_gaps);
        }
        self.entries.binary_search_by_key(&number, |entry| entry.number).ok()
    }

    #[inline]
    pub(super) fn entry(&mut self, number: u64) -> Option<&mut Entry<T>> {
        self.entries.get_mut(self.place_of(number)?)
    }

    pub(super) fn item(&self, number: u64) -> Option<&T> {
        Some(&self.entries.get(self.place_of(number)?)?.item)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running == 0 && !self.can_start()
    }

    pub(super) fn can_start(&self) -> bool {
        !self.is_paused && self.ready.peek().is_some_and(|next| next.0 < self.limit)
    }

    /// Puts the window `id` at the end of `turns`, if it has work and no turn yet.
    pub(super) fn line_up(&mut self, id: u64, turns: &mut VecDeque<u64>) {
        if !self.has_turn && self.can_start() {
            self.has_turn = true;
            turns.push_back(id);
        }
    }

    pub(super) fn complete(&mut self, number: u64) {
        let order = self.order;
        let Some(entry) = self.entry(number) else { return };
        entry.is_done = true;
        let bytes = entry.bytes;
        if let Some(successor) = entry.successor {
            self.ready.push(Reverse(successor));
        } else if order == Order::Key {
            let hash = key_hash(&entry.item);
            self.tails.remove(&hash);
        }
        self.overtaking.0 += 1;
        self.overtaking.1 += bytes;
        while let Some(entry) = self.entries.front().filter(|entry| entry.is_done) {
            self.overtaking.0 -= 1;
            self.overtaking.1 -= entry.bytes;
            self.bytes -= entry.bytes;
            // Unlike a pop, this drops the large entry without a copy.
            self.entries.drain(..1);
        }
    }
}
