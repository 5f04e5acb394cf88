//! The producer's state machine: its state, the methods that the application calls, and the `advance` step that drives
//! it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_types::{ErrorCode, Instant, Now};

use super::accumulator::{Accumulator, Appended, QueueIndex};
use super::identity::Identities;
use super::queue::BatchId;
use super::schedule::Schedule;
use super::split::Split;
use super::transaction::Transactions;
use super::{Counts, Part, ProducerEvent};
use crate::config::{Acks, Partitioner, ProducerConfig};
use crate::core::call::Calls;
use crate::core::cluster::RequestId;
use crate::core::cluster::metadata::{Partition, Topic};
use crate::core::{Cluster, Machine, Random};
use crate::error::{ClientError, Result};
use crate::model::ProducerRecord;

/// The state machine of the producer.
#[derive(Debug)]
pub struct ProducerCore {
    pub(super) config: ProducerConfig,
    pub(super) cluster: Cluster,
    pub(super) calls: Calls,
    pub(super) accumulator: Accumulator,
    pub(super) schedule: Schedule,
    pub(crate) counts: Counts,
    pub(super) identities: Identities,
    /// The state of transactions, if the producer has a transactional id.
    pub(super) transactions: Option<Transactions>,
    /// The partitions of each request in flight.
    pub(super) requests: BTreeMap<RequestId, Vec<QueueIndex>>,
    /// The pending flushes, as `(flush id, limit)`. A flush waits for all batches whose id is below its limit.
    pub(super) flushes: Vec<(u64, BatchId)>,
    pub(super) next_flush: u64,
    /// Batches below this id are sent without waiting for more records.
    pub(super) flush_below: BatchId,
    /// The last partition in the previous request to each broker. The next request starts after it.
    pub(super) turn: BTreeMap<i32, QueueIndex>,
    pub(super) metadata_version: u64,
    /// The error after which the producer cannot send any more records.
    pub(super) fatal: Option<ClientError>,
    pub(super) events: VecDeque<ProducerEvent>,
    /// Batches that were split, until all their records have an outcome.
    pub(super) splits: BTreeMap<BatchId, Split>,
    /// For each completed batch that had to be split, the results of its parts. After `poll_event` has returned the
    /// batch's event, the next call of `poll_event` removes the entry.
    pub(super) finished_splits: BTreeMap<BatchId, Vec<Part>>,
    last_split: Option<BatchId>,
    is_closing: bool,
}

impl ProducerCore {
    /// Creates a producer with this configuration.
    ///
    /// # Errors
    /// The configuration is invalid.
    pub fn new(config: ProducerConfig, random: Random) -> Result<Self> {
        config.validate()?;
        Ok(Self {
            cluster: Cluster::new(config.client.clone(), random, config.max_in_flight, true),
            calls: Calls::default(),
            accumulator: Accumulator::default(),
            schedule: Schedule::default(),
            counts: Counts::default(),
            identities: Identities::new(config.idempotence),
            transactions: None,
            requests: BTreeMap::new(),
            flushes: Vec::new(),
            next_flush: 0,
            flush_below: BatchId(0),
            turn: BTreeMap::new(),
            metadata_version: 0,
            fatal: None,
            events: VecDeque::new(),
            splits: BTreeMap::new(),
            finished_splits: BTreeMap::new(),
            last_split: None,
            is_closing: false,
            config,
        })
    }

    pub(super) fn with_transactions(self, transactions: Transactions) -> Self {
        Self { transactions: Some(transactions), ..self }
    }

    /// Sets the way in which records without a partition get one.
    #[must_use]
    pub fn with_partitioner(mut self, partitioner: Partitioner) -> Self {
        self.accumulator.partitioner = partitioner;
        self
    }

    /// Sets whether the broker may create a missing topic.
    pub(crate) const fn creating_topics(mut self, is_allowed: bool) -> Self {
        self.cluster.metadata.auto_create = is_allowed;
        self
    }

    /// Adds a record to the buffer. Returns `None` while the topic's metadata is not known.
    ///
    /// # Errors
    /// The record is invalid, or the buffer is full ([`ClientError::BufferFull`]). A transactional producer also needs
    /// an open transaction.
    pub fn append(&mut self, now: Now, record: &ProducerRecord) -> Result<Option<Appended>> {
        self.append_atomic(now, std::slice::from_ref(record))
    }

