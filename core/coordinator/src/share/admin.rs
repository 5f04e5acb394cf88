//! The requests of administrators: listing, describing and deleting share groups, and changing their start offsets.
//!
//! The *lag* (KIP-1226) counts the records in flight and the undelivered offsets. It is reported as -1 if the
//! partition's leader does not tell its end offset within 2 s, and for all but the first 10,000 partitions of a
//! request.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::{ErrorCode, TopicId, TopicPartition};

use super::leader::Leader;
use super::members::Assignment;
use super::record::ShareKey;
use super::{Env, Member, ShareContext, ShareGroup, ShareGroups};
use crate::catalog::Catalog;
use crate::record::{MAX_STRING_BYTES, by_topic, encode_assignment, encode_subscription};
use crate::request::TopicPartitions;
use crate::request::share::StartOffsets;
use crate::response::share::{DescribedShareGroup, DescribedShareMember, ShareOffset, ShareTopic};
use crate::response::{
    AssignedTopic, DescribedGroup, DescribedMember, FetchedOffset, FetchedTopic, ListedGroup, Refusal,
};
use crate::state::{GroupState, GroupType};

/// The protocol type of share groups.
const SHARE: &str = "share";

fn not_found(id: &str) -> Refusal {
    Refusal::new(ErrorCode::GroupIdNotFound, &format!("Group {id} not found."))
}

impl ShareGroups {
    pub(crate) fn list(&self) -> impl Iterator<Item = ListedGroup> {
        self.groups.values().map(|group| ListedGroup {
            group: group.id.clone(),
            protocol_type: SHARE.into(),
            group_type: GroupType::Share,
            state: group.state().name(),
            idle_since: None,
        })
    }

    pub(crate) fn describe(&self, id: &str, catalog: &dyn Catalog) -> Result<DescribedShareGroup, Refusal> {
        let group = self.groups.get(id).ok_or_else(|| not_found(id))?;
        let describe = |((id, member), assignment): ((&Arc<str>, &Member), Assignment)| {
            let named = |(id, partitions)| Some(AssignedTopic { id, name: catalog.public_name(id)?, partitions });
            DescribedShareMember {
                member_id: id.clone(),
                rack: member.value.rack.clone(),
                epoch: member.epoch,
                client_id: member.value.client_id.clone(),
                client_host: member.value.client_host.clone(),
                topics: member.value.topics.iter().cloned().collect(),
                assignment: assignment.into_iter().filter_map(named).collect(),
            }
        };
        let members = group.members.iter().zip(group.assignments(catalog)).map(describe).collect();
        Ok(DescribedShareGroup { state: group.state(), epoch: group.epoch, members })
    }

    /// Describes a group in the terms of a classic group, for tools that only know `DescribeGroups`.
    pub(crate) fn describe_as_classic(&self, id: &Arc<str>, catalog: &dyn Catalog) -> Option<DescribedGroup> {
        let DescribedShareGroup { state, members, .. } = self.contains(id).then(|| self.describe(id, catalog))?.ok()?;
        let describe = |member: DescribedShareMember| DescribedMember {
            member_id: member.member_id,
            instance_id: None,
            client_id: member.client_id,
            client_host: member.client_host,
            metadata: encode_subscription(&member.topics.into_iter().collect()),
            assignment: encode_assignment(&member.assignment.into_iter().map(|at| (at.name, at.partitions)).collect()),
        };
        Some(DescribedGroup {
            group: id.clone(),
            group_type: GroupType::Share,
            state,
            protocol_type: SHARE.into(),
            protocol: "simple".into(),
            members: members.into_iter().map(describe).collect(),
        })
    }

    /// Returns the start offsets of the `asked` partitions, or of all that the group has read. A group that does not
    /// exist has read none.
    pub(crate) fn offsets(
        &self,
        id: &str,
        asked: Option<Vec<TopicPartitions>>,
        catalog: &dyn Catalog,
    ) -> Vec<ShareTopic> {
        let nothing = ShareGroup::default();
        let group = self.groups.get(id).unwrap_or(&nothing);
        let topic = |name, id: Option<TopicId>, partitions: Vec<i32>| ShareTopic {
            name,
            id,
            partitions: partitions.into_iter().map(|partition| group.offset(id, partition)).collect(),
        };
        let Some(asked) = asked else {
            let named = |(id, partitions)| Some(topic(catalog.topic_name(id)?, Some(id), partitions));
            return by_topic(group.partitions.keys()).into_iter().filter_map(named).collect();
        };
        let describe = |TopicPartitions { name, partitions }| {
            let id = catalog.topic(&name).map(|(id, _)| id);
            topic(name, id, partitions)
        };
        asked.into_iter().map(describe).collect()
    }

