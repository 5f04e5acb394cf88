//! Decides who may commit and fetch the offsets of a group, and which offsets are still in use.
//!
//! Offsets expire `offsets.retention.minutes` after the last member has left, or after their commit if nobody
//! subscribes to their topic.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::{ErrorCode, Timestamp, TopicPartition};

use super::ConsumerGroup;
use crate::catalog::Catalog;
use crate::current::STATIC_LEAVE_EPOCH;
use crate::request::CommitOffsets;

impl ConsumerGroup {
    /// Checks that the request may commit its offsets. A request without an epoch comes from an administrator or from a
    /// consumer with manual assignment, and is allowed only while the group has no members.
    pub(crate) fn validate_commit(&self, request: &CommitOffsets, catalog: &dyn Catalog) -> Result<(), ErrorCode> {
        if request.generation < 0 && !self.has_members() {
            return Ok(());
        }
        let (member, current) = self.find(&request.member_id, request.instance_id.as_ref())?;
        // `OffsetCommit` 9 introduced both member epochs and the error for a missing group.
        if member.classic.is_none() && !request.knows_missing_group {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let epoch = request.generation;
        let is_owner = || {
            request.topics.iter().all(|topic| {
                let Some((id, _)) = catalog.public_topic(&topic.name) else { return false };
                topic.partitions.iter().all(|at| current.has_owned_since(&TopicPartition::new(id, at.partition), epoch))
            })
        };
        if epoch == current.epoch || (epoch < current.epoch && is_owner()) {
            Ok(())
        } else if member.classic.is_some() {
            Err(ErrorCode::IllegalGeneration)
        } else {
            Err(ErrorCode::StaleMemberEpoch)
        }
    }

    /// Checks the member id and epoch with which a member fetches offsets (`OffsetFetch` 9).
    pub(crate) fn validate_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ErrorCode> {
        match self.find(member_id, None)? {
            (_, current) if current.epoch == epoch => Ok(()),
            (member, _) if member.classic.is_some() => Err(ErrorCode::IllegalGeneration),
            _ => Err(ErrorCode::StaleMemberEpoch),
        }
    }

    pub(crate) fn member_ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.members.keys()
    }

    /// Whether `id` is a member that may have a position in a topic that an undo has replaced.
    pub(crate) fn is_stale(&self, id: &str, catalog: &dyn Catalog) -> bool {
        let Ok((member, current)) = self.find(id, None) else { return false };
        let replaced = catalog.replaced_topics();
        if member.classic.is_some() {
            return replaced.iter().any(|name| member.subscription.names.contains(name));
        }
        // Any deleted id counts, since the assignment may still have the topic that preceded the replaced one.
        current.epoch != STATIC_LEAVE_EPOCH
            && current.owned().any(|partition| catalog.public_name(partition.topic).is_none())
            && self.subscribed_names().any(|name| replaced.contains(name))
    }

    /// Returns those of `topics` to which a member subscribes.
    pub(crate) fn subscribed_among<'a>(&self, topics: impl Iterator<Item = &'a Arc<str>>) -> BTreeSet<Arc<str>> {
        let all: BTreeSet<_> = self.subscribed_names().collect();
        topics.filter(|topic| all.contains(topic)).cloned().collect()
    }

    /// When the last member left; `None` if the group has members, or if the time was not recorded.
    pub(crate) fn empty_since(&self) -> Option<Timestamp> {
        Some(self.target_epoch.detail).filter(|at| !self.has_members() && *at > 0)
    }
}
