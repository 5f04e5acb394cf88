//! Moves one member towards its target assignment. A task never has two active owners, nor two copies in one process.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_mutation::mutation;

use super::{Change, StreamsGroup};
use crate::current::Progress;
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
