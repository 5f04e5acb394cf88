//! Moves one member towards its target assignment, without ever giving a partition to two members (groups A3).
//!
//! A member first gives up the partitions that are not in its target, and stays in its epoch meanwhile. Then it enters
//! the epoch of the target assignment. It receives each new partition as soon as the previous owner has given it up.

use std::sync::Arc;

use millrace_mutation::mutation;
use millrace_types::TopicPartition;

use super::{Change, ConsumerGroup};
use crate::record::{CurrentValue, OwnedPartitions, Partitions, Progress};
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
        let is_blocked = match current.progress {
            Progress::Stable => current.epoch == self.target_epoch.epoch,
            Progress::Revoking => may_own_any(owned, &current.revoking),
            Progress::Waiting => current.epoch == self.target_epoch.epoch && !self.has_free_partitions(id),
        };
        if is_blocked {
            return false;
        }
        let mut next = self.next_assignment(id, current, owned);
        if next.epoch != current.epoch {
            // The request's epoch is the last one that the member is known to have received. It can be older than
            // `current.epoch`, if several responses in a row were lost.
            next.previous_epoch = known_epoch;
        }
        let has_changed = !next.assigned.keys().eq(current.assigned.keys());
        if next.progress == Progress::Revoking {
            self.start_rebalance_timeout(id, work);
        } else {
            self.rebalances.cancel(id);
        }
        self.write(Change::Current(id.clone(), Some(next)), work);
        has_changed
    }

    fn next_assignment(&self, id: &str, current: &CurrentValue, owned: Option<&Partitions>) -> CurrentValue {
        let none = Partitions::new();
        let target = self.targets.get(id).unwrap_or(&none);
        let held = current.assigned.iter().map(|(partition, since)| (*partition, *since));
        let (mut assigned, revoking): (OwnedPartitions, OwnedPartitions) =
            held.partition(|(partition, _)| target.contains(partition));
        let previous_epoch = current.previous_epoch;
        if !revoking.is_empty() && may_own_any(owned, &revoking) {
            return CurrentValue {
                epoch: current.epoch,
                previous_epoch,
                progress: Progress::Revoking,
                assigned,
                revoking,
            };
        }
        let epoch = self.target_epoch.epoch;
        for partition in target.iter().filter(|partition| self.is_free_for(id, partition)) {
            assigned.entry(*partition).or_insert(epoch);
        }
        let progress = if assigned.len() == target.len() { Progress::Stable } else { Progress::Waiting };
        CurrentValue { epoch, previous_epoch, progress, assigned, revoking: OwnedPartitions::new() }
    }

    /// Whether the member's target has partitions that it does not own yet, and that it could receive now.
    pub(super) fn has_free_partitions(&self, id: &str) -> bool {
        let lacks = |partition| self.owners.get(partition).is_none_or(|owner| **owner != *id);
        self.targets.get(id).into_iter().flatten().any(|partition| lacks(partition) && self.is_free_for(id, partition))
    }

    /// Whether no other member owns `partition` or still has to give it up (groups A3).
    #[mutation(GiveUnreleasedPartition => true)]
    fn is_free_for(&self, id: &str, partition: &TopicPartition) -> bool {
        self.owners.get(partition).is_none_or(|owner| **owner == *id)
    }
}

/// Whether a member that reports `owned` may still consume one of `partitions`. A member that reports nothing may.
#[mutation(SilenceReleasesPartitions => owned.is_some_and(|owned| partitions.keys().any(|at| owned.contains(at))))]
fn may_own_any(owned: Option<&Partitions>, partitions: &OwnedPartitions) -> bool {
    owned.is_none_or(|owned| partitions.keys().any(|partition| owned.contains(partition)))
}
