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

/// The partitions with a leader. A lookup for the others would wait until they have one.
pub(super) fn led<'a>(topics: impl IntoIterator<Item = &'a TopicDescription>) -> Vec<TopicPartition> {
    let partitions = |topic: &'a TopicDescription| {
        let led = topic.partitions.iter().filter(|partition| partition.leader >= 0);
        led.map(|partition| TopicPartition::new(topic.name.as_str(), partition.partition))
    };
    topics.into_iter().flat_map(partitions).collect()
}

/// Looks up the offsets of all partitions at once. Every lookup refreshes the metadata of all topics of earlier
/// lookups. So the time for one lookup per topic would grow with the square of their number.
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
