//! Records that count as processed only when the application says so, in any order.
//!
//! `recv` returns each record with a *receipt*, by which the application marks the record as done. No commit passes the
//! first unfinished record. A receipt that the application drops without marking it leaves its record unfinished. The
//! consumer remembers only the first such record of a partition, since no commit can pass it anyway. Its memory
//! therefore grows only with the receipts that the application still holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_types::{LeaderEpoch, Now, Offset};
use uuid::Uuid;

use super::ConsumerCore;
use super::memory::Pinned;
use super::readers::{Entry, Slot};
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, TopicPartition};

/// An offset to commit, and the leader epoch of the record before it.
pub(super) type Position = (Offset, LeaderEpoch);

/// Identifies one delivery of a record.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeliveryId {
    assignment: AssignmentId,
    number: u64,
    offset: Offset,
    pub(crate) topic_id: Uuid,
}

/// Identifies one assignment of a partition to this consumer.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AssignmentId {
    pub(crate) id: u64,
    slot: Slot,
}

/// The records of one partition that no commit may pass.
#[derive(Debug, Default)]
pub(super) struct Receipts {
    /// The position before each unfinished record, by the number of its ticket. Both ascend together.
    unfinished: BTreeMap<u64, Position>,
    /// The position before the first record that was dropped unfinished.
    pub(super) abandoned: Option<Position>,
    /// The position before the first unfinished record that `run` has.
    pub(super) lent: Option<Position>,
    pub(super) pinned: Pinned,
    /// Whether the window has to copy its records, since their batches are evicted.
    pub(super) must_detach: bool,
    /// Whether `run` has no room for further records.
    pub(super) is_window_full: bool,
    /// Whether the window waits for the return of its partition, and so holds up no rebalance.
    pub(super) is_suspended: bool,
}

impl Receipts {
    /// Moves the receipt of `run` to the `first` record of its window.
    pub(super) fn lend_from(&mut self, first: Option<Position>) {
        self.lent = first;
        self.is_suspended &= first.is_some();
        self.pinned.release(first.map(|first| first.0));
    }

    pub(super) fn has_unfinished(&self) -> bool {
        !self.unfinished.is_empty() || self.lent.is_some()
    }

    /// Whether a rebalance has to wait for records.
    pub(super) fn is_draining(&self) -> bool {
        !self.unfinished.is_empty() || (self.lent.is_some() && !self.is_suspended)
    }

    /// The position before the record of `ticket`, if that is unfinished.
    pub(super) fn before(&self, ticket: &DeliveryId) -> Option<Position> {
        self.unfinished.get(&ticket.number).copied()
    }

    /// The position before the first unfinished record that was taken after the one of `ticket`.
    pub(super) fn first_after(&self, ticket: &DeliveryId) -> Option<Position> {
        self.unfinished.range(ticket.number + 1..).next().map(|(_, position)| *position)
    }

    /// The numbers of the unfinished records' tickets.
    pub(super) fn numbers(&self) -> Vec<u64> {
        self.unfinished.keys().copied().collect()
    }

    pub(super) fn first(&self) -> Option<Position> {
        self.unfinished.values().next().copied().into_iter().chain(self.abandoned).chain(self.lent).min()
    }

    /// The part of `position` that a commit may cover.
    pub(super) fn limit(&self, position: Position) -> Position {
        self.first().filter(|first| first.0 < position.0).unwrap_or(position)
    }

    /// Forgets the records that are read again, since the position has moved to `offset`.
    pub(super) fn restart_at(&mut self, offset: Offset) {
        self.unfinished.retain(|_, position| position.0 < offset);
        self.abandoned.take_if(|position| position.0 >= offset);
    }
}

