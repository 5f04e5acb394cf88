//! The requests of a queue's operator. Each is sent once, and returns its error code, or `None` without a response.

use std::collections::BTreeMap;

use bytes::Bytes;
use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterConfigsRequest, AlterShareGroupOffsetsRequest, CreatePartitionsRequest, DeleteRecordsRequest,
    DeleteShareGroupOffsetsRequest, DeleteTopicsRequest, ElectLeadersRequest, ElectLeadersResponse,
    IncrementalAlterConfigsRequest, OffsetCommitRequest, OffsetDeleteRequest, ProduceRequest, RequestKind,
    ResponseKind, alter_configs_request,
};
use kafka_protocol::protocol::{Decodable, Request};
use millrace_client::core::raw::Target;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::ShareCall;
use millrace_host::{Brokers, text};
use millrace_metadata::config::derived;
use millrace_mirror::source;
use millrace_node::Call;
use millrace_node::apps::queues::dead_letters::{REDRIVE_GROUP, REDRIVE_SEQUENCE};
use millrace_protocol::{BatchBuilder, Codec, RecordFields};
use millrace_types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::queue;
use crate::invariant::jobs::Plan;
use crate::observed::Value;
use crate::options::{DEAD_LETTERS, JOBS, SLOW_WORKERS, WORKERS};
use crate::workload::{Single, create, encode};
use crate::world::World;
use crate::world::host::{self, Host};
use crate::world::line::{Line, Way};
use crate::world::tasks::Handle;

const TIMEOUT_MS: i32 = 500;
/// The group whose start offsets are the progress of the redrives.
const REDRIVES: &str = "workers.redrive";
const COMPACTED: &[(&str, &str)] =
    &[("cleanup.policy", "compact,delete"), ("min.cleanable.dirty.ratio", "0"), ("max.compaction.lag.ms", "100")];
const TIERED: &[(&str, &str)] =
    &[("remote.storage.enable", "true"), ("remote.segment.ms", "100"), ("local.retention.ms", "1")];
const UNTIERED: &[(&str, &str)] = &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

pub(super) type Code = Option<ErrorCode>;
type Settings<'a> = &'a [(&'static str, String)];

/// A partition, as its newest leader has it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Log {
    pub(super) partition: TopicPartition,
    pub(super) end: Offset,
    pub(super) leader: i32,
    name: &'static str,
    epoch: LeaderEpoch,
}

/// The owner of a setting.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource {
    Topic,
    Group,
    /// The group of the slow jobs in a run that has another queue too.
    SlowGroup,
    Letters,
    /// The defaults of all brokers.
    Brokers,
}

