//! Translates the members of a classic group into those of a group with the consumer protocol, and back (groups A9).

use std::sync::Arc;

use super::classic::{classic_assignment, resolve};
use super::{Change, ConsumerGroup};
use crate::catalog::Catalog;
use crate::current::Progress;
use crate::record::{
    ClassicSettings, ClassicSubscription, ConsumerMember, CurrentValue, EpochValue, MemberValue, Partitions,
    Subscription, decode_assignment,
};
use crate::request::JoinProtocol;
use crate::work::GroupContext;

/// The assignors of Kafka's clients. They work without their user data, which librdkafka copies into assignments.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// A member of a classic group: its stored form, and all the protocols that it supports.
pub(crate) type ClassicMember = (MemberValue, Vec<JoinProtocol>);

/// Returns the topics that a member of a classic group subscribes to, is assigned, or claims to own.
pub(crate) fn named_topics(classic_member: &ClassicMember) -> Vec<Arc<str>> {
    let (value, protocols) = classic_member;
    let subscription = protocols.first().and_then(|first| ClassicSubscription::decode(&first.metadata).ok());
    let ClassicSubscription { topics, owned, .. } = subscription.unwrap_or_default();
    let (assigned, _) = decode_assignment(&value.assignment).unwrap_or_default();
    topics.into_iter().chain(owned.into_iter().chain(assigned).map(|(name, _)| name)).collect()
}

impl ConsumerGroup {
    /// Returns the records that make a group with the consumer protocol out of the members of a classic group.
    ///
    /// Returns `None` if a member is not a plain consumer. An assignor that adds data of its own to assignments, such
    /// as that of Kafka Streams, cannot be replaced by the coordinator's.
    pub(crate) fn upgrade(generation: i32, members: Vec<ClassicMember>, catalog: &dyn Catalog) -> Option<Vec<Change>> {
        let epoch = EpochValue { epoch: generation.max(1), detail: 0 };
        let mut changes = vec![Change::Epoch(Some(epoch)), Change::TargetEpoch(Some(epoch))];
        let mut claims = Vec::with_capacity(members.len());
        let mut taken = Partitions::new();
        for (value, protocols) in members {
            let subscription = ClassicSubscription::decode(&protocols.first()?.metadata).ok()?;
            let (assigned, has_user_data) = decode_assignment(&value.assignment).ok()?;
            if has_user_data && !protocols.iter().all(|protocol| STANDARD_ASSIGNORS.contains(&&*protocol.name)) {
                return None;
            }
            let mut target = resolve(&assigned, catalog);
            target.retain(|partition| taken.insert(*partition));
            claims.push((value.member_id.clone(), target, resolve(&subscription.owned, catalog)));
            let member = ConsumerMember {
                instance_id: value.instance_id,
                rack: subscription.rack,
                client_id: value.client_id,
                client_host: value.client_host,
                subscription: Subscription { names: Arc::new(subscription.topics), pattern: None },
                rebalance_timeout_ms: value.rebalance_timeout_ms,
                assignor: None,
                classic: Some(ClassicSettings { session_timeout_ms: value.session_timeout_ms, protocols }),
            };
            changes.push(Change::Member(value.member_id, Some(member)));
        }
        for (id, target, owned) in claims {
            // In a cooperative rebalance, a member still consumes partitions that are no longer in its assignment.
            let unreleased = owned.into_iter().filter(|partition| taken.insert(*partition));
            let assigned = target.iter().copied().chain(unreleased).map(|partition| (partition, generation)).collect();
            let current = CurrentValue {
                epoch: generation,
                previous_epoch: generation,
                progress: Progress::Stable,
                assigned,
                ..CurrentValue::default()
            };
            changes.push(Change::Target(id.clone(), Some(target)));
            changes.push(Change::Current(id, Some(current)));
        }
        Some(changes)
    }

    /// Creates a group from the result of [`ConsumerGroup::upgrade`], and starts the sessions of its members.
    pub(crate) fn from_changes(id: Arc<str>, changes: Vec<Change>, work: &mut GroupContext<'_>) -> Self {
        let mut group = Self::new(id);
        changes.into_iter().for_each(|change| group.write(change, work));
        group.loaded(work);
        // The members' rebalance may have been interrupted, so the group needs a new assignment. Its epoch has no hash
        // of the topics yet, so the next heartbeat raises it.
        group
    }

    /// Returns the generation, the protocol and the members of the equivalent classic group. Returns `None` unless the
    /// group has members and all of them use the classic protocol.
    pub(crate) fn downgrade(&self, catalog: &dyn Catalog) -> Option<(i32, Arc<str>, Vec<ClassicMember>)> {
        if self.classic_members < self.members.len() {
            return None;
        }
        let offered = &self.members.values().next()?.classic.as_ref()?.protocols;
        let protocol = offered.iter().find(|protocol| self.is_supported_by_all(&protocol.name))?.name.clone();
        let mut members = Vec::with_capacity(self.members.len());
        for (id, member) in &self.members {
            let classic = member.classic.as_ref()?;
            let owned: Partitions = self.current.get(id)?.owned().copied().collect();
            let subscription = &classic.protocols.iter().find(|offered| offered.name == protocol)?.metadata;
            let value = MemberValue {
                member_id: id.clone(),
                instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: classic.session_timeout_ms,
                subscription: subscription.clone(),
                assignment: classic_assignment(&owned, subscription, catalog),
            };
            members.push((value, classic.protocols.clone()));
        }
        // The members know their own epochs, not the group epoch. With any other generation their commits would fail.
        let generation = self.current.values().map(|current| current.epoch).max()?;
        Some((generation, protocol, members))
    }
}
