//! Reads offsets of partitions from their leaders.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use millrace_types::{BrokerId, TopicPartition};

use super::caller::Caller;
use super::error::ApiError;
use super::topics::topic_name;

/// The special timestamp of `ListOffsets` for the high watermark.
pub(super) const LATEST: i64 = -1;
/// The special timestamp of `ListOffsets` for the log start offset.
pub(super) const EARLIEST: i64 = -2;

/// Partition indexes, by topic name.
pub(super) type Partitions = BTreeMap<String, Vec<i32>>;
/// Offsets by topic and partition.
pub(super) type Offsets = BTreeMap<(String, i32), i64>;

/// Returns the offsets at `timestamp`. Partitions without a leader, or whose leader does not answer in time, are left
/// out.
pub(super) async fn offsets(caller: &Caller, wanted: &Partitions, timestamp: i64) -> Offsets {
    let asked = by_leader(caller, wanted).into_iter().map(|(leader, partitions)| async move {
        let found = ask(caller, leader, partitions, timestamp).await;
        found.unwrap_or_else(|error| {
            tracing::debug!(%leader, %error, "ListOffsets request to a partition leader failed");
            Offsets::new()
        })
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Groups the partitions by their leader; those without one are left out.
pub(super) fn by_leader(caller: &Caller, wanted: &Partitions) -> BTreeMap<BrokerId, Partitions> {
    let directory = &caller.shared.node.directory;
    let image = directory.image();
    let mut leaders: BTreeMap<BrokerId, Partitions> = BTreeMap::new();
    for (name, partitions) in wanted {
        let Some(topic) = image.topic(name) else { continue };
        for partition in partitions {
            if let Some(leader) = directory.leader(&TopicPartition::new(topic.id, *partition)) {
                leaders.entry(leader.broker).or_default().entry(name.clone()).or_default().push(*partition);
            }
        }
    }
    leaders
}

async fn ask(caller: &Caller, leader: BrokerId, partitions: Partitions, timestamp: i64) -> Result<Offsets, ApiError> {
    let wanted =
        |partition: i32| ListOffsetsPartition::default().with_partition_index(partition).with_timestamp(timestamp);
    let topic = |(name, partitions): (String, Vec<i32>)| {
        let partitions = partitions.into_iter().map(wanted).collect();
        ListOffsetsTopic::default().with_name(topic_name(&name)).with_partitions(partitions)
    };
    let topics = partitions.into_iter().map(topic).collect();
    let request = ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics);
    let response = caller.ask(leader, &request, 7).await?;
    let mut offsets = Offsets::new();
    for topic in response.topics {
        let known = topic.partitions.iter().filter(|partition| partition.error_code == 0);
        offsets.extend(known.map(|partition| ((topic.name.to_string(), partition.partition_index), partition.offset)));
    }
    Ok(offsets)
}
