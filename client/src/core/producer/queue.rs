//! The batches of one partition that are waiting or in flight, and the sequence numbers that keep their order.
//!
//! Invariants, with idempotence (KIP-98):
//! - Batches are acknowledged in id order. A batch is stamped with the producer id, epoch and next sequence number when
//!   it is first sent, and the leader refuses gaps in the sequence.
//! - The first batch with a new producer id or epoch is the only one in flight until it is acknowledged. A leader
//!   accepts any sequence number from an unknown producer, so it could accept the second batch without the first.
//! - A retried batch is the only one in flight. Later batches, which the leader refuses with
//!   OUT_OF_ORDER_SEQUENCE_NUMBER, queue behind it and are resent one at a time.
//! - When the producer gives up on a stamped batch, it cannot tell which sequence number the leader expects next. So
//!   the partition waits until nothing is in flight, then restarts at sequence 0 with a new producer epoch (KIP-360).
//! - A batch that may have been written keeps its stamp until a response shows whether the leader has it. With a new
//!   stamp, the leader would not recognise a retry as a duplicate, and could write the batch twice.

use std::collections::VecDeque;

use bytes::Bytes;
use millrace_types::{Instant, LeaderEpoch, Offset, ProducerId};

use crate::core::cluster::RequestId;
use crate::error::ClientError;
use crate::record::{BatchBuilder, Codec, ProducerStamp, Record, RecordFields, SealedBatch};

/// Identity of a batch within one producer. Ids increase in the order of `send`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchId(pub u64);

/// Producer id and epoch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity {
    pub(super) id: ProducerId,
    pub(super) epoch: i16,
    /// Whether the id belongs to a transactional id, so that all its batches are parts of transactions.
    pub(super) is_transactional: bool,
}

#[derive(Debug)]
enum Contents {
    Open(BatchBuilder),
    Sealed(SealedBatch),
    /// Sealing (compressing) the batch has failed. The error is reported when the batch is due to be sent.
    Broken(ClientError),
}

/// A batch that is waiting or in flight.
#[derive(Debug)]
pub(super) struct Batch {
    pub(super) id: BatchId,
    /// Index of this batch's first record in the original batch. The parts of a split batch share the original's `id`;
    /// an unsplit batch has index 0.
    pub(super) first: i32,
    contents: Contents,
    pub(super) count: i32,
    /// Bytes of the producer's buffer memory charged to this batch.
    pub(super) charge: usize,
    pub(super) created: Instant,
    /// Number of times that the batch was sent.
    pub(super) attempts: u32,
    stamp: Option<(Identity, i32)>,
    /// Whether a broker may have written the batch, although the producer has received no acknowledgement.
    pub(super) possibly_written: bool,
    pub(super) last_error: Option<ClientError>,
    /// Whether the batch is never split.
    pub(super) is_atomic: bool,
    /// Whether the batch needs a topic with conditional appends.
    pub(super) has_condition: bool,
}

impl Batch {
    pub(super) fn new(id: BatchId, capacity: usize, created: Instant) -> Self {
        Self {
            id,
            first: 0,
            contents: Contents::Open(BatchBuilder::with_capacity(capacity)),
            count: 0,
            charge: 0,
            created,
            attempts: 0,
            stamp: None,
            possibly_written: false,
            last_error: None,
            is_atomic: false,
            has_condition: false,
        }
    }

    /// The builder, while the batch accepts records.
    pub(super) fn builder(&mut self) -> Option<&mut BatchBuilder> {
        match &mut self.contents {
            Contents::Open(builder) => Some(builder),
            Contents::Sealed(_) | Contents::Broken(_) => None,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.contents, Contents::Open(_))
    }

    /// Returns the batch's size in bytes: uncompressed while it is open, and compressed once it is sealed.
    pub(super) fn bytes(&self) -> usize {
        match &self.contents {
            Contents::Open(builder) => builder.bytes(),
            Contents::Sealed(sealed) => sealed.bytes(),
            Contents::Broken(_) => 0,
        }
    }

