//! Buffers the producer's records in per-partition batches, and enforces the memory limit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_types::{Now, Random, Timestamp};
use uuid::Uuid;

use super::partitioner::Sticky;
use super::queue::{Batch, BatchId, PartitionQueue};
use super::schedule::ScheduleEntry;
use crate::config::{Partitioner, ProducerConfig};
use crate::core::cluster::metadata::{Metadata, Topic};
use crate::error::{ClientError, Result};
use crate::model::ProducerRecord;
use crate::record::{BatchBuilder, HEADER_BYTES, RecordFields};

/// The largest initial capacity of a batch. It grows with its records.
const FIRST_BYTES: usize = 16 << 10;

/// Upper bound of a Produce request's size without its batches.
const REQUEST_BYTES: usize = 512;

/// Identifies a partition as `(index of its topic in the accumulator, partition number)`.
pub(super) type QueueIndex = (usize, i32);

/// Position of a record in the buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Appended {
    /// The batch with the record.
    pub batch: BatchId,
    /// The record's index in the batch, from 0.
    pub position: i32,
    /// The partition index.
    pub partition: i32,
    /// The record's timestamp in milliseconds.
    pub timestamp: Timestamp,
    /// Whether the caller has to call `advance` on the producer, because the record has made a batch due, or has
    /// started one that no timer would send in time.
    pub wake: bool,
    /// Whether the record has started the batch.
    pub first: bool,
}

#[derive(Debug, Default)]
struct TopicQueues {
    name: Arc<str>,
    /// Id of the topic to which the batches were sent, or nil while it is unknown.
    id: Uuid,
    partitions: Vec<PartitionQueue>,
    /// The place of each queue in the schedule.
    filed: Vec<ScheduleEntry>,
    sticky: Sticky,
    /// Size of the largest batch that a broker has accepted for this topic.
    taken: usize,
    /// Size of the smallest batch that was refused as too large, or 0 for none.
    refused: usize,
}

impl TopicQueues {
    /// Adds empty queues until there are at least `count`.
    fn grow_to(&mut self, count: usize) {
        if self.partitions.len() < count {
            self.partitions.resize_with(count, PartitionQueue::default);
            self.filed.resize_with(count, ScheduleEntry::default);
        }
    }

    /// Estimates a batch size that brokers will accept for this topic. Returns `usize::MAX` until a batch has been
    /// refused as too large.
    fn batch_bytes(&self) -> usize {
        if self.refused == 0 { usize::MAX } else { (self.refused / 2).max(self.taken) }
    }
}

/// The records that are waiting or in flight.
#[derive(Debug, Default)]
pub(super) struct Accumulator {
    queue_indexes: BTreeMap<Arc<str>, usize>,
    topics: Vec<TopicQueues>,
    /// The partitions with records.
    pub(super) active: BTreeSet<QueueIndex>,
    /// The partitions that have changed since their last review.
    pub(super) dirty: VecDeque<QueueIndex>,
    pub(super) partitioner: Partitioner,
    /// Batches that have neither been acknowledged nor failed.
    pub(super) outstanding: BTreeSet<BatchId>,
    /// Used bytes of the buffer.
    pub(super) used: usize,
    next_id: u64,
}

impl Accumulator {
    /// The id of the next batch.
    pub(super) fn next_batch(&self) -> BatchId {
        BatchId(self.next_id)
    }