/// A command of the operator.
#[derive(Debug, Clone)]
pub(super) enum Command {
    Set(Resource, &'static str, String),
    AddPartitions(&'static str, i32),
    DeleteRecords(Log, Offset),
    DeleteTopic(TopicId),
    /// A negative offset deletes the group's state. In the dead-letter topic, this moves the group of the redrives.
    Move(Log, Offset),
    DeleteGroup,
    Purge(Vec<Log>),
    RetryNow,
    DeleteOffsets,
    /// Replaces all settings of the topic by `AlterConfigs`, like a tool that does not know `queue.names`.
    Replace,
    Compact,
    /// Switches tiering on or off.
    Tier(bool),
    /// Elects the preferred leaders of all partitions.
    Elect,
    /// Commits the log's end like a consumer whose group has the queue's name.
    Commit(Log),
    /// Deletes such a commit.
    DeleteCommit(Log),
    DeleteQueue,
    CreateQueue,
}

/// Returns `None` unless the topic exists, and each partition has a leader.
pub(super) fn logs(world: &World, name: &'static str) -> Option<Vec<Log>> {
    let topic = world.newest.as_deref()?.topic(name)?;
    let log = |number| {
        let partition = TopicPartition::new(topic.id, number);
        let led = world.brokers.iter().filter_map(|machine| {
            let view = machine.process.as_deref()?.view(partition)?;
            let end = view.log.high_watermark();
            let epoch = view.leader_epoch()?;
            Some(Log { partition, end, leader: machine.broker.0, name, epoch })
        });
        led.max_by_key(|log| log.epoch)
    };
    (0..topic.partition_count()).map(log).collect()
}

pub(super) async fn ask(handle: &Handle, to: Target, request: RequestKind) -> Code {
    let line = Line::open(handle, Way::Here).await;
    source::cluster(&line).await.ok()?;
    let code = match line.ask(to, request).await.ok()? {
        ResponseKind::Produce(it) => it.responses.first()?.partition_responses.first()?.error_code,
        ResponseKind::CreateTopics(it) => it.topics.first()?.error_code,
        ResponseKind::IncrementalAlterConfigs(it) => it.responses.first()?.error_code,
        ResponseKind::CreatePartitions(it) => it.results.first()?.error_code,
        ResponseKind::DeleteRecords(it) => it.topics.first()?.partitions.first()?.error_code,
        ResponseKind::DeleteTopics(it) => it.responses.first()?.error_code,
        ResponseKind::AlterShareGroupOffsets(it) => it.error_code,
        ResponseKind::DeleteGroups(it) => it.results.first()?.error_code,
        ResponseKind::OffsetCommit(it) => it.topics.first()?.partitions.first()?.error_code,
        ResponseKind::OffsetDelete(it) => it.error_code,
        _ => return None,
    };
    Some(ErrorCode::from_code(code))
}

/// Sends a request that a line cannot encode to one broker after the other, until one is its coordinator.
async fn ask_each<R: Request + Clone + 'static>(handle: &Handle, request: R, code: fn(R::Response) -> i16) -> Code {
    for broker in 0..handle.with(|world| world.brokers.len() as u64).await {
        let request = request.clone();
        let asked = handle.wait::<(usize, Option<Bytes>)>(move |world, promise| {
            let seat = world.seats.len();
            let client =
                Single::new(world.now, &world.options, broker, &request, move |body| promise.keep((seat, body)));
            world.seat(Box::new(client));
        });
        let (seat, body) = asked.await;
        handle.act(move |world| world.dismiss(seat));
        let code = ErrorCode::from_code(code(R::Response::decode(&mut body?, 0).ok()?));
        if code != ErrorCode::NotCoordinator {
            return Some(code);
        }
    }
    None
}

/// Lets any broker call the queue's coordinator.
async fn routed(handle: &Handle, call: &ShareCall) -> Option<RoutedAnswer> {
    let call = Call::Routed(RoutedCall::Share { group: WORKERS.into(), body: call.encode() });
    host::run(handle, async move |host: &Host| Ok::<_, String>(host.send(call).await.routed())).await
}

async fn call(handle: &Handle, call: &ShareCall) -> Code {
    match routed(handle, call).await? {
        RoutedAnswer::Failed(error) => Some(error),
        _ => Some(ErrorCode::None),
    }
}

/// Creates the topic `name` on all brokers, unless it exists.
pub(super) async fn ensure(handle: &Handle, name: &'static str, partitions: i32, settings: Settings<'_>) {
    while !handle.with(move |world| world.newest.as_deref().is_some_and(|image| image.topic(name).is_some())).await {
        let replicas = handle.with(|world| world.brokers.len() as u64).await;
        ask(handle, Target::Any, create(name, partitions, replicas, settings).into()).await;
        handle.sleep(200_000).await;
    }
}

pub(super) async fn alter(
    handle: &Handle,
    resource: Resource,
    configs: Vec<AlterableConfig>,
    validate_only: bool,
) -> Code {
    let (kind, name) = match resource {
        Resource::Topic => (2, JOBS),
        Resource::Group => (32, WORKERS),
        Resource::SlowGroup => (32, SLOW_WORKERS),
        Resource::Letters => (2, DEAD_LETTERS),
        Resource::Brokers => (4, ""),
    };
    let row = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![row.with_configs(configs)]);
    ask(handle, Target::Any, request.with_validate_only(validate_only).into()).await
}

