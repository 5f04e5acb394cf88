//! `OffsetFetch` and `OffsetDelete`.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::ErrorCode;

use super::{CONSUMER, Group, GroupContext};
use crate::record::{OffsetValue, offset_key, visit_topics};
use crate::request::TopicPartitions;
use crate::response::{CommittedTopic, FetchedOffset, FetchedTopic};
use crate::state::GroupState;

impl Group {
    /// Returns the committed offsets of `topics`, or of all topics if `topics` is `None`. A requested partition with no
    /// committed offset is reported as `-1`.
    pub(crate) fn fetch(&self, topics: Option<&[TopicPartitions]>) -> Vec<FetchedTopic> {
        match topics {
            Some(topics) => topics.iter().map(|topic| self.fetch_topic(topic)).collect(),
            None => self.offsets.iter().map(|(name, partitions)| all_of_topic(name, partitions)).collect(),
        }
    }

    fn fetch_topic(&self, topic: &TopicPartitions) -> FetchedTopic {
        let offsets = self.offsets.get(&topic.name);
        let fetched = |partition: &i32| fetched_offset(*partition, offsets.and_then(|offsets| offsets.get(partition)));
        FetchedTopic { name: topic.name.clone(), partitions: topic.partitions.iter().map(fetched).collect() }
    }

    /// Deletes offsets of topics to which no member subscribes (KIP-496).
    ///
    /// # Errors
    /// `NON_EMPTY_GROUP` if the group has members that are not consumers, so that their subscriptions are unknown.
    pub(crate) fn delete_offsets(
        &mut self,
        topics: Vec<TopicPartitions>,
        work: &mut GroupContext<'_>,
    ) -> Result<Vec<CommittedTopic>, ErrorCode> {
        if self.state != GroupState::Empty && !self.is_consumer() {
            return Err(ErrorCode::NonEmptyGroup);
        }
        let subscribed = self.subscribed_among(topics.iter().map(|topic| &topic.name));
        let mut deleted = Vec::with_capacity(topics.len());
        for TopicPartitions { name, partitions } in topics {
            let refused = subscribed.as_ref().map_or_else(|| self.is_consumer(), |topics| topics.contains(&name));
            let delete = |partition| {
                if refused {
                    return (partition, ErrorCode::GroupSubscribedToTopic);
                }
                if !self.may_delete(&name, partition) {
                    return (partition, ErrorCode::UnstableOffsetCommit);
                }
                self.delete_offset(&name, partition, work);
                (partition, ErrorCode::None)
            };
            let partitions = partitions.into_iter().map(delete).collect();
            deleted.push(CommittedTopic { name, partitions });
        }
        Ok(deleted)
    }

    /// The topics of the committed and the staged offsets. A name may occur several times.
    pub(crate) fn offset_topics(&self) -> impl Iterator<Item = &Arc<str>> {
        self.offsets.keys().chain(self.staged.keys().map(|(topic, _)| topic))
    }

    /// Whether the group has a committed or staged offset for any of `topics`.
    pub(crate) fn has_offsets_of(&self, topics: &BTreeSet<Arc<str>>) -> bool {
        self.offset_topics().any(|topic| topics.contains(topic))
    }

    /// Removes the group's offsets for the deleted `topics`, even if members still subscribe to those topics.
    pub(crate) fn forget_topics(&mut self, topics: &BTreeSet<Arc<str>>, work: &mut GroupContext<'_>) {
        let gone = self.offsets.iter().filter(|(topic, _)| topics.contains(*topic));
        let gone: Vec<(Arc<str>, Vec<i32>)> =
            gone.map(|(topic, partitions)| (topic.clone(), partitions.keys().copied().collect())).collect();
        for (topic, partitions) in gone {
            for partition in partitions {
                self.delete_offset(&topic, partition, work);
            }
        }
        let staged: Vec<_> = self.staged.keys().filter(|(topic, _)| topics.contains(topic)).cloned().collect();
        for (topic, partition) in staged {
            work.append(offset_key(&self.id, &topic, partition), None);
            self.apply_offset(&topic, partition, None);
        }
    }

    /// The length of the metadata of a committed offset; `None` if there is no such offset.
    pub(crate) fn metadata_len(&self, topic: &str, partition: i32) -> Option<usize> {
        Some(self.offsets.get(topic)?.get(&partition)?.metadata.len())
    }

    /// Removes the partition's committed offset and appends a tombstone. Does nothing if no offset is committed.
    pub(crate) fn delete_offset(&mut self, topic: &Arc<str>, partition: i32, work: &mut GroupContext<'_>) {
        if self.offsets.get(topic).is_some_and(|partitions| partitions.contains_key(&partition)) {
            work.append(offset_key(&self.id, topic, partition), None);
            self.apply_offset(topic, partition, None);
        }
    }

    pub(super) fn is_consumer(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Returns the subset of `topics` that members subscribe to. `None` if the subscriptions are unknown: the group's
    /// protocol does not expose them, or no protocol is selected yet.
    pub(super) fn subscribed_among<'a>(
        &self,
        topics: impl Iterator<Item = &'a Arc<str>>,
    ) -> Option<BTreeSet<Arc<str>>> {
        if let Some(consumer) = self.consumer() {
            return Some(consumer.subscribed_among(topics));
        }
        if let Some(streams) = self.streams() {
            return Some(streams.subscribed_among(topics));
        }
        if !self.is_consumer() {
            return None;
        }
        let topics: BTreeSet<&Arc<str>> = topics.collect();
        let mut found = BTreeSet::new();
        for member in self.members.values() {
            let metadata = member.metadata(Some(self.protocol.as_deref()?));
            let visit = |topic: &str| {
                found.extend(topics.get(&Arc::from(topic)).map(|topic| Arc::clone(topic)));
            };
            visit_topics(&metadata, visit).ok()?;
        }
        Some(found)
    }
}

fn all_of_topic(name: &Arc<str>, offsets: &std::collections::BTreeMap<i32, OffsetValue>) -> FetchedTopic {
    let partitions = offsets.iter().map(|(partition, value)| fetched_offset(*partition, Some(value))).collect();
    FetchedTopic { name: name.clone(), partitions }
}

/// A committed offset, as `OffsetFetch` returns it.
pub(crate) fn fetched_offset(partition: i32, value: Option<&OffsetValue>) -> FetchedOffset {
    FetchedOffset {
        partition,
        offset: value.map_or(-1, |value| value.offset),
        leader_epoch: value.map_or(-1, |value| value.leader_epoch),
        metadata: value.map_or_else(|| "".into(), |value| value.metadata.clone()),
        error: ErrorCode::None,
    }
}
