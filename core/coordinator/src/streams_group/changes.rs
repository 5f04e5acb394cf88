//! Writes and replays the records of a group, keeps the indexes over them, and measures them.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::record::{GroupEpoch, decode_current, decode_target, encode_current, encode_target};
use super::{StreamsGroup, StreamsKey};
use crate::current::Current;
use crate::incremental::{FIRST_EPOCH, set};
use crate::memory::{TASK_BYTES, shrink};
use crate::record::{EpochValue, FormatError};
use crate::streams::{StreamsMember, Task, Topology};
use crate::work::{GroupContext, Timer, Usage};

/// The decoded content of one record. `None` stands for a tombstone.
#[derive(Debug)]
pub(crate) enum Change {
    Epoch(Option<GroupEpoch>),
    TargetEpoch(Option<EpochValue>),
    Topology(Option<Topology>),
    Member(Arc<str>, Option<StreamsMember>),
    Target(Arc<str>, Option<BTreeSet<Task>>),
    Current(Arc<str>, Option<Current<Task>>),
}

impl Change {
    pub(crate) fn decode(key: StreamsKey, value: Option<&[u8]>) -> Result<Self, FormatError> {
        Ok(match key {
            StreamsKey::Epoch => Self::Epoch(value.map(GroupEpoch::decode).transpose()?),
            StreamsKey::TargetEpoch => Self::TargetEpoch(value.map(EpochValue::decode).transpose()?),
            StreamsKey::Topology => Self::Topology(value.map(Topology::decode).transpose()?),
            StreamsKey::Member(id) => Self::Member(id, value.map(StreamsMember::decode).transpose()?),
            StreamsKey::Target(id) => Self::Target(id, value.map(decode_target).transpose()?),
            StreamsKey::Current(id) => Self::Current(id, value.map(decode_current).transpose()?),
        })
    }

    fn key(&self) -> StreamsKey {
        match self {
            Self::Epoch(_) => StreamsKey::Epoch,
            Self::TargetEpoch(_) => StreamsKey::TargetEpoch,
            Self::Topology(_) => StreamsKey::Topology,
            Self::Member(id, _) => StreamsKey::Member(id.clone()),
            Self::Target(id, _) => StreamsKey::Target(id.clone()),
            Self::Current(id, _) => StreamsKey::Current(id.clone()),
        }
    }

    fn value(&self) -> Option<Bytes> {
        match self {
            Self::Epoch(value) => value.map(GroupEpoch::encode),
            Self::TargetEpoch(value) => value.map(EpochValue::encode),
            Self::Topology(value) => value.as_ref().map(Topology::encode),
            Self::Member(_, value) => value.as_ref().map(StreamsMember::encode),
            Self::Target(_, value) => value.as_ref().map(encode_target),
            Self::Current(_, value) => value.as_ref().map(encode_current),
        }
    }
}

impl StreamsGroup {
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
            Change::Epoch(value) => self.epoch = value.unwrap_or(GroupEpoch::FIRST),
            Change::TargetEpoch(value) => self.target_epoch = value.unwrap_or(FIRST_EPOCH),
            Change::Topology(topology) => {
                self.topology_memory = topology.as_ref().map_or(0, Topology::memory);
                self.topology = topology;
            }
            Change::Member(id, member) => self.apply_member(id, member),
            Change::Target(id, target) => set(&mut self.targets, id, target),
            Change::Current(id, current) => self.apply_current(id, current),
        }
    }

    fn apply_member(&mut self, id: Arc<str>, member: Option<StreamsMember>) {
        let old = self.members.remove(&id).unwrap_or_default();
        if old.endpoint.as_ref() != member.as_ref().and_then(|member| member.endpoint.as_ref()) {
            self.change_endpoints();
        }
        if let Some(instance_id) = &old.instance_id
            && self.statics.get(instance_id) == Some(&id)
        {
            self.statics.remove(instance_id);
        }
        let Some(member) = member else { return };
        self.statics.extend(member.instance_id.clone().map(|instance_id| (instance_id, id.clone())));
        self.members.insert(id, member);
    }

    fn apply_current(&mut self, id: Arc<str>, current: Option<Current<Task>>) {
        let old = self.current.remove(&id).unwrap_or_default();
        for task in old.owned() {
            self.holders.remove(&(task.clone(), id.clone()));
        }
        let has_moved = !old.assigned.keys().eq(current.iter().flat_map(|current| current.assigned.keys()));
        if has_moved && self.members.get(&id).is_some_and(|member| member.endpoint.is_some()) {
            self.change_endpoints();
        }
        let Some(current) = current else { return };
        self.holders.extend(current.owned().map(|task| (task.clone(), id.clone())));
        self.current.insert(id, current);
    }

    /// Makes each member's next response carry the partitions behind the endpoints.
    pub(super) const fn change_endpoints(&mut self) {
        self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
    }

    /// Prepares a replayed group for requests. No epoch changes, so a new coordinator causes no rebalance (groups A6).
    ///
    /// If the log has lost single records, the members that are incomplete are removed. They then join again, and so
    /// also bring a lost topology back.
    pub(crate) fn loaded(&mut self, work: &mut GroupContext<'_>) {
        self.statics.clear();
        for (id, member) in &self.members {
            self.statics.extend(member.instance_id.clone().map(|instance_id| (instance_id, id.clone())));
        }
        let is_complete =
            |id: &Arc<str>| self.has_topology() && self.members.contains_key(id) && self.current.contains_key(id);
        let named = self.members.keys().chain(self.targets.keys()).chain(self.current.keys());
        let incomplete: Vec<Arc<str>> = named.filter(|id| !is_complete(id)).cloned().collect();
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

    /// Appends a tombstone for each of the group's records, and cancels its timer.
    pub(crate) fn delete(self, work: &mut GroupContext<'_>) {
        self.records.delete(work);
        work.cancel(&Timer::Members(self.id));
    }

    /// Whether the log has any record of this group.
    pub(crate) fn is_stored(&self) -> bool {
        !self.records.is_empty()
    }

    /// The resources that the members and their assignments use.
    pub(crate) fn usage(&self) -> Usage {
        let record_bytes = self.records.bytes();
        let member_bytes =
            if self.has_members() { record_bytes - self.records.stored_bytes(&StreamsKey::Topology) } else { 0 };
        let streams_groups = usize::from(self.is_stored());
        Usage { members: self.members.len(), member_bytes, record_bytes, streams_groups, ..Usage::default() }
    }

    /// The memory of the topology, which outlasts the members.
    pub(crate) const fn topology_memory(&self) -> usize {
        self.topology_memory
    }

    /// The memory of the assigned tasks, beyond their records.
    pub(crate) fn assigned_memory(&self) -> usize {
        self.holders.len().max(self.targets.values().map(BTreeSet::len).sum()) * TASK_BYTES
    }

    /// Frees the empty tables, which an abandoned group would keep until its offsets expire.
    pub(crate) fn shrink(&mut self) {
        if self.members.is_empty() {
            shrink(&mut self.members);
            shrink(&mut self.targets);
            shrink(&mut self.current);
            shrink(&mut self.statics);
            shrink(&mut self.heard);
            if self.holders.is_empty() {
                self.holders.clear();
            }
            self.deadlines.shrink();
        }
    }
}