pub(super) async fn set(handle: &Handle, resource: Resource, settings: Settings<'_>) -> Code {
    let config = |(key, value): &(&'static str, String)| {
        AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    alter(handle, resource, settings.iter().map(config).collect(), false).await
}

pub(super) async fn switch(handle: &Handle, resource: Resource, settings: &[(&'static str, &str)]) -> Code {
    let settings: Vec<_> = settings.iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
    set(handle, resource, &settings).await
}

async fn elect(handle: &Handle) -> Code {
    let request = ElectLeadersRequest::default().with_topic_partitions(None).with_timeout_ms(TIMEOUT_MS);
    let code = |response: ElectLeadersResponse| {
        let rows = response.replica_election_results.into_iter().flat_map(|topic| topic.partition_result);
        rows.map(|row| row.error_code).min().unwrap_or(ErrorCode::ElectionNotNeeded.code())
    };
    ask_each(handle, request, code).await
}

fn commit(log: Log) -> RequestKind {
    let row = OffsetCommitRequestPartition::default().with_partition_index(log.partition.partition);
    let topic = OffsetCommitRequestTopic::default().with_name(text(JOBS).into());
    let topics = vec![topic.with_partitions(vec![row.with_committed_offset(log.end)])];
    OffsetCommitRequest::default().with_group_id(text(WORKERS).into()).with_topics(topics).into()
}

fn delete_commit(log: Log) -> RequestKind {
    let rows = vec![OffsetDeleteRequestPartition::default().with_partition_index(log.partition.partition)];
    let topics = vec![OffsetDeleteRequestTopic::default().with_name(text(JOBS).into()).with_partitions(rows)];
    OffsetDeleteRequest::default().with_group_id(text(WORKERS).into()).with_topics(topics).into()
}

async fn replace(handle: &Handle) -> Code {
    let mut own = handle.with(|world| Some(world.newest.as_deref()?.topic(JOBS)?.overrides.clone())).await?;
    let hidden = derived::keys(&own);
    own.retain(|key, _| key != "queue.names" && key != derived::ENTRY && !hidden.contains(key));
    let config = |(key, value): (&String, &String)| {
        alter_configs_request::AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    let row = alter_configs_request::AlterConfigsResource::default().with_resource_type(2);
    let rows = vec![row.with_resource_name(text(JOBS)).with_configs(own.iter().map(config).collect())];
    let request = AlterConfigsRequest::default().with_resources(rows);
    ask_each(handle, request, |it| it.responses.first().map_or(-1, |row| row.error_code)).await
}

/// Sends `jobs` in one batch. With a `queue`, they have the marks of its redrive.
pub(super) async fn produce(handle: &Handle, log: Log, jobs: &BTreeMap<Value, Plan>, queue: Option<&str>) -> Code {
    let mut batch = BatchBuilder::new(jobs.values().next()?.due, Codec::None);
    for (value, plan) in jobs {
        let key = encode(plan.key, 0);
        let value = encode(*value, 100);
        let headers = queue.map(|queue| (REDRIVE_GROUP.as_bytes(), Some(queue.as_bytes()))).into_iter();
        batch.append(plan.due, &RecordFields { key: Some(&key[..]), value: Some(&value[..]), headers });
    }
    if queue.is_some() {
        batch = batch.producer(-1, -1, REDRIVE_SEQUENCE);
    }
    let row = PartitionProduceData::default().with_index(log.partition.partition).with_records(batch.build().ok());
    let topic = TopicProduceData::default().with_name(text(JOBS).into()).with_topic_id(log.partition.topic.0);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS);
    let request = request.with_topic_data(vec![topic.with_partition_data(vec![row])]);
    ask(handle, Target::Broker(log.leader), request.into()).await
}

impl Command {
    pub(super) async fn send(&self, handle: &Handle) -> Code {
        let group = if matches!(self, Self::Move(log, _) if log.name == DEAD_LETTERS) { REDRIVES } else { WORKERS };
        let coordinator = Target::Coordinator(group.into());
        let (to, request): (Target, RequestKind) = match *self {
            Self::Set(resource, key, ref value) => return set(handle, resource, &[(key, value.clone())]).await,
            Self::RetryNow => return call(handle, &ShareCall::RetryNow).await,
            Self::Purge(ref logs) => {
                let ends = logs.iter().map(|log| (log.partition, log.end)).collect();
                let epochs = logs.iter().map(|log| (log.partition, log.epoch)).collect();
                return call(handle, &ShareCall::Purge { ends, epochs }).await;
            }
            Self::Replace => return replace(handle).await,
            Self::Elect => return elect(handle).await,
            Self::DeleteGroup => return queue::delete_group(handle).await,
            Self::DeleteQueue => return queue::delete(handle).await,
            Self::CreateQueue => return queue::create(handle).await,
            Self::Commit(log) => (coordinator, commit(log)),
            Self::DeleteCommit(log) => (coordinator, delete_commit(log)),
            Self::Compact => return switch(handle, Resource::Topic, COMPACTED).await,
            Self::Tier(is_on) => return switch(handle, Resource::Topic, if is_on { TIERED } else { UNTIERED }).await,
            Self::DeleteOffsets => {
                let topics = vec![DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(text(JOBS).into())];
                let request = DeleteShareGroupOffsetsRequest::default().with_group_id(text(group).into());
                return ask_each(handle, request.with_topics(topics), |it| it.error_code).await;
            }
            Self::AddPartitions(name, count) => {
                let topic = CreatePartitionsTopic::default().with_name(text(name).into()).with_count(count);
                let request = CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)]);
                (Target::Any, request.with_timeout_ms(TIMEOUT_MS).into())
            }
            Self::DeleteRecords(log, before) => {
                let row = DeleteRecordsPartition::default().with_partition_index(log.partition.partition);
                let topic = DeleteRecordsTopic::default().with_name(text(log.name).into());
                let topics = vec![topic.with_partitions(vec![row.with_offset(before)])];
                let request = DeleteRecordsRequest::default().with_topics(topics).with_timeout_ms(TIMEOUT_MS);
                (Target::Broker(log.leader), request.into())
            }
            Self::DeleteTopic(id) => {
                let topics = vec![DeleteTopicState::default().with_name(None).with_topic_id(id.0)];
                (Target::Any, DeleteTopicsRequest::default().with_topics(topics).with_timeout_ms(TIMEOUT_MS).into())
            }
            Self::Move(log, start) => {
                let row = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(start);
                let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(log.name).into());
                let topics = vec![topic.with_partitions(vec![row.with_partition_index(log.partition.partition)])];
                let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into());
                (coordinator, request.with_topics(topics).into())
            }
        };
        ask(handle, to, request).await
    }
}
