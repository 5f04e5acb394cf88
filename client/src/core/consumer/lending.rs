//! Lends records to the scheduler of `run`. One receipt covers a partition's whole window, and moves with its first
//! unfinished record.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_types::Now;

use super::readers::{Entry, Slot};
use super::receipts::Position;
use super::{ConsumerCore, Selection};
use crate::config::AUTO_COMMIT_INTERVAL;
use crate::core::run::Scheduler;
use crate::error::{ClientError, Result};
use crate::model::ConsumerRecord;
use crate::record::detach;

/// The records of one exchange. They are few enough to stay in the processor's cache until they are handled.
const BATCH: usize = 256;

/// The partitions that have a window. The id of a window is that of its assignment.
#[derive(Debug, Default)]
pub(crate) struct Loans {
    slots: BTreeMap<u64, Slot>,
    /// The version of the readers at the last review.
    version: u64,
}

/// The record's own epoch serves the check for truncation too, since that epoch ends after the position.
const fn position_of(record: &ConsumerRecord) -> Position {
    (record.offset, record.leader_epoch)
}

impl ConsumerCore {
    /// Begins a run, and returns `max_poll_interval`.
    pub(crate) fn begin_lending(&mut self) -> Result<Duration> {
        if self.selection == Selection::Nothing {
            return Err(ClientError::State { reason: "subscribe or assign partitions before run" });
        }
        if self.readers.touched.is_some() {
            return Err(ClientError::State { reason: "a clone of the consumer runs already: raise its concurrency" });
        }
        if self.is_transactional {
            return Err(ClientError::State { reason: "run cannot commit in transactions: use poll" });
        }
        self.readers.touched = Some(BTreeSet::new());
        Ok(self.config.max_poll_interval)
    }

    /// Switches the automatic commits, and returns the former setting.
    pub(crate) fn set_auto_commit(&mut self, now: Now, is_on: bool) -> bool {
        if !is_on {
            let _last = self.commit_processed(now.instant);
        }
        // The interval is not validated while they are off.
        if self.config.auto_commit_interval < Duration::from_millis(1) {
            self.config.auto_commit_interval = AUTO_COMMIT_INTERVAL;
        }
        self.changed = true;
        std::mem::replace(&mut self.config.auto_commit, is_on)
    }

    pub(crate) fn end_lending(&mut self, loans: &mut Loans, scheduler: &mut Scheduler<ConsumerRecord>) {
        scheduler.ids().into_iter().for_each(|id| self.review_loan(loans, scheduler, id, true));
        self.readers.touched = None;
        self.changed = true;
    }

    /// The records and the bytes that a window may have. Each partition has its own share, so a slow one takes nothing
    /// from the others.
    fn window_size(&self, scheduler: &Scheduler<ConsumerRecord>) -> (usize, usize) {
        let records = self.config.max_poll_records.max(scheduler.config.concurrency);
        (records, self.readers.share)
    }

    /// Moves buffered records to their windows. Returns whether more may be ready.
    pub(crate) fn lend(&mut self, loans: &mut Loans, scheduler: &mut Scheduler<ConsumerRecord>) -> Result<bool> {
        let (records, bytes) = self.window_size(scheduler);
        let mut left = BATCH;
        while left > 0 {
            let Some(slot) = self.readers.next_ready(1) else { return Ok(false) };
            let Some(Entry { reader, id, .. }) = self.readers.at_quietly(slot) else { return Ok(false) };
            let id = *id;
            // With a receipt, the reader goes on counting the batches that it leaves.
            reader.receipts.lent.get_or_insert((reader.position, reader.leader_epoch));
            loans.slots.insert(id, slot);
            let mut taken: Result<()> = Ok(());
            let (first, is_full) = scheduler.change(id, |window| {
                while left > 0 && window.is_below(records, bytes) {
                    let next = self.readers.take(slot, &self.config).map_err(|error| taken = Err(error));
                    let Ok(Some(record)) = next else { break };
                    window.push(record);
                    self.counts.records += 1;
                    left -= 1;
                }
                (window.first().map(position_of), !window.is_below(records, bytes))
            });
            if let Some(Entry { reader, .. }) = self.readers.at_quietly(slot) {
                reader.processed = Some((reader.position, reader.leader_epoch));
                reader.receipts.lend_from(first);
                reader.receipts.is_window_full = is_full;
            }
            self.readers.recount(slot);
            if first.is_none() {
                self.review_loan(loans, scheduler, id, true);
            }
            taken?;
        }
        Ok(true)
    }

    /// Moves the receipts behind the finished records, and passes revocations, pauses and seeks on to the windows.
    pub(crate) fn review_loans(&mut self, loans: &mut Loans, scheduler: &mut Scheduler<ConsumerRecord>) {
        scheduler.drain_timeout = self.drain_timeout;
        scheduler.is_shared = self.readers.len() > 1;
        self.readers.file_dirty();
        let mut ids = scheduler.take_changed();
        ids.extend(self.readers.touched.replace(BTreeSet::new()).unwrap_or_default());
        if std::mem::replace(&mut loans.version, self.readers.version) != self.readers.version {
            ids = scheduler.ids();
        }
        ids.into_iter().for_each(|id| self.review_loan(loans, scheduler, id, false));
    }

    fn review_loan(&mut self, loans: &mut Loans, scheduler: &mut Scheduler<ConsumerRecord>, id: u64, ends: bool) {
        let Some(slot) = loans.slots.get_mut(&id) else { return };
        let found = self.readers.slot_of(id, *slot).inspect(|found| *slot = *found);
        if !found.is_some_and(|slot| self.move_receipt(scheduler, slot, ends)) {
            loans.slots.remove(&id);
            scheduler.remove(id);
        }
    }

    /// Returns whether the window goes on. If not, the reader returns to the first unfinished record.
    fn move_receipt(&mut self, scheduler: &mut Scheduler<ConsumerRecord>, slot: Slot, ends: bool) -> bool {
        let (records, bytes) = self.window_size(scheduler);
        let is_drain_over = self.withholds_records();
        let Some(Entry { reader, id, .. }) = self.readers.at_quietly(slot) else { return false };
        // A rewind, or the deletion of the topic, has voided the receipt.
        if reader.receipts.lent.is_none() {
            return false;
        }
        let Some(window) = scheduler.window(*id) else { return false };
        let first = window.first().map(position_of);
        let has_gone_back = window.last().is_some_and(|last| reader.position <= last.offset);
        // A full window waits until a quarter is free, so that it is filled in batches.
        let has_room = window.is_below(records - records / 4, bytes - bytes / 4);
        if std::mem::take(&mut reader.receipts.must_detach) {
            scheduler.change(*id, |window| {
                for record in window.items_mut() {
                    detach(&mut record.key, &mut record.value, &mut record.headers);
                }
            });
        }
        scheduler.pause(*id, reader.paused);
        if reader.is_closing {
            scheduler.close(*id);
        }
        let ends = ends || has_gone_back || (reader.is_closing && is_drain_over) || scheduler.is_over(*id);
        reader.receipts.lend_from(if ends { None } else { first });
        let mut is_dirty = (ends || has_room) && std::mem::take(&mut reader.receipts.is_window_full);
        if let Some(first) = first.filter(|first| ends && first.0 < reader.position) {
            (reader.position, reader.leader_epoch) = first;
            reader.processed = Some(first);
            reader.refetch();
            is_dirty = true;
        }
        if is_dirty || (ends && reader.is_closing) {
            self.readers.at_mut(slot);
        }
        self.readers.recount(slot);
        !ends
    }
}
