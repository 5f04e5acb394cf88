//! Offsets of many partitions in one lookup.

use std::collections::BTreeMap;

use millrace_client::admin::TopicDescription;
use millrace_client::{Admin, OffsetSpec, TopicPartition};

use super::connect::{ConnectFlags, LEADER_WAIT};
use super::error::CliError;

/// The result of a lookup: offsets by partition, and the first failure.
#[derive(Debug, Default)]
pub(super) struct OffsetLookup {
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
/// also refreshes the metadata of all topics looked up before. Partitions with an unreachable leader are left out.
///
/// # Errors
/// The cluster cannot be reached.
pub(super) async fn find(
    connect: &ConnectFlags,
    admin: &Admin,
    partitions: &[TopicPartition],
    spec: OffsetSpec,
) -> Result<OffsetLookup, CliError> {
    let mut found = OffsetLookup::default();
    let mut unreached = admin.reach_leaders(partitions, LEADER_WAIT.min(connect.timeout())).await;
    if let Some((partition, error)) = unreached.first_key_value()
        && let Some(rest) = connect.explicit_timeout().and_then(|timeout| timeout.checked_sub(LEADER_WAIT))
    {
        super::complain(&format!("waiting: {partition}: {error}"));
        unreached = admin.reach_leaders(partitions, rest).await;
    }
    found.failed = unreached.first_key_value().map(|(partition, error)| CliError::about(&partition.to_string(), error));
    let reached = partitions.iter().filter(|partition| !unreached.contains_key(partition));
    let specs: BTreeMap<_, _> = reached.map(|partition| (partition.clone(), spec)).collect();
    if specs.is_empty() {
        return Ok(found);
    }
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
