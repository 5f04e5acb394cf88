//! Estimates the memory of a group.

use bytes::Bytes;

use super::Group;
use crate::memory::{COPIES, Charges, GROUP_BYTES, OFFSET_ENTRY_BYTES, TOPIC_BYTES, members_memory, shrink};

impl Group {
    /// Whether the group has a committed offset in `topic`.
    pub(crate) fn has_topic(&self, topic: &str) -> bool {
        self.offsets.contains_key(topic)
    }

    /// Sets `charges` to the group's memory after a change, and keeps them.
    pub(crate) fn charge(&mut self, mut charges: Charges) {
        let usage = self.usage();
        let offsets = self.offsets.len() * TOPIC_BYTES + usage.offsets * OFFSET_ENTRY_BYTES;
        let mut stored = GROUP_BYTES + self.id.len() + offsets + self.usage.record_bytes;
        let mut members = members_memory(usage.members) + COPIES * (usage.member_bytes + usage.staged_bytes);
        shrink(&mut self.staged);
        if self.usage.members == 0 {
            shrink(&mut self.members);
            shrink(&mut self.statics);
            shrink(&mut self.supported);
            self.pending.clear();
            self.unsynced.clear();
        } else if !self.members.is_empty() {
            // The record is one of the copies of the members' data.
            stored -= self.persisted.as_ref().map_or(0, Bytes::len);
        }
        if let Some(consumer) = &mut self.consumer {
            consumer.shrink();
            stored += GROUP_BYTES;
            members += consumer.assigned_memory();
        }
        if let Some(streams) = &mut self.streams {
            streams.shrink();
            stored += GROUP_BYTES + streams.topology_memory();
            members += streams.assigned_memory();
        }
        charges.stored.set(stored);
        charges.members.set(members);
        self.charges = Some(charges);
    }
}