impl ConsumerCore {
    /// Takes the next record of any partition that is not split off.
    pub(crate) fn next_with_ticket(&mut self) -> Result<Option<(ConsumerRecord, DeliveryId)>> {
        while let Some(slot) = self.readers.next_ready(self.config.max_poll_records) {
            if let Some(taken) = self.take_with_ticket(slot)? {
                return Ok(Some(taken));
            }
        }
        Ok(None)
    }

    fn take_with_ticket(&mut self, slot: Slot) -> Result<Option<(ConsumerRecord, DeliveryId)>> {
        let Some(Entry { reader, .. }) = self.readers.at(slot) else { return Ok(None) };
        let before = (reader.position, reader.leader_epoch);
        let record = self.readers.take(slot, &self.config)?;
        let Some(Entry { reader, id, .. }) = self.readers.at_quietly(slot) else { return Ok(None) };
        reader.processed = Some((reader.position, reader.leader_epoch));
        let Some(record) = record else { return Ok(None) };
        self.counts.records += 1;
        let assignment = AssignmentId { id: *id, slot };
        let number = self.counts.records;
        reader.receipts.unfinished.insert(number, before);
        let ticket = DeliveryId { assignment, number, offset: record.offset, topic_id: reader.topic_id };
        Ok(Some((record, ticket)))
    }

    /// Whether a commit can still cover the record of `ticket`.
    pub(crate) fn is_current(&self, ticket: &DeliveryId) -> bool {
        let entry = self.entry(ticket.assignment);
        !self.is_losing() && entry.is_some_and(|entry| entry.reader.receipts.unfinished.contains_key(&ticket.number))
    }

    /// Ends the wait for a record. Unless it `is_done`, no commit passes it, and the next poll reports that. Returns
    /// whether the consumer has to advance.
    pub(crate) fn finish(&mut self, ticket: &DeliveryId, is_done: bool) -> bool {
        let frees_stream = self.readers.handler_ended(ticket.number);
        self.end_receipt(ticket, is_done) || frees_stream
    }

    fn end_receipt(&mut self, ticket: &DeliveryId, is_done: bool) -> bool {
        let slot = self.find(ticket.assignment);
        let entry = match slot {
            Some(slot) => self.readers.at_quietly(slot),
            None => self.readers.parked.values_mut().find(|entry| entry.id == ticket.assignment.id),
        };
        let Some(Entry { reader, partition, .. }) = entry else { return false };
        let Some(position) = reader.receipts.unfinished.remove(&ticket.number) else { return false };
        let is_lowest = !is_done && reader.receipts.abandoned.is_none_or(|lowest| position < lowest);
        if is_lowest {
            reader.receipts.abandoned = Some(position);
        }
        if reader.is_closing {
            return slot.is_some_and(|slot| self.readers.at_mut(slot).is_some());
        }
        if is_lowest {
            tracing::warn!(%partition, offset = ticket.offset, "a record was dropped before it was marked as done");
            // The limit of the queue does not apply, since each partition has one such error at most.
            self.errors.retain(|error| !is_about(error, partition));
            self.errors.push_back(unfinished(partition, ticket.offset));
            self.changed = true;
        }
        is_lowest
    }

    /// Lets commits pass the dropped records of `partition` when the application chooses a position, unless it has not
    /// heard of them yet.
    pub(super) fn forget_abandoned(&mut self, partition: &TopicPartition) {
        let Some(reader) = self.readers.get_mut(partition) else { return };
        reader.processed = reader.processed.map(|position| reader.receipts.limit(position));
        if reader.receipts.abandoned.is_none() {
            self.errors.retain(|error| !is_about(error, partition));
        } else if !self.errors.iter().any(|error| is_about(error, partition)) {
            reader.receipts.abandoned = None;
        }
    }

    /// Fails if a record that the application has taken is not done.
    pub(crate) fn check_finished(&self) -> Result<()> {
        let first = self.readers.iter().find_map(|(at, reader)| Some(unfinished(at, reader.receipts.first()?.0)));
        first.map_or(Ok(()), Err)
    }