    /// Sort key among the batches of its partition.
    fn order(&self) -> (BatchId, i32) {
        (self.id, self.first)
    }

    /// The records of a sealed batch, or an empty list if they cannot be read.
    pub(super) fn records(&self) -> Vec<Record> {
        match &self.contents {
            Contents::Sealed(sealed) => sealed.records().unwrap_or_default(),
            Contents::Open(_) | Contents::Broken(_) => Vec::new(),
        }
    }

    /// Builds one part of a split batch from `records`, which start at index `from` in this batch and keep their
    /// sequence numbers. `charge` is the part's share of the buffer memory.
    pub(super) fn part(&self, from: i32, records: &[Record], charge: usize) -> Self {
        let mut builder = BatchBuilder::with_capacity(0);
        for record in records {
            let key = record.key.as_deref();
            let value = record.value.as_deref();
            builder.append(record.timestamp, &RecordFields { key, value, headers: &record.headers });
        }
        Self {
            id: self.id,
            first: self.first + from,
            count: builder.count(),
            contents: Contents::Open(builder),
            charge,
            created: self.created,
            attempts: self.attempts,
            stamp: self.stamp.map(|(identity, sequence)| (identity, advance_sequence(sequence, from))),
            possibly_written: self.possibly_written,
            last_error: self.last_error.clone(),
            is_atomic: false,
            has_condition: false,
        }
    }

    /// Closes the batch for further records, and compresses it.
    pub(super) fn seal(&mut self, codec: Codec) {
        let contents = std::mem::replace(&mut self.contents, Contents::Broken(ClientError::Closed));
        self.contents = match contents {
            Contents::Open(builder) => match builder.seal(codec) {
                Ok(sealed) => Contents::Sealed(sealed),
                Err(error) => Contents::Broken(ClientError::protocol("record batch", error.to_string())),
            },
            other => other,
        };
    }

    /// Returns the bytes to send.
    fn encode(&mut self) -> Result<Bytes, ClientError> {
        let stamp = self.stamp.map_or(ProducerStamp::NONE, |(identity, sequence)| ProducerStamp {
            id: identity.id,
            epoch: identity.epoch,
            sequence,
        });
        match &mut self.contents {
            Contents::Sealed(sealed) => {
                if self.stamp.is_some_and(|(identity, _)| identity.is_transactional) {
                    sealed.mark_transactional();
                }
                Ok(sealed.stamp(stamp))
            }
            Contents::Broken(error) => Err(error.clone()),
            Contents::Open(_) => Err(ClientError::protocol("record batch", "sent before it was sealed")),
        }
    }
}

#[derive(Debug)]
struct InFlight {
    /// `None` if the producer gave up on the batch while it was in flight. The entry remains until the response
    /// arrives.
    batch: Option<Batch>,
    request: RequestId,
    leader_epoch: LeaderEpoch,
}

/// A batch that was taken out of the queue for sending.
#[derive(Debug)]
pub(super) enum DrainedBatch {
    /// Send these bytes. [`PartitionQueue::sent`] then adds the batch to those in flight.
    Send(Batch, Bytes),
    /// The batch cannot be encoded.
    Failed(Batch, ClientError),
}

/// The batches of one partition.
#[derive(Debug, Default)]
pub(super) struct PartitionQueue {
    pub(super) waiting: VecDeque<Batch>,
    in_flight: VecDeque<InFlight>,
    /// Time of the next attempt after a failure. Nothing is sent before then.
    pub(super) retry_at: Instant,
    identity: Option<Identity>,
    next_sequence: i32,
    /// Whether the leader has acknowledged a batch with the producer id and epoch in `identity`.
    pub(super) known_to_leader: bool,
    /// Whether the sequence numbers must restart before anything is sent.
    pub(super) needs_reset: bool,
    /// The newest batch that was sent but still unanswered when the topic was deleted and recreated, if any. This batch
    /// and earlier ones may have been written to either the old topic or the new one.
    last_unsettled: Option<BatchId>,
    /// The offset after the last acknowledged record. With acks=all, all offsets below it are committed.
    pub(super) acknowledged_end: Offset,
    /// The buffer memory of the last batch that was sent.
    last_charge: usize,
}

