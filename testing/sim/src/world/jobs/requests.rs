//! The requests of a queue's operator. Each is sent once, and returns its error code, or `None` without a response.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    AlterShareGroupOffsetsRequest, CreatePartitionsRequest, DeleteGroupsRequest, DeleteRecordsRequest,
    DeleteTopicsRequest, IncrementalAlterConfigsRequest, ProduceRequest, RequestKind, ResponseKind,
};
use millrace_ask::{Brokers, text};
use millrace_client::core::raw::Target;
use millrace_cluster::calls::{RoutedAnswer, RoutedCall};
use millrace_coordinator::ShareCall;
use millrace_mirror::source;
use millrace_node::Call;
use millrace_protocol::{BatchBuilder, Codec};
use millrace_types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};

use crate::invariant::jobs::Plan;
use crate::observed::Value;
use crate::options::{JOBS, WORKERS};
use crate::workload::{create, encode};
use crate::world::World;
use crate::world::host::{self, Host};
use crate::world::line::{Line, Way};
use crate::world::tasks::Handle;

const TIMEOUT_MS: i32 = 500;

pub(super) type Code = Option<ErrorCode>;
type Settings<'a> = &'a [(&'static str, String)];

/// A partition of the jobs' topic, as its newest leader has it.
#[derive(Debug, Clone, Copy)]
pub(super) struct Log {
    pub(super) partition: TopicPartition,
    pub(super) end: Offset,
    leader: i32,
    epoch: LeaderEpoch,
}

/// The owner of a setting.
#[derive(Debug, Clone, Copy)]
pub(super) enum Resource {
    Topic,
    Group,
}

/// A command of the operator.
#[derive(Debug, Clone)]
pub(super) enum Command {
    Set(Resource, &'static str, String),
    AddPartitions(i32),
    DeleteRecords(Log, Offset),
    DeleteTopic(TopicId),
    /// A negative offset deletes the group's state.
    Move(Log, Offset),
    DeleteGroup,
    Purge(Vec<Log>),
    RetryNow,
}

/// Returns `None` unless the topic exists, and each partition has a leader.
pub(super) fn logs(world: &World) -> Option<Vec<Log>> {
    let topic = world.newest.as_deref()?.topic(JOBS)?;
    let log = |number| {
        let partition = TopicPartition::new(topic.id, number);
        let led = world.brokers.iter().filter_map(|machine| {
            let view = machine.process.as_deref()?.view(partition)?;
            let (end, epoch) = (view.log.high_watermark(), view.leader_epoch()?);
            Some(Log { partition, end, leader: machine.broker.0, epoch })
        });
        led.max_by_key(|log| log.epoch)
    };
    (0..topic.partition_count()).map(log).collect()
}

async fn ask(handle: &Handle, to: Target, request: RequestKind) -> Code {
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
        _ => return None,
    };
    Some(ErrorCode::from_code(code))
}

async fn call(handle: &Handle, call: &ShareCall) -> Code {
    let call = Call::Routed(RoutedCall::Share { group: WORKERS.into(), body: call.encode() });
    match host::run(handle, async move |host: &Host| Ok::<_, String>(host.send(call).await.routed())).await? {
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

pub(super) async fn set(handle: &Handle, resource: Resource, settings: Settings<'_>) -> Code {
    let (kind, name) = match resource {
        Resource::Topic => (2, JOBS),
        Resource::Group => (32, WORKERS),
    };
    let config = |(key, value): &(&'static str, String)| {
        AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
    };
    let row = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(text(name));
    let rows = vec![row.with_configs(settings.iter().map(config).collect())];
    ask(handle, Target::Any, IncrementalAlterConfigsRequest::default().with_resources(rows).into()).await
}

pub(super) async fn produce(handle: &Handle, log: Log, jobs: &BTreeMap<Value, Plan>) -> Code {
    let mut batch = BatchBuilder::new(jobs.values().next()?.due, Codec::None);
    for (value, plan) in jobs {
        batch = batch.push_at(plan.due, Some(&encode(plan.key, 0)), Some(&encode(*value, 100)));
    }
    let row = PartitionProduceData::default().with_index(log.partition.partition).with_records(batch.build().ok());
    let topic = TopicProduceData::default().with_name(text(JOBS).into()).with_topic_id(log.partition.topic.0);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(TIMEOUT_MS);
    let request = request.with_topic_data(vec![topic.with_partition_data(vec![row])]);
    ask(handle, Target::Broker(log.leader), request.into()).await
}

impl Command {
    pub(super) async fn send(&self, handle: &Handle) -> Code {
        let coordinator = Target::Coordinator(WORKERS.into());
        let (to, request): (Target, RequestKind) = match *self {
            Self::Set(resource, key, ref value) => return set(handle, resource, &[(key, value.clone())]).await,
            Self::RetryNow => return call(handle, &ShareCall::RetryNow).await,
            Self::Purge(ref logs) => {
                let ends = logs.iter().map(|log| (log.partition, log.end)).collect();
                let epochs = logs.iter().map(|log| (log.partition, log.epoch)).collect();
                return call(handle, &ShareCall::Purge { ends, epochs }).await;
            }
            Self::AddPartitions(count) => {
                let topic = CreatePartitionsTopic::default().with_name(text(JOBS).into()).with_count(count);
                let request = CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)]);
                (Target::Any, request.with_timeout_ms(TIMEOUT_MS).into())
            }
            Self::DeleteRecords(log, before) => {
                let row = DeleteRecordsPartition::default().with_partition_index(log.partition.partition);
                let topic = DeleteRecordsTopic::default().with_name(text(JOBS).into());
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
                let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(JOBS).into());
                let topics = vec![topic.with_partitions(vec![row.with_partition_index(log.partition.partition)])];
                let request = AlterShareGroupOffsetsRequest::default().with_group_id(text(WORKERS).into());
                (coordinator, request.with_topics(topics).into())
            }
            Self::DeleteGroup => {
                (coordinator, DeleteGroupsRequest::default().with_groups_names(vec![text(WORKERS).into()]).into())
            }
        };
        ask(handle, to, request).await
    }
}
