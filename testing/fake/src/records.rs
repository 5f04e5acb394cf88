//! Produce, Fetch and ListOffsets.

use kafka_protocol::messages as m;
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use millrace_types::{ErrorCode, LeaderEpoch};

use crate::log::Log;
use crate::state::Kafka;

const EARLIEST: i64 = -2;
const EARLIEST_LOCAL: i64 = -4;
const READ_COMMITTED: i8 = 1;

impl Kafka {
    /// Whether a fetch has nothing to report, so that its host should hold it back until its time is over.
    pub fn is_idle(&self, request: &m::FetchRequest) -> bool {
        let rows = self.fetch(request).responses.into_iter().flat_map(|topic| topic.partitions);
        rows.zip(request.topics.iter().flat_map(|topic| &topic.partitions)).all(|(row, asked)| {
            row.error_code == 0 && row.diverging_epoch.epoch < 0 && asked.fetch_offset >= row.high_watermark
        })
    }

    pub(crate) fn produce(&mut self, request: &m::ProduceRequest) -> m::ProduceResponse {
        let topics = request.topic_data.iter().map(|topic| {
            let rows = topic.partition_data.iter().map(|data| {
                let row = PartitionProduceResponse::default().with_index(data.index).with_base_offset(-1);
                if self.produce_error != 0 {
                    return row.with_error_code(self.produce_error);
                }
                if self.topics.iter().all(|known| known.name != topic.name.as_str()) {
                    return row.with_error_code(ErrorCode::UnknownTopicOrPartition.code());
                }
                let batch = data.records.as_ref().expect("records");
                let forgets_batches = self.forgets_batches;
                let takes_any = self.takes_any_first_sequence;
                match self.log(&topic.name, data.index).produce(batch, forgets_batches, takes_any) {
                    Ok(offset) => row.with_base_offset(offset),
                    Err(code) if self.is_strict => panic!("{code}"),
                    Err(code) => row.with_error_code(code.code()),
                }
            });
            TopicProduceResponse::default().with_name(topic.name.clone()).with_partition_responses(rows.collect())
        });
        m::ProduceResponse::default().with_responses(topics.collect())
    }

    pub(crate) fn fetch(&self, request: &m::FetchRequest) -> m::FetchResponse {
        let topics = request.topics.iter().map(|topic| {
            let by_id = self.topics.iter().find(|one| !one.id.is_nil() && one.id == topic.topic_id);
            let name = by_id.map_or_else(|| topic.topic.as_str(), |one| one.name.as_str());
            let rows = topic.partitions.iter().map(|asked| {
                let row = self.read(name, asked, request.isolation_level == READ_COMMITTED);
                let row = row.unwrap_or_else(|code| PartitionData::default().with_error_code(code.code()));
                row.with_partition_index(asked.partition)
            });
            let response = FetchableTopicResponse::default().with_topic(topic.topic.clone());
            response.with_topic_id(topic.topic_id).with_partitions(rows.collect())
        });
        m::FetchResponse::default().with_responses(topics.collect())
    }

    fn read(&self, topic: &str, asked: &FetchPartition, is_stable: bool) -> Result<PartitionData, ErrorCode> {
        let log = self.led(topic, asked.partition, asked.current_leader_epoch)?;
        let offset = asked.fetch_offset;
        let row = PartitionData::default().with_log_start_offset(log.start).with_high_watermark(log.end);
        if let Some(common) = log.divergence(asked) {
            return Ok(row.with_diverging_epoch(common));
        }
        if !(log.start..=log.end).contains(&offset) {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let batches = log.batches.range(offset..).take(self.fetch_batches.unwrap_or(usize::MAX));
        let batches: Vec<&[u8]> = batches.map(|(_, batch)| &batch[..]).collect();
        let mut records = batches.concat();
        records.truncate(batches.first().map_or(0, |first| first.len().max(self.fetch_bytes.unwrap_or(usize::MAX))));
        let aborted = log.aborted.iter().filter(|(_, first)| is_stable && *first >= offset);
        let aborted = aborted
            .map(|&(id, first)| AbortedTransaction::default().with_producer_id(id.into()).with_first_offset(first));
        Ok(row.with_aborted_transactions(Some(aborted.collect())).with_records(Some(records.into())))
    }

    pub(crate) fn list_offsets(&self, request: &m::ListOffsetsRequest) -> m::ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let rows = topic.partitions.iter().map(|asked| {
                let row = ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
                match self.led(&topic.name, asked.partition_index, asked.current_leader_epoch) {
                    Ok(log) if asked.timestamp == EARLIEST => row.with_offset(log.start),
                    Ok(log) if asked.timestamp == EARLIEST_LOCAL => row.with_offset(log.local_start),
                    Ok(log) if request.isolation_level == READ_COMMITTED => {
                        row.with_offset(log.open_at.unwrap_or(log.end))
                    }
                    Ok(log) => row.with_offset(log.end),
                    Err(code) => row.with_error_code(code.code()),
                }
            });
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(rows.collect())
        });
        m::ListOffsetsResponse::default().with_topics(topics.collect())
    }

    fn led(&self, topic: &str, partition: i32, epoch: LeaderEpoch) -> Result<&Log, ErrorCode> {
        match self.topic(topic).and_then(|topic| topic.logs.get(partition as usize)) {
            Some(log) if (0..log.epoch).contains(&epoch) => Err(ErrorCode::FencedLeaderEpoch),
            log => log.ok_or(ErrorCode::UnknownTopicOrPartition),
        }
    }
}