    /// Returns all start offsets of a group in the form of committed offsets, for tools that only know `OffsetFetch`.
    pub(crate) fn offsets_as_committed(&self, id: &str, catalog: &dyn Catalog) -> Vec<FetchedTopic> {
        let offset = |ShareOffset { partition, start, error, .. }| FetchedOffset {
            partition,
            offset: start,
            leader_epoch: -1,
            metadata: Arc::default(),
            error,
        };
        let topic = |topic: ShareTopic| FetchedTopic {
            name: topic.name,
            partitions: topic.partitions.into_iter().map(offset).collect(),
        };
        self.offsets(id, None, catalog).into_iter().map(topic).collect()
    }

    /// Sets start offsets of a group without members, and creates the group if necessary. A negative offset lets
    /// `share.auto.offset.reset` apply again.
    ///
    /// A partition that is named again is refused. Each repetition would write a record with the group id, so a small
    /// request could queue gigabytes.
    pub(crate) fn alter_offsets(
        &mut self,
        id: &Arc<str>,
        topics: Vec<(Arc<str>, StartOffsets)>,
        env: &mut Env<'_>,
    ) -> Result<Vec<ShareTopic>, Refusal> {
        if id.is_empty() || id.len() > MAX_STRING_BYTES {
            return Err(ErrorCode::InvalidGroupId.into());
        }
        self.create(id, env)?;
        self.with_empty_group(id, env, |group, work| {
            let mut seen = BTreeSet::new();
            topics.into_iter().map(|(name, offsets)| group.alter_topic(name, &offsets, &mut seen, work)).collect()
        })
    }

    /// Deletes the state that a group without members has in the named topics.
    pub(crate) fn delete_offsets(
        &mut self,
        id: &str,
        topics: Vec<Arc<str>>,
        env: &mut Env<'_>,
    ) -> Result<Vec<ShareTopic>, Refusal> {
        self.with_empty_group(id, env, |group, work| {
            let delete = |name: Arc<str>| {
                let id = work.env.catalog.topic(&name).map(|(id, _)| id);
                let gone = id.map(|id| group.remove_partitions(work, |partition, _| partition.topic == id));
                let partitions = gone.into_iter().flatten().map(|gone| group.offset(id, gone.partition)).collect();
                ShareTopic { name, id, partitions }
            };
            topics.into_iter().map(delete).collect()
        })
    }

    /// Deletes a group without members.
    pub(crate) fn delete(&mut self, id: &str, env: &mut Env<'_>) -> ErrorCode {
        let deleted = self.with_empty_group(id, env, |group, work| {
            group.waits.keys().cloned().collect::<Vec<_>>().into_iter().for_each(|key| group.end_wait(key, work));
            group.remove_partitions(work, |_, _| true);
            group.write(&ShareKey::Group, None, work);
        });
        deleted.map(|()| self.groups.remove(id)).map_or_else(|refusal| refusal.error, |_| ErrorCode::None)
    }

    fn with_empty_group<R>(
        &mut self,
        id: &str,
        env: &mut Env<'_>,
        act: impl FnOnce(&mut ShareGroup, &mut ShareContext<'_, '_>) -> R,
    ) -> Result<R, Refusal> {
        let result = self.with_group(id, env, |group, work| group.is_unused().then(|| act(group, work)));
        result.ok_or_else(|| not_found(id))?.ok_or_else(|| ErrorCode::NonEmptyGroup.into())
    }
}

impl ShareGroup {
    fn state(&self) -> GroupState {
        if self.members.is_empty() { GroupState::Empty } else { GroupState::Stable }
    }

    pub(super) fn offset(&self, topic: Option<TopicId>, partition: i32) -> ShareOffset {
        let delivery = topic.and_then(|topic| self.partitions.get(&TopicPartition::new(topic, partition)));
        let Some(delivery) = delivery else { return ShareOffset::none(partition, ErrorCode::None) };
        ShareOffset {
            partition,
            start: delivery.start(),
            finished: delivery.finished(),
            leader_epoch: delivery.leader.epoch,
            error: ErrorCode::None,
        }
    }

    fn alter_topic(
        &mut self,
        name: Arc<str>,
        offsets: &StartOffsets,
        seen: &mut BTreeSet<TopicPartition>,
        work: &mut ShareContext<'_, '_>,
    ) -> ShareTopic {
        let topic = work.env.catalog.topic(&name);
        let id = topic.map(|(id, _)| id);
        let mut partitions = Vec::with_capacity(offsets.len());
        for &(number, start, epoch) in offsets {
            let known = topic.filter(|(_, count)| (0..*count).contains(&number));
            let mut error = ErrorCode::None;
            match known.map(|(id, _)| TopicPartition::new(id, number)) {
                None => error = ErrorCode::UnknownTopicOrPartition,
                Some(partition) if !seen.insert(partition) => error = ErrorCode::InvalidRequest,
                Some(partition) if start < 0 => self.remove_partition(partition, work),
                Some(partition) if self.begin_partition(partition, start, Leader::of_epoch(epoch), work) => {
                    self.store(partition, work)
                }
                Some(_) => error = ErrorCode::PolicyViolation,
            }
            partitions.push(ShareOffset { error, ..self.offset(id, number) });
        }
        ShareTopic { name, id, partitions }
    }
}
