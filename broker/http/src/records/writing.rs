//! Produces the records of one request with acks=all, and finds the outcome of each.
//!
//! A batch that may have reached its leader is never sent again. Without a producer id, that could write it twice.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use actix_web::ResponseError;
use actix_web::http::StatusCode;
use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::PartitionProduceResponse;
use kafka_protocol::messages::{ProduceRequest, ProduceResponse};
use millrace_client::ProducerRecord;
use millrace_client::core::producer::partitioner::partition_of_key;
use millrace_protocol::conditional::{TAG, WAIT_MS};
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
use millrace_types::{BrokerId, ErrorCode, Instant, Offset};

use super::conditional::{VERSION, append, has_conditions, has_header};
use super::topic::{NO_LEADER, PATIENCE, REPLICA_WAIT, RETRY, Topic};
use crate::error::ApiError;

/// Up to this many records are read on the HTTP thread, so that they do not wait for a worker behind searches.
const FEW: usize = 100;

/// No batch is sent later than this after the start of its request.
const TIME: Duration = Duration::from_secs(30);

/// The partition and the offset of a record, or the reason why it has none.
pub(super) type Outcome = Result<(i32, Offset), (ErrorCode, String)>;

/// The records of a request on their way.
struct Writer<'a> {
    topic: &'a Topic,
    records: Vec<ProducerRecord>,
    /// The positions of the records without an outcome, by partition and in order.
    queues: BTreeMap<i32, VecDeque<usize>>,
    outcomes: BTreeMap<usize, Outcome>,
}

/// Converts `documents` to records, and produces them. Nothing is written if one cannot be converted.
pub(super) async fn produce<T: Send + 'static>(
    topic: &Topic,
    documents: Vec<T>,
    convert: impl Fn(T, ProducerRecord) -> Result<ProducerRecord, String> + Send + 'static,
) -> Result<Vec<Outcome>, ApiError> {
    let (name, count) = (topic.name.clone(), documents.len());
    let convert_all = move || {
        let one = |(at, document)| convert(document, ProducerRecord::to(name.clone())).map_err(|reason| (at, reason));
        documents.into_iter().enumerate().map(one).collect::<Result<Vec<_>, (usize, String)>>()
    };
    let records = if count <= FEW { convert_all() } else { topic.caller.records.work(convert_all).await? };
    let records = records.map_err(|(at, reason)| ApiError::bad(&format!("records[{at}]: {reason}")))?;
    let began = topic.now();
    topic.wait_for_quota(&topic.caller.records.produces, began.after(PATIENCE)).await?;
    let mut writer = Writer::new(topic, records)?;
    if has_conditions(topic, &writer.records) {
        return writer.all_or_nothing().await;
    }
    while !writer.queues.is_empty() {
        writer.round(began).await;
    }
    Ok(writer.outcomes.into_values().collect())
}

fn request(topic: TopicProduceData) -> ProduceRequest {
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(REPLICA_WAIT.as_millis() as i32);
    request.with_transactional_id(None).with_topic_data(vec![topic])
}

impl<'a> Writer<'a> {
    fn new(topic: &'a Topic, records: Vec<ProducerRecord>) -> Result<Self, ApiError> {
        let count = topic.partitions()?;
        // The records without a key share one partition, so they keep their order and form one batch.
        let drawn = (millrace_server::random::seed() % count.max(1) as u64) as i32;
        let shared = (drawn..count).chain(0..drawn).find(|it| topic.leader(*it).is_some()).unwrap_or(drawn);
        let (mut queues, mut outcomes) = (BTreeMap::<i32, VecDeque<usize>>::new(), BTreeMap::new());
        for (at, record) in records.iter().enumerate() {
            let by_key = || record.key.as_ref().map(|key| partition_of_key(key, count as usize));
            let partition = record.partition.or_else(by_key).unwrap_or(shared);
            match topic.check_partition(partition) {
                Ok(()) => queues.entry(partition).or_default().push_back(at),
                Err(error) => {
                    _ = outcomes.insert(at, Err((ErrorCode::UnknownTopicOrPartition, error.message().to_owned())))
                }
            }
        }
        Ok(Self { topic, records, queues, outcomes })
    }

    /// Sends all records as one batch, so that a failed condition keeps each of them out.
    async fn all_or_nothing(self) -> Result<Vec<Outcome>, ApiError> {
        let (topic, records) = (self.topic, &self.records);
        records.iter().filter_map(|record| record.partition).try_for_each(|named| topic.check_partition(named))?;
        let is_drawn = topic.partitions()? > 1 && records.iter().any(|it| it.partition.is_none() && it.key.is_none());
        let Some(&partition) = self.queues.keys().next().filter(|_| self.queues.len() == 1 && !is_drawn) else {
            return Err(ApiError::bad(
                &"a request with a condition is one batch; give all its records one `partition`",
            ));
        };
        let may_wait = has_header(records, &[WAIT_MS]);
        let _place = if may_wait { Some(topic.caller.records.acquires.take().await?) } else { None };
        let (batch, count) = self.batch(partition, usize::MAX);
        let batches = vec![batch.with_unknown_tagged_field(TAG, Bytes::new())];
        let request = request(TopicProduceData::default().with_partition_data(batches));
        let first = append(topic, partition, request, Duration::ZERO).await?;
        Ok((first..).take(count).map(|offset| Ok((partition, offset))).collect())
    }

