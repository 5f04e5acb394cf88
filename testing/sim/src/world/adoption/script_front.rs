//! The scripted source answers requests. It is a host in the network of our clients.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::api_versions_response::ApiVersion;
use kafka_protocol::messages::describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult};
use kafka_protocol::messages::fetch_request::FetchPartition;
use kafka_protocol::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use kafka_protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use kafka_protocol::messages::offset_commit_response::OffsetCommitResponseTopic;
use kafka_protocol::messages::offset_fetch_response::{OffsetFetchResponsePartition, OffsetFetchResponseTopic};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsResponse, BrokerId, DescribeConfigsRequest, DescribeConfigsResponse, FetchRequest,
    FetchResponse, FindCoordinatorResponse, ListGroupsResponse, ListOffsetsRequest, ListOffsetsResponse,
    MetadataResponse, OffsetCommitResponse, OffsetFetchResponse, RequestKind, ResponseHeader, ResponseKind,
};
use kafka_protocol::protocol::Encodable;
use millrace_metadata::adoption::Stop;
use millrace_node::wire::RequestHeader;
use millrace_types::{ErrorCode, LeaderEpoch};
use uuid::Uuid;

use super::script::{Log, Script};
use crate::broker::Net;
use crate::observed::Part;
use crate::options::{PAYMENTS, TABLE};
use crate::queue::Micros;
use crate::workload::text;
use crate::world::World;

/// The script's host name, and its place among the machines.
pub(in crate::world) const SCRIPT_HOST: &str = "kafka";
pub(in crate::world) const SCRIPT_HOME: usize = 99;
const BROKER: BrokerId = BrokerId(0);

#[derive(Debug)]
pub(super) struct Request {
    key: ApiKey,
    header: RequestHeader,
    body: RequestKind,
    /// The time until which a fetch waits for records.
    deadline: Micros,
}

impl Request {
    fn decode(mut frame: Bytes, now: Micros) -> Option<Self> {
        let header = RequestHeader::decode(&mut frame).ok()?;
        let key = ApiKey::try_from(header.api_key).ok()?;
        let body = RequestKind::decode(key, &mut frame, header.api_version).ok()?;
        let wait_ms = if let RequestKind::Fetch(fetch) = &body { fetch.max_wait_ms.unsigned_abs() } else { 0 };
        Some(Self { key, header, body, deadline: now + 1_000 * Micros::from(wait_ms) })
    }

    fn respond(&self, response: &ResponseKind) -> Result<Bytes, String> {
        let (mut frame, version) = (BytesMut::new(), self.header.api_version);
        let header = ResponseHeader::default().with_correlation_id(self.header.correlation_id);
        let encoded = header.encode(&mut frame, self.key.response_header_version(version));
        encoded.and_then(|()| response.encode(&mut frame, version)).map_err(|why| format!("{:?}: {why}", self.key))?;
        Ok(frame.freeze())
    }
}

impl World {
    pub(in crate::world) fn ask_script(&mut self, link: u64, frame: Bytes) {
        let Some(request) = Request::decode(frame, self.micros()) else {
            return self.history.violated("simulator", "the script gets a malformed request".to_owned());
        };
        self.later(request.deadline - self.micros() + 1, Self::serve_script);
        self.adoption.source.script.requests.entry(link).or_default().push_back(request);
        self.serve_script();
    }

    /// Sends the responses that are due, in the order of each connection.
    pub(super) fn serve_script(&mut self) {
        let mut requests = std::mem::take(&mut self.adoption.source.script.requests);
        let (now, bytes) = (self.micros(), self.dice.pick(&[1, 200, 10_000, 10_000]));
        requests.retain(|link, waiting| {
            while let Some(request) = waiting.front()
                && let Some(response) = self.adoption.source.script.answer(request, now, bytes)
            {
                match request.respond(&response) {
                    Ok(frame) => self.send_down(*link, Net::Down(*link, frame)),
                    Err(why) => self.history.violated("simulator", why),
                }
                waiting.pop_front();
            }
            !waiting.is_empty()
        });
        self.adoption.source.script.requests = requests;
    }
}

