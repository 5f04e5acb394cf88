//! Reads offsets of partitions from their leaders.

use std::collections::BTreeMap;

use millrace_host::{Leader, LeaderClient, RetryBudget};
use millrace_types::TopicPartition;

use crate::caller::Caller;
use crate::caller_client::CallerClient;

/// Partition indexes, by topic name.
pub type Partitions = BTreeMap<String, Vec<i32>>;
/// Offsets by topic and partition.
pub(super) type Offsets = BTreeMap<(String, i32), i64>;

/// Returns the offsets at `timestamp`. Partitions without a leader, or whose leader does not answer in time, are left
/// out.
pub async fn offsets(caller: &Caller, wanted: &Partitions, timestamp: i64) -> Offsets {
    let directory = &caller.node.directory;
    let brokers = &CallerClient::new(caller);
    let image = directory.image();
    let leaders = &|name: &str, partition| {
        let topic = image.topic(name)?;
        let broker = directory.leader(&TopicPartition::new(topic.id, partition))?.broker;
        Some(Leader { broker, epoch: -1, topic_id: topic.public_id().0 })
    };
    let places = wanted.iter().flat_map(|(name, numbers)| numbers.iter().map(move |number| (name.as_str(), *number)));
    let places = Vec::from_iter(places);
    let mut offsets = Offsets::new();
    let answers = LeaderClient { brokers, leaders, retry_budget: RetryBudget::NONE }
        .list_offsets(&places, timestamp, false)
        .await;
    for (&(topic, partition), answer) in places.iter().zip(answers) {
        match answer {
            Ok((offset, _)) => _ = offsets.insert((topic.to_owned(), partition), offset),
            Err(failure) => tracing::debug!(topic, partition, cause = failure.reason(), "an offset is unknown"),
        }
    }
    offsets
}
