//! The description of a group for administrators.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::TopicPartition;

use super::classic::classic_assignment;
use super::{CONSUMER, ConsumerGroup};
use crate::catalog::Catalog;
use crate::config::ConsumerConfig;
use crate::record::{ConsumerMember, CurrentValue, by_topic, encode_subscription};
use crate::response::{AssignedTopic, DescribedConsumer, DescribedConsumerGroup, DescribedGroup, DescribedMember};
use crate::state::{ConsumerState, GroupState, GroupType};

impl ConsumerGroup {
    pub(crate) fn state(&self) -> ConsumerState {
        if !self.has_members() {
            ConsumerState::Empty
        } else if self.epoch.epoch > self.target_epoch.epoch {
            ConsumerState::Assigning
        } else if self.current.values().all(|current| current.is_settled(self.target_epoch.epoch)) {
            ConsumerState::Stable
        } else {
            ConsumerState::Reconciling
        }
    }

    /// The group's entry in a `ConsumerGroupDescribe` response.
    pub(crate) fn describe(&self, config: &ConsumerConfig, catalog: &dyn Catalog) -> DescribedConsumerGroup {
        let describe = |(id, member): (&Arc<str>, &ConsumerMember)| DescribedConsumer {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            rack: member.rack.clone(),
            epoch: self.current.get(id).map_or(0, |current| current.epoch),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: member.subscription.names.iter().cloned().collect(),
            pattern: member.subscription.pattern.clone(),
            assignment: named(self.owned_by(id), catalog),
            target: named(self.targets.get(id).into_iter().flatten(), catalog),
            is_classic: member.classic.is_some(),
        };
        DescribedConsumerGroup {
            state: self.state(),
            epoch: self.epoch.epoch,
            assignment_epoch: self.target_epoch.epoch,
            assignor: self.assignor(config),
            members: self.members.iter().map(describe).collect(),
        }
    }

    /// Describes the group in the terms of a classic group, for tools that only know `DescribeGroups`.
    pub(crate) fn describe_as_classic(&self, config: &ConsumerConfig, catalog: &dyn Catalog) -> DescribedGroup {
        let describe = |(id, member): (&Arc<str>, &ConsumerMember)| DescribedMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: encode_subscription(&member.subscription.names),
            assignment: classic_assignment(self.owned_by(id), &[], catalog),
        };
        DescribedGroup {
            group: self.id.clone(),
            group_type: GroupType::Consumer,
            state: match self.state() {
                ConsumerState::Empty => GroupState::Empty,
                ConsumerState::Assigning => GroupState::PreparingRebalance,
                ConsumerState::Reconciling => GroupState::CompletingRebalance,
                ConsumerState::Stable => GroupState::Stable,
            },
            protocol_type: CONSUMER.into(),
            protocol: self.assignor(config).name().into(),
            members: self.members.iter().map(describe).collect(),
        }
    }

    /// The sorted partitions of a member. Those that it has yet to give up count, so a slow member can be found.
    fn owned_by(&self, id: &str) -> impl Iterator<Item = &TopicPartition> {
        let owned: BTreeSet<_> = self.current.get(id).into_iter().flat_map(CurrentValue::owned).collect();
        owned.into_iter()
    }

    /// Checks the invariants of [`ConsumerGroup`] and its indexes, for tests.
    #[cfg(test)]
    pub(crate) fn assert_invariants(&self) {
        assert!(self.epoch.epoch >= self.target_epoch.epoch);
        assert!(self.has_members() || self.epoch.epoch == self.target_epoch.epoch);
        assert!(self.current.values().all(|current| current.epoch <= self.target_epoch.epoch));
        assert!(self.members.keys().eq(self.current.keys()));
        assert!(self.targets.keys().all(|id| self.members.contains_key(id)));
        assert_eq!(self.deadlines.sessions.len(), self.members.len());
        assert_eq!(self.subscriptions.values().sum::<usize>(), self.members.len());
        let classic = self.members.values().filter_map(|member| member.classic.as_ref());
        assert_eq!(
            self.supported.values().sum::<usize>(),
            classic.map(|classic| classic.protocols.len()).sum::<usize>()
        );
        assert_eq!(self.statics.len(), self.members.values().filter(|member| member.instance_id.is_some()).count());
        self.records.assert_invariants();
        let owned = self.current.iter().flat_map(|(id, current)| current.owned().map(move |at| (at, id)));
        let mut owned: Vec<_> = owned.collect();
        owned.sort();
        assert_eq!(owned, self.owners.iter().collect::<Vec<_>>(), "each partition has one owner");
    }
}

/// Groups sorted partitions by topic, without those of deleted topics.
fn named<'a>(partitions: impl Iterator<Item = &'a TopicPartition>, catalog: &dyn Catalog) -> Vec<AssignedTopic> {
    let name = |(id, partitions)| Some(AssignedTopic { id, name: catalog.public_name(id)?, partitions });
    by_topic(partitions).into_iter().filter_map(name).collect()
}
