//! Writes and replays the records of a group, and keeps the indexes over them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::ConsumerGroup;
use crate::incremental::{FIRST_EPOCH, set};
use crate::memory::{ASSIGNED_BYTES, shrink};
use crate::record::{
    ConsumerKey, ConsumerMember, CurrentValue, EpochValue, FormatError, Partitions, PatternValue, decode_target,
    encode_target,
};
use crate::work::{GroupContext, Timer, Usage};

/// The decoded content of one record. `None` stands for a tombstone.
#[derive(Debug)]
pub(crate) enum Change {
    Epoch(Option<EpochValue>),
    TargetEpoch(Option<EpochValue>),
    Member(Arc<str>, Option<ConsumerMember>),
    Target(Arc<str>, Option<Partitions>),
    Current(Arc<str>, Option<CurrentValue>),
    Pattern(Arc<str>, Option<PatternValue>),
    /// A record that only Kafka 4.0 writes. Its value is not needed.
    Topics,
}

impl Change {
    pub(crate) fn decode(key: ConsumerKey, value: Option<&[u8]>) -> Result<Self, FormatError> {
        Ok(match key {
            ConsumerKey::Epoch => Self::Epoch(value.map(EpochValue::decode).transpose()?),
            ConsumerKey::TargetEpoch => Self::TargetEpoch(value.map(EpochValue::decode).transpose()?),
            ConsumerKey::Member(id) => Self::Member(id, value.map(ConsumerMember::decode).transpose()?),
            ConsumerKey::Target(id) => Self::Target(id, value.map(decode_target).transpose()?),
            ConsumerKey::Current(id) => Self::Current(id, value.map(CurrentValue::decode).transpose()?),
            ConsumerKey::Pattern(pattern) => Self::Pattern(pattern, value.map(PatternValue::decode).transpose()?),
            ConsumerKey::Topics => Self::Topics,
        })
    }

    fn key(&self) -> ConsumerKey {
        match self {
            Self::Epoch(_) => ConsumerKey::Epoch,
            Self::TargetEpoch(_) => ConsumerKey::TargetEpoch,
            Self::Member(id, _) => ConsumerKey::Member(id.clone()),
            Self::Target(id, _) => ConsumerKey::Target(id.clone()),
            Self::Current(id, _) => ConsumerKey::Current(id.clone()),
            Self::Pattern(pattern, _) => ConsumerKey::Pattern(pattern.clone()),
            Self::Topics => ConsumerKey::Topics,
        }
    }

    fn value(&self) -> Option<Bytes> {
        match self {
            Self::Epoch(value) | Self::TargetEpoch(value) => value.map(EpochValue::encode),
            Self::Member(_, value) => value.as_ref().map(ConsumerMember::encode),
            Self::Target(_, value) => value.as_ref().map(encode_target),
            Self::Current(_, value) => value.as_ref().map(CurrentValue::encode),
            Self::Pattern(_, value) => value.as_ref().map(PatternValue::encode),
            Self::Topics => None,
        }
    }
}

impl ConsumerGroup {
    /// Appends the record of `change` and applies it. Does nothing if the log already has that value.
    pub(super) fn write(&mut self, change: Change, work: &mut GroupContext<'_>) {
        if self.records.write(change.key(), change.value(), work) {
            self.apply(change);
        }
    }

    /// Applies a record of the log. `value` is the encoded form of `change`.
    pub(crate) fn replay(&mut self, change: Change, value: Option<Bytes>) {
        self.records.note(change.key(), value);
        self.apply(change);
    }

    fn apply(&mut self, change: Change) {
        match change {
            Change::Epoch(value) => self.epoch = value.unwrap_or(FIRST_EPOCH),
            Change::TargetEpoch(value) => self.target_epoch = value.unwrap_or(FIRST_EPOCH),
            Change::Member(id, member) => self.apply_member(id, member),
            Change::Target(id, target) => set(&mut self.targets, id, target),
            Change::Current(id, current) => self.apply_current(id, current),
            Change::Pattern(pattern, value) => set(&mut self.patterns, pattern, value),
            Change::Topics => {}
        }
    }

