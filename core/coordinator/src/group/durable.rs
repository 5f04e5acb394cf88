//! The records of a group in the log: its latest metadata record, and its offsets.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

use super::{Group, GroupContext, Member};
use crate::outcome::Record;
use crate::record::{GroupValue, OffsetValue, group_key, offset_key};
use crate::state::GroupState;

/// An upper bound on the bytes that a record takes in a batch besides its key and value. It is accurate enough for
/// comparing log sizes.
const RECORD_OVERHEAD_BYTES: usize = 16;

impl Group {
    /// Appends the group's metadata record. Returns false, and appends nothing, if the record would not fit into a
    /// batch.
    pub(super) fn write(&mut self, work: &mut GroupContext<'_>) -> bool {
        let protocol = self.protocol.as_deref();
        let value = GroupValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_timestamp: work.now.wall,
            members: self.members.values().map(|member| member.to_value(protocol)).collect(),
        };
        let key = group_key(&self.id);
        let bytes = key.len() + value.encoded_len();
        if bytes > work.config.max_record_bytes {
            work.out.oversized.push((Arc::clone(&self.id), bytes));
            return false;
        }
        let value = value.encode();
        self.set_persisted(Some(value.clone()));
        work.append(key, Some(value));
        true
    }

    /// Deletes the group: appends tombstones for its offsets, then for its metadata record.
    ///
    /// A crash between the two steps only leaves the group with fewer offsets. In the reverse order, a crash could
    /// leave offsets without a group. A new group of the same name would inherit them.
    pub(crate) fn delete(&mut self, work: &mut GroupContext<'_>) {
        debug_assert!(self.members.is_empty(), "only empty groups are deleted");
        while let Some(member_id) = self.pending.first().cloned() {
            self.remove_pending(&member_id, work);
        }
        for (topic, partitions) in std::mem::take(&mut self.offsets) {
            for (partition, value) in partitions {
                self.count_offset(&topic, Some(&value), None);
                work.append(offset_key(&self.id, &topic, partition), None);
            }
        }
        self.end_consumer(work);
        self.end_streams(work);
        if self.persisted.is_some() {
            self.set_persisted(None);
            work.append(group_key(&self.id), None);
        }
        self.reset();
    }

    /// Restores the group from a metadata record; `raw` holds the bytes of the record's value, and `value` their
    /// decoded form.
    ///
    /// A group with members is restored as stable, because such a record is only written once the assignment is
    /// complete.
    pub(crate) fn apply_metadata(&mut self, raw: &[u8], value: GroupValue) {
        self.reset();
        self.set_persisted(Some(Bytes::copy_from_slice(raw)));
        self.state = if value.members.is_empty() { GroupState::Empty } else { GroupState::Stable };
        self.state_since = Some(value.state_timestamp).filter(|at| *at >= 0);
        self.generation = value.generation;
        self.is_unassigned = value.leader.is_none() && !value.members.is_empty();
        self.protocol_type = Some(value.protocol_type).filter(|name| !name.is_empty());
        self.protocol = value.protocol;
        for member in value.members {
            let is_taken = member.instance_id.as_ref().is_some_and(|id| self.statics.contains_key(id));
            if !is_taken && !self.members.contains_key(&member.member_id) {
                self.insert(Member::from_value(member, self.protocol.as_ref()));
            }
        }
        if let Some(leader) = value.leader.filter(|leader| self.members.contains_key(leader)) {
            self.leader = Some(leader);
        }
    }

    /// Applies the tombstone of the group's metadata record. The offsets stay, since they have records of their own.
    pub(crate) fn apply_deletion(&mut self) {
        self.reset();
        self.set_persisted(None);
    }

    /// Clears the members and the rebalance state, but keeps the offsets and the latest metadata record.
    fn reset(&mut self) {
        let fresh = Self::new(self.id.clone());
        let old = std::mem::replace(self, fresh);
        self.offsets = old.offsets;
        self.staged = old.staged;
        self.persisted = old.persisted;
        self.consumer = old.consumer;
        self.streams = old.streams;
        self.usage = old.usage;
        self.usage.members = 0;
        self.usage.member_bytes = 0;
    }

    /// Applies an offset record that is not part of a transaction; `value` is `None` for a tombstone.
    pub(crate) fn apply_offset(&mut self, topic: &Arc<str>, partition: i32, value: Option<OffsetValue>) {
        self.supersede_staged(topic, partition);
        self.set_offset(topic, partition, value);
    }

    /// Sets a committed offset in memory, or removes it if `value` is `None`.
    pub(super) fn set_offset(&mut self, topic: &Arc<str>, partition: i32, value: Option<OffsetValue>) {
        let old = match &value {
            Some(value) => self.offsets.entry(topic.clone()).or_default().insert(partition, value.clone()),
            None => self.remove_offset(topic, partition),
        };
        self.count_offset(topic, old.as_ref(), value.as_ref());
    }

    fn remove_offset(&mut self, topic: &str, partition: i32) -> Option<OffsetValue> {
        let partitions: &mut BTreeMap<_, _> = self.offsets.get_mut(topic)?;
        let old = partitions.remove(&partition);
        if partitions.is_empty() {
            self.offsets.remove(topic);
        }
        old
    }

    fn count_offset(&mut self, topic: &str, old: Option<&OffsetValue>, new: Option<&OffsetValue>) {
        let key = 2 + 2 + self.id.len() + 2 + topic.len() + 4;
        let size = |value: &OffsetValue| RECORD_OVERHEAD_BYTES + key + value.encoded_len();
        self.usage.offsets = self.usage.offsets + usize::from(new.is_some()) - usize::from(old.is_some());
        self.usage.record_bytes = self.usage.record_bytes + new.map_or(0, size) - old.map_or(0, size);
    }

    fn set_persisted(&mut self, value: Option<Bytes>) {
        let key = 2 + 2 + self.id.len();
        let size = |value: &Option<Bytes>| value.as_ref().map_or(0, |value| RECORD_OVERHEAD_BYTES + key + value.len());
        self.usage.record_bytes = self.usage.record_bytes + size(&value) - size(&self.persisted);
        self.persisted = value;
    }

    /// The group's metadata record.
    pub(crate) fn metadata_record(&self) -> Option<Record> {
        let value = self.persisted.clone()?;
        Some(Record { key: group_key(&self.id), value: Some(value) })
    }

    /// Returns each committed offset as ((topic, partition), record), sorted by topic and partition. Starts after the
    /// topic and partition `after`, or at the beginning if it is `None`.
    pub(crate) fn offset_records<'a>(
        &'a self,
        after: Option<&'a (Arc<str>, i32)>,
    ) -> impl Iterator<Item = ((Arc<str>, i32), Record)> + 'a {
        let from = after.map_or_else(|| Arc::from(""), |(topic, _)| topic.clone());
        let topics = self.offsets.range(from..);
        let all = topics.flat_map(|(topic, partitions)| partitions.iter().map(move |offset| (topic, offset)));
        let rest = all.filter(move |(topic, (partition, _))| {
            after.is_none_or(|(last_topic, last)| (*topic, *partition) > (last_topic, last))
        });
        rest.map(|(topic, (partition, value))| {
            let key = offset_key(&self.id, topic, *partition);
            ((topic.clone(), *partition), Record { key, value: Some(value.encode()) })
        })
    }
}
