//! The state of one producer.

use std::collections::VecDeque;

use millrace_protocol::{BatchHeader, MarkerRecord};
use millrace_types::{Offset, Timestamp};

use super::Sequence;
use crate::error::AppendError;

/// Number of batches of a producer that are kept, as in Kafka: a producer has at most five requests in flight.
pub(super) const WINDOW: usize = 5;

/// One of a producer's most recent batches, remembered to detect duplicates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Batch {
    pub(super) first_sequence: i32,
    pub(super) last_sequence: i32,
    pub(super) base_offset: Offset,
    pub(super) last_offset: Offset,
    pub(super) timestamp: Timestamp,
}

/// The state of one producer. All remembered batches belong to its current epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) epoch: i16,
    pub(super) window: VecDeque<Batch>,
    pub(super) last_timestamp: Timestamp,
    /// Offset of the producer's latest record, -1 before the first.
    pub(super) last_offset: Offset,
    pub(super) coordinator_epoch: i32,
    /// The offset in the coordinator's log that the producer's latest marker names, see `Marker::decided_at`.
    pub(super) decided_at: Option<Offset>,
    /// First offset of the producer's open transaction.
    pub(super) transaction_start: Option<Offset>,
}

impl Default for Entry {
    fn default() -> Self {
        Self {
            epoch: -1,
            window: VecDeque::new(),
            last_timestamp: -1,
            last_offset: -1,
            coordinator_epoch: -1,
            decided_at: None,
            transaction_start: None,
        }
    }
}

impl Entry {
    /// The last sequence of the current epoch, -1 if there is none.
    pub(super) fn last_sequence(&self) -> i32 {
        self.window.back().map_or(-1, |batch| batch.last_sequence)
    }

    /// Checks whether the batch is a duplicate, and that its epoch is not fenced.
    pub(super) fn check_epoch(&self, header: &BatchHeader) -> Result<Sequence, AppendError> {
        let producer_id = header.producer_id;
        let epoch = header.producer_epoch;
        let sequences = (header.base_sequence, header.last_sequence());
        let same = |batch: &&Batch| (batch.first_sequence, batch.last_sequence) == sequences;
        if epoch == self.epoch
            && let Some(batch) = self.window.iter().find(same)
        {
            let Batch { base_offset, last_offset, timestamp, .. } = *batch;
            return Ok(Sequence::Duplicate { base_offset, last_offset, timestamp });
        }
        if epoch < self.epoch {
            return Err(AppendError::InvalidProducerEpoch { producer_id, epoch, current: self.epoch });
        }
        Ok(Sequence::Due)
    }

    /// Checks that the batch continues the producer's sequence, and is part of its open transaction if there is one.
    pub(super) fn check_sequence(&self, header: &BatchHeader) -> Result<Sequence, AppendError> {
        let producer_id = header.producer_id;
        let epoch = header.producer_epoch;
        // Skip the sequence check for batches that the broker writes itself: they have a producer id but no sequence.
        if header.base_sequence >= 0 && !header.is_control() {
            let expected = if epoch == self.epoch { self.due() } else { 0 };
            if header.base_sequence != expected {
                let sequence = header.base_sequence;
                return Err(AppendError::OutOfOrderSequence { producer_id, epoch, sequence, expected });
            }
        }
        if self.transaction_start.is_some() && !header.is_transactional() {
            return Err(AppendError::InvalidTransactionState(producer_id));
        }
        Ok(Sequence::Due)
    }

    /// Returns the next expected sequence number in the current epoch. It wraps to 0 after `i32::MAX`.
    fn due(&self) -> i32 {
        self.last_sequence().checked_add(1).unwrap_or(0)
    }

    /// Updates the producer's state with a data batch (not a transaction marker).
    pub(super) fn add(&mut self, header: &BatchHeader) {
        self.enter(header.producer_epoch);
        if header.base_sequence >= 0 {
            if self.window.len() == WINDOW {
                self.window.pop_front();
            } else {
                // Short-lived producers send one batch, and doubling would give the others room for eight.
                self.window.reserve_exact(if self.window.is_empty() { 1 } else { WINDOW - self.window.len() });
            }
            self.window.push_back(Batch {
                first_sequence: header.base_sequence,
                last_sequence: header.last_sequence(),
                base_offset: header.base_offset,
                last_offset: header.last_offset(),
                timestamp: header.latest_timestamp(),
            });
        }
        self.last_timestamp = header.latest_timestamp();
        if header.is_transactional() {
            self.transaction_start.get_or_insert(header.base_offset);
        }
    }

    /// Adds a marker. Returns the first offset of the transaction that it ends, if one was open.
    pub(super) fn end_transaction(&mut self, header: &BatchHeader, marker: &MarkerRecord) -> Option<Offset> {
        self.enter(header.producer_epoch);
        self.coordinator_epoch = marker.coordinator_epoch;
        self.decided_at = marker.decided_at.or(self.decided_at);
        self.last_timestamp = header.max_timestamp;
        self.transaction_start.take()
    }

    fn enter(&mut self, epoch: i16) {
        if epoch != self.epoch {
            self.epoch = epoch;
            self.window.clear();
        }
    }
}
