//! Produces the records of one request with acks=all, and finds the outcome of each.
//!
//! A batch that may have reached its leader is never sent again. Without a producer id, that could write it twice.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use millrace_client::ProducerRecord;
use millrace_client::core::producer::partitioner::partition_of_key;
use millrace_host::{Answer, Failure, LeaderClient, Produced, RetryBudget};
use millrace_protocol::conditional::{TAG, WAIT_MS};
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
use millrace_types::{ErrorCode, Instant, Offset};

use super::conditional::{append, has_conditions, has_header};
use super::topic::{NO_LEADER, REPLICA_WAIT, TIMEOUT, Topic};
use crate::caller_client::CallerClient;
use crate::capacity::Purpose;
use crate::error::{ServiceError, StatusCode};

/// Up to this many records are read on the calling thread, so that they do not wait for a worker behind searches.
const MAX_INLINE_RECORDS: usize = 100;

/// No batch is sent later than this after the start of its request.
const TIME_LIMIT: Duration = Duration::from_secs(30);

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
    is_slow: bool,
    convert: impl Fn(T, ProducerRecord) -> Result<ProducerRecord, String> + Send + 'static,
) -> Result<Vec<Outcome>, ServiceError> {
    let name = topic.name.clone();
    let count = documents.len();
    let convert_all = move || {
        let one = |(at, document)| convert(document, ProducerRecord::to(name.clone())).map_err(|reason| (at, reason));
        documents.into_iter().enumerate().map(one).collect::<Result<Vec<_>, (usize, String)>>()
    };
    let records = if count <= MAX_INLINE_RECORDS && !is_slow { convert_all() } else { topic.work(convert_all).await? };
    let records = records.map_err(|(at, reason)| ServiceError::bad(&format!("records[{at}]: {reason}")))?;
    write(topic, records).await
}

/// Returns the error of a request of which every record has failed. Many senders look only at the status, so the
/// highest one counts: it tells them to try again if that can help any record.
pub(super) fn total_failure(outcomes: &[Outcome]) -> Option<ServiceError> {
    let failures: Vec<_> = outcomes.iter().map(|outcome| outcome.as_ref().err()).collect::<Option<_>>()?;
    let (code, message) = failures.into_iter().rev().max_by_key(|(code, _)| status_of_record(*code))?;
    Some(ServiceError::new(status_of_record(*code), &code.name(), message.clone()))
}

fn status_of_record(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        ErrorCode::InvalidRecord | ErrorCode::InvalidTimestamp | ErrorCode::CorruptMessage => StatusCode::BAD_REQUEST,
        ErrorCode::NotEnoughReplicas | ErrorCode::BrokerNotAvailable | ErrorCode::KafkaStorageError => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ErrorCode::NotEnoughReplicasAfterAppend => StatusCode::GATEWAY_TIMEOUT,
        _ => crate::error::status(code),
    }
}

async fn write(topic: &Topic, records: Vec<ProducerRecord>) -> Result<Vec<Outcome>, ServiceError> {
    let began = topic.now();
    let retry_budget = RetryBudget::new(&topic.caller, TIMEOUT);
    topic.wait_for_quota(&topic.caller.records.produces, began.after(TIMEOUT)).await?;
    let mut writer = Writer::new(topic, records)?;
    if has_conditions(topic, &writer.records) {
        return writer.all_or_nothing().await;
    }
    while !writer.queues.is_empty() {
        writer.round(began, retry_budget).await;
    }
    Ok(writer.outcomes.into_values().collect())
}

