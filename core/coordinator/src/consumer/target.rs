//! The group epoch and the target assignment: when they change, and what the assignor gets to see.
//!
//! After the group epoch has risen, the next heartbeat runs the assignor, at most once in
//! `group.consumer.assignment.interval.ms`. It runs without that wait when an empty group gets a member, or when a
//! member drops a topic or changes its pattern.
//!
//! A group's state counts against its owner's share of memory. If a new assignment or the list of a pattern's matches
//! does not fit, the group keeps the previous one, and the broker warns.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::assignor::{AssignorInput, Candidate};
use super::hidden::HiddenTopics;
use super::{Change, ConsumerGroup};
use crate::catalog::Catalog;
use crate::config::{Assignor, ConsumerConfig};
use crate::incremental::{hash_topics, is_recent};
use crate::memory::{ASSIGNED_BYTES, COPIES};
use crate::record::{ConsumerKey, EpochValue, Subscription};
use crate::work::GroupContext;

/// The bytes that one partition adds to the records of a target assignment and of a current assignment.
const PARTITION_BYTES: usize = 12;

/// The bytes that one topic of one member adds to these two records.
const TOPIC_BYTES: usize = 40;

/// A pattern, and the hash of the matches that are hidden from a member.
type MatchesKey<'a> = (&'a Arc<str>, Option<u64>);

impl ConsumerGroup {
    /// Follows changes of the topics, and computes a new target assignment if one is due. Every heartbeat takes these
    /// steps. Members learn of changes only from heartbeats, so nothing is gained by acting sooner.
    pub(super) fn update_target(&mut self, work: &mut GroupContext<'_>) {
        self.follow_topics(work);
        self.assign_if_due(work);
    }

    /// Raises the group epoch if the subscribed topics have changed.
    pub(super) fn follow_topics(&mut self, work: &mut GroupContext<'_>) {
        let version = work.catalog.version();
        if self.compared_version.replace(version) != Some(version) {
            let has_new_matches = self.follow_patterns(work);
            if has_new_matches || self.topics_hash(work.catalog) != self.epoch.detail {
                self.raise_epoch(work);
            }
        }
    }

    pub(super) fn assign_if_due(&mut self, work: &mut GroupContext<'_>) {
        if self.epoch.epoch > self.target_epoch.epoch && self.is_assignment_due(work) {
            self.assign(work);
        }
    }

    /// Whether the assignment interval has passed. The first member of a group does not wait.
    fn is_assignment_due(&self, work: &GroupContext<'_>) -> bool {
        self.targets.is_empty() || !is_recent(self.target_epoch, self.timing(work).assignment_interval, work.now.wall)
    }

    /// Marks the target assignment as outdated.
    pub(super) fn raise_epoch(&mut self, work: &mut GroupContext<'_>) {
        let epoch = EpochValue { epoch: self.epoch.epoch.saturating_add(1), detail: self.topics_hash(work.catalog) };
        self.write(Change::Epoch(Some(epoch)), work);
    }

    /// Hashes the ids and partition counts of the subscribed topics.
    pub(super) fn topics_hash(&self, catalog: &dyn Catalog) -> i64 {
        hash_topics(self.subscribed_names().collect(), catalog)
    }

    /// The names of all subscribed topics. A name can appear several times, but each pattern is expanded only once.
    pub(crate) fn subscribed_names(&self) -> impl Iterator<Item = &Arc<str>> {
        let listed = self.subscriptions.keys().flat_map(|subscription| subscription.names.iter());
        listed.chain(self.used_patterns().into_values().flatten())
    }

    /// The patterns to which members subscribe, each with its topics. Leaves out patterns that are not resolved yet.
    fn used_patterns(&self) -> BTreeMap<&Arc<str>, &BTreeSet<Arc<str>>> {
        let patterns = self.subscriptions.keys().filter_map(|subscription| subscription.pattern.as_ref());
        patterns.filter_map(|pattern| Some((pattern, &self.patterns.get(pattern)?.topics))).collect()
    }

