//! The Kafka requests to leaders. Their futures are boxed, so that they are compiled here and not in each user.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::LocalBoxFuture;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    BrokerId, FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest, RequestKind, ResponseKind,
};
use kafka_protocol::protocol::StrBytes;
use millrace_client::ClientError;
use millrace_protocol::BatchHeader;
use millrace_types::{ErrorCode, LeaderEpoch, Offset, Timestamp};

use crate::answer::{Answer, Failure};
use crate::leaders::{Leader, LeaderClient, LeaderPartitions, PartitionName, PartitionRequest, TakeOutcome};

/// The special timestamp for the high watermark, or for the last stable offset of committed records.
pub const LATEST: Timestamp = -1;
/// The special timestamp for the log start offset.
pub const EARLIEST: Timestamp = -2;

/// The most lookups by time in one request. They read batches, and an arbiter serves a request without a pause.
const TIMES_MAX: usize = 128;

/// The replica id of a request that no broker sends.
const CONSUMER: BrokerId = BrokerId(-1);

/// One partition of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct Read {
    /// The partition's index.
    pub partition: i32,
    /// The first offset that is wanted.
    pub offset: Offset,
    /// The epoch of the batch before `offset`, by which the leader finds a divergence, or -1.
    pub last_epoch: LeaderEpoch,
    /// The most bytes of this partition, unless the response's first batch is larger.
    pub max_bytes: i32,
}

/// The limits of a fetch.
#[derive(Debug, Clone, Copy)]
pub struct FetchLimits {
    /// The most bytes from one leader.
    pub max_bytes: i32,
    /// How long a leader waits for a first record.
    pub wait: Duration,
    /// Whether the fetch ends at the last stable offset, and names the aborted transactions.
    pub is_committed: bool,
}

/// The outcome of a fetch.
#[derive(Debug)]
pub struct Fetched {
    /// One answer for each read. Over its quota, a leader may leave a partition empty or unanswered.
    pub answers: Vec<Answer<PartitionData>>,
    /// The longest wait that a leader has demanded of the user.
    pub throttle_time_ms: i32,
}

/// The outcome of a produce.
#[derive(Debug)]
pub struct Produced {
    /// The base offset of each batch.
    pub answers: Vec<Answer<Offset>>,
    /// For each batch, the indexes of the records for which its leader has refused it.
    pub blamed: Vec<Vec<i32>>,
    /// The longest wait that a leader has demanded of the user.
    pub throttle_time_ms: i32,
}

