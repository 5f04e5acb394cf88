//! The drills that write and read records.

use std::time::Duration;

use kafka_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AddPartitionsToTxnRequest, DeleteTopicsRequest, FetchRequest, ProduceRequest, ProducerId, TopicName,
    TransactionalId,
};
use millrace_client::record::Batches;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{ErrorCode, Producer};

use super::desk::{Desk, Line, Stop, is_among, only, succeeded};
use super::offsets::Transactor;
use crate::options::TABLE;
use crate::workload::admin::{CREATE, create};
use crate::workload::security::requests::text;

/// `segment.bytes` of the brief topics, before the run divides it.
const SEGMENT_BYTES: usize = 4_096;
/// A broker remembers a refused first batch for longer than this.
const PIPELINED_WITHIN: Duration = Duration::from_secs(4);

/// Moves the main line to the leader of the first partition of `topic`.
async fn find_leader(desk: &Desk, topic: &str) -> Result<(), Stop> {
    let found = desk.describe(topic).await?;
    succeeded(found.error_code)?;
    let first = found.partitions.iter().find(|partition| partition.partition_index == 0).ok_or(Stop::Disturbed)?;
    desk.move_to(Line::Main, first.leader_id.0)
}

/// Writes one record of `size` bytes to the story's topic, and returns the error code.
async fn produce(desk: &Desk, producer: Producer, sequence: i32, size: usize) -> Result<i16, Stop> {
    let batch = BatchBuilder::new(desk.now().wall, Codec::None).producer(producer.id, producer.epoch, sequence);
    let records = batch.transactional().push(None, Some(&vec![0; size])).build().ok();
    let partitions = vec![PartitionProduceData::default().with_records(records)];
    let topics = vec![TopicProduceData::default().with_name(TopicName(desk.name())).with_partition_data(partitions)];
    let request =
        ProduceRequest::default().with_transactional_id(Some(TransactionalId(desk.name()))).with_topic_data(topics);
    let response = desk.ask(Line::Main, 11, &request.with_acks(-1).with_timeout_ms(1_000)).await?;
    Ok(only(only(response.responses)?.partition_responses)?.error_code)
}

/// A transaction's first batch is too large for a new topic, so its second batch must not be appended (transactions
/// T8). The topic is then deleted before the transaction ends, and needs no marker (transactions T3).
pub(super) async fn write_briefly(desk: Desk) -> Result<(), Stop> {
    let name = desk.name();
    let request = create(&name, 1, desk.options.replicas_min(), &[("segment.bytes", SEGMENT_BYTES.to_string())]);
    succeeded(only(desk.ask(Line::Main, CREATE, &request).await?.topics)?.error_code)?;
    let mut transactor = Transactor::init(&desk, false).await?;
    let producer = transactor.producer;
    let topics = vec![AddPartitionsToTxnTopic::default().with_name(TopicName(name.clone())).with_partitions(vec![0])];
    let request = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(TransactionalId(name.clone()))
        .with_v3_and_below_producer_id(ProducerId(producer.id))
        .with_v3_and_below_producer_epoch(producer.epoch)
        .with_v3_and_below_topics(topics);
    let added = desk.ask(Line::Side, 3, &request).await?.results_by_topic_v3_and_below;
    succeeded(only(only(added)?.results_by_partition)?.partition_error_code)?;
    find_leader(&desk, &name).await?;
    let began = desk.now().instant;
    if is_among(produce(&desk, producer, 0, SEGMENT_BYTES / 4).await?, &[ErrorCode::RecordListTooLarge])
        && produce(&desk, producer, 1, 1).await? == 0
        && desk.now().instant.since(began) < PIPELINED_WITHIN
    {
        return Err(Stop::Violated("sequences", "a batch has overtaken the refused first batch".to_owned()));
    }
    let request = DeleteTopicsRequest::default().with_topic_names(vec![TopicName(name)]).with_timeout_ms(1_000);
    succeeded(only(desk.ask(Line::Side, 4, &request).await?.responses)?.error_code)?;
    transactor.end(true).await
}

/// Fetches single batches of the compacted topic from random offsets. Some clients repeat a fetch for ever if it returns
/// only batches without records (compaction K5).
pub(super) async fn fetch_anywhere(desk: Desk) -> Result<(), Stop> {
    find_leader(&desk, TABLE).await?;
    let mut offset = 0;
    for _ in 0..4 {
        let partitions = vec![FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1)];
        let topics = vec![FetchTopic::default().with_topic(TopicName(text(TABLE))).with_partitions(partitions)];
        let response = desk.ask(Line::Main, 12, &FetchRequest::default().with_topics(topics)).await?;
        let found = only(only(response.responses)?.partitions)?;
        let batches = Batches::new(found.records.unwrap_or_default()).filter_map(Result::ok);
        let headers: Vec<_> = batches.map(|batch| (batch.header.count, batch.header.last_offset() + 1)).collect();
        if headers.iter().all(|(count, _)| *count == 0)
            && headers.last().is_some_and(|(_, end)| *end < found.high_watermark)
        {
            return Err(Stop::Violated("isolation", format!("a fetch at {offset} returns no record: {headers:?}")));
        }
        let start = found.log_start_offset.max(0);
        offset = start + desk.below(found.high_watermark.abs_diff(start)).cast_signed();
    }
    Ok(())
}