    /// Identifies the topics that a member gets from its pattern. Members with equal keys share one topic list.
    fn matches_key(&self, id: &str) -> Option<MatchesKey<'_>> {
        let pattern = self.members.get(id)?.subscription.pattern.as_ref()?;
        Some((pattern, self.hidden.get(id).map(|hidden| hidden.hash)))
    }

    /// Returns the distinct keys of the members' patterns, each with its hidden topics.
    fn matches_keys(&self) -> BTreeMap<MatchesKey<'_>, Option<&HiddenTopics>> {
        self.members.keys().filter_map(|id| Some((self.matches_key(id)?, self.hidden.get(id)))).collect()
    }

    /// Computes and stores the target assignment for the current group epoch.
    pub(super) fn assign(&mut self, work: &mut GroupContext<'_>) {
        // While a new pattern is being resolved, its member would seem to subscribe to nothing and lose its partitions.
        let mut patterns = self.subscriptions.keys().filter_map(|subscription| subscription.pattern.as_ref());
        if patterns.any(|pattern| !self.patterns.contains_key(pattern)) {
            return;
        }
        self.hide_from_new_subscriptions(work.catalog);
        // Static members are ordered by instance id, so that they keep their ranges when their member ids change.
        let mut order: Vec<_> = self.members.iter().collect();
        order.sort_by_key(|(_, member)| (member.instance_id.is_none(), member.instance_id.as_ref()));
        let mut problem = self.subscribed_topics(work.catalog);
        if !self.has_capacity_for(&problem, work) {
            if self.refused_epoch.replace(self.epoch.epoch) != Some(self.epoch.epoch) {
                tracing::warn!(group = &*self.id, "a group keeps its old assignment: its coordinator is out of room");
            }
            return;
        }
        let positions: BTreeMap<&Subscription, usize> = self.subscriptions.keys().zip(0..).collect();
        let patterns: BTreeMap<_, usize> = self.matches_keys().into_keys().zip(positions.len()..).collect();
        for (id, member) in &order {
            let names = positions.get(&member.subscription).copied().unwrap_or_default();
            let pattern = self.matches_key(id).and_then(|key| patterns.get(&key).copied());
            problem.members.push(Candidate { names, pattern, previous: self.targets.get(*id) });
        }
        let targets = problem.solve(self.assignor(&work.config.consumer));
        let ids: Vec<Arc<str>> = order.into_iter().map(|(id, _)| id.clone()).collect();
        for (id, target) in ids.into_iter().zip(targets) {
            if self.targets.get(&id) != Some(&target) {
                self.write(Change::Target(id, Some(target)), work);
            }
        }
        self.write(Change::TargetEpoch(Some(EpochValue { epoch: self.epoch.epoch, detail: work.now.wall })), work);
    }

    /// Returns the assignor's input without the members. Its topic lists are the names of each subscription, followed
    /// by the visible matches for each distinct [`MatchesKey`].
    fn subscribed_topics(&self, catalog: &dyn Catalog) -> AssignorInput<'_> {
        let patterns = self.used_patterns();
        let keys = self.matches_keys();
        let mut problem = AssignorInput { lists: self.subscriptions.len() + keys.len(), ..AssignorInput::default() };
        let mut add = |list: usize, name: &Arc<str>| {
            let Some((id, partitions)) = catalog.public_topic(name) else { return };
            let topic = problem.topics.entry(id).or_default();
            topic.partitions = partitions;
            topic.lists.push(list);
        };
        for (list, subscription) in self.subscriptions.keys().enumerate() {
            let matches = subscription.pattern.as_ref().and_then(|pattern| patterns.get(pattern));
            let unmatched = subscription.names.iter().filter(|name| matches.is_none_or(|all| !all.contains(*name)));
            unmatched.for_each(|name| add(list, name));
        }
        for (list, ((pattern, _), hidden)) in (self.subscriptions.len()..).zip(keys) {
            let is_visible = |name: &&Arc<str>| hidden.is_none_or(|hidden| !hidden.names.contains(*name));
            patterns.get(pattern).copied().into_iter().flatten().filter(is_visible).for_each(|name| add(list, name));
        }
        problem
    }

    /// Whether the owner has room for an assignment of these topics. An assignment that does not grow always fits.
    fn has_capacity_for(&self, problem: &AssignorInput<'_>, work: &GroupContext<'_>) -> bool {
        let counts = problem.topics.values().map(|topic| usize::try_from(topic.partitions).unwrap_or(0));
        let assigned: usize = self.targets.values().map(BTreeSet::len).sum();
        let added = counts.clone().sum::<usize>().saturating_sub(assigned);
        if added == 0 {
            return true;
        }
        let needed: usize =
            counts.map(|count| count * PARTITION_BYTES + count.min(self.members.len()) * TOPIC_BYTES).sum();
        let keys =
            self.members.keys().flat_map(|id| [ConsumerKey::Target(id.clone()), ConsumerKey::Current(id.clone())]);
        let growth = needed.saturating_sub(keys.map(|key| self.records.stored_bytes(&key)).sum());
        work.check_room(added * ASSIGNED_BYTES + COPIES * growth).is_ok()
    }

    /// The assignor that most members ask for. The order of `group.consumer.assignors` breaks a tie.
    pub(super) fn assignor(&self, config: &ConsumerConfig) -> Assignor {
        let votes = |assignor: &&Assignor| {
            self.members.values().filter(|member| member.assignor.as_deref() == Some(assignor.name())).count()
        };
        config.assignors.iter().rev().max_by_key(votes).copied().unwrap_or(Assignor::Uniform)
    }
}
