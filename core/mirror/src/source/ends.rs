//! The starts and ends of partitions, with one request to each leader.

use std::collections::BTreeMap;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, OffsetForLeaderEpochRequest};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_types::acl::Operation;
use millrace_types::{LeaderEpoch, Offset};

use super::request::{ask, check, text, together};
use super::topics::Cluster;
use crate::error::Result;
use crate::host::Brokers;

/// The replica id of a request that no broker sends.
const CONSUMER: BrokerId = BrokerId(-1);

/// The partitions that one broker leads, each with its leader epoch.
type Led<'a> = BTreeMap<&'a str, Vec<(i32, LeaderEpoch)>>;

/// An offset of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The log start offset.
    Start,
    /// The last stable offset.
    Stable,
    /// The high watermark.
    High,
}

/// One offset for each partition of some topics.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Ends(BTreeMap<String, BTreeMap<i32, Result<Offset>>>);

impl Ends {
    /// The offset of a partition, or the reason why it is unknown.
    pub fn of(&self, topic: &str, partition: i32) -> Result<Offset> {
        let no_leader = || Err(ClientError::NoLeader { topic: topic.into(), partition, replicas: [].into() }.into());
        self.0.get(topic).and_then(|ends| ends.get(&partition)).cloned().unwrap_or_else(no_leader)
    }

    /// Adds a topic's rows of partition, error code and offset.
    fn add(&mut self, api: &'static str, topic: &str, rows: impl Iterator<Item = (i32, i16, Offset)>) {
        let rows = rows.filter(|(_, code, offset)| *code != 0 || *offset >= 0);
        let read = |(index, code, offset)| (index, check(api, code, Operation::Describe, topic).map(|()| offset));
        self.0.entry(topic.to_owned()).or_default().extend(rows.map(read));
    }
}

/// Reads one offset of each partition of `topics`.
pub async fn ends(brokers: &dyn Brokers, cluster: &Cluster, topics: &[&str], end: End) -> Ends {
    let row = |(index, epoch): &(i32, LeaderEpoch)| {
        ListOffsetsPartition::default()
            .with_partition_index(*index)
            .with_current_leader_epoch(*epoch)
            .with_timestamp(if end == End::Start { -2 } else { -1 })
    };
    let (mut ends, responses) = ask_leaders(cluster, topics, async |leader, led| {
        let topics = led.iter().map(|(name, rows)| {
            ListOffsetsTopic::default().with_name(text(name).into()).with_partitions(rows.iter().map(row).collect())
        });
        let request = ListOffsetsRequest::default().with_replica_id(CONSUMER).with_topics(topics.collect());
        ask!(brokers, leader, ListOffsets, request.with_isolation_level(i8::from(end == End::Stable)))
    })
    .await;
    for topic in responses.iter().flat_map(|response| &response.topics) {
        let rows = topic.partitions.iter().map(|row| (row.partition_index, row.error_code, row.offset));
        ends.add("ListOffsets", &topic.name, rows);
    }
    ends
}

/// Reads the offset at which `epoch` ends in each partition of `topic`.
pub async fn epoch_ends(brokers: &dyn Brokers, cluster: &Cluster, topic: &str, epoch: LeaderEpoch) -> Ends {
    let (mut ends, responses) = ask_leaders(cluster, &[topic], async |leader, led| {
        let row = OffsetForLeaderPartition::default().with_leader_epoch(epoch);
        let rows = led.values().flatten().map(|(index, _)| row.clone().with_partition(*index));
        let topic = OffsetForLeaderTopic::default().with_topic(text(topic).into()).with_partitions(rows.collect());
        let request = OffsetForLeaderEpochRequest::default().with_replica_id(CONSUMER).with_topics(vec![topic]);
        ask!(brokers, leader, OffsetForLeaderEpoch, request)
    })
    .await;
    let rows = responses.iter().flat_map(|response| &response.topics).flat_map(|topic| &topic.partitions);
    ends.add("OffsetForLeaderEpoch", topic, rows.map(|row| (row.partition, row.error_code, row.end_offset)));
    ends
}

/// Returns the errors of the partitions whose leaders fail, and the responses of the other leaders.
async fn ask_leaders<R>(
    cluster: &Cluster,
    topics: &[&str],
    ask: impl AsyncFn(Target, &Led<'_>) -> Result<R>,
) -> (Ends, Vec<R>) {
    let mut leaders = BTreeMap::<i32, Led<'_>>::new();
    for (name, topic) in topics.iter().filter_map(|name| cluster.topics.get_key_value(*name)) {
        for (index, leader) in (0..).zip(&topic.leaders) {
            if let Some(broker) = leader.broker {
                leaders.entry(broker).or_default().entry(name).or_default().push((index, leader.epoch));
            }
        }
    }
    let results = together(leaders.iter().map(|(broker, led)| ask(Target::Broker(*broker), led))).await;
    let (mut failed, mut responses) = (Ends::default(), Vec::new());
    for (led, result) in leaders.values().zip(results) {
        match result {
            Ok(response) => responses.push(response),
            Err(error) => led.iter().for_each(|(name, rows)| {
                let rows = rows.iter().map(|(index, _)| (*index, Err(error.clone())));
                failed.0.entry((*name).to_owned()).or_default().extend(rows);
            }),
        }
    }
    (failed, responses)
}