    /// Adds records of one partition as a batch that is written whole or not at all. The result describes the first.
    ///
    /// # Errors
    /// The errors of [`Self::append`], or there is no record, or the records have different partitions.
    pub fn append_atomic(&mut self, now: Now, records: &[ProducerRecord]) -> Result<Option<Appended>> {
        let Some((record, rest)) = records.split_first() else { return Err(ClientError::EMPTY_BATCH) };
        if let Some(error) = &self.fatal {
            return Err(error.clone());
        }
        if self.is_closing {
            return Err(ClientError::Closed);
        }
        if let Some(transactions) = &self.transactions {
            transactions.check_open()?;
        }
        self.cluster.metadata.want(now.instant, &record.topic);
        let is_usable = |topic: &&Topic| topic.error == ErrorCode::None && !topic.partitions.is_empty();
        let Some(topic) = self.cluster.metadata.topics.get(&record.topic).filter(is_usable) else {
            return self.check_waiting(&record.topic).map(|()| None);
        };
        let was_short = self.is_short_of_memory();
        let random = &mut self.cluster.random;
        let mut appended = self.accumulator.append(now, &self.config, random, record, rest, topic)?;
        // A timer that expires within the linger time finds the new batch soon enough.
        let next = self.schedule.deadline();
        let is_timed = now.instant < next && next <= now.instant.after(self.config.linger);
        let queue = || self.accumulator.peek(self.accumulator.find(&record.topic, appended.partition)?);
        let lacks_timer = appended.first && !is_timed && queue().is_some_and(|queue| queue.waiting.len() == 1);
        appended.wake |= lacks_timer || was_short != self.is_short_of_memory();
        Ok(Some(appended))
    }

    /// Returns why the metadata of `topic` is unavailable, if known. Callers use this as the cause in a timeout error.
    #[must_use]
    pub fn topic_error(&self, topic: &str) -> Option<ClientError> {
        let code = self.cluster.metadata.topics.get(topic).map(|topic| topic.error);
        let refused = code.filter(|code| *code != ErrorCode::None).map(|code| ClientError::broker("Metadata", code));
        refused.or_else(|| self.cluster.problem())
    }

    /// Returns the partitions of `topic`, or `None` while they are unknown.
    pub(crate) fn partitions(&mut self, now: Now, topic: &Arc<str>) -> Result<Option<Vec<Partition>>> {
        self.cluster.metadata.want(now.instant, topic);
        match self.cluster.metadata.topic(topic) {
            Some(known) => Ok(Some(known.partitions.clone())),
            None => self.check_waiting(topic).map(|()| None),
        }
    }

    /// Fails if it is pointless to wait for the partitions of `topic`.
    fn check_waiting(&mut self, topic: &str) -> Result<()> {
        self.cluster.metadata.allow_creation(topic);
        let code = self.cluster.metadata.topics.get(topic).map_or(ErrorCode::None, |known| known.error);
        let error = ClientError::broker("Metadata", code).on_topic(topic);
        if code == ErrorCode::None || error.is_retriable() {
            return self.cluster.refusal().cloned().map_or(Ok(()), Err);
        }
        if error.is_unauthorized() {
            // The user may get the permission at any time, and the cache would hide that from the next record.
            self.cluster.metadata.look_again();
        }
        Err(error)
    }

    /// Makes all buffered records due for sending, regardless of `linger`. Returns a flush id, which
    /// [`ProducerEvent::Flushed`] reports once each of these records has been acknowledged or has failed.
    pub fn flush(&mut self) -> u64 {
        self.next_flush += 1;
        self.stop_lingering();
        self.flushes.push((self.next_flush, self.flush_below));
        self.next_flush
    }

    pub(super) fn stop_lingering(&mut self) {
        self.flush_below = self.accumulator.next_batch();
        for queue_index in self.schedule.brokers.values().flat_map(|ready| &ready.lingering) {
            self.accumulator.queue(*queue_index);
        }
    }

    /// If a broker refused `batch` and the producer resent it in smaller parts, returns the result of each part. Call
    /// it right after polling the batch's event.
    #[must_use]
    pub fn parts(&self, batch: BatchId) -> &[Part] {
        self.finished_splits.get(&batch).map_or(&[], Vec::as_slice)
    }

