//! The description of a group for administrators, and of its endpoints for interactive queries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::layout::Layout;
use super::{STREAMS, StreamsGroup};
use crate::catalog::Catalog;
use crate::record::{NamedPartitions, encode_assignment, encode_subscription, group_by_topic};
use crate::response::{DescribedGroup, DescribedMember};
use crate::state::{GroupState, GroupType};
use crate::streams::{
    ASSIGNOR, DescribedStreamsGroup, DescribedStreamsMember, Endpoint, EndpointPartitions, Role, StreamsMember,
    StreamsState, Task,
};

impl Task {
    /// Returns the partitions by subtopology of those among the sorted `tasks` that have `role`.
    pub fn by_subtopology<'a>(tasks: impl IntoIterator<Item = &'a Self>, role: Role) -> Vec<(Arc<str>, Vec<i32>)> {
        let tasks = tasks.into_iter().filter(|task| task.role == role);
        group_by_topic(tasks.map(|task| (&task.subtopology, task.partition)))
    }
}

impl StreamsGroup {
    pub(crate) fn state(&self) -> StreamsState {
        if !self.has_members() {
            StreamsState::Empty
        } else if !self.is_validated() {
            StreamsState::NotReady
        } else if self.epoch.epoch > self.target_epoch.epoch {
            StreamsState::Assigning
        } else if self.current.values().all(|current| current.is_settled(self.target_epoch.epoch)) {
            StreamsState::Stable
        } else {
            StreamsState::Reconciling
        }
    }

    /// The group's entry in a `StreamsGroupDescribe` response.
    pub(crate) fn describe(&self, catalog: &dyn Catalog) -> DescribedStreamsGroup {
        let mut topology = self.topology.clone().unwrap_or_default();
        // The group's own layout is missing after a load, and is outdated while no heartbeats come.
        let layout = Layout::new(&topology, catalog);
        for part in topology.subtopologies.values_mut() {
            for topic in part.repartition_sources.iter_mut().chain(&mut part.changelogs) {
                topic.partitions = layout.internal.get(&topic.name).copied().unwrap_or(topic.partitions);
            }
        }
        let describe = |(id, member): (&Arc<str>, &StreamsMember)| DescribedStreamsMember {
            member_id: id.clone(),
            epoch: self.current.get(id).map_or(0, |current| current.epoch),
            settings: member.clone(),
            assignment: self.assigned_to(id).cloned().collect(),
            target: self.targets.get(id).cloned().unwrap_or_default(),
        };
        DescribedStreamsGroup {
            state: self.state(),
            epoch: self.epoch.epoch,
            assignment_epoch: self.target_epoch.epoch,
            topology,
            members: self.members.iter().map(describe).collect(),
        }
    }

    /// Describes the group in the terms of a classic group, for tools that only know `DescribeGroups`.
    pub(crate) fn describe_as_classic(&self, catalog: &dyn Catalog) -> DescribedGroup {
        let describe = |(id, member): (&Arc<str>, &StreamsMember)| {
            let partitions = self.partitions(self.assigned_to(id), Role::Active, catalog);
            let topics: BTreeSet<Arc<str>> = partitions.iter().map(|(name, _)| name.clone()).collect();
            DescribedMember {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                metadata: encode_subscription(&topics),
                assignment: encode_assignment(&partitions),
            }
        };
        DescribedGroup {
            group: self.id.clone(),
            group_type: GroupType::Streams,
            state: match self.state() {
                StreamsState::Empty => GroupState::Empty,
                StreamsState::NotReady | StreamsState::Assigning => GroupState::PreparingRebalance,
                StreamsState::Reconciling => GroupState::CompletingRebalance,
                StreamsState::Stable => GroupState::Stable,
            },
            protocol_type: STREAMS.into(),
            protocol: ASSIGNOR.into(),
            members: self.members.iter().map(describe).collect(),
        }
    }

    /// The partitions behind each endpoint. The threads of a process share their endpoint, and so have one entry.
    pub(super) fn endpoints(&self, catalog: &dyn Catalog) -> Vec<EndpointPartitions> {
        let mut tasks: BTreeMap<&Endpoint, Vec<&Task>> = BTreeMap::new();
        for (id, member) in &self.members {
            if let Some(endpoint) = &member.endpoint {
                tasks.entry(endpoint).or_default().extend(self.assigned_to(id));
            }
        }
        let entries = tasks.into_iter().map(|(endpoint, tasks)| EndpointPartitions {
            endpoint: endpoint.clone(),
            active: self.partitions(tasks.iter().copied(), Role::Active, catalog),
            standby: self.partitions(tasks.iter().copied(), Role::Standby, catalog),
        });
        entries.collect()
    }

    fn assigned_to(&self, id: &str) -> impl Iterator<Item = &Task> + use<'_> {
        self.current.get(id).into_iter().flat_map(|current| current.assigned.keys())
    }

    /// The input partitions of those `tasks` that have `role`. A narrow topic has none for the higher tasks.
    fn partitions<'a>(
        &self,
        tasks: impl Iterator<Item = &'a Task>,
        role: Role,
        catalog: &dyn Catalog,
    ) -> NamedPartitions {
        let mut topics: BTreeMap<&Arc<str>, BTreeSet<i32>> = BTreeMap::new();
        for (id, numbers) in Task::by_subtopology(tasks, role) {
            let Some(part) = self.topology.as_ref().and_then(|topology| topology.subtopologies.get(&id)) else {
                continue;
            };
            for name in part.inputs() {
                let count = catalog.public_topic(name).map_or(0, |(_, count)| count);
                topics.entry(name).or_default().extend(numbers.iter().copied().filter(|number| *number < count));
            }
        }
        topics.retain(|_, numbers| !numbers.is_empty());
        topics.into_iter().map(|(name, numbers)| (name.clone(), numbers.into_iter().collect())).collect()
    }

    /// Checks the invariants of [`StreamsGroup`] and its indexes, for tests.
    #[cfg(test)]
    pub(crate) fn assert_invariants(&self) {
        assert!(self.epoch.epoch >= self.target_epoch.epoch);
        assert!(self.has_members() || self.epoch.epoch == self.target_epoch.epoch);
        assert!(!self.has_members() || self.has_topology());
        assert!(self.current.values().all(|current| current.epoch <= self.target_epoch.epoch));
        assert!(self.members.keys().eq(self.current.keys()));
        assert!(self.targets.keys().all(|id| self.members.contains_key(id)));
        assert_eq!(self.deadlines.sessions.len(), self.members.len());
        assert_eq!(self.statics.len(), self.members.values().filter(|member| member.instance_id.is_some()).count());
        self.records.assert_invariants();
        let mut holders = BTreeSet::new();
        let mut active = BTreeSet::new();
        for (id, current) in &self.current {
            for task in current.owned() {
                holders.insert((task.clone(), id.clone()));
                assert!(task.role == Role::Standby || active.insert(task), "{task:?} has two active owners");
            }
        }
        assert_eq!(holders, self.holders);
    }
}
