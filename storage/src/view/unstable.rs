//! The transactions that hold back the last stable offset: open ones, and ended ones whose marker is not committed.
//!
//! An election can truncate a marker above the high watermark, which opens its transaction again. So a transaction is
//! stable only once the high watermark has passed its marker (transactions T10).
//!
//! A transaction holds back the last stable offset from its first batch that is not deleted (transactions T12).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use millrace_mutation::mutation;
use millrace_types::{Offset, ProducerId};
use parking_lot::RwLock;

use crate::producer_state::OpenTransaction;

/// A transaction whose marker is in the log, but not below the high watermark.
#[derive(Debug, Clone, Copy)]
struct Ended {
    first_offset: Offset,
    marker_offset: Offset,
    /// Whether this entry stands for all transactions that ended before the log was opened.
    is_hold: bool,
}

/// A transaction without a marker.
#[derive(Debug, Clone, Copy)]
struct Open {
    transaction: OpenTransaction,
    /// The offset at which it holds back the last stable offset. `None` if all its batches are deleted.
    holds_at: Option<Offset>,
}

#[derive(Debug, Default)]
struct Transactions {
    open: BTreeMap<ProducerId, Open>,
    /// The offsets at which the transactions in `open` hold back the last stable offset.
    first_offsets: BTreeSet<(Offset, ProducerId)>,
    /// Sorted by both offsets. A transaction is left out if another one began earlier and ended later, because that one
    /// holds back the last stable offset for longer.
    ended: VecDeque<Ended>,
}

/// The unstable transactions of a log. The log's owner changes them, and any thread reads them.
#[derive(Debug)]
pub(crate) struct UnstableTransactions {
    transactions: RwLock<Transactions>,
    /// The lowest first offset of an unstable transaction, `i64::MAX` if there is none.
    first_offset: AtomicI64,
    /// The lowest marker offset in `ended`, `i64::MAX` if there is none. A log without transactions takes no lock
    /// because of it.
    next_marker: AtomicI64,
    /// Whether `ended` still has the entry that [`UnstableTransactions::hold`] has added.
    is_held: AtomicBool,
    /// Whether all batches of an open transaction are deleted. Otherwise an append takes no lock to look for it.
    has_deleted: AtomicBool,
}

impl Default for UnstableTransactions {
    fn default() -> Self {
        let none = || AtomicI64::new(Offset::MAX);
        let is_held = false.into();
        let has_deleted = false.into();
        Self { transactions: RwLock::default(), first_offset: none(), next_marker: none(), is_held, has_deleted }
    }
}

impl UnstableTransactions {
    pub(crate) fn first_offset(&self) -> Offset {
        self.first_offset.load(Ordering::Acquire)
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_held.load(Ordering::Acquire)
    }

    pub(crate) fn open_of(&self, producer: ProducerId) -> Option<OpenTransaction> {
        self.transactions.read().open.get(&producer).map(|open| open.transaction)
    }

    pub(crate) fn has_open(&self) -> bool {
        !self.transactions.read().open.is_empty()
    }

    pub(crate) fn all_open(&self) -> Vec<OpenTransaction> {
        self.transactions.read().open.values().map(|open| open.transaction).collect()
    }

    /// The open transactions that hold back the last stable offset below `start`.
    pub(crate) fn open_below(&self, start: Offset) -> Vec<OpenTransaction> {
        let all = self.transactions.read();
        all.open
            .values()
            .filter(|open| open.holds_at.is_some_and(|at| at < start))
            .map(|open| open.transaction)
            .collect()
    }

    /// Lets `transaction` hold back the last stable offset at `offset` from now on, if it is still open.
    pub(crate) fn move_to(&self, transaction: OpenTransaction, offset: Option<Offset>) {
        if self.open_of(transaction.producer.id) == Some(transaction) {
            self.change(|all| all.insert(transaction, offset));
        }
    }

