//! Sends the buffered batches in Produce requests, and handles the responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestKind, ResponseKind, TopicName};
use millrace_protocol::conditional::TAG;
use millrace_types::{ErrorCode, Instant};
use uuid::Uuid;

use super::accumulator::QueueIndex;
use super::queue::{Batch, DrainedBatch};
use super::schedule::Ready;
use super::split::is_about_records;
use super::{ProducerCore, Written};
use crate::config::Acks;
use crate::core::backoff::{Backoff, first_backoff};
use crate::core::cluster::RequestId;
use crate::core::kv::unmet_of;
use crate::error::{ClientError, Result};
use crate::wire::text;

/// Maximum size of a request with several batches. The limit bounds latency: no batch is acknowledged until the broker
/// has received and handled the whole request.
const REQUEST_BYTES: usize = 8 << 20;

/// A batch that was taken from its queue for the next Produce request.
struct OutgoingBatch {
    queue_index: QueueIndex,
    batch: Batch,
    bytes: Bytes,
}

/// Whether a batch may have been written despite this error. For example, a leader can append the batch and then
/// resign, and the next leader can keep the batch.
pub(crate) const fn may_follow_append(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeaderOrFollower
            | ErrorCode::RequestTimedOut
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::NetworkException
            | ErrorCode::KafkaStorageError
    )
}

impl ProducerCore {
    /// Sends all batches that are due and can be sent.
    pub(super) fn drain(&mut self, now: Instant) {
        self.review(now);
        let brokers: Vec<i32> = self.schedule.brokers.keys().copied().collect();
        for broker in brokers {
            let mut is_first = true;
            while let Some(queue_indexes) = self.next_places(now, broker, std::mem::take(&mut is_first)) {
                let loaded = self.load(now, &queue_indexes);
                let Some(last) = loaded.last() else { break };
                self.turn.insert(broker, last.queue_index);
                self.send(now, broker, loaded);
                self.review(now);
            }
        }
        self.review(now);
    }

    /// The partitions for the next request to `broker`, if one is due and its connection has room. The first request
    /// also takes batches whose linger time has not expired yet.
    fn next_places(&mut self, now: Instant, broker: i32, is_first: bool) -> Option<Vec<QueueIndex>> {
        let is_short = self.is_short_of_memory();
        let Ready { due, lingering } =
            self.schedule.brokers.get(&broker).filter(|_| self.identities.stamp().is_some())?;
        if (due.is_empty() && (lingering.is_empty() || !is_short)) || !self.cluster.ready(now, broker) {
            return None;
        }
        let mut queue_indexes: Vec<QueueIndex> =
            if is_first || is_short { due.union(lingering).copied().collect() } else { due.iter().copied().collect() };
        let behind =
            self.turn.get(&broker).map_or(0, |last| queue_indexes.partition_point(|queue_index| queue_index <= last));
        queue_indexes.rotate_left(behind);
        Some(queue_indexes)
    }

    /// Takes one batch of each partition, as many as fit into a request.
    fn load(&mut self, now: Instant, queue_indexes: &[QueueIndex]) -> Vec<OutgoingBatch> {
        let mut loaded = Vec::with_capacity(queue_indexes.len());
        let mut bytes_used = 512;
        let identity = self.identities.stamp().flatten();
        let codec = self.config.codec;
        let limit = self.config.max_request_size.min(REQUEST_BYTES);
        for queue_index in queue_indexes {
            let Some(queue) = self.accumulator.queue(*queue_index) else { continue };
            // A failure since the review may have ended the transaction.
            let may_write = self.transactions.as_ref().is_none_or(|transactions| transactions.may_write(*queue_index));
            if !may_write || !queue.may_send(now, identity.is_some()) {
                continue;
            }
            let Some(head) = queue.waiting.front_mut() else { continue };
            head.seal(codec);
            let size = head.bytes() + 32;
            if bytes_used + size > limit && !loaded.is_empty() {
                break;
            }
            match queue.take(codec, identity) {
                Some(DrainedBatch::Send(batch, bytes)) => {
                    bytes_used += size;
                    loaded.push(OutgoingBatch { queue_index: *queue_index, batch, bytes });
                }
                Some(DrainedBatch::Failed(batch, error)) => {
                    queue.gave_up(&batch);
                    self.give_up(batch, error);
                }
                None => {}
            }
        }
        loaded
    }

