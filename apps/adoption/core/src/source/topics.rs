//! The brokers and topics of a cluster, and the sizes of the topics.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, MetadataRequest};
use millrace_client::ClientError;
use millrace_client::core::raw::Target;
use millrace_host::{Brokers, admin, together};
use millrace_metadata::Topic;
use millrace_types::acl::Operation;
use millrace_types::{BrokerId, ErrorCode, LeaderEpoch, TopicId};

use super::request::{ask, check};
use crate::error::{Error, Result};

/// A cluster, as one of its brokers describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster id.
    pub id: String,
    /// The running brokers, in rising order.
    pub brokers: Vec<i32>,
    /// The topics that the user may describe.
    pub topics: BTreeMap<String, SourceTopic>,
}

/// A topic of a [`Cluster`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceTopic {
    /// The topic id, if the cluster has such ids.
    pub id: Option<TopicId>,
    /// Whether the cluster keeps its own state in the topic.
    pub is_internal: bool,
    /// The leader of each partition.
    pub leaders: Vec<Leader>,
    /// The number of replicas of a partition.
    pub replicas: i16,
    /// One bit for each operation that the user may perform. It is negative if they are unknown.
    operations: i32,
}

/// The leader of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Leader {
    /// The broker, if the partition has a leader.
    pub broker: Option<i32>,
    /// The leader epoch, or -1.
    pub epoch: LeaderEpoch,
}

impl Cluster {
    /// The topic that `ours` was copied from. A later topic of the same name does not count.
    #[must_use]
    pub fn origin_of(&self, ours: &Topic) -> Option<&SourceTopic> {
        let id = ours.adopted.as_ref()?.source_id;
        self.topics.get(&*ours.name).filter(|theirs| id.zip(theirs.id).is_none_or(|(old, new)| old == new))
    }
}

impl SourceTopic {
    /// The leader of a partition, if it has one.
    #[must_use]
    pub fn leader(&self, partition: i32) -> Option<millrace_host::Leader> {
        let Leader { broker, epoch } = *self.leaders.get(usize::try_from(partition).ok()?)?;
        Some(millrace_host::Leader {
            broker: BrokerId(broker?),
            epoch,
            topic_id: self.id.map(|id| id.0).unwrap_or_default(),
        })
    }

    /// Whether the user is known to lack `operation` on the topic.
    #[must_use]
    pub const fn forbids(&self, operation: Operation) -> bool {
        self.operations >= 0 && self.operations & (1 << operation.code()) == 0
    }

    fn read(row: &MetadataResponseTopic) -> Option<(String, Self)> {
        let mut leaders = vec![Leader { broker: None, epoch: -1 }; row.partitions.len()];
        for partition in &row.partitions {
            *leaders.get_mut(usize::try_from(partition.partition_index).ok()?)? =
                Leader { broker: Some(partition.leader_id.0).filter(|id| *id >= 0), epoch: partition.leader_epoch };
        }
        let id = (!row.topic_id.is_nil()).then_some(TopicId(row.topic_id));
        // A partition has more replicas while it moves.
        let replicas = row.partitions.iter().map(|partition| partition.replica_nodes.len()).min()?.try_into().ok()?;
        let topic =
            Self { id, is_internal: row.is_internal, leaders, replicas, operations: row.topic_authorized_operations };
        Some((row.name.as_ref()?.to_string(), topic))
    }
}

/// Reads the brokers and all topics.
pub async fn cluster(brokers: &dyn Brokers) -> Result<Cluster> {
    read(brokers, Target::Any, MetadataRequest::default().with_topics(None)).await
}

/// Reads only the brokers.
pub async fn cluster_without_topics(brokers: &dyn Brokers) -> Result<Cluster> {
    read(brokers, Target::Any, MetadataRequest::default().with_topics(Some(Vec::new()))).await
}

/// Like [`cluster`], with the answers to [`SourceTopic::forbids`]. They cost a broker eight checks for each topic.
pub async fn cluster_with_operations(brokers: &dyn Brokers) -> Result<Cluster> {
    read(
        brokers,
        Target::Any,
        MetadataRequest::default().with_topics(None).with_include_topic_authorized_operations(true),
    )
    .await
}