impl Script {
    /// Returns `None` while the request waits. A partition returns `bytes`, or its first batch if that is larger.
    fn answer(&mut self, request: &Request, now: Micros, bytes: usize) -> Option<ResponseKind> {
        Some(match &request.body {
            RequestKind::Metadata(_) => self.metadata().into(),
            RequestKind::Fetch(fetch) => self.fetch(fetch, request.deadline <= now, bytes)?.into(),
            RequestKind::ListOffsets(list) => self.list_offsets(list).into(),
            RequestKind::DescribeConfigs(describe) => self.configs(describe).into(),
            RequestKind::FindCoordinator(_) => {
                FindCoordinatorResponse::default().with_host(text(SCRIPT_HOST)).with_port(9092).into()
            }
            RequestKind::ListGroups(_) => {
                let row = ListedGroup::default().with_group_state(text("Empty"));
                let rows = self.offsets.keys().map(|group| row.clone().with_group_id(group.clone()));
                ListGroupsResponse::default().with_groups(rows.collect()).into()
            }
            RequestKind::OffsetCommit(commit) => {
                self.offsets.insert(commit.group_id.clone(), commit.topics.first()?.partitions.first()?.clone());
                let topic = OffsetCommitResponseTopic::default().with_partitions(vec![Default::default()]);
                OffsetCommitResponse::default().with_topics(vec![topic]).into()
            }
            RequestKind::OffsetFetch(fetch) => {
                let Some(stored) = self.offsets.get(&fetch.group_id) else {
                    return Some(OffsetFetchResponse::default().into());
                };
                let row = OffsetFetchResponsePartition::default().with_committed_offset(stored.committed_offset);
                let rows = vec![row.with_metadata(stored.committed_metadata.clone())];
                let topic = OffsetFetchResponseTopic::default().with_name(text(PAYMENTS).into()).with_partitions(rows);
                OffsetFetchResponse::default().with_topics(vec![topic]).into()
            }
            _ => self.versions().into(),
        })
    }

    fn versions(&self) -> ApiVersionsResponse {
        let newest = [
            (ApiKey::ApiVersions, 3),
            (ApiKey::Metadata, if self.is_old { 9 } else { 12 }),
            (ApiKey::Fetch, if self.is_old { 11 } else { 16 }),
            (ApiKey::ListOffsets, 5),
            (ApiKey::DescribeConfigs, 2),
            (ApiKey::FindCoordinator, 3),
            (ApiKey::ListGroups, 4),
            (ApiKey::OffsetCommit, 8),
            (ApiKey::OffsetFetch, 7),
        ];
        let rows = newest.map(|(key, max)| ApiVersion::default().with_api_key(key as i16).with_max_version(max));
        ApiVersionsResponse::default().with_api_keys(rows.into())
    }

    /// The topic's id, or `None` after its deletion.
    fn id_of(&self, topic: &str) -> Option<Uuid> {
        match self.stop(&Part::new(topic, 0)) {
            Some(Stop::Gone) => None,
            stop => Some(Uuid::from_u64_pair(topic.len() as u64, (stop == Some(Stop::Recreated)).into())),
        }
    }

    fn metadata(&self) -> MetadataResponse {
        let topics = [TABLE, PAYMENTS].map(|name| {
            let topic = MetadataResponseTopic::default().with_name(Some(text(name).into()));
            let rows = self.logs.iter().filter(|(part, _)| part.topic == name).map(|(part, log)| {
                let row = MetadataResponsePartition::default().with_partition_index(part.partition);
                row.with_leader_id(BROKER).with_leader_epoch(log.epoch).with_replica_nodes(vec![BROKER])
            });
            match self.id_of(name) {
                Some(id) => topic.with_topic_id(id).with_partitions(rows.collect()),
                None => topic.with_error_code(ErrorCode::UnknownTopicOrPartition.code()),
            }
        });
        let broker = MetadataResponseBroker::default().with_node_id(BROKER).with_host(text(SCRIPT_HOST));
        let response = MetadataResponse::default().with_cluster_id(Some(text(SCRIPT_HOST)));
        response.with_brokers(vec![broker.with_port(9092)]).with_topics(topics.into())
    }

