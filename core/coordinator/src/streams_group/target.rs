//! The group epoch and the target assignment: when they change, and what the assignor gets to see.
//!
//! While a topic is missing or does not fit, the target of each member is empty. If an assignment does not fit into the
//! owner's memory or into a record, the group keeps the previous one, and the broker warns.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;

use super::assignor::{self, Candidate};
use super::layout::Layout;
use super::record::GroupEpoch;
use super::{Change, StreamsGroup};
use crate::incremental::{hash_topics, is_recent};
use crate::memory::{COPIES, TASK_BYTES};
use crate::record::EpochValue;
use crate::streams::{Role, Task};
use crate::work::GroupContext;

/// The bytes that a task takes in a member's current assignment, with its epoch.
const TASK_RECORD_BYTES: usize = 8;

/// An upper bound on the bytes that a list of one subtopology's tasks needs besides the id and the tasks.
const LIST_BYTES: usize = 24;

const INITIAL_DELAY: &str = "Assignment delayed due to the configured initial rebalance delay.";
const INTERVAL: &str = "Assignment delayed due to the configured assignment interval.";
const NO_ROOM: &str = "The assignment exceeds group.state.total.bytes, or max.message.bytes of __consumer_offsets.";

impl StreamsGroup {
    /// Raises the group epoch once, if the members `have_changed` or if the topics or the number of standbys have.
    pub(super) fn update_epoch(&mut self, have_changed: bool, standbys: usize, work: &mut GroupContext<'_>) {
        let Some(topology) = &self.topology else { unreachable!("the first member brings the topology") };
        let mut next = GroupEpoch { standbys, ..self.epoch };
        let version = work.catalog.version();
        if self.compared_version.replace(version) != Some(version) {
            next.topics_hash = hash_topics(topology.topics(), work.catalog);
            if self.layout.is_none() || next.topics_hash != self.epoch.topics_hash {
                let layout = Layout::new(topology, work.catalog);
                next.validated = layout.problem.is_none().then_some(topology.epoch);
                self.layout = Some(layout);
            }
        }
        if next.topics_hash != self.epoch.topics_hash && self.members.values().any(|it| it.endpoint.is_some()) {
            // A narrow source can gain partitions for tasks that exist already.
            self.change_endpoints();
        }
        if have_changed || next != self.epoch {
            next.epoch = next.epoch.saturating_add(1);
            self.write(Change::Epoch(Some(next)), work);
        }
    }

    /// Whether all topics of the topology existed and fitted at the last heartbeat. The answer comes from a record,
    /// because a new coordinator has no layout before the next heartbeat (streams A14).
    #[mutation(ForgetValidation => self.layout.as_ref().is_some_and(|layout| layout.problem.is_none()))]
    pub(super) fn is_validated(&self) -> bool {
        self.topology.as_ref().is_some_and(|topology| self.epoch.validated == Some(topology.epoch))
    }

    /// Computes the target assignment if it is outdated. Returns the reason if that has to wait.
    pub(super) fn assign_if_due(&mut self, interval: Duration, work: &mut GroupContext<'_>) -> Option<&'static str> {
        if self.epoch.epoch == self.target_epoch.epoch {
            return None;
        }
        if self.delayed_until.is_some_and(|until| work.now.instant < until) {
            return Some(INITIAL_DELAY);
        }
        if !self.targets.is_empty() && is_recent(self.target_epoch, interval, work.now.wall) {
            return Some(INTERVAL);
        }
        if !self.has_capacity(work) {
            if self.refused_epoch.replace(self.epoch.epoch) != Some(self.epoch.epoch) {
                tracing::warn!(group = &*self.id, "a streams group keeps its old assignment: the new one is too large");
            }
            return Some(NO_ROOM);
        }
        let members = self.members.iter();
        let members: Vec<_> = members
            .map(|(id, member)| Candidate { process: &member.process_id, previous: self.targets.get(id) })
            .collect();
        let targets = assignor::assign(&members, &self.tasks());
        let ids: Vec<Arc<str>> = self.members.keys().cloned().collect();
        for (id, target) in ids.into_iter().zip(targets) {
            self.write(Change::Target(id, Some(target)), work);
        }
        self.finish_assignment(work);
        None
    }

    /// Records that the targets are those of the current group epoch.
    pub(super) fn finish_assignment(&mut self, work: &mut GroupContext<'_>) {
        self.write(Change::TargetEpoch(Some(EpochValue { epoch: self.epoch.epoch, detail: work.now.wall })), work);
    }

    /// Each subtopology's id with the number of its tasks, and of their standby copies. Only tasks with a changelog
    /// have state to copy.
    fn subtopologies(&self) -> Vec<(&Arc<str>, i32, usize)> {
        let Some((layout, topology)) = self.layout.as_ref().zip(self.topology.as_ref()) else { return Vec::new() };
        let has_state = |id: &str| topology.subtopologies.get(id).is_some_and(|part| !part.changelogs.is_empty());
        let standbys = self.epoch.standbys.min(self.members.len().saturating_sub(1));
        layout.tasks.iter().map(|(id, count)| (id, *count, if has_state(id) { standbys } else { 0 })).collect()
    }

    /// The input of the assignor. It deals new tasks out in this order, so each member gets some of each subtopology.
    fn tasks(&self) -> Vec<(Task, usize)> {
        let mut tasks = Vec::new();
        for (id, count, standbys) in self.subtopologies() {
            let task = |partition| (Task { role: Role::Active, subtopology: id.clone(), partition }, standbys);
            tasks.extend((0..count).map(task));
        }
        tasks
    }

    /// Whether the owner has room for the assignment, and one record for all its tasks. An assignment that does not
    /// grow always has room.
    fn has_capacity(&self, work: &GroupContext<'_>) -> bool {
        let mut copies: usize = 0;
        let mut one_record = self.id.len() + self.members.keys().map(|id| id.len()).max().unwrap_or(0);
        let mut all_records: usize = 0;
        for (id, count, standbys) in self.subtopologies() {
            let count = usize::try_from(count).unwrap_or(0);
            let own_copies = count * (1 + standbys);
            let list = id.len() + LIST_BYTES;
            copies += own_copies;
            // A member has four lists: active or standby, and assigned or being revoked. A task is in two of them while
            // it becomes a standby.
            let entries = if standbys > 0 { 2 * count } else { count };
            one_record += entries * TASK_RECORD_BYTES + entries.min(4) * list;
            all_records += 2 * (own_copies * TASK_RECORD_BYTES + own_copies.min(2 * self.members.len()) * list);
        }
        let added = copies.saturating_sub(self.targets.values().map(BTreeSet::len).sum());
        let growth = added * (TASK_BYTES + COPIES * all_records.div_ceil(copies.max(1)));
        one_record + LIST_BYTES <= work.config.max_record_bytes && (added == 0 || work.check_room(growth).is_ok())
    }
}