impl PartitionQueue {
    /// The likely size of the next batch. Most partitions of a large topic never fill one.
    pub(super) fn expected_bytes(&self) -> usize {
        if self.waiting.is_empty() { self.last_charge.saturating_mul(2).max(512) } else { usize::MAX }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_empty() && !self.needs_reset
    }

    /// Whether the first waiting batch can be sent without breaking the order.
    pub(super) fn may_send(&self, now: Instant, idempotent: bool) -> bool {
        let Some(head) = self.waiting.front() else { return false };
        if self.retry_at > now || (self.needs_reset && !self.is_unsettled()) {
            return false;
        }
        let retrying = head.attempts > 0
            || self.in_flight.iter().any(|sent| sent.batch.as_ref().is_none_or(|batch| batch.attempts > 1));
        self.in_flight.is_empty() || !idempotent || (self.known_to_leader && !retrying)
    }

    /// Dequeues and encodes the first waiting batch. On its first attempt, the batch is stamped with `identity` and the
    /// next sequence number. Returns `None` if no batch is waiting, or if batches with another producer id or epoch
    /// must complete first.
    pub(super) fn take(&mut self, codec: Codec, identity: Option<Identity>) -> Option<DrainedBatch> {
        let head = self.waiting.front()?;
        if let (None, Some(identity)) = (head.stamp, identity)
            && self.identity != Some(identity)
        {
            // Batches with different epochs must not be in flight at the same time.
            if !self.in_flight.is_empty() {
                return None;
            }
            self.identity = Some(identity);
            self.next_sequence = 0;
            self.known_to_leader = false;
        }
        let mut batch = self.waiting.pop_front()?;
        batch.seal(codec);
        if let (None, Some(identity)) = (batch.stamp, identity) {
            batch.stamp = Some((identity, self.next_sequence));
            self.next_sequence = advance_sequence(self.next_sequence, batch.count);
        }
        Some(match batch.encode() {
            Ok(bytes) => DrainedBatch::Send(batch, bytes),
            Err(error) => DrainedBatch::Failed(batch, error),
        })
    }

    /// Records that the batch is in flight in `request`.
    pub(super) fn sent(&mut self, mut batch: Batch, request: RequestId, leader_epoch: LeaderEpoch) {
        batch.attempts = batch.attempts.saturating_add(1);
        self.last_charge = batch.charge;
        self.in_flight.push_back(InFlight { batch: Some(batch), request, leader_epoch });
    }

    /// Removes the in-flight entry of `request` and returns its batch. Returns `None` if there is no such entry, and
    /// `Some(None)` if the batch was given up while in flight.
    pub(super) fn landed(&mut self, request: RequestId) -> Option<Option<Batch>> {
        let at = self.in_flight.iter().position(|sent| sent.request == request)?;
        self.in_flight.remove(at).map(|sent| sent.batch)
    }

    /// Records that the leader knows the current producer id and epoch, if the acknowledged `batch` carried them.
    pub(super) fn acknowledged(&mut self, batch: &Batch, base_offset: Offset) {
        if base_offset >= 0 {
            self.acknowledged_end = base_offset.saturating_add(batch.count.into());
        }
        self.known_to_leader |= batch.stamp.is_some_and(|(identity, _)| self.identity == Some(identity));
    }

    /// Whether a batch older than `than` is still waiting or in flight.
    pub(super) fn has_older(&self, than: &Batch) -> bool {
        let is_older = |batch: &Batch| batch.order() < than.order();
        let in_flight = self.in_flight.iter().any(|sent| sent.batch.as_ref().is_none_or(is_older));
        in_flight || self.waiting.iter().any(is_older)
    }

