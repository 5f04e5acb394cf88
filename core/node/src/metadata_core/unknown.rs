//! Keeps the logs whose topic the metadata neither list nor have deleted (rule W11).
//!
//! The metadata may be older than the logs, or may have lost a part of their history. Such a log stays on the disk with
//! its hard state, and no replica runs on it. That ends when the metadata list its partition or delete its topic.
//!
//! A log can also become unknown while its replica runs, when the broker installs a snapshot of the metadata. If the
//! snapshot lacks the whole topic, the replica stops until the broker's next start. If it lacks only some partitions,
//! their replicas run until that start.
//!
//! A topic that really was deleted leaves an unknown log in two cases. The broker has missed more than the 16,384
//! listed deletions, or it has caught up by a snapshot of release 0.1.3 or earlier, which has no such list.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::Image;
use millrace_mutation::mutation;
use millrace_replica::ReplicaKind;
use millrace_types::{TopicId, TopicPartition};

use super::event::MetadataEffect;

/// The local files and state of a partition that the metadata lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct UnknownLog {
    /// The member that it was; `None` if it has retired.
    pub(super) kind: Option<ReplicaKind>,
    pub(super) has_directory: bool,
}

/// Whether the deletion of `topic` is recorded. Nothing else allows the removal of its data.
#[mutation(DeleteUnknownTopic => image.topic_by_id(topic).is_none())]
pub(super) fn is_deleted(image: &Image, topic: TopicId) -> bool {
    image.has_deleted(topic)
}

#[derive(Debug, Default)]
pub(super) struct UnknownLogs {
    logs: BTreeMap<TopicPartition, UnknownLog>,
    /// The replicas that this process has stopped. Only a start reads their hard state again.
    stopped: BTreeSet<TopicPartition>,
    is_changed: bool,
}

impl UnknownLogs {
    pub(super) fn found(logs: BTreeMap<TopicPartition, UnknownLog>) -> Self {
        Self { is_changed: !logs.is_empty(), logs, stopped: BTreeSet::new() }
    }

    /// Deletes the logs whose topic `image` has deleted. Returns the members whose partition it lists by now.
    pub(super) fn resolve(
        &mut self,
        image: &Image,
        out: &mut Vec<MetadataEffect>,
    ) -> Vec<(TopicPartition, ReplicaKind)> {
        let before = self.logs.len();
        let mut listed = Vec::new();
        self.logs.retain(|&partition, log| {
            if is_deleted(image, partition.topic) {
                out.push(MetadataEffect::DeleteReplica { partition });
            } else if image.lists(partition) && !self.stopped.contains(&partition) {
                listed.extend(log.kind.map(|kind| (partition, kind)));
            } else {
                return true;
            }
            false
        });
        self.is_changed |= self.logs.len() != before;
        listed
    }

    /// Lets no deletion among `effects` pass that `image` has not recorded. A snapshot can lack a topic without that.
    pub(super) fn guard(&mut self, image: &Image, effects: &mut [MetadataEffect]) {
        for effect in effects {
            let partition = match *effect {
                MetadataEffect::DeleteReplica { partition } if !is_deleted(image, partition.topic) => partition,
                MetadataEffect::CreateReplica { partition, .. } | MetadataEffect::CreateWitness { partition, .. }
                    if self.stopped.contains(&partition) =>
                {
                    partition
                }
                _ => continue,
            };
            *effect = MetadataEffect::KeepReplica { partition };
            self.stopped.insert(partition);
            self.logs.insert(partition, UnknownLog { kind: None, has_directory: true });
            self.is_changed = true;
        }
    }

    /// Returns the partitions that may have a directory, if they have changed since the last call.
    pub(super) fn take_changed(&mut self) -> Option<Vec<TopicPartition>> {
        let with_directory = self.logs.iter().filter(|(_, log)| log.has_directory).map(|(partition, _)| *partition);
        std::mem::take(&mut self.is_changed).then(|| with_directory.collect())
    }
}
