//! Lends records to the scheduler of `run`. One receipt covers a partition's whole window, and moves with its first
//! unfinished record.
//!
//! An eager rebalance revokes all partitions, and gives most of them back. After its drain, their windows are
//! *suspended*: the running handlers go on, and no other starts. A window ends only if its partition does not return.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_types::Now;

use super::memory::Pinned;
use super::reader::Reader;
use super::readers::{Entry, Slot};
use super::receipts::Position;
use super::{ConsumerCore, Selection};
use crate::config::AUTO_COMMIT_INTERVAL;
use crate::core::run::{Scheduler, Window};
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, TopicPartition};

/// The records of one exchange. They are few enough to stay in the processor's cache until they are handled.
const BATCH: usize = 256;

/// The partitions that have a window. The id of a window is that of its assignment.
#[derive(Debug, Default)]
pub(crate) struct Loans {
    slots: BTreeMap<u64, Slot>,
    suspended: BTreeMap<u64, TopicPartition>,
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
        self.check_run()?;
        self.readers.touched = Some(BTreeSet::new());
        Ok(self.config.max_poll_interval)
    }

    /// Fails unless a run can begin.
    pub(super) fn check_run(&self) -> Result<()> {
        if self.selection == Selection::Nothing {
            return Err(ClientError::State { reason: "subscribe or assign partitions before run" });
        }
        if self.readers.touched.is_some() {
            return Err(ClientError::State { reason: "a clone of the consumer runs already: raise its concurrency" });
        }
        if self.is_transactional {
            return Err(ClientError::State { reason: "this consumer has begun its own transactions: go on with poll" });
        }
        Ok(())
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
        ids.extend(loans.suspended.keys());
        if std::mem::replace(&mut loans.version, self.readers.version) != self.readers.version {
            ids = scheduler.ids();
        }
        ids.into_iter().for_each(|id| self.review_loan(loans, scheduler, id, false));
    }

    fn review_loan(&mut self, loans: &mut Loans, scheduler: &mut Scheduler<ConsumerRecord>, id: u64, ends: bool) {
        let Some(slot) = loans.slots.get_mut(&id) else { return };
        let found = self.readers.slot_of(id, *slot).inspect(|found| *slot = *found);
        let goes_on = match found {
            Some(slot) => self.move_receipt(scheduler, slot, ends),
            None => loans.suspended.get(&id).is_some_and(|it| self.move_parked_receipt(scheduler, it, id, ends)),
        };
        if !goes_on {
            loans.slots.remove(&id);
            loans.suspended.remove(&id);
            scheduler.remove(id);
        } else if let Some(entry) = found.and_then(|slot| self.readers.at(slot)) {
            if entry.reader.receipts.is_suspended {
                loans.suspended.entry(id).or_insert_with(|| entry.partition.clone());
            } else {
                loans.suspended.remove(&id);
            }
        }
    }

    /// Returns whether the window goes on. If not, the reader returns to the first unfinished record.
    fn move_receipt(&mut self, scheduler: &mut Scheduler<ConsumerRecord>, slot: Slot, ends: bool) -> bool {
        let (records, bytes) = self.window_size(scheduler);
        let is_drain_over = self.withholds_records();
        // A listener has heard of the revocation, and may have freed what the handlers need.
        let may_suspend = !self.has_listener;
        let Some(Entry { reader, id, may_return, .. }) = self.readers.at_quietly(slot) else { return false };
        let id = *id;
        // A rewind, or the deletion of the topic, has voided the receipt.
        if reader.receipts.lent.is_none() || scheduler.window(id).is_none() {
            return false;
        }
        let has_room = scheduler.change(id, |window| make_room(window, reader, records, bytes));
        let may_stay = *may_return && may_suspend;
        let was_suspended = reader.receipts.is_suspended;
        let stays_suspended = was_suspended && if reader.is_closing { may_stay } else { !reader.has_position() };
        if !stays_suspended {
            scheduler.pause(id, reader.paused);
            if reader.is_closing {
                scheduler.close(id);
            }
        }
        let has_drained = reader.is_closing && (is_drain_over || scheduler.has_drained(id));
        let is_suspended = stays_suspended || (has_drained && may_stay);
        if is_suspended {
            scheduler.suspend(id);
        }
        reader.receipts.is_suspended = is_suspended;
        let position = reader.position;
        let goes_on = follow_window(reader, scheduler, id, ends || (has_drained && !may_stay));
        let has_got_room = (has_room || !goes_on) && std::mem::take(&mut reader.receipts.is_window_full);
        let has_freed_rebalance = reader.is_closing && (!goes_on || is_suspended != was_suspended);
        if has_got_room || has_freed_rebalance || reader.position != position {
            self.readers.at_mut(slot);
        }
        self.readers.recount(slot);
        goes_on
    }

    /// Like [`Self::move_receipt`], while an eager rebalance has taken the partition away.
    fn move_parked_receipt(
        &mut self,
        scheduler: &Scheduler<ConsumerRecord>,
        partition: &TopicPartition,
        id: u64,
        ends: bool,
    ) -> bool {
        let entry = self.readers.parked.get_mut(partition).filter(|entry| entry.id == id);
        let reader = entry.map(|entry| &mut entry.reader).filter(|reader| reader.receipts.lent.is_some());
        reader.is_some_and(|reader| follow_window(reader, scheduler, id, ends))
    }
}

/// Returns whether a quarter of the window is free. A full one waits for that, so that it is filled in batches.
fn make_room(window: &mut Window<ConsumerRecord>, reader: &mut Reader, records: usize, bytes: usize) -> bool {
    // A record that stays behind must not keep the batches of all later ones in memory.
    if window.forget_done(records.div_ceil(4), bytes / 4) | std::mem::take(&mut reader.receipts.must_detach) {
        window.detach();
        reader.receipts.pinned = Pinned::default();
    }
    window.is_below(records - records / 4, bytes - bytes / 4)
}

/// Moves the receipt to the first record of the window `id`, or the reader if the window ends. Returns whether it goes on.
fn follow_window(reader: &mut Reader, scheduler: &Scheduler<ConsumerRecord>, id: u64, ends: bool) -> bool {
    let window = scheduler.window(id);
    let first = window.and_then(Window::first).map(position_of);
    let has_gone_back = window.and_then(Window::last_offset).is_some_and(|last| reader.position <= last);
    if !ends && !has_gone_back && !scheduler.is_over(id) {
        reader.receipts.lend_from(first);
        return true;
    }
    reader.receipts.lend_from(None);
    reader.receipts.is_window_full &= !reader.is_closing;
    if let Some(first) = first.filter(|first| first.0 < reader.position) {
        reader.go_back(first);
    }
    false
}
