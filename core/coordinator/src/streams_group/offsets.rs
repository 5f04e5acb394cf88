//! Decides who may commit and fetch the offsets of a group, and which offsets are still in use.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::{ErrorCode, Timestamp};

use super::StreamsGroup;
use crate::catalog::Catalog;
use crate::current::Current;
use crate::request::CommitOffsets;
use crate::streams::{Role, Subtopology, Task, Topology};

impl StreamsGroup {
    /// Checks that the request may commit its offsets. A request without an epoch comes from an administrator, and is
    /// allowed only while the group has no members.
    pub(crate) fn validate_commit(&self, request: &CommitOffsets) -> Result<(), ErrorCode> {
        if request.generation < 0 && !self.has_members() {
            return Ok(());
        }
        // As in Kafka, the previous process of a static member is unknown here, and not fenced.
        let current = self.find(&request.member_id, None)?;
        // `OffsetCommit` 9 introduced both member epochs and the error for a missing group.
        if !request.knows_missing_group {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let epoch = request.generation;
        if epoch == current.epoch || (epoch < current.epoch && self.has_kept_tasks(current, request)) {
            Ok(())
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }

    /// Whether the member has run the task of each partition as its active owner since the request's epoch (streams
    /// A13). A producer commits with the epoch that its consumer had a moment ago, so each rebalance would otherwise
    /// abort the transactions of all members.
    #[mutation(CommitOnlyInOwnEpoch => false)]
    #[mutation(IgnoreTaskEpoch => true)]
    fn has_kept_tasks(&self, current: &Current<Task>, request: &CommitOffsets) -> bool {
        let readers = self.topology.as_ref().map(Topology::readers).unwrap_or_default();
        request.topics.iter().all(|topic| {
            // Kafka Streams reads each topic in one subtopology.
            let Some(id) = readers.get(&topic.name).and_then(|ids| ids.first()) else { return false };
            topic.partitions.iter().all(|offset| {
                let task = Task { role: Role::Active, subtopology: Arc::clone(*id), partition: offset.partition };
                current.has_owned_since(&task, request.generation)
            })
        })
    }

    /// Checks the member id and epoch with which a member fetches offsets (`OffsetFetch` 9).
    pub(crate) fn validate_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        if self.find(member_id, None)?.epoch == epoch { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
    }

    pub(crate) fn member_ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members.keys()
    }

    /// Whether `id` is a member that may have a position in a topic that an undo has replaced.
    pub(crate) fn is_stale(&self, id: &str, catalog: &dyn Catalog) -> bool {
        self.members.contains_key(id) && self.topology.as_ref().is_some_and(|it| it.reads_replaced(catalog))
    }

    /// Returns those of `topics` that the members consume.
    pub(crate) fn subscribed_among<'a>(&self, topics: impl Iterator<Item = &'a Arc<str>>) -> BTreeSet<Arc<str>> {
        if !self.has_members() {
            return BTreeSet::new();
        }
        let readers = self.topology.as_ref().map(Topology::readers).unwrap_or_default();
        topics.filter(|topic| readers.contains_key(*topic)).cloned().collect()
    }

    /// When the last member left; `None` if the group has members, or if the time was not recorded.
    pub(crate) fn empty_since(&self) -> Option<Timestamp> {
        (!self.has_members() && self.target_epoch.detail > 0).then_some(self.target_epoch.detail)
    }
}

impl Topology {
    /// Whether the tasks consume a topic that an unfinished undo has replaced.
    pub(crate) fn reads_replaced(&self, catalog: &dyn Catalog) -> bool {
        let replaced = catalog.replaced_topics();
        let mut inputs = self.subtopologies.values().flat_map(Subtopology::inputs);
        !replaced.is_empty() && inputs.any(|name| replaced.contains(name))
    }
}
