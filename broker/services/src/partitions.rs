//! The partitions of a topic, with their offsets.

use futures_util::future::join3;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use millrace_host::{EARLIEST, LATEST, admin};
use millrace_types::{ErrorCode, TopicPartition};
use serde::Serialize;
use utoipa::ToSchema;

use crate::caller::Caller;
use crate::error::{Reply, ServiceError};
use crate::offsets::{Offsets, Partitions, offsets};
use crate::tiers::{self, PartitionTiers};

/// A partition.
#[derive(Debug, Serialize, ToSchema)]
pub struct Partition {
    /// The partition index.
    partition: i32,
    /// The leader's broker id; -1 for none.
    leader: i32,
    /// The leader's epoch; -1 while there is no leader.
    leader_epoch: i32,
    /// Its replicas, the preferred leader first.
    replicas: Vec<i32>,
    /// The broker with its witness, which votes but stores no records; `null` for none.
    witness: Option<i32>,
    /// Whether its replicas are moving.
    moving: bool,
    /// The in-sync replicas.
    in_sync_replicas: Vec<i32>,
    /// The log start offset; `null` while there is no leader, or it does not answer.
    log_start_offset: Option<i64>,
    /// The high watermark; `null` while there is no leader, or it does not answer.
    high_watermark: Option<i64>,
    /// The replica on the broker that sent this response; `null` if it has none. After the loss of a majority, the
    /// operator uses this field to compare the surviving replicas.
    replica: Option<LocalReplica>,
    /// The offset ranges of corrupt records in this broker's replica that await repair, each as start (inclusive) and
    /// end (exclusive).
    damaged: Vec<[i64; 2]>,
    /// Where the records of a tiered topic are. Absent for other topics, and if the leader does not answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    tiers: Option<PartitionTiers>,
}

/// The replica on the broker that sent this response.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LocalReplica {
    /// The replica's log start offset.
    log_start_offset: i64,
    /// The replica's high watermark.
    high_watermark: i64,
    /// The replica's log end offset.
    log_end_offset: i64,
    /// The leader epoch of its last record; -1 if it has none. Of two replicas, the one with the higher epoch has more
    /// committed records; with equal epochs, the one with the longer log.
    log_end_epoch: i32,
}

/// One partition of a topic.
pub async fn describe(caller: Caller, name: String, number: i32) -> Result<Partition, ServiceError> {
    let text = format!("there is no partition {name}-{number}");
    let found = list(caller, name, Some(number)).await?.pop();
    found.ok_or_else(|| ServiceError::missing(ErrorCode::UnknownTopicOrPartition, text))
}

/// The partitions of a topic, or `only` one of them.
pub fn list(caller: Caller, name: String, only: Option<i32>) -> Reply<'static, Vec<Partition>> {
    Box::pin(async move {
        let mut topic = metadata(&caller, &name).await?;
        topic.partitions.retain(|partition| only.is_none_or(|number| number == partition.partition_index));
        let numbers = topic.partitions.iter().map(|partition| partition.partition_index).collect();
        let wanted = Partitions::from([(name.clone(), numbers)]);
        let (earliest, latest, mut tiers) = join3(
            offsets(&caller, &wanted, EARLIEST),
            offsets(&caller, &wanted, LATEST),
            tiers::gather(&caller, &name),
        )
        .await;
        let offset_of = |offsets: &Offsets, partition: i32| offsets.get(&(name.clone(), partition)).copied();
        let mut partitions: Vec<Partition> = topic
            .partitions
            .iter()
            .map(|partition| Partition {
                partition: partition.partition_index,
                leader: partition.leader_id.0,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.iter().map(|broker| broker.0).collect(),
                witness: witness(&caller, &name, partition.partition_index),
                moving: is_moving(&caller, &name, partition.partition_index),
                in_sync_replicas: partition.isr_nodes.iter().map(|broker| broker.0).collect(),
                log_start_offset: offset_of(&earliest, partition.partition_index),
                high_watermark: offset_of(&latest, partition.partition_index),
                replica: replica(&caller, &name, partition.partition_index),
                damaged: damaged(&caller, &name, partition.partition_index),
                tiers: tiers.partitions.remove(&partition.partition_index),
            })
            .collect();
        partitions.sort_by_key(|partition| partition.partition);
        Ok(partitions)
    })
}

fn is_moving(caller: &Caller, topic: &str, partition: i32) -> bool {
    let image = caller.node.directory.image();
    image.topic(topic).and_then(|topic| topic.assignment(partition)).is_some_and(|known| known.reassignment.is_some())
}

/// Returns the broker with the witness of a partition.
fn witness(caller: &Caller, topic: &str, partition: i32) -> Option<i32> {
    let image = caller.node.directory.image();
    let witness = image.topic(topic)?.assignment(partition)?.witness?;
    Some(witness.0)
}

/// Returns the state of this broker's replica, if it has one.
fn replica(caller: &Caller, topic: &str, partition: i32) -> Option<LocalReplica> {
    let directory = &caller.node.directory;
    let image = directory.image();
    let view = directory.partition(&TopicPartition::new(image.topic(topic)?.id, partition))?;
    Some(LocalReplica {
        log_start_offset: view.log.log_start(),
        high_watermark: view.log.high_watermark(),
        log_end_offset: view.log.log_end(),
        log_end_epoch: view.log.epochs().latest(),
    })
}

/// Returns the corrupt ranges of this broker's replica.
fn damaged(caller: &Caller, topic: &str, partition: i32) -> Vec<[i64; 2]> {
    let directory = &caller.node.directory;
    let image = directory.image();
    let view = image.topic(topic).and_then(|topic| directory.partition(&TopicPartition::new(topic.id, partition)));
    view.map_or_else(Vec::new, |view| {
        view.log.quarantined().into_iter().map(|range| [range.start, range.end]).collect()
    })
}

/// Returns the metadata of one topic. A missing topic is an error, and is not auto-created.
pub fn metadata<'a>(caller: &'a Caller, name: &'a str) -> Reply<'a, MetadataResponseTopic> {
    Box::pin(async move {
        let response = caller.call(&admin::metadata(&[name]), 12).await?;
        let Some(topic) = response.topics.into_iter().next() else {
            return Err(ServiceError::missing(ErrorCode::UnknownTopicOrPartition, format!("there is no topic {name}")));
        };
        ServiceError::check(topic.error_code, None)?;
        Ok(topic)
    })
}