impl<'a> LeaderClient<'a> {
    /// Returns the offset and the timestamp of the first record at or after `timestamp`, or -1 for both. The places of
    /// a topic must be adjacent.
    pub fn list_offsets(
        self,
        places: &'a [PartitionName<'a>],
        timestamp: Timestamp,
        is_committed: bool,
    ) -> LocalBoxFuture<'a, Vec<Answer<(Offset, Timestamp)>>> {
        Box::pin(async move {
            let api = "ListOffsets";
            let mut found = vec![(-1, -1); places.len()];
            let row = |(at, leader): &(usize, Leader)| {
                let row = ListOffsetsPartition::default().with_partition_index(places[*at].1);
                row.with_current_leader_epoch(leader.epoch).with_timestamp(timestamp)
            };
            let build = &|led: &LeaderPartitions| {
                let topics = led.chunk_by(|one, next| places[one.0].0 == places[next.0].0).map(|same| {
                    let topic = ListOffsetsTopic::default().with_name(text(places[same[0].0].0).into());
                    topic.with_partitions(same.iter().map(row).collect())
                });
                let request = ListOffsetsRequest::default().with_replica_id(CONSUMER).with_topics(topics.collect());
                RequestKind::ListOffsets(request.with_isolation_level(is_committed.into()))
            };
            let read = &mut |response, settle: &mut TakeOutcome<'_>| {
                let ResponseKind::ListOffsets(response) = response else { return };
                for topic in &response.topics {
                    for row in &topic.partitions {
                        if let Some(at) = settle((topic.name.as_str(), row.partition_index), check(api, row.error_code))
                        {
                            found[at] = (row.offset, row.timestamp);
                        }
                    }
                }
            };
            let most = if matches!(timestamp, EARLIEST | LATEST) { usize::MAX } else { TIMES_MAX };
            fill(self.run(PartitionRequest { api, places, is_idempotent: true, most, build, read }).await, found)
        })
    }

    /// Returns the offset at which `epoch` ends in each of a topic's `count` partitions, or -1.
    pub fn epoch_ends(
        self,
        topic: &'a str,
        count: usize,
        epoch: LeaderEpoch,
    ) -> LocalBoxFuture<'a, Vec<Answer<Offset>>> {
        Box::pin(async move {
            let api = "OffsetForLeaderEpoch";
            let mut found = vec![-1; count];
            let places = &Vec::from_iter((0..).take(count).map(|partition| (topic, partition)));
            let build = &|led: &LeaderPartitions| {
                let row = OffsetForLeaderPartition::default().with_leader_epoch(epoch);
                let rows = led.iter().map(|(at, _)| row.clone().with_partition(places[*at].1)).collect();
                let topic = OffsetForLeaderTopic::default().with_topic(text(topic).into()).with_partitions(rows);
                let request = OffsetForLeaderEpochRequest::default().with_replica_id(CONSUMER);
                RequestKind::OffsetForLeaderEpoch(request.with_topics(vec![topic]))
            };
            let read = &mut |response, settle: &mut TakeOutcome<'_>| {
                let ResponseKind::OffsetForLeaderEpoch(response) = response else { return };
                for row in response.topics.iter().flat_map(|topic| &topic.partitions) {
                    if let Some(at) = settle((topic, row.partition), check(api, row.error_code)) {
                        found[at] = row.end_offset;
                    }
                }
            };
            fill(
                self.run(PartitionRequest { api, places, is_idempotent: true, most: usize::MAX, build, read }).await,
                found,
            )
        })
    }

    /// Fetches from partitions of `topic`, also records that are not due.
    /// A leader fills its response in the order of `reads`.
    pub fn fetch(self, topic: &'a str, reads: &'a [Read], limits: FetchLimits) -> LocalBoxFuture<'a, Fetched> {
        Box::pin(async move {
            let api = "Fetch";
            let mut found = vec![PartitionData::default(); reads.len()];
            let mut throttle_time_ms = 0;
            let places = &Vec::from_iter(reads.iter().map(|read| (topic, read.partition)));
            let row = |(at, leader): &(usize, Leader)| {
                FetchPartition::default()
                    .with_partition(reads[*at].partition)
                    .with_current_leader_epoch(leader.epoch)
                    .with_fetch_offset(reads[*at].offset)
                    .with_last_fetched_epoch(reads[*at].last_epoch)
                    .with_partition_max_bytes(reads[*at].max_bytes)
            };
            let build = &|led: &LeaderPartitions| {
                let topic = FetchTopic::default().with_topic(text(topic).into()).with_topic_id(led[0].1.topic_id);
                let request = FetchRequest::default()
                    .with_unknown_tagged_field(millrace_protocol::CARRY_TAG, Bytes::new())
                    .with_max_wait_ms(limits.wait.as_millis() as i32)
                    .with_min_bytes((!limits.wait.is_zero()).into())
                    .with_max_bytes(limits.max_bytes)
                    .with_isolation_level(limits.is_committed.into());
                RequestKind::Fetch(request.with_topics(vec![topic.with_partitions(led.iter().map(row).collect())]))
            };
            let read = &mut |response, settle: &mut TakeOutcome<'_>| {
                let ResponseKind::Fetch(response) = response else { return };
                throttle_time_ms = response.throttle_time_ms.max(throttle_time_ms);
                if response.error_code != 0 {
                    places.iter().for_each(|place| _ = settle(*place, check(api, response.error_code)));
                }
                for row in response.responses.into_iter().flat_map(|topic| topic.partitions) {
                    if let Some(at) = settle((topic, row.partition_index), check(api, row.error_code)) {
                        found[at] = row;
                    }
                }
            };
            let answers =
                self.run(PartitionRequest { api, places, is_idempotent: true, most: usize::MAX, build, read }).await;
            Fetched { answers: fill(answers, found), throttle_time_ms }
        })
    }

    /// Appends one batch to each of some partitions of `topic`, with acks=all. A leader waits for its replicas for
    /// `wait`. A batch that may have been written is sent again only if all batches have a producer id.
    pub fn produce(self, topic: &'a str, batches: &'a [(i32, Bytes)], wait: Duration) -> LocalBoxFuture<'a, Produced> {
        Box::pin(async move {
            let api = "Produce";
            let mut found = vec![-1; batches.len()];
            let mut throttle_time_ms = 0;
            let mut blamed = vec![Vec::new(); batches.len()];
            let places = &Vec::from_iter(batches.iter().map(|(partition, _)| (topic, *partition)));
            let row = |(at, _): &(usize, Leader)| {
                PartitionProduceData::default().with_index(batches[*at].0).with_records(Some(batches[*at].1.clone()))
            };
            let build = &|led: &LeaderPartitions| {
                let topic = TopicProduceData::default().with_name(text(topic).into()).with_topic_id(led[0].1.topic_id);
                let topics = vec![topic.with_partition_data(led.iter().map(row).collect())];
                let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(wait.as_millis() as i32);
                RequestKind::Produce(request.with_transactional_id(None).with_topic_data(topics))
            };
            let read = &mut |response, settle: &mut TakeOutcome<'_>| {
                let ResponseKind::Produce(response) = response else { return };
                throttle_time_ms = response.throttle_time_ms.max(throttle_time_ms);
                for row in response.responses.iter().flat_map(|topic| &topic.partition_responses) {
                    let answer = match ErrorCode::from_code(row.error_code) {
                        ErrorCode::None => Ok(()),
                        code => Err(Failure::of_append(code, row.error_message.as_deref())),
                    };
                    if let Some(at) = settle((topic, row.index), answer) {
                        found[at] = row.base_offset;
                        blamed[at] = row.record_errors.iter().map(|error| error.batch_index).collect();
                    }
                }
            };
            let has_producer = |batch: &Bytes| BatchHeader::parse(batch).is_ok_and(|header| header.producer_id >= 0);
            let is_idempotent = batches.iter().all(|(_, batch)| has_producer(batch));
            let answers =
                self.run(PartitionRequest { api, places, is_idempotent, most: usize::MAX, build, read }).await;
            Produced { answers: fill(answers, found), blamed, throttle_time_ms }
        })
    }
}

/// Copies a name into a Kafka message.
#[must_use]
pub fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn check(api: &'static str, code: i16) -> Answer<()> {
    match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(()),
        code => Err(Failure::Refused(ClientError::Broker { api, code, message: None })),
    }
}

fn fill<T>(answers: Vec<Answer<()>>, values: Vec<T>) -> Vec<Answer<T>> {
    answers.into_iter().zip(values).map(|(answer, value)| answer.map(|()| value)).collect()
}
