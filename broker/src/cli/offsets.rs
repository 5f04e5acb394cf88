//! Offsets of many partitions in one lookup.

use std::collections::BTreeMap;

use millrace_client::admin::TopicDescription;
use millrace_client::{Admin, OffsetSpec, TopicPartition};

use super::connect::CliError;

/// The result of a lookup: offsets by partition, and the first failure.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The offsets that were found, by partition.
    pub(super) offsets: BTreeMap<TopicPartition, i64>,
    /// The error of the first partition whose lookup failed.
    pub(super) failed: Option<CliError>,
}

/// Returns the partitions that have a leader. An offset lookup for a leaderless one would wait for an election.
pub(super) fn led<'a>(topics: impl IntoIterator<Item = &'a TopicDescription>) -> Vec<TopicPartition> {
    let partitions = |topic: &'a TopicDescription| {
        let led = topic.partitions.iter().filter(|partition| partition.leader >= 0);
        led.map(|partition| TopicPartition::new(topic.name.as_str(), partition.partition))
    };
    topics.into_iter().flat_map(partitions).collect()
}

/// Looks up the offsets of all partitions at once. One lookup per topic would take quadratic time, because each lookup
/// also refreshes the metadata of all topics looked up before.
///
/// # Errors
/// The cluster cannot be reached.
pub(super) async fn find(admin: &Admin, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<Found, CliError> {
    let mut found = Found::default();
    if partitions.is_empty() {
        return Ok(found);
    }
    let specs = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
    for (partition, outcome) in admin.offsets(&specs).await? {
        match outcome {
            Ok(at) => {
                found.offsets.insert(partition, at.offset);
            }
            Err(error) => {
                found.failed.get_or_insert_with(|| CliError::about(&partition.to_string(), &error));
            }
        }
    }
    Ok(found)
}