    fn configs(&self, request: &DescribeConfigsRequest) -> DescribeConfigsResponse {
        let results = request.resources.iter().map(|resource| {
            let settings = [
                ("cleanup.policy", if &*resource.resource_name == TABLE { "compact" } else { "delete" }),
                ("delete.retention.ms", &self.delete_retention_ms.to_string()),
                ("segment.bytes", "16384"),
                ("segment.ms", "500"),
            ];
            let row = DescribeConfigsResourceResult::default().with_config_source(1);
            let rows = settings.map(|(key, value)| row.clone().with_name(text(key)).with_value(Some(text(value))));
            DescribeConfigsResult::default()
                .with_resource_name(resource.resource_name.clone())
                .with_configs(rows.into())
        });
        DescribeConfigsResponse::default().with_results(results.collect())
    }

    fn log(&self, topic: &str, partition: i32, epoch: LeaderEpoch) -> Result<&Log, ErrorCode> {
        match self.id_of(topic).and_then(|_| self.logs.get(&Part::new(topic, partition))) {
            Some(log) if (0..log.epoch).contains(&epoch) => Err(ErrorCode::FencedLeaderEpoch),
            log => log.ok_or(ErrorCode::UnknownTopicOrPartition),
        }
    }

    fn list_offsets(&self, request: &ListOffsetsRequest) -> ListOffsetsResponse {
        let topics = request.topics.iter().map(|topic| {
            let rows = topic.partitions.iter().map(|asked| {
                let row = ListOffsetsPartitionResponse::default().with_partition_index(asked.partition_index);
                match self.log(&topic.name, asked.partition_index, asked.current_leader_epoch) {
                    Ok(log) if asked.timestamp == -2 => row.with_offset(log.ledger.start),
                    Ok(log) if request.isolation_level == 1 => {
                        row.with_offset(log.ledger.stable().max(log.ledger.start))
                    }
                    Ok(log) => row.with_offset(log.ledger.end),
                    Err(code) => row.with_error_code(code.code()),
                }
            });
            ListOffsetsTopicResponse::default().with_name(topic.name.clone()).with_partitions(rows.collect())
        });
        ListOffsetsResponse::default().with_topics(topics.collect())
    }

    fn fetch(&self, request: &FetchRequest, mut is_due: bool, bytes: usize) -> Option<FetchResponse> {
        let topics = request.topics.iter().map(|topic| {
            let name = [TABLE, PAYMENTS].into_iter().find(|name| self.id_of(name) == Some(topic.topic_id));
            let rows = topic.partitions.iter().map(|asked| {
                let log = self.log(name.unwrap_or(&topic.topic), asked.partition, asked.current_leader_epoch);
                let row = log.and_then(|log| log.fetch(asked, bytes));
                let row = row.unwrap_or_else(|code| PartitionData::default().with_error_code(code.code()));
                is_due |=
                    row.error_code != 0 || row.diverging_epoch.epoch >= 0 || asked.fetch_offset < row.high_watermark;
                row.with_partition_index(asked.partition)
            });
            let response = FetchableTopicResponse::default().with_topic(topic.topic.clone());
            response.with_topic_id(topic.topic_id).with_partitions(rows.collect())
        });
        let response = FetchResponse::default().with_responses(topics.collect());
        is_due.then_some(response)
    }
}

impl Log {
    fn fetch(&self, asked: &FetchPartition, bytes: usize) -> Result<PartitionData, ErrorCode> {
        let (start, end) = (self.ledger.start, self.ledger.end);
        let (offset, last_epoch) = (asked.fetch_offset, asked.last_fetched_epoch);
        let row = PartitionData::default().with_log_start_offset(start).with_high_watermark(end);
        let epoch = self.epochs.range(..=last_epoch).next_back().map_or(0, |(epoch, _)| *epoch);
        let epoch_end = self.epochs.range(last_epoch + 1..).next().map_or(end, |(_, first)| start.max(*first));
        if last_epoch >= 0 && offset >= start && (epoch < last_epoch || epoch_end < offset) {
            return Ok(row.with_diverging_epoch(EpochEndOffset::default().with_epoch(epoch).with_end_offset(epoch_end)));
        }
        if !(start..=end).contains(&offset) {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        let batches: Vec<&[u8]> = self.batches.range(offset..).map(|(_, batch)| &batch[..]).collect();
        let mut records = batches.concat();
        records.truncate(batches.first().map_or(0, |first| first.len().max(bytes)));
        Ok(row.with_records(Some(records.into())))
    }
}