    fn apply_member(&mut self, id: Arc<str>, member: Option<ConsumerMember>) {
        if let Some(old) = self.members.remove(&id) {
            self.classic_members -= usize::from(old.classic.is_some());
            for name in protocol_names(&old) {
                let others = self.supported.get(name).map(|count| count - 1);
                set(&mut self.supported, name.clone(), others.filter(|count| *count > 0));
            }
            if let Some(instance_id) = old.instance_id.filter(|instance_id| self.statics.get(instance_id) == Some(&id))
            {
                self.statics.remove(&instance_id);
            }
            let others = self.subscriptions.get(&old.subscription).map(|count| count - 1);
            set(&mut self.subscriptions, old.subscription, others.filter(|count| *count > 0));
        }
        let Some(mut member) = member else { return };
        self.classic_members += usize::from(member.classic.is_some());
        for name in protocol_names(&member) {
            *self.supported.entry(name.clone()).or_default() += 1;
        }
        self.statics.extend(member.instance_id.clone().map(|instance_id| (instance_id, id.clone())));
        let entry = self.subscriptions.entry(member.subscription);
        // Members with equal subscriptions share one copy of the topic names.
        member.subscription = entry.key().clone();
        *entry.or_default() += 1;
        self.members.insert(id, member);
    }

    fn apply_current(&mut self, id: Arc<str>, current: Option<CurrentValue>) {
        for partition in self.current.get(&id).into_iter().flat_map(CurrentValue::owned) {
            // A compacted log can name a partition's next owner before it shows that this member gave it up.
            if self.owners.get(partition) == Some(&id) {
                self.owners.remove(partition);
            }
        }
        self.owners.extend(current.iter().flat_map(CurrentValue::owned).map(|partition| (*partition, id.clone())));
        set(&mut self.current, id, current);
    }

    /// Prepares a replayed group for requests. No epoch changes, so a new coordinator causes no rebalance (groups A6).
    ///
    /// If the log has lost single records, the members that are incomplete are removed. They then join again.
    pub(crate) fn loaded(&mut self, work: &mut GroupContext<'_>) {
        self.statics.clear();
        self.owners.clear();
        let mut incomplete: Vec<Arc<str>> = Vec::new();
        for (id, member) in &self.members {
            let Some(current) = self.current.get(id) else {
                incomplete.push(id.clone());
                continue;
            };
            self.statics.extend(member.instance_id.clone().map(|instance_id| (instance_id, id.clone())));
            self.owners.extend(current.owned().map(|partition| (*partition, id.clone())));
        }
        let named = self.targets.keys().chain(self.current.keys());
        incomplete.extend(named.filter(|id| !self.members.contains_key(*id)).cloned());
        let newest = self.current.values().map(|current| current.epoch).fold(self.target_epoch.epoch, i32::max);
        if !incomplete.is_empty() || newest > self.epoch.epoch.min(self.target_epoch.epoch) {
            self.epoch.epoch = self.epoch.epoch.max(newest);
            self.target_epoch.epoch = newest;
            self.remove_members(&incomplete, work);
        }
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.restart_session(&id, work);
            if self.current.get(&id).is_some_and(|current| !current.revoking.is_empty()) {
                self.start_rebalance_timeout(&id, work);
            }
        }
    }

    /// Appends a tombstone for each of the group's records, and cancels its timers.
    pub(crate) fn delete(self, work: &mut GroupContext<'_>) {
        self.records.delete(work);
        work.cancel(&Timer::Members(self.id.clone()));
        work.cancel(&Timer::Patterns(self.id));
    }

    /// Whether the log has any record of this group.
    pub(crate) fn is_stored(&self) -> bool {
        !self.records.is_empty()
    }

    /// The resources that the members and their assignments use.
    pub(crate) fn usage(&self) -> Usage {
        let record_bytes = self.records.bytes();
        let member_bytes = if self.has_members() { record_bytes } else { 0 };
        let members = self.members.len();
        let consumer_groups = usize::from(self.is_stored());
        Usage { members, member_bytes, record_bytes, consumer_groups, ..Usage::default() }
    }

    /// The memory of the assigned partitions, beyond their records.
    pub(crate) fn assigned_memory(&self) -> usize {
        self.owners.len() * ASSIGNED_BYTES
    }

    /// Frees the empty tables, which an abandoned group would keep until its offsets expire.
    pub(crate) fn shrink(&mut self) {
        if self.members.is_empty() {
            shrink(&mut self.members);
            shrink(&mut self.targets);
            shrink(&mut self.current);
            shrink(&mut self.patterns);
            shrink(&mut self.owners);
            shrink(&mut self.statics);
            shrink(&mut self.subscriptions);
            shrink(&mut self.hidden);
            shrink(&mut self.heard);
            self.deadlines.shrink();
        }
    }
}

/// The distinct names of the classic protocols that `member` supports.
fn protocol_names(member: &ConsumerMember) -> BTreeSet<&Arc<str>> {
    member.classic.iter().flat_map(|classic| &classic.protocols).map(|protocol| &protocol.name).collect()
}