    fn send(&mut self, now: Instant, broker: i32, loaded: Vec<OutgoingBatch>) {
        let mut topics: BTreeMap<usize, Vec<PartitionProduceData>> = BTreeMap::new();
        for item in &loaded {
            let mut data =
                PartitionProduceData::default().with_index(item.queue_index.1).with_records(Some(item.bytes.clone()));
            if item.batch.has_condition {
                data.unknown_tagged_fields.insert(TAG, Bytes::new());
            }
            topics.entry(item.queue_index.0).or_default().push(data);
        }
        let topic = |(topic, data): (usize, Vec<PartitionProduceData>)| {
            let name = self.accumulator.topic((topic, 0));
            let id = self.accumulator.topic_id((topic, 0));
            TopicProduceData::default().with_name(TopicName(text(&name))).with_topic_id(id).with_partition_data(data)
        };
        let timeout = self.config.client.request_timeout;
        if let Some(transactions) = &mut self.transactions {
            transactions.batch_sent();
        }
        let request = ProduceRequest::default()
            .with_transactional_id(self.transactions.as_ref().map(|transactions| text(&transactions.id).into()))
            .with_acks(self.config.acks.wire())
            .with_timeout_ms(i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX))
            .with_topic_data(topics.into_iter().map(topic).collect());
        let answered = self.config.acks != Acks::None;
        let id = self.cluster.send_ready(now, broker, RequestKind::Produce(request), answered);
        let queue_indexes = loaded.iter().map(|item| item.queue_index).collect();
        for item in loaded {
            let leader = self
                .accumulator
                .name(item.queue_index)
                .and_then(|it| self.cluster.metadata.leader(it, item.queue_index.1));
            let epoch = leader.map_or(-1, |(_, epoch)| epoch);
            if let Some(queue) = self.accumulator.queue(item.queue_index) {
                queue.sent(item.batch, id, epoch);
            }
        }
        self.requests.insert(id, queue_indexes);
    }

    /// Handles the response to a Produce request.
    pub(super) fn produced(&mut self, now: Instant, id: RequestId, result: Result<ResponseKind>) {
        let Some(queue_indexes) = self.requests.remove(&id) else { return };
        let mut rows: Vec<(QueueIndex, PartitionProduceResponse)> = Vec::new();
        let written = self.config.acks == Acks::None && result.is_ok();
        let missing = match result {
            Ok(ResponseKind::Produce(mut response)) => {
                self.name_topics(&queue_indexes, &mut response);
                self.cluster.metadata.take_hints(&response);
                for topic in response.responses {
                    let Some((at, _)) = self.accumulator.find(&topic.name, 0) else { continue };
                    rows.extend(topic.partition_responses.into_iter().map(|row| ((at, row.index), row)));
                }
                ClientError::protocol("Produce", "a partition is missing")
            }
            Ok(_) => ClientError::protocol("Produce", "a response to another request"),
            Err(error) => error,
        };
        let mut order: Vec<(QueueIndex, usize)> = rows.iter().map(|(queue_index, _)| *queue_index).zip(0..).collect();
        order.sort_unstable();
        for queue_index in queue_indexes {
            let found = order.binary_search_by_key(&queue_index, |(queue_index, _)| *queue_index).ok();
            let row = found.and_then(|at| rows.get(order.get(at)?.1)).map(|(_, row)| row);
            // Skip this partition if its batch is no longer in flight. For example, the batch was requeued after a
            // leader change.
            let Some(landed) = self.accumulator.queue(queue_index).and_then(|queue| queue.landed(id)) else { continue };
            let Some(batch) = landed else { continue };
            match row {
                Some(row) => self.answered(now, queue_index, batch, row),
                // With acks=0, a request succeeds as soon as it is written to the socket.
                None if written => self.acknowledged(&batch, Written { base_offset: -1, log_append_time: -1 }),
                None => self.lost(now, queue_index, batch, missing.clone()),
            }
        }
    }

    /// Adds the names of topics to a response that identifies them only by ids (KIP-516).
    fn name_topics(&self, queue_indexes: &[QueueIndex], response: &mut ProduceResponse) {
        if response.responses.iter().all(|topic| !topic.name.is_empty()) {
            return;
        }
        let firsts = queue_indexes.chunk_by(|one, next| one.0 == next.0).filter_map(<[QueueIndex]>::first);
        let ids =
            firsts.map(|queue_index| (self.accumulator.topic_id(*queue_index), self.accumulator.topic(*queue_index)));
        let names: BTreeMap<Uuid, Arc<str>> = ids.collect();
        for topic in response.responses.iter_mut().filter(|topic| topic.name.is_empty()) {
            topic.name = names.get(&topic.topic_id).map_or_else(TopicName::default, |name| TopicName(text(name)));
        }
    }

    /// Handles the result of one partition in a response.
    fn answered(&mut self, now: Instant, queue_index: QueueIndex, mut batch: Batch, row: &PartitionProduceResponse) {
        let code = ErrorCode::from_code(row.error_code);
        let error = self.naming(queue_index, ClientError::broker_with("Produce", code, row.error_message.as_deref()));
        let idempotent = self.identities.enabled();
        match code {
            ErrorCode::None | ErrorCode::DuplicateSequenceNumber => {
                let written = Written { base_offset: row.base_offset, log_append_time: row.log_append_time_ms };
                if let Some(queue) = self.accumulator.queue(queue_index) {
                    queue.acknowledged(&batch, row.base_offset);
                }
                if let Some(transactions) = &mut self.transactions {
                    transactions.batch_written();
                }
                self.accumulator.learn(queue_index, batch.charge, true);
                self.acknowledged(&batch, written);
            }
            _ if is_about_records(code) && batch.is_atomic => {
                let error = unmet_of(row).map_or(error, |unmet| ClientError::ConditionFailed { unmet });
                let committed = self.accumulator.queue(queue_index).map_or(0, |queue| queue.acknowledged_end);
                // The leader looks for a duplicate before it checks a condition (rule C2).
                batch.possibly_written &= !(idempotent && error.fails_for_good(committed));
                self.refused(queue_index, batch, error);
            }
            _ if is_about_records(code) => self.refused_for_records(queue_index, batch, row),
            ErrorCode::OutOfOrderSequenceNumber if idempotent => {
                let Some(queue) = self.accumulator.queue(queue_index) else { return };
                // This error is expected while an older batch is unacknowledged, so requeue `batch` behind the older
                // one.
                if queue.has_older(&batch) {
                    return self.retry(now, queue_index, batch, error);
                }
                if self.transactions.is_some() {
                    return self.refused(queue_index, batch, error);
                }
                match queue.out_of_order(&mut batch) {
                    None => self.retry(now, queue_index, batch, error),
                    Some(uncertain) => {
                        self.refused(queue_index, batch, error.clone());
                        uncertain.into_iter().for_each(|batch| self.refused(queue_index, batch, error.clone()));
                    }
                }
            }
            // The leader cannot add the partition to the transaction until the previous transaction is complete.
            ErrorCode::ConcurrentTransactions => self.retry(now, queue_index, batch, error),
            // A transactional producer cannot restart its sequence numbers within a transaction, so its batch fails.
            ErrorCode::UnknownProducerId | ErrorCode::InvalidProducerEpoch
                if idempotent && self.transactions.is_none() =>
            {
                // The leader has not written the batch: either it does not know this producer, or it knows a later
                // producer epoch.
                if code == ErrorCode::InvalidProducerEpoch {
                    self.identities.renew();
                }
                if let Some(queue) = self.accumulator.queue(queue_index) {
                    queue.settle(&mut batch);
                }
                self.retry(now, queue_index, batch, error);
            }
            _ if error.is_retriable() => {
                batch.possibly_written |= may_follow_append(code);
                self.cluster.metadata.invalidate();
                self.retry(now, queue_index, batch, error);
            }
            _ => self.refused(queue_index, batch, error),
        }
    }

    /// Handles a batch for which no response arrived: retries or fails it, depending on `error`. The batch counts as
    /// possibly written unless it was never sent.
    fn lost(&mut self, now: Instant, queue_index: QueueIndex, mut batch: Batch, error: ClientError) {
        let never_sent = matches!(error, ClientError::UnsupportedVersion { .. } | ClientError::State { .. });
        batch.possibly_written |= !never_sent;
        let retry = error.is_retriable() || matches!(error, ClientError::State { .. } | ClientError::Protocol { .. });
        if retry { self.retry(now, queue_index, batch, error) } else { self.refused(queue_index, batch, error) }
    }

    fn retry(&mut self, now: Instant, queue_index: QueueIndex, mut batch: Batch, error: ClientError) {
        let client = &self.config.client;
        let attempt = batch.attempts.saturating_sub(1);
        let pause = self.cluster.random.backoff(first_backoff(client, &error), client.retry_backoff_max, attempt);
        self.cluster.note_retry(now, &error);
        batch.last_error = Some(error);
        self.counts.retries += 1;
        if let Some(queue) = self.accumulator.queue(queue_index) {
            queue.requeue(batch, now.after(pause));
        }
    }

    pub(super) fn refused(&mut self, queue_index: QueueIndex, batch: Batch, error: ClientError) {
        if let Some(queue) = self.accumulator.queue(queue_index) {
            queue.gave_up(&batch);
        }
        self.give_up(batch, error);
    }

    fn acknowledged(&mut self, batch: &Batch, written: Written) {
        self.settled(batch, Ok(written));
    }

    /// Reports that a batch has failed. The caller has already updated its queue.
    pub(super) fn give_up(&mut self, batch: Batch, mut error: ClientError) {
        if self.fatal.is_none()
            && let Some(transactions) = &mut self.transactions
        {
            error = transactions.part_failed(error, batch.attempts > 0);
        }
        let error = ClientError::NotDelivered { cause: Box::new(error), possibly_written: batch.possibly_written };
        self.settled(&batch, Err(error));
    }

    /// Requeues the in-flight batches of partitions whose leader has changed.
    pub(super) fn abandon_moved(&mut self) {
        for moved in std::mem::take(&mut self.cluster.metadata.moved) {
            let epoch = self.cluster.metadata.leader(&moved.topic, moved.partition).map_or(-1, |(_, epoch)| epoch);
            let queue_index = self.accumulator.find(&moved.topic, moved.partition);
            if let Some(queue) = queue_index.and_then(|queue_index| self.accumulator.queue(queue_index)) {
                queue.abandon(epoch);
                queue.retry_at = Instant::ZERO;
            }
        }
    }

    /// Why buffered records cannot be sent, if known: no broker is reachable, or a partition has no usable leader.
    pub(crate) fn obstacle(&self) -> Option<ClientError> {
        let waits =
            |queue_index: &QueueIndex| self.accumulator.peek(*queue_index).is_some_and(|queue| !queue.is_idle());
        self.active().into_iter().filter(waits).find_map(|queue_index| {
            self.cluster
                .problem()
                .or_else(|| self.cluster.leader_error(&self.accumulator.topic(queue_index), queue_index.1))
        })
    }

    /// Returns the reason why batches could not be sent, if known.
    pub(super) fn cluster_error(&self) -> Option<ClientError> {
        let topics: BTreeSet<ErrorCode> = self.cluster.metadata.topics.values().map(|topic| topic.error).collect();
        let code = topics.into_iter().find(|code| *code != ErrorCode::None);
        code.map(|code| ClientError::broker("Metadata", code)).or_else(|| self.cluster.problem())
    }
}