    /// Returns the number of buffer bytes in use.
    #[must_use]
    pub fn buffered_bytes(&self) -> usize {
        self.accumulator.used
    }

    /// Refuses further records. Those in the buffer are still sent.
    pub(crate) fn refuse_records(&mut self) {
        self.is_closing = true;
        self.events.push_back(ProducerEvent::Changed);
    }

    /// Fails all unacknowledged records and closes the connections.
    pub fn close(&mut self, now: Now) {
        self.close_with(now, &ClientError::Closed);
    }

    pub(crate) fn close_with(&mut self, now: Now, error: &ClientError) {
        self.fail_everything(now.instant, error);
        self.cluster.stop(now.instant);
    }

    /// Makes the producer fail permanently: it gives up all records and refuses new ones.
    pub(super) fn fail_everything(&mut self, now: Instant, error: &ClientError) {
        self.fatal = Some(error.clone());
        let queue_indexes: Vec<QueueIndex> = self.accumulator.active.iter().copied().collect();
        for queue_index in queue_indexes {
            let Some(queue) = self.accumulator.queue(queue_index) else { continue };
            let mut batches = queue.drain();
            batches.extend(queue.expire(Instant::NEVER));
            for batch in batches {
                self.give_up(batch, error.clone());
            }
        }
        self.finish_flushes();
        let _unused = now;
    }

    pub(super) fn finish_flushes(&mut self) {
        let oldest = self.accumulator.outstanding.first().copied();
        let done = |below: BatchId| oldest.is_none_or(|oldest| oldest >= below);
        for (flush, _) in self.flushes.iter().filter(|(_, below)| done(*below)) {
            self.events.push_back(ProducerEvent::Flushed(*flush));
        }
        self.flushes.retain(|(_, below)| !done(*below));
    }

    pub(super) fn active(&self) -> BTreeSet<QueueIndex> {
        self.accumulator.active.clone()
    }

    fn step(&mut self, instant: Instant) {
        loop {
            self.cluster.advance(instant);
            self.calls.advance(instant, &mut self.cluster);
            let Some(response) = self.cluster.poll_answer() else { break };
            if let Some(result) = self.calls.answered(instant, &mut self.cluster, response.id, response.result) {
                self.produced(instant, response.id, result);
            }
        }
        while let Some((call, result)) = self.calls.poll() {
            if self.transactions.is_some() {
                self.transaction_answered(instant, call, result);
            } else {
                self.identified(instant, result);
            }
            self.accumulator.touch_all();
        }
        if self.cluster.metadata.version != self.metadata_version {
            self.metadata_version = self.cluster.metadata.version;
            let recreated = self.accumulator.update_recreated_topics(&self.cluster.metadata);
            self.fail_vanished(&recreated);
            self.fail_denied();
            self.accumulator.touch_all();
            self.events.push_back(ProducerEvent::Changed);
        }
        self.fail_refused();
        self.abandon_moved();
        self.review(instant);
        self.identify(instant);
        self.drain(instant);
        self.advance_transaction(instant);
        self.review(instant);
        self.finish_flushes();
        self.cluster.advance(instant);
    }
}

impl Machine for ProducerCore {
    type Event = ProducerEvent;

    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn advance(&mut self, now: Now) {
        self.step(now.instant);
        // A request can fail without reaching a socket, for example if the broker lacks its API. No timer or frame
        // would then cause another call of this method.
        if self.cluster.has_answers() {
            self.step(now.instant);
        }
    }

    fn deadline(&self, now: Now) -> Instant {
        self.cluster.deadline(now.instant).min(self.calls.deadline()).min(self.schedule.deadline())
    }

    fn counts_writes(&self) -> bool {
        self.config.acks == Acks::None
    }

    fn poll_event(&mut self) -> Option<ProducerEvent> {
        if let Some(last) = self.last_split.take() {
            self.finished_splits.remove(&last);
        }
        let event = self.events.pop_front();
        if let Some(ProducerEvent::Batch(id, _)) = &event
            && self.finished_splits.contains_key(id)
        {
            self.last_split = Some(*id);
        }
        event
    }
}