    /// Notes that the open transaction of `producer` has got another batch at `offset`.
    #[mutation(PassDeletedTransaction)]
    pub(crate) fn extend(&self, producer: ProducerId, offset: Offset) {
        if self.has_deleted.load(Ordering::Acquire) {
            self.change(|all| {
                if let Some(Open { transaction, holds_at: None }) = all.open.get(&producer).copied() {
                    all.insert(transaction, Some(offset));
                }
            });
        }
    }

    /// Adds a transaction whose first batch was appended.
    pub(crate) fn begin(&self, transaction: OpenTransaction) {
        self.change(|all| all.begin(transaction));
    }

    /// Notes that the marker of `producer` was appended at `marker_offset`.
    pub(crate) fn end(&self, producer: ProducerId, marker_offset: Offset) {
        self.change(|all| {
            if let Some(Open { holds_at: Some(first_offset), .. }) = all.open.remove(&producer) {
                all.first_offsets.remove(&(first_offset, producer));
                all.await_commit(Ended { first_offset, marker_offset, is_hold: false });
            }
        });
    }

    /// Keeps all records from `start` on unstable until the high watermark has passed `last_marker`.
    ///
    /// A log that was just opened needs this. Its producer snapshot does not tell where the ended transactions began,
    /// and their markers may not be committed.
    pub(crate) fn hold(&self, start: Offset, last_marker: Offset) {
        self.change(|all| all.await_commit(Ended { first_offset: start, marker_offset: last_marker, is_hold: true }));
    }

    /// Drops the ended transactions whose markers are below `high_watermark`.
    pub(crate) fn commit(&self, high_watermark: Offset) {
        if self.next_marker.load(Ordering::Acquire) < high_watermark {
            self.change(|all| {
                let committed = all.ended.partition_point(|ended| ended.marker_offset < high_watermark);
                all.ended.drain(..committed);
            });
        }
    }

    /// Replaces the open transactions after the log was opened or truncated. `end` is the log end offset.
    pub(crate) fn restore(&self, open: impl Iterator<Item = OpenTransaction>, end: Offset) {
        self.change(|all| {
            all.open.clear();
            all.first_offsets.clear();
            for transaction in open {
                all.begin(transaction);
            }
            // An entry with a truncated marker may stand for other transactions whose markers remain, so it is kept
            // until the whole remaining log is committed.
            all.ended.retain(|ended| ended.first_offset < end);
            for ended in &mut all.ended {
                ended.marker_offset = ended.marker_offset.min(end - 1);
            }
        });
    }

    fn change(&self, change: impl FnOnce(&mut Transactions)) {
        let mut all = self.transactions.write();
        change(&mut all);
        let oldest = all.ended.front();
        let open = all.first_offsets.first().map(|(offset, _)| *offset);
        let first = open.into_iter().chain(oldest.map(|ended| ended.first_offset)).min();
        self.first_offset.store(first.unwrap_or(Offset::MAX), Ordering::Release);
        self.next_marker.store(oldest.map_or(Offset::MAX, |ended| ended.marker_offset), Ordering::Release);
        self.is_held.store(oldest.is_some_and(|ended| ended.is_hold), Ordering::Release);
        self.has_deleted.store(all.open.len() > all.first_offsets.len(), Ordering::Release);
    }
}

impl Transactions {
    fn begin(&mut self, transaction: OpenTransaction) {
        self.insert(transaction, Some(transaction.first_offset));
    }

    fn insert(&mut self, transaction: OpenTransaction, holds_at: Option<Offset>) {
        let producer = transaction.producer.id;
        let before = self.open.insert(producer, Open { transaction, holds_at });
        if let Some(offset) = before.and_then(|before| before.holds_at) {
            self.first_offsets.remove(&(offset, producer));
        }
        self.first_offsets.extend(holds_at.map(|offset| (offset, producer)));
    }

    /// Keeps an ended transaction unstable until its marker is committed.
    #[mutation(StableAtAppendedMarker)]
    fn await_commit(&mut self, ended: Ended) {
        let earlier = self.ended.partition_point(|other| other.first_offset < ended.first_offset);
        self.ended.truncate(earlier);
        self.ended.push_back(ended);
    }
}