    /// Appends `record` and `rest` to a partition of `topic`. Several records, or one with a condition, form a batch
    /// of their own.
    ///
    /// # Errors
    /// The partition does not exist, the record is too large, or the buffer is full.
    pub(super) fn append(
        &mut self,
        now: Now,
        config: &ProducerConfig,
        random: &mut Random,
        record: &ProducerRecord,
        rest: &[ProducerRecord],
        topic: &Topic,
    ) -> Result<Appended> {
        let records = || std::iter::once(record).chain(rest);
        let size: usize = records().map(|record| BatchBuilder::upper_bound(&fields(record))).sum();
        let has_condition = records().any(ProducerRecord::has_condition);
        let is_atomic = has_condition || !rest.is_empty();
        let limit = config.record_limit();
        if size + HEADER_BYTES + REQUEST_BYTES > limit {
            return Err(ClientError::RecordTooLarge { size: size + HEADER_BYTES + REQUEST_BYTES, limit });
        }
        if self.used + size + HEADER_BYTES > config.buffer_memory {
            return Err(ClientError::BufferFull);
        }
        let queue_index = self.queue_index(&record.topic, topic.id);
        let partition = self.partition(queue_index, config, random, record, topic)?;
        for other in rest {
            let by_key = || self.partitioner.partition(other, topic.partitions.len());
            if other.topic != record.topic || other.partition.or_else(by_key).is_some_and(|own| own != partition) {
                return Err(ClientError::State { reason: "the records of an atomic batch must have one partition" });
            }
        }
        let topic = self.topics.get_mut(queue_index).ok_or(ClientError::Closed)?;
        let at = usize::try_from(partition).unwrap_or(0);
        topic.grow_to(at + 1);
        let batch_bytes = config.batch_size.min(config.max_request_size - REQUEST_BYTES).min(topic.batch_bytes());
        let queue = topic.partitions.get_mut(at).ok_or(ClientError::Closed)?;
        let fits = |batch: &Batch| batch.is_open() && batch.attempts == 0 && batch.bytes() + size <= batch_bytes;
        let first = is_atomic || !queue.waiting.back().is_some_and(fits);
        if first {
            let id = BatchId(self.next_id);
            self.next_id += 1;
            let capacity = if is_atomic { 0 } else { batch_bytes.min(FIRST_BYTES).min(queue.expected_bytes()) };
            let mut batch = Batch::new(id, capacity.max(size + HEADER_BYTES), now.instant);
            batch.charge = HEADER_BYTES;
            self.used += HEADER_BYTES;
            queue.waiting.push_back(batch);
            self.outstanding.insert(id);
            self.active.insert((queue_index, partition));
        }
        let batch = queue.waiting.back_mut().ok_or(ClientError::Closed)?;
        let position = batch.count;
        let timestamp = record.timestamp.unwrap_or(now.wall);
        for record in records() {
            batch.builder().ok_or(ClientError::Closed)?.append(record.timestamp.unwrap_or(now.wall), &fields(record));
            batch.count += 1;
        }
        if is_atomic {
            batch.is_atomic = true;
            batch.has_condition = has_condition;
            batch.seal(config.codec);
        }
        batch.charge += size;
        self.used += size;
        topic.sticky.used(size);
        let full = batch.bytes() >= batch_bytes;
        let batch = batch.id;
        let waiting = queue.waiting.len();
        // Behind further batches, the partition is due already.
        let wake = (waiting == 1 && (full || is_atomic)) || (waiting == 2 && first);
        if first || wake {
            self.queue((queue_index, partition));
        }
        Ok(Appended { batch, position, partition, timestamp, wake, first })
    }

    fn queue_index(&mut self, topic: &Arc<str>, id: Uuid) -> usize {
        if let Some(queue_index) = self.queue_indexes.get(topic) {
            return *queue_index;
        }
        let queue_index = self.topics.len();
        self.queue_indexes.insert(Arc::clone(topic), queue_index);
        self.topics.push(TopicQueues { name: Arc::clone(topic), id, ..TopicQueues::default() });
        queue_index
    }

    fn partition(
        &mut self,
        queue_index: usize,
        config: &ProducerConfig,
        random: &mut Random,
        record: &ProducerRecord,
        topic: &Topic,
    ) -> Result<i32> {
        let count = topic.partitions.len();
        let exists = |partition: i32| usize::try_from(partition).is_ok_and(|at| at < count);
        if let Some(partition) = record.partition.or_else(|| self.partitioner.partition(record, count)) {
            let unknown = || ClientError::UnknownPartition {
                topic: Arc::clone(&record.topic),
                partition,
                count: i32::try_from(count).unwrap_or(i32::MAX),
            };
            return exists(partition).then_some(partition).ok_or_else(unknown);
        }
        let Some(TopicQueues { partitions, sticky, .. }) = self.topics.get_mut(queue_index) else { return Ok(0) };
        let queue_of = |at: usize| {
            topic.partitions.get(at).filter(|partition| partition.leader >= 0)?;
            if !config.adaptive_partitioning {
                return Some(0);
            }
            Some(partitions.get(at).map_or(0, |queue| queue.waiting.len()))
        };
        Ok(i32::try_from(sticky.choose(random, config.batch_size, count, queue_of)).unwrap_or(0))
    }

