//! The values that store the assignments of a group that uses the consumer protocol (KIP-848).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_types::{TopicId, TopicPartition};

use super::FormatError;
use super::consumer_value::{begin, open};
use super::reader::Reader;
use crate::current::{Current, Progress};

/// A set of partitions.
pub(crate) type Partitions = BTreeSet<TopicPartition>;

/// Partitions, each with the member epoch in which its member received it (KIP-1251).
type OwnedPartitions = BTreeMap<TopicPartition, i32>;

/// The epoch and the partitions of a member, Kafka's `ConsumerGroupCurrentMemberAssignmentValue`.
pub(crate) type CurrentValue = Current<TopicPartition>;

impl CurrentValue {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FormatError> {
        const SCHEMA: &str = "ConsumerGroupCurrentMemberAssignmentValue";
        let mut reader = open(bytes, SCHEMA)?;
        let epoch = reader.int32("memberEpoch")?;
        let value = Self {
            epoch,
            previous_epoch: reader.int32("previousMemberEpoch")?,
            progress: match reader.int8("state")? {
                0 => Progress::Stable,
                1 => Progress::Revoking,
                // An unknown state counts as waiting, because the next heartbeat then computes the state again.
                _ => Progress::Waiting,
            },
            assigned: read_held(&mut reader, epoch.max(0))?,
            revoking: read_held(&mut reader, epoch.max(0))?,
        };
        reader.skip_tagged("tagged fields")?;
        reader.finish(SCHEMA)?;
        Ok(value)
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut writer = begin();
        writer.int32(self.epoch);
        writer.int32(self.previous_epoch);
        writer.int8(self.progress as i8);
        for held in [&self.assigned, &self.revoking] {
            let topics = by_topic(held.keys());
            let mut epochs = held.values().copied();
            writer.count(topics.len());
            for (topic, partitions) in topics {
                writer.uuid(topic.0);
                writer.int32s(&partitions);
                let epochs: Vec<i32> = epochs.by_ref().take(partitions.len()).collect();
                writer.first_tag(|field| field.int32s(&epochs));
            }
        }
        writer.no_tags();
        writer.finish()
    }
}

/// Decodes a member's target assignment, Kafka's `ConsumerGroupTargetAssignmentMemberValue`.
pub(crate) fn decode_target(bytes: &[u8]) -> Result<Partitions, FormatError> {
    const SCHEMA: &str = "ConsumerGroupTargetAssignmentMemberValue";
    let mut reader = open(bytes, SCHEMA)?;
    let target = read_held(&mut reader, 0)?.into_keys().collect();
    reader.skip_tagged("tagged fields")?;
    reader.finish(SCHEMA)?;
    Ok(target)
}

/// Encodes a member's target assignment.
pub(crate) fn encode_target(target: &Partitions) -> Bytes {
    let mut writer = begin();
    let topics = by_topic(target);
    writer.count(topics.len());
    for (topic, partitions) in topics {
        writer.uuid(topic.0);
        writer.int32s(&partitions);
        writer.no_tags();
    }
    writer.no_tags();
    writer.finish()
}

/// Groups sorted partitions by their topic.
pub(crate) fn by_topic<'a>(partitions: impl IntoIterator<Item = &'a TopicPartition>) -> Vec<(TopicId, Vec<i32>)> {
    group_by_topic(partitions.into_iter().map(|one| (&one.topic, one.partition)))
}

/// As [`by_topic`], for topics that are given by any kind of id or name.
pub(crate) fn group_by_topic<'a, T: Clone + PartialEq + 'a>(
    partitions: impl Iterator<Item = (&'a T, i32)>,
) -> Vec<(T, Vec<i32>)> {
    let mut topics: Vec<(T, Vec<i32>)> = Vec::new();
    for (topic, number) in partitions {
        match topics.last_mut() {
            Some((last, numbers)) if last == topic => numbers.push(number),
            _ => topics.push((topic.clone(), vec![number])),
        }
    }
    topics
}

/// Reads a list of topics with partitions. A partition without a stored epoch gets `default_epoch`.
fn read_held(reader: &mut Reader<'_>, default_epoch: i32) -> Result<OwnedPartitions, FormatError> {
    let mut held = OwnedPartitions::new();
    for _ in 0..reader.count(18, "topics")? {
        let topic = TopicId(reader.uuid("topicId")?);
        let partitions = reader.int32s("partitions")?;
        let epochs = reader.first_tag()?.and_then(|mut field| field.int32s("assignmentEpochs").ok());
        let epochs = epochs.into_iter().flatten().chain(std::iter::repeat(default_epoch));
        held.extend(partitions.into_iter().map(|partition| TopicPartition::new(topic, partition)).zip(epochs));
    }
    Ok(held)
}