/// Reads what one broker knows of `topics`.
pub(super) async fn known_to(brokers: &dyn Brokers, broker: Target, topics: &[&str]) -> Result<Cluster> {
    read(brokers, broker, admin::metadata(topics)).await
}

/// The leaders of an internal `topic`, as `broker` knows them. There are none if the user may not describe it.
pub(super) async fn coordinators(brokers: &dyn Brokers, broker: Target, topic: &str) -> Result<Vec<Leader>> {
    let mut known = known_to(brokers, broker, &[topic]).await?;
    Ok(known.topics.remove(topic).map(|topic| topic.leaders).unwrap_or_default())
}

/// Checks that the coordinators from `before` a list still lead. No broker lists the groups or ids of one that is
/// offline or has resigned, and none reports an error.
pub(super) async fn confirm_coordinators(brokers: &dyn Brokers, topic: &str, before: &[Leader]) -> Result<()> {
    let asked: BTreeSet<i32> = before.iter().filter_map(|leader| leader.broker).collect();
    let views = together(asked.iter().map(|broker| coordinators(brokers, Target::Broker(*broker), topic))).await;
    let own = asked.into_iter().zip(views).map(|(broker, view)| Ok((broker, view?)));
    let own: BTreeMap<_, _> = own.collect::<Result<_>>()?;
    for ((at, leader), partition) in before.iter().enumerate().zip(0..) {
        if leader.broker.and_then(|broker| own.get(&broker)?.get(at)) != Some(leader) {
            return Err(ClientError::NoLeader { topic: topic.into(), partition, replicas: [].into() }.into());
        }
    }
    Ok(())
}

/// Whether the user may describe the topic `name`, which need not exist.
pub async fn may_describe(brokers: &dyn Brokers, name: &str) -> Result<bool> {
    let response = ask!(brokers, Target::Any, Metadata, admin::metadata(&[name]))?;
    Ok(response.topics.iter().all(|row| row.error_code != ErrorCode::TopicAuthorizationFailed.code()))
}

async fn read(brokers: &dyn Brokers, to: Target, request: MetadataRequest) -> Result<Cluster> {
    let response = ask!(brokers, to, Metadata, request)?;
    let id = response.cluster_id.ok_or(ClientError::UnsupportedVersion { api: "Metadata with a cluster id" })?;
    let mut running: Vec<i32> = response.brokers.iter().map(|broker| broker.node_id.0).collect();
    running.sort_unstable();
    if running.is_empty() {
        return Err(Error::malformed("Metadata", "it names no broker"));
    }
    let topics = response.topics.iter().filter_map(SourceTopic::read).collect();
    Ok(Cluster { id: id.to_string(), brokers: running, topics })
}

/// Reads the bytes of each topic on the disks of its leaders.
pub async fn sizes(brokers: &dyn Brokers, cluster: &Cluster) -> Result<BTreeMap<String, u64>> {
    let read = async |id: &i32| {
        ask!(brokers, Target::Broker(*id), DescribeLogDirs, DescribeLogDirsRequest::default().with_topics(None))
    };
    let mut sizes = BTreeMap::<String, u64>::new();
    for (id, response) in cluster.brokers.iter().zip(together(cluster.brokers.iter().map(read)).await) {
        let response = response?;
        check("DescribeLogDirs", response.error_code, Operation::Describe, "")?;
        for row in response.results.iter().flat_map(|directory| &directory.topics) {
            let Some(topic) = cluster.topics.get(row.name.as_str()) else { continue };
            let leader = |index: i32| topic.leaders.get(usize::try_from(index).ok()?)?.broker;
            let size = sizes.entry(row.name.to_string()).or_default();
            for log in row.partitions.iter().filter(|log| !log.is_future_key) {
                if leader(log.partition_index) == Some(*id) {
                    *size = size.saturating_add(log.partition_size.try_into().unwrap_or(0));
                }
            }
        }
    }
    Ok(sizes)
}
