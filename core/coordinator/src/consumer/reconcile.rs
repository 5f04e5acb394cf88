//! Moves one member towards its target assignment, without ever giving a partition to two members (groups A3).

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::TopicPartition;

use super::{Change, ConsumerGroup};
use crate::current::Progress;
use crate::record::Partitions;
use crate::work::GroupContext;

impl ConsumerGroup {
    /// Advances the member `id`, and returns whether its assigned partitions have changed.
    ///
    /// `known_epoch` is the epoch in the member's request. `owned` is the set of partitions that the member reports to
    /// own, or `None` if the request does not say.
    pub(super) fn reconcile(
        &mut self,
        id: &Arc<str>,
        known_epoch: i32,
        owned: Option<&Partitions>,
        work: &mut GroupContext<'_>,
    ) -> bool {
        let Some(current) = self.current.get(id) else { return false };
        let none = Partitions::new();
        let target = self.targets.get(id).unwrap_or(&none);
        let is_free = |partition: &TopicPartition| self.is_free_for(id, partition);
        let Some(next) = current.advance(self.target_epoch.epoch, target, known_epoch, owned, is_free) else {
            return false;
        };
        let has_changed = !next.assigned.keys().eq(current.assigned.keys());
        if next.progress == Progress::Revoking {
            self.start_rebalance_timeout(id, work);
        } else {
            self.deadlines.rebalances.cancel(id);
        }
        self.write(Change::Current(id.clone(), Some(next)), work);
        has_changed
    }

    /// Whether the member's target has partitions that it does not own yet, and that it could receive now.
    pub(super) fn has_free_partitions(&self, id: &str) -> bool {
        let Some((current, target)) = self.current.get(id).zip(self.targets.get(id)) else { return false };
        current.can_receive(target, |partition| self.is_free_for(id, partition))
    }

    /// Whether no other member owns `partition` or still has to give it up (groups A3).
    #[mutation(GiveUnreleasedPartition => true)]
    fn is_free_for(&self, id: &str, partition: &TopicPartition) -> bool {
        self.owners.get(partition).is_none_or(|owner| **owner == *id)
    }
}