    /// Sends the next batch of each partition that has a leader.
    async fn round(&mut self, began: Instant) {
        let topic = self.topic;
        let refusal = match topic.wait_for_quota(&topic.caller.records.produces, began.after(TIME)).await {
            Err(error) => Some((ErrorCode::ThrottlingQuotaExceeded, error.message().to_owned())),
            Ok(()) if topic.now().since(began) > TIME => {
                Some((ErrorCode::RequestTimedOut, "the time is over".to_owned()))
            }
            Ok(()) => None,
        };
        let mut by_leader: BTreeMap<BrokerId, BTreeMap<i32, usize>> = BTreeMap::new();
        let mut data: BTreeMap<BrokerId, Vec<PartitionProduceData>> = BTreeMap::new();
        for partition in self.queues.keys().copied().collect::<Vec<_>>() {
            match (&refusal, topic.leader(partition)) {
                (Some((code, reason)), _) => self.give_up(partition, *code, reason),
                (None, None) if topic.now().since(began) < PATIENCE => {}
                (None, None) => self.give_up(partition, ErrorCode::LeaderNotAvailable, NO_LEADER),
                (None, Some(leader)) => {
                    let (batch, count) = self.batch(partition, topic.setting(|it| it.max_message_bytes) as usize);
                    by_leader.entry(leader).or_default().insert(partition, count);
                    data.entry(leader).or_default().push(batch);
                }
            }
        }
        if data.is_empty() && !self.queues.is_empty() {
            tokio::time::sleep(RETRY).await;
        }
        let send = |(leader, batches)| async move {
            let data = TopicProduceData::default().with_topic_id(topic.public_id.0).with_partition_data(batches);
            topic.caller.ask(leader, &request(data), VERSION).await
        };
        for (sent, response) in by_leader.into_values().zip(join_all(data.into_iter().map(send)).await) {
            self.settle(sent, response);
        }
        self.queues.retain(|_, queue| !queue.is_empty());
    }

    /// Returns a batch with as many of a partition's next records as fit into `most` bytes, and their number.
    fn batch(&self, partition: i32, most: usize) -> (PartitionProduceData, usize) {
        let now = self.topic.caller.shared.clock.now().wall;
        let mut batch = BatchBuilder::new(now, Codec::None);
        for record in self.queues.get(&partition).into_iter().flatten().filter_map(|at| self.records.get(*at)) {
            let headers = record.headers.iter().map(|header| (header.key.as_bytes(), header.value.as_deref()));
            let fields = RecordFields { key: record.key.as_deref(), value: record.value.as_deref(), headers };
            if batch.records() > 0 && batch.size() + fields.max_size() > most {
                break;
            }
            batch.append(record.timestamp.unwrap_or(now), &fields);
        }
        let count = batch.records() as usize;
        // Building fails only with a codec or beyond 2 GiB. The leader would refuse the missing records.
        (PartitionProduceData::default().with_index(partition).with_records(batch.build().ok()), count)
    }

    /// Takes a leader's response. `sent` has the number of records that it got for each partition.
    fn settle(&mut self, mut sent: BTreeMap<i32, usize>, response: Result<ProduceResponse, ApiError>) {
        let reason =
            response.as_ref().err().map_or("the leader's answer lacks the partition", ApiError::message).to_owned();
        let code = match response.as_ref().err().map(ApiError::status_code) {
            Some(StatusCode::GATEWAY_TIMEOUT) => ErrorCode::RequestTimedOut,
            Some(StatusCode::FORBIDDEN) => ErrorCode::ClusterAuthorizationFailed,
            Some(StatusCode::CONFLICT) => ErrorCode::UnsupportedVersion,
            _ => ErrorCode::BrokerNotAvailable,
        };
        let response = response.unwrap_or_default();
        self.topic.throttle(&self.topic.caller.records.produces, response.throttle_time_ms);
        for answer in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
            if let Some(count) = sent.remove(&answer.index) {
                self.settle_batch(answer, count);
            }
        }
        sent.into_keys().for_each(|partition| self.give_up(partition, code, &reason));
    }

    fn settle_batch(&mut self, answer: &PartitionProduceResponse, count: usize) {
        let (partition, code) = (answer.index, ErrorCode::from_code(answer.error_code));
        let reason = answer.error_message.as_deref().filter(|it| !it.is_empty()).unwrap_or_else(|| code.message());
        let blamed = answer.record_errors.iter().filter_map(|error| usize::try_from(error.batch_index).ok());
        let mut settled: Vec<usize> = match code {
            ErrorCode::None | ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => (0..count).collect(),
            // The leader has refused the batch for these records alone, so the others are sent again.
            _ => blamed.filter(|index| *index < count).collect(),
        };
        let Some(queue) = self.queues.get_mut(&partition).filter(|_| !settled.is_empty()) else {
            return self.give_up(partition, code, reason);
        };
        settled.sort_unstable();
        settled.dedup();
        for index in settled.into_iter().rev() {
            let outcome = match code {
                ErrorCode::None => Ok((partition, answer.base_offset + index as Offset)),
                _ => Err((code, reason.to_owned())),
            };
            self.outcomes.extend(queue.remove(index).map(|at| (at, outcome)));
        }
    }

    /// Fails all records that a partition has left. A later one must not overtake one that the client sends again.
    fn give_up(&mut self, partition: i32, code: ErrorCode, reason: &str) {
        let queue = self.queues.remove(&partition).unwrap_or_default();
        self.outcomes.extend(queue.into_iter().map(|at| (at, Err((code, reason.to_owned())))));
    }
}
