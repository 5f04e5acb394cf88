//! Moves one member towards its target assignment. A task never has two active owners, nor two copies in one process.
//!
//! A task that stays with its member changes its role in a single response. Only then does Kafka Streams keep the
//! task's stores open. It would otherwise have to restore a store in memory from the start of its changelog.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_mutation::mutation;

use super::{Change, StreamsGroup};
use crate::current::{Current, Progress};
use crate::streams::{Role, Task};
use crate::work::GroupContext;

impl StreamsGroup {
    /// Advances the member `id`, and returns whether its assigned tasks have changed.
    ///
    /// `known_epoch` is the epoch in the member's request. `owned` is the set of tasks that the member reports to run,
    /// or `None` if the request does not say.
    pub(super) fn reconcile(
        &mut self,
        id: &Arc<str>,
        known_epoch: i32,
        owned: Option<&BTreeSet<Task>>,
        work: &mut GroupContext<'_>,
    ) -> bool {
        let Some(current) = self.current.get(id) else { return false };
        let none = BTreeSet::new();
        let target = self.targets.get(id).unwrap_or(&none);
        let is_free = |task: &Task| !self.has_other_owner(id, task) && !self.runs_in_process(id, task);
        let owned = owned.map(|owned| current.with_missed_promotions(owned, target));
        let Some(next) = current.advance_roles(self.target_epoch.epoch, target, known_epoch, owned.as_ref(), is_free)
        else {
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

    /// Whether `task` is active, and another member runs it or still has to give it up (streams A11).
    #[mutation(GiveUnreleasedTask => false)]
    fn has_other_owner(&self, id: &str, task: &Task) -> bool {
        task.role == Role::Active && self.holders_of(task.clone()).any(|holder| **holder != *id)
    }

    /// Whether another thread of the member's process has `task` in any role (streams A12). That thread holds the lock
    /// of the task's state directory.
    #[mutation(TwoCopiesInProcess => false)]
    fn runs_in_process(&self, id: &str, task: &Task) -> bool {
        let process = |id: &str| self.members.get(id).map(|member| &member.process_id);
        let mut holders =
            [Role::Active, Role::Standby].into_iter().flat_map(|role| self.holders_of(task.with_role(role)));
        holders.any(|holder| **holder != *id && process(holder) == process(id))
    }

    fn holders_of(&self, task: Task) -> impl Iterator<Item = &Arc<str>> {
        let first = (task.clone(), Arc::<str>::default());
        self.holders.range(first..).take_while(move |(held, _)| *held == task).map(|(_, holder)| holder)
    }
}

impl Current<Task> {
    /// Like [`Current::advance`], but a task that only changes its role is never taken from the member.
    ///
    /// - A standby task that is meant to become active stays until the active one can replace it.
    /// - An active task that is meant to become a standby does so when it is revoked.
    fn advance_roles(
        &self,
        target_epoch: i32,
        target: &BTreeSet<Task>,
        known_epoch: i32,
        owned: Option<&BTreeSet<Task>>,
        is_free: impl Fn(&Task) -> bool,
    ) -> Option<Self> {
        if self.is_settled(target_epoch) {
            return None;
        }
        let is_promoted = |task: &Task| task.role == Role::Standby && target.contains(&task.with_role(Role::Active));
        let mut others = self.clone();
        others.assigned.retain(|task, _| !is_promoted(task));
        let mut next = others.advance(target_epoch, target, known_epoch, owned, is_free)?;
        for (task, since) in &self.assigned {
            if is_promoted(task) && !next.assigned.contains_key(&task.with_role(Role::Active)) {
                next.assigned.insert(task.clone(), *since);
            }
        }
        for task in next.revoking.keys() {
            let standby = task.with_role(Role::Standby);
            if target.contains(&standby) {
                next.assigned.insert(standby, next.epoch);
            }
        }
        Some(next)
    }

    /// Returns the tasks that the member reports as `owned`, in the roles in which it holds them here.
    ///
    /// A member that has missed a promotion still reports the standby task. That copy stands for the active task,
    /// unless the standby is `wanted` again.
    pub(super) fn with_missed_promotions(&self, owned: &BTreeSet<Task>, wanted: &BTreeSet<Task>) -> BTreeSet<Task> {
        let held = |task: &Task| {
            let is_known = self.owned_since(task).is_some() || wanted.contains(task);
            task.with_role(if is_known { task.role } else { Role::Active })
        };
        owned.iter().map(held).collect()
    }
}