    /// Handles new metadata, in which topics may have been deleted and created again. Returns those topics.
    pub(super) fn update_recreated_topics(&mut self, metadata: &Metadata) -> Vec<Arc<str>> {
        let mut recreated = Vec::new();
        for topic in &mut self.topics {
            topic.sticky.forget_leaderless();
            let id = metadata.topic(&topic.name).map_or(Uuid::nil(), |known| known.id);
            if id.is_nil() || id == topic.id {
                continue;
            }
            if !std::mem::replace(&mut topic.id, id).is_nil() {
                tracing::warn!(topic = &*topic.name, "the topic was deleted and created again");
                topic.partitions.iter_mut().for_each(PartitionQueue::topic_recreated);
                recreated.push(Arc::clone(&topic.name));
            }
        }
        recreated
    }

    /// Returns the partition's key in the accumulator, or `None` if the accumulator has never seen the topic.
    pub(super) fn find(&self, topic: &str, partition: i32) -> Option<QueueIndex> {
        self.queue_indexes.get(topic).map(|queue_index| (*queue_index, partition))
    }

    /// Name of the topic at `queue_index`.
    pub(super) fn topic(&self, queue_index: QueueIndex) -> Arc<str> {
        self.name(queue_index).cloned().unwrap_or_default()
    }

    pub(super) fn name(&self, queue_index: QueueIndex) -> Option<&Arc<str>> {
        Some(&self.topics.get(queue_index.0)?.name)
    }

    /// Id of the topic at `queue_index`, or nil while it is unknown.
    pub(super) fn topic_id(&self, queue_index: QueueIndex) -> Uuid {
        self.topics.get(queue_index.0).map_or(Uuid::nil(), |topic| topic.id)
    }

    /// The queue at `queue_index`, which becomes dirty.
    pub(super) fn queue(&mut self, queue_index: QueueIndex) -> Option<&mut PartitionQueue> {
        let topic = self.topics.get_mut(queue_index.0)?;
        let at = usize::try_from(queue_index.1).ok()?;
        if !std::mem::replace(&mut topic.filed.get_mut(at)?.is_dirty, true) {
            self.dirty.push_back(queue_index);
        }
        topic.partitions.get_mut(at)
    }

    /// Makes all partitions with records dirty.
    pub(super) fn touch_all(&mut self) {
        self.active.iter().copied().collect::<Vec<_>>().into_iter().for_each(|queue_index| _ = self.queue(queue_index));
    }

    /// Ends the review of a queue, and returns its former place in the schedule.
    pub(super) fn refile(&mut self, queue_index: QueueIndex, new: ScheduleEntry) -> ScheduleEntry {
        let filed = self
            .topics
            .get_mut(queue_index.0)
            .and_then(|topic| topic.filed.get_mut(usize::try_from(queue_index.1).ok()?));
        filed.map(|filed| std::mem::replace(filed, new)).unwrap_or_default()
    }

    /// Read-only access to the queue of the partition at `queue_index`.
    pub(super) fn peek(&self, queue_index: QueueIndex) -> Option<&PartitionQueue> {
        self.topics.get(queue_index.0)?.partitions.get(usize::try_from(queue_index.1).ok()?)
    }

    /// Frees the buffer memory that `batch` has used. Called once the batch has been acknowledged or has failed.
    pub(super) fn release(&mut self, batch: &Batch) {
        self.used = self.used.saturating_sub(batch.charge);
    }

    /// Records that a broker accepted a batch of `bytes` (`taken` is true) or refused it as too large. Later batches of
    /// the topic at `queue_index` are sized accordingly.
    pub(super) fn learn(&mut self, queue_index: QueueIndex, bytes: usize, taken: bool) {
        let Some(topic) = self.topics.get_mut(queue_index.0) else { return };
        if taken {
            topic.taken = topic.taken.max(bytes);
        } else if topic.refused == 0 || bytes < topic.refused {
            topic.refused = bytes;
            topic.taken = topic.taken.min(bytes / 2);
        }
    }
}

fn fields(record: &ProducerRecord) -> RecordFields<'_> {
    RecordFields { key: record.key.as_deref(), value: record.value.as_deref(), headers: &record.headers }
}
