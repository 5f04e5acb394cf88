//! Keeps the state of the partitions that a rebalance takes away, in case they come back.
//!
//! An eager rebalance revokes all partitions, and gives most of them back. Their entries are parked meanwhile, with
//! their positions, receipts and streams. Once a partition may have another owner, its assignment ends: it keeps its
//! pause, and a later stream waits for the handlers that are still at work.
//!
//! A returning partition looks up its committed offset like a new one. If that has changed, another member has read the
//! partition or an operator has reset it, and the kept position is void.
//!
//! The partition also starts at the committed offset if the application may have discarded records: the application
//! uses transactions, or its rebalance listener has left records uncommitted.

use millrace_types::Instant;

use super::ConsumerCore;
use super::fetcher::reset_stage;
use super::reader::{Reader, Stage};
use super::readers::{Entry, Readers};
use super::receipts::{Receipts, is_about};
use super::reports::ResetCause;
use crate::config::OffsetReset;
use crate::model::{OffsetAndMetadata, TopicPartition};

impl Reader {
    /// Makes a parked reader look up the committed offset. It commits nothing until then.
    pub(super) fn unpark(&mut self) {
        self.is_closing = false;
        self.switched_back = false;
        self.retry_at = Instant::ZERO;
        self.processed = None;
        self.preferred = None;
        self.wrong_metadata = None;
        self.checked_epoch = -1;
        self.high_watermark = -1;
        self.failures = 0;
        self.kept = match std::mem::replace(&mut self.stage, Stage::Committed) {
            Stage::Committed => self.kept.take(),
            Stage::Reading | Stage::Validating(_) => Some(Stage::Reading),
            Stage::Reset(spec, _) => Some(Stage::Reset(spec, None)),
            Stage::Failed(_) => None,
        };
    }
}

impl Readers {
    /// The entry of an assigned or parked partition, for a change that concerns no set.
    pub(super) fn known(&mut self, partition: &TopicPartition) -> Option<&mut Entry> {
        match self.slot(partition) {
            Some(slot) => self.at_quietly(slot),
            None => self.parked.get_mut(partition),
        }
    }

    /// Ends the stream and the receipts of a partition, and moves its position back to the first unfinished record.
    fn end_assignment(&mut self, partition: &TopicPartition) {
        self.last_id += 1;
        let id = self.last_id;
        let Some(entry) = self.known(partition) else { return };
        let reader = &mut entry.reader;
        let ended = std::mem::replace(&mut entry.id, id);
        let receipts = std::mem::take(&mut reader.receipts);
        (reader.position, reader.leader_epoch) = receipts.limit((reader.position, reader.leader_epoch));
        reader.rereads = true;
        entry.may_return = false;
        if std::mem::take(&mut entry.is_split) {
            self.woken.insert(ended);
            self.await_handlers(partition, receipts.numbers());
        }
    }

    /// Ends the assignments of the parked partitions, since other members may own them now.
    pub(super) fn end_parked(&mut self) {
        let waiting = self.parked.values().filter(|entry| entry.may_return);
        for partition in waiting.map(|entry| entry.partition.clone()).collect::<Vec<_>>() {
            self.end_assignment(&partition);
        }
    }

    /// Stops the records of all partitions for good.
    pub(super) fn close_all(&mut self) {
        self.end_parked();
        self.for_each(|entry| {
            entry.reader.is_closing = true;
            entry.may_return = false;
        });
    }

    /// Moves all partitions back to their committed offsets, also those that may still return.
    pub(super) fn rewind(&mut self) {
        let rewind = |Entry { reader, is_uncovered, .. }: &mut Entry| {
            let left = reader.has_position().then_some((reader.position, ResetCause::NotCommitted));
            reader.find(Stage::Committed);
            reader.processed = None;
            reader.receipts = Receipts::default();
            reader.left = left;
            *is_uncovered = false;
        };
        self.for_each(rewind);
        self.parked.values_mut().for_each(rewind);
        self.is_torn = false;
    }

    /// Makes the next stream of `partition` wait for the receipts with these numbers.
    pub(super) fn await_handlers(&mut self, partition: &TopicPartition, numbers: Vec<u64>) {
        if !numbers.is_empty() {
            self.awaited.entry(partition.clone()).or_default().extend(numbers);
        }
    }

    /// Notes the end of a receipt. Returns whether a stream has waited for no other.
    pub(super) fn handler_ended(&mut self, number: u64) -> bool {
        let mut awaited = self.awaited.iter_mut();
        let freed =
            awaited.find_map(|(at, numbers)| (numbers.remove(&number) && numbers.is_empty()).then(|| at.clone()));
        let Some(partition) = freed else { return false };
        self.awaited.remove(&partition);
        self.get_mut(&partition).is_some()
    }
}

impl ConsumerCore {
    /// Gives up the sorted `partitions`, and keeps their state.
    pub(super) fn park(&mut self, partitions: &[TopicPartition]) {
        // A listener that does not commit its records may have discarded them, and expects them again.
        let may_discard = self.has_listener && !self.config.auto_commit;
        for mut entry in self.readers.remove(|entry| partitions.binary_search(&entry.partition).is_ok()) {
            let stays = entry.may_return && !self.is_transactional && !(may_discard && entry.is_uncovered);
            // Any other window of `run` ends with the slot, so its records must be read again.
            let stays = stays && (entry.reader.receipts.lent.is_none() || entry.reader.receipts.is_suspended);
            let partition = entry.partition.clone();
            entry.reader.refetch();
            self.errors.retain(|error| !is_about(error, &partition));
            self.readers.parked.insert(partition.clone(), entry);
            if !stays {
                self.readers.end_assignment(&partition);
            }
        }
    }

    /// Starts to read `partition`, now that the group's committed offset is known.
    pub(super) fn start_reading(&mut self, partition: &TopicPartition, found: Option<&OffsetAndMetadata>) {
        let Some(reader) = self.readers.get_mut(partition).filter(|it| it.stage == Stage::Committed) else { return };
        let committed = found.map(|found| found.offset);
        let is_unchanged = std::mem::replace(&mut reader.committed, committed) == committed;
        let would_skip = committed.is_none() && self.config.offset_reset == OffsetReset::Latest;
        let is_trusted = !reader.rereads || committed.is_some_and(|offset| reader.position < offset);
        let kept = reader.kept.take();
        let kept = kept.filter(|stage| would_skip || (is_unchanged && (is_trusted || *stage != Stage::Reading)));
        if reader.receipts.abandoned.is_some() || (kept.is_none() && reader.receipts.has_unfinished()) {
            self.errors.retain(|error| !is_about(error, partition));
            self.readers.end_assignment(partition);
        }
        let Some(Entry { reader, is_uncovered, .. }) = self.readers.known(partition) else { return };
        tracing::info!(%partition, ?committed, resumes = kept.is_some(), paused = reader.paused, "reading begins");
        *is_uncovered &= kept.is_some();
        match (kept, found, self.fallbacks.remove(partition)) {
            (Some(Stage::Reading), ..) => reader.start_at(reader.position, reader.leader_epoch),
            (Some(stage), ..) => reader.stage = stage,
            (None, Some(found), _) => reader.start_at(found.offset, found.leader_epoch),
            (None, None, Some(offset)) => reader.start_at(offset, -1),
            (None, None, None) => {
                let left = if would_skip { reader.left } else { None };
                reader.begin(reset_stage(self.config.offset_reset, partition));
                reader.left = left;
            }
        }
    }
}