    /// Puts `batch` back at its original position in the queue. The partition sends nothing before `retry_at`.
    pub(super) fn requeue(&mut self, batch: Batch, retry_at: Instant) {
        self.retry_at = self.retry_at.max(retry_at);
        let at = self.waiting.iter().position(|other| other.order() > batch.order()).unwrap_or(self.waiting.len());
        self.waiting.insert(at, batch);
    }

    /// Updates the sequence state after `batch` has failed permanently.
    ///
    /// The next batch reuses the failed batch's sequence numbers if two conditions hold: `batch` was certainly not
    /// written, and no later batch has sequence numbers yet. Otherwise the partition's sequence must restart.
    pub(super) fn gave_up(&mut self, batch: &Batch) {
        let Some((identity, sequence)) = batch.stamp else { return };
        if self.identity != Some(identity) {
            return;
        }
        let was_last = advance_sequence(sequence, batch.count) == self.next_sequence;
        if was_last && !batch.possibly_written {
            self.next_sequence = sequence;
        } else {
            self.needs_reset = true;
        }
    }

    /// Whether a queued batch may already be in the log under its current producer epoch and sequence number.
    fn is_unsettled(&self) -> bool {
        self.waiting.iter().any(|batch| batch.possibly_written)
    }

    /// Called when the leader has rejected the producer id, epoch or sequence of `first`.
    ///
    /// The leader has then written neither `first` nor any later batch. So this marks `first` and all waiting batches
    /// as not written, and schedules a restart of their sequence numbers.
    pub(super) fn settle(&mut self, first: &mut Batch) {
        first.possibly_written = false;
        self.waiting.iter_mut().for_each(|batch| batch.possibly_written = false);
        self.needs_reset = true;
    }

    /// Restarts the sequence numbers at 0 if `needs_reset` is set.
    ///
    /// The restart waits until nothing is in flight and no waiting batch might already be in the log. Returns the
    /// producer id and epoch that this partition must stop using, or `None` if it did not restart.
    pub(super) fn reset(&mut self) -> Option<Identity> {
        if !self.needs_reset || !self.in_flight.is_empty() || self.is_unsettled() {
            return None;
        }
        self.needs_reset = false;
        self.waiting.iter_mut().for_each(|batch| batch.stamp = None);
        self.next_sequence = 0;
        self.identity.take()
    }

    /// Requeues the in-flight batches that were sent to a leader older than `leader_epoch`. Marks them as possibly
    /// written, because the old leader may have appended them.
    pub(super) fn abandon(&mut self, leader_epoch: LeaderEpoch) {
        let (old, current): (VecDeque<InFlight>, VecDeque<InFlight>) =
            self.in_flight.drain(..).partition(|sent| sent.leader_epoch < leader_epoch);
        self.in_flight = current;
        for mut batch in old.into_iter().filter_map(|sent| sent.batch) {
            batch.possibly_written = true;
            self.requeue(batch, Instant::ZERO);
        }
    }

    /// Requeues all in-flight batches after the topic was deleted and recreated; the new leader does not know this
    /// producer.
    ///
    /// A request that identified the topic by name, not by id, may have been written to the new topic. So the batches
    /// keep their sequence numbers, which lets the leader detect duplicates.
    pub(super) fn topic_recreated(&mut self) {
        self.acknowledged_end = 0;
        let in_flight = self.in_flight.iter().filter_map(|sent| sent.batch.as_ref());
        let unsettled = in_flight.chain(self.waiting.iter().filter(|batch| batch.possibly_written));
        self.last_unsettled = unsettled.map(|batch| batch.id).max().max(self.last_unsettled);
        self.abandon(LeaderEpoch::MAX);
        self.known_to_leader = false;
        self.retry_at = Instant::ZERO;
    }

