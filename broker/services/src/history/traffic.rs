//! Sums up the traffic of this broker's replicas by topic.

use std::collections::BTreeMap;

use millrace_cluster::Directory;
use millrace_types::TopicId;

/// Bytes in, records in, bytes out and records out.
pub(crate) type Counts = [u64; 4];

/// The traffic since the start. The sums stay when a replica leaves, so that they only grow.
#[derive(Debug, Clone, Default)]
pub(crate) struct Traffic {
    /// The existing topics that have or had a replica on this broker.
    pub(crate) topics: BTreeMap<TopicId, Counts>,
    /// The sums of all topics that are not internal, including deleted ones.
    pub(crate) total: Counts,
}

impl Traffic {
    /// Adds what the replicas have counted since the last call.
    pub(super) fn collect(&mut self, directory: &Directory) {
        let image = directory.image();
        self.topics.retain(|id, _| image.topic_by_id(*id).is_some());
        for view in directory.partitions_where(|_| true) {
            let Some(topic) = image.topic_by_id(view.partition.topic) else { continue };
            let taken = [view.received.take(), view.sent.take()];
            let add =
                |sums: &mut Counts| sums.iter_mut().zip(taken.as_flattened()).for_each(|(sum, count)| *sum += count);
            add(self.topics.entry(topic.id).or_default());
            if !topic.internal {
                add(&mut self.total);
            }
        }
    }
}
