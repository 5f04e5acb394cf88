//! Expiry of committed offsets after `offsets.retention.minutes` (KIP-211).

use std::sync::Arc;

use millrace_types::Timestamp;

use super::{Group, GroupContext};
use crate::consumer::ConsumerGroup;
use crate::record::{OffsetMark, OffsetValue};
use crate::state::GroupState;
use crate::streams_group::StreamsGroup;

impl Group {
    /// Deletes the offsets that have expired by `now`, and the group if it has neither members nor offsets left.
    ///
    /// The retention of an offset begins
    /// - when the last member has left, if the group has had members;
    /// - with its commit, if the group never had members, or if it is stable and no member subscribes to the topic.
    ///
    /// An offset that was committed with its own retention time expires after that time instead. Nothing expires during
    /// a rebalance. The retention of an imported offset begins only after the promotion of its topic (rule E10).
    pub(crate) fn expire_offsets(&mut self, now: Timestamp, work: &mut GroupContext<'_>) {
        let retention = Timestamp::try_from(work.config.offsets_retention.as_millis()).unwrap_or(Timestamp::MAX);
        let since = match (&self.protocol_type, self.state) {
            _ if self.consumer.is_some() => self.consumer().and_then(ConsumerGroup::empty_since),
            _ if self.streams.is_some() => self.streams().and_then(StreamsGroup::empty_since),
            (Some(_), GroupState::Empty) => self.state_since,
            (Some(_), GroupState::Stable) if self.is_consumer() => None,
            (None, _) => None,
            (Some(_), _) => return,
        };
        self.commit_imports(work);
        let is_expired = |value: &OffsetValue| match (value.expire_timestamp, value.mark) {
            (Some(at), _) => now >= at,
            (None, Some(OffsetMark::Imported(_))) => false,
            (None, Some(OffsetMark::Committed(_))) if now.saturating_sub(value.commit_timestamp) < retention => false,
            (None, _) => now.saturating_sub(since.unwrap_or(value.commit_timestamp)) >= retention,
        };
        for (topic, partition) in self.expired_offsets(is_expired) {
            self.delete_offset(&topic, partition, work);
        }
        let is_empty = self.state == GroupState::Empty && !self.has_members();
        if is_empty && self.offsets.is_empty() && self.pending.is_empty() && !self.has_staged() {
            self.delete(work);
        }
    }

    /// The time of the last member or commit, if the group has no members. A group that waits for the end of a
    /// transaction or for the promotion of a mirror is not idle.
    pub(super) fn idle_since(&self) -> Option<Timestamp> {
        if self.state != GroupState::Empty || self.has_members() || !self.pending.is_empty() || self.has_staged() {
            return None;
        }
        let mut last = match self.streams() {
            Some(streams) => streams.empty_since(),
            None => self.consumer().map_or(self.state_since, ConsumerGroup::empty_since),
        };
        for value in self.offsets.values().flat_map(|partitions| partitions.values()) {
            if matches!(value.mark, Some(OffsetMark::Imported(_))) {
                return None;
            }
            last = last.max(Some(value.commit_timestamp));
        }
        last
    }

    /// The offsets for which `is_expired` is true, excluding offsets of subscribed topics.
    fn expired_offsets(&self, is_expired: impl Fn(&OffsetValue) -> bool) -> Vec<(Arc<str>, i32)> {
        let mut found = Vec::new();
        for (topic, partitions) in &self.offsets {
            let expired =
                partitions.iter().filter(|(partition, value)| is_expired(value) && self.may_delete(topic, **partition));
            found.extend(expired.map(|(partition, _)| (topic.clone(), *partition)));
        }
        if found.is_empty() || (self.state == GroupState::Empty && !self.has_members()) {
            return found;
        }
        match self.subscribed_among(found.iter().map(|(topic, _)| topic)) {
            Some(subscribed) => found.retain(|(topic, _)| !subscribed.contains(topic)),
            None => found.clear(),
        }
        found
    }
}