    /// Fails if a dropped record stops the commits of a partition that is still read.
    pub(crate) fn check_abandoned(&self) -> Result<()> {
        let mut open = self.readers.iter().filter(|(_, reader)| !reader.is_closing);
        open.find_map(|(at, reader)| Some(unfinished(at, reader.receipts.abandoned?.0))).map_or(Ok(()), Err)
    }

    /// The entry of `assignment`, also while it is parked.
    fn entry(&self, assignment: AssignmentId) -> Option<&Entry> {
        let assigned = self.find(assignment).and_then(|slot| self.readers.at(slot));
        assigned.or_else(|| self.readers.parked.values().find(|entry| entry.id == assignment.id))
    }

    /// Like [`Self::entry`], for a change.
    pub(super) fn entry_mut(&mut self, ticket: &DeliveryId) -> Option<&mut Entry> {
        match self.find(ticket.assignment) {
            Some(slot) => self.readers.at_mut(slot),
            None => self.readers.parked.values_mut().find(|entry| entry.id == ticket.assignment.id),
        }
    }

    fn find(&self, assignment: AssignmentId) -> Option<Slot> {
        self.readers.slot_of(assignment.id, assignment.slot)
    }

    /// Splits off a partition, so that only [`Self::next_of`] returns its records.
    pub(crate) fn split(&mut self) -> Option<(TopicPartition, AssignmentId)> {
        let slot = self.readers.take_unsplit()?;
        let entry = self.readers.at_mut(slot)?;
        entry.is_split = true;
        Some((entry.partition.clone(), AssignmentId { id: entry.id, slot }))
    }

    /// Undoes [`Self::split`]. The pause keeps an application that drops each stream from a busy loop.
    pub(crate) fn unsplit(&mut self, now: Now, assignment: AssignmentId) {
        let entry = match self.find(assignment) {
            Some(slot) => self.readers.at_mut(slot),
            None => self.readers.parked.values_mut().find(|entry| entry.id == assignment.id),
        };
        let Some(entry) = entry else { return };
        entry.is_split = false;
        entry.reader.retry_at = now.instant.after(self.config.client.retry_backoff_max);
        let partition = entry.partition.clone();
        let numbers = entry.reader.receipts.numbers();
        self.readers.await_handlers(&partition, numbers);
    }

    /// Whether the partition of `assignment` is still read. Its stream outlasts an eager rebalance, unless the
    /// application may wait for the end: in a callback, or to finish the records that it has collected.
    pub(crate) fn is_open(&self, assignment: AssignmentId) -> bool {
        self.entry(assignment).is_some_and(|Entry { reader, may_return, .. }| {
            !reader.is_closing || (*may_return && !self.has_listener && !reader.receipts.has_unfinished())
        })
    }

    /// Takes the next record of a split partition. Errors go to the polls of the whole consumer.
    pub(crate) fn next_of(&mut self, assignment: &mut AssignmentId) -> Option<(ConsumerRecord, DeliveryId)> {
        let slot = self.find(*assignment)?;
        assignment.slot = slot;
        self.readers
            .at(slot)
            .filter(|entry| entry.reader.has_records() && !self.readers.awaited.contains_key(&entry.partition))?;
        self.take_with_ticket(slot).map_err(|error| self.report_error(error)).ok()?
    }

    /// Returns the id of a split partition that has got records, or has ended.
    pub(crate) fn take_woken(&mut self) -> Option<u64> {
        self.readers.woken.pop_first()
    }
}

pub(super) fn is_about(error: &ClientError, at: &TopicPartition) -> bool {
    matches!(error, ClientError::Unfinished { topic, partition, .. } if (topic, *partition) == (&at.topic, at.partition))
}

fn unfinished(partition: &TopicPartition, offset: Offset) -> ClientError {
    ClientError::Unfinished { topic: Arc::clone(&partition.topic), partition: partition.partition, offset }
}
