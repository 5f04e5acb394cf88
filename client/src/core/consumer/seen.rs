//! Detects partitions that were added after the consumer began to read their topic. Such a partition is read from the
//! beginning even if `offset_reset` is "latest", because all its records were written after the consumer started.
//!
//! To detect added partitions, the consumer remembers how many partitions each topic had at first. In a group, the
//! count of the earliest member applies. Members send their counts when they join, and the group's leader sends the
//! lowest counts to all members with the assignment. So a new member also reads added partitions from the beginning.
//!
//! The counts travel in the user data of the group protocol, after the fields that other clients read.

use std::sync::Arc;

use millrace_types::ErrorCode;

use crate::core::assignor::protocol::FirstPartitionCounts;
use crate::core::cluster::Metadata;
use crate::model::TopicPartition;

/// The number of partitions that each topic had when the consumer or its group began to read it.
#[derive(Debug, Default)]
pub(super) struct TopicsSeen(FirstPartitionCounts);

impl TopicsSeen {
    /// Forgets all topics that are not in `topics`.
    pub(super) fn keep(&mut self, topics: &[Arc<str>]) {
        self.0.retain(|topic, _| topics.contains(topic));
    }

    /// Merges in the per-topic partition counts of other members, keeping the lowest count for each topic.
    pub(super) fn join(&mut self, others: FirstPartitionCounts) {
        for (topic, count) in others {
            let known = self.0.entry(topic).or_insert(count);
            *known = count.min(*known);
        }
    }

    /// The partition counts to send to the other members.
    pub(super) fn counts(&self) -> &FirstPartitionCounts {
        &self.0
    }

    /// Records the current partition count of each of `topics` that has no recorded count yet.
    pub(super) fn look(&mut self, topics: impl IntoIterator<Item = Arc<str>>, metadata: &Metadata) {
        for topic in topics {
            if self.0.contains_key(&topic) {
                continue;
            }
            let Some(known) = metadata.topics.get(&topic) else { continue };
            let count = match known.error {
                ErrorCode::None => known.partitions.len(),
                // The topic does not exist yet, or is being created. Record 0 partitions. Every partition then counts
                // as newly added, and is read from the beginning.
                ErrorCode::UnknownTopicOrPartition | ErrorCode::LeaderNotAvailable => 0,
                code if crate::error::code_is_retriable(code) => continue,
                _ => usize::MAX,
            };
            self.0.insert(topic, count);
        }
    }

    /// Whether the partition was added after the consumer or its group began to read the topic. Returns `None` if no
    /// partition count is recorded for the topic yet.
    pub(super) fn is_newer(&self, partition: &TopicPartition) -> Option<bool> {
        let count = self.0.get(&partition.topic)?;
        Some(usize::try_from(partition.partition).is_ok_and(|number| number >= *count))
    }
}
