//! The starts and ends of partitions, with one request to each leader.

use std::collections::BTreeMap;

use millrace_client::ClientError;
use millrace_host::{Answer, Brokers, EARLIEST, LATEST, LeaderClient, PartitionName, RetryBudget};
use millrace_types::acl::Operation;
use millrace_types::{LeaderEpoch, Offset};

use super::request::failed_read;
use super::topics::Cluster;
use crate::error::Result;

/// The timestamp that asks for the local log start (KIP-405).
const EARLIEST_LOCAL: i64 = -4;

/// An offset of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The log start offset.
    Start,
    /// The first offset that is not only in a remote store.
    LocalStart,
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

    fn new(places: &[PartitionName<'_>], answers: impl Iterator<Item = Answer<Offset>>) -> Self {
        let mut ends = Self::default();
        for (&(topic, partition), answer) in places.iter().zip(answers).filter(|(_, answer)| !matches!(answer, Ok(..0)))
        {
            let end = answer.map_err(|failure| failed_read(failure, Operation::Describe, topic));
            ends.0.entry(topic.to_owned()).or_default().insert(partition, end);
        }
        ends
    }
}

/// Reads one offset of each partition of `topics`, which must be distinct.
pub async fn ends(brokers: &dyn Brokers, cluster: &Cluster, topics: &[&str], end: End) -> Ends {
    let leaders = &|topic: &str, partition| cluster.topics.get(topic)?.leader(partition);
    let ask = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE };
    let places = places(cluster, topics);
    let timestamp = match end {
        End::Start => EARLIEST,
        End::LocalStart => EARLIEST_LOCAL,
        End::Stable | End::High => LATEST,
    };
    let answers = ask.list_offsets(&places, timestamp, end == End::Stable).await;
    Ends::new(&places, answers.into_iter().map(|answer| answer.map(|(offset, _)| offset)))
}

/// Reads the offset at which `epoch` ends in each partition of `topic`.
pub async fn epoch_ends(brokers: &dyn Brokers, cluster: &Cluster, topic: &str, epoch: LeaderEpoch) -> Ends {
    let leaders = &|topic: &str, partition| cluster.topics.get(topic)?.leader(partition);
    let ask = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE };
    let places = places(cluster, &[topic]);
    Ends::new(&places, ask.epoch_ends(topic, places.len(), epoch).await.into_iter())
}

fn places<'a>(cluster: &Cluster, topics: &[&'a str]) -> Vec<PartitionName<'a>> {
    let count = |name: &str| cluster.topics.get(name).map_or(0, |topic| topic.leaders.len());
    topics.iter().flat_map(|&name| (0..).take(count(name)).map(move |partition| (name, partition))).collect()
}