    /// Handles OUT_OF_ORDER_SEQUENCE_NUMBER for `first`, the oldest unacknowledged batch.
    ///
    /// Returns `None` if the gap in the sequence comes from an earlier batch that the producer has given up. Then
    /// neither `first` nor any later batch was written, and all can be retried with new sequence numbers.
    ///
    /// Otherwise the leader has lost acknowledged records, or the topic was recreated. In that case, removes and
    /// returns the waiting batches that may have been written. The caller must fail them, because resending could
    /// create duplicates.
    pub(super) fn out_of_order(&mut self, first: &mut Batch) -> Option<Vec<Batch>> {
        let gap = std::mem::replace(&mut self.needs_reset, true);
        if gap && self.last_unsettled.is_none_or(|last| last < first.id) {
            self.settle(first);
            return None;
        }
        let (uncertain, rest) = self.waiting.drain(..).partition::<VecDeque<_>, _>(|batch| batch.possibly_written);
        self.waiting = rest;
        Some(uncertain.into())
    }

    /// Removes and returns the batches that were created at `before` or earlier.
    pub(super) fn expire(&mut self, before: Instant) -> Vec<Batch> {
        let mut expired = Vec::new();
        for sent in &mut self.in_flight {
            if sent.batch.as_ref().is_some_and(|batch| batch.created <= before)
                && let Some(mut batch) = sent.batch.take()
            {
                batch.possibly_written = true;
                expired.push(batch);
            }
        }
        while self.waiting.front().is_some_and(|batch| batch.created <= before) {
            expired.extend(self.waiting.pop_front());
        }
        // A batch that was never sent is late for the same reason as the one before it.
        let mut cause: Option<ClientError> = None;
        for batch in expired.iter_mut().chain(self.waiting.front_mut()) {
            if batch.attempts == 0 && cause.is_some() {
                batch.last_error.clone_from(&cause);
            }
            cause.clone_from(&batch.last_error);
        }
        for batch in &expired {
            self.gave_up(batch);
        }
        expired
    }

    /// Removes and returns all waiting batches.
    pub(super) fn drain(&mut self) -> Vec<Batch> {
        self.waiting.drain(..).collect()
    }

    /// The error of the oldest batch that is being retried.
    pub(super) fn last_error(&self) -> Option<ClientError> {
        let in_flight = self.in_flight.iter().filter_map(|sent| sent.batch.as_ref());
        in_flight.chain(self.waiting.front()).find_map(|batch| batch.last_error.clone())
    }

    /// Creation time of the oldest batch.
    pub(super) fn oldest(&self) -> Option<Instant> {
        let in_flight = self.in_flight.iter().filter_map(|sent| sent.batch.as_ref());
        in_flight.chain(self.waiting.front()).map(|batch| batch.created).min()
    }
}

/// Returns `sequence + count`, wrapping from 2^31 - 1 to 0.
fn advance_sequence(sequence: i32, count: i32) -> i32 {
    let next = (i64::from(sequence) + i64::from(count)) % (i64::from(i32::MAX) + 1);
    i32::try_from(next).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sequence_numbers_wrap_to_zero() {
        assert_eq!(advance_sequence(0, 3), 3);
        assert_eq!(advance_sequence(i32::MAX, 1), 0);
        assert_eq!(advance_sequence(i32::MAX - 1, 3), 1);
    }

    #[test]
    fn a_batch_returns_to_its_position_in_the_queue() {
        let mut queue = PartitionQueue::default();
        for id in [1, 4] {
            queue.waiting.push_back(Batch::new(BatchId(id), 0, Instant::ZERO));
        }
        queue.requeue(Batch::new(BatchId(3), 0, Instant::ZERO), Instant::ZERO);
        let ids: Vec<u64> = queue.waiting.iter().map(|batch| batch.id.0).collect();
        assert_eq!(ids, [1, 3, 4]);
        let at = |id| Batch::new(BatchId(id), 0, Instant::ZERO);
        assert!(queue.has_older(&at(3)) && !queue.has_older(&at(1)));
    }
}