impl<'a> Writer<'a> {
    fn new(topic: &'a Topic, records: Vec<ProducerRecord>) -> Result<Self, ServiceError> {
        let count = topic.partitions()?;
        // The records without a key share one partition, so they keep their order and form one batch.
        let [a, b, c, d, ..] = topic.caller.host.random();
        let drawn = (u32::from_be_bytes([a, b, c, d]) % count.max(1) as u32) as i32;
        let shared = (drawn..count).chain(0..drawn).find(|it| topic.leader(*it).is_some()).unwrap_or(drawn);
        let mut queues = BTreeMap::<i32, VecDeque<usize>>::new();
        let mut outcomes = BTreeMap::new();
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
    async fn all_or_nothing(self) -> Result<Vec<Outcome>, ServiceError> {
        let topic = self.topic;
        let records = &self.records;
        records.iter().filter_map(|record| record.partition).try_for_each(|named| topic.check_partition(named))?;
        let is_drawn = topic.partitions()? > 1 && records.iter().any(|it| it.partition.is_none() && it.key.is_none());
        let Some(&partition) = self.queues.keys().next().filter(|_| self.queues.len() == 1 && !is_drawn) else {
            return Err(ServiceError::bad(
                &"a request with a condition is one batch; give all its records one `partition`",
            ));
        };
        let may_wait = has_header(records, &[WAIT_MS]);
        let _place = if may_wait { Some(topic.take(Purpose::Acquire).await?) } else { None };
        let (batch, count) = self.batch(partition, usize::MAX);
        let batch = PartitionProduceData::default().with_index(partition).with_records(Some(batch));
        let batches = vec![batch.with_unknown_tagged_field(TAG, Bytes::new())];
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(REPLICA_WAIT.as_millis() as i32)
            .with_transactional_id(None);
        let request = request.with_topic_data(vec![TopicProduceData::default().with_partition_data(batches)]);
        let first = append(topic, partition, request, Duration::ZERO).await?;
        Ok((first..).take(count).map(|offset| Ok((partition, offset))).collect())
    }

    /// Sends the next batch of each partition that has a leader.
    async fn round(&mut self, began: Instant, retry_budget: RetryBudget<'_>) {
        let topic = self.topic;
        let refusal = match topic.wait_for_quota(&topic.caller.records.produces, began.after(TIME_LIMIT)).await {
            Err(error) => Some((ErrorCode::ThrottlingQuotaExceeded, error.message().to_owned())),
            Ok(()) if topic.now().since(began) > TIME_LIMIT => {
                Some((ErrorCode::RequestTimedOut, "the time is over".to_owned()))
            }
            Ok(()) => None,
        };
        let mut batches = Vec::new();
        let mut sent = BTreeMap::new();
        for partition in self.queues.keys().copied().collect::<Vec<_>>() {
            match (&refusal, topic.leader(partition)) {
                (Some((code, reason)), _) => self.give_up(partition, *code, reason),
                (None, None) if !retry_budget.is_over() => {}
                (None, None) => self.give_up(partition, ErrorCode::LeaderNotAvailable, NO_LEADER),
                (None, Some(leader)) => {
                    let (batch, count) = self.batch(partition, topic.setting(|it| it.max_message_bytes) as usize);
                    batches.push((partition, batch));
                    sent.insert(partition, (topic.at(leader), count));
                }
            }
        }
        if batches.is_empty() && !self.queues.is_empty() {
            retry_budget.pause().await;
        }
        let brokers = &CallerClient::new(&topic.caller);
        let leaders = &|_: &str, partition| Some(sent.get(&partition)?.0);
        let ask = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE };
        let Produced { answers, blamed, throttle_time_ms } = ask.produce(&topic.name, &batches, REPLICA_WAIT).await;
        topic.throttle(&topic.caller.records.produces, throttle_time_ms);
        for (((partition, (_, count)), answer), blamed) in sent.iter().zip(answers).zip(blamed) {
            self.settle(*partition, *count, answer, &blamed);
        }
        self.queues.retain(|_, queue| !queue.is_empty());
    }

    /// Returns a batch with as many of a partition's next records as fit into `most` bytes, and their number.
    fn batch(&self, partition: i32, most: usize) -> (Bytes, usize) {
        let now = self.topic.caller.host.now().wall;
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
        (batch.build().unwrap_or_default(), count)
    }

    /// Takes the answer to a batch of `count` records.
    fn settle(&mut self, partition: i32, count: usize, answer: Answer<Offset>, blamed: &[i32]) {
        let reason = &answer.as_ref().err().map(Failure::reason).unwrap_or_default();
        let code = match answer.as_ref().map_err(|failure| (failure.is_unknown(), failure.code())) {
            Ok(_) => ErrorCode::None,
            // This stands for a request that has not got through to the leader.
            Err((true, ErrorCode::PolicyViolation)) => ErrorCode::ClusterAuthorizationFailed,
            Err((_, code)) => code,
        };
        let blamed = blamed.iter().filter_map(|index| usize::try_from(*index).ok());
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
            let outcome = match answer {
                Ok(first) => Ok((partition, first + index as Offset)),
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
