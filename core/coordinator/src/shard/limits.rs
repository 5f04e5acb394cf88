//! Checks requests before they are handled: lengths, ranges, and the shard's limits.

use std::sync::Arc;

use millrace_types::ErrorCode;

use super::GroupShard;
use crate::group::{Group, join_bytes, subscribes_to_replaced};
use crate::record::MAX_STRING_BYTES;
use crate::request::{CommitInTransaction, CommitOffsets, GroupRequest, JoinGroup, SyncGroup};

/// An upper bound on the size, excluding strings, of an offset record or of an empty group's metadata record.
pub(super) const OFFSET_BYTES: usize = 64;

/// The maximum length of a protocol type. Every group keeps its type in memory, and real types are single words.
const MAX_PROTOCOL_TYPE_BYTES: usize = 1_024;

impl GroupShard {
    /// Checks a `JoinGroup` against the configuration and the shard's limits.
    pub(super) fn check_join(&self, request: &JoinGroup) -> Result<(), ErrorCode> {
        if request.group.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if self.is_share_group(&request.group) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let sessions = self.config.min_session_timeout..=self.config.max_session_timeout;
        if !sessions.contains(&request.session_timeout) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        // A classic member names topics without ids, so a new one would look like one that has yet to be fenced.
        if request.member_id.is_empty()
            && subscribes_to_replaced(&request.protocol_type, &request.protocols, &*self.catalog)
        {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let group = self.groups.get(&request.group);
        if group.is_some_and(|group| group.consumer().is_some() && group.has_members()) {
            // A group of the consumer protocol checks the limits itself, since it knows which member is replaced.
            return Ok(());
        }
        // The existing member that this request replaces: the sender itself if it rejoins, or the previous process of
        // the same static member.
        let earlier = group.and_then(|group| group.predecessor(request));
        let is_new = request.member_id.is_empty();
        if is_new && earlier.is_none() && self.usage.members >= self.config.max_members {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        // The request replaces the member's previous protocols, so their size no longer counts against the limit.
        let name = request.group.len();
        let replaced = earlier.map_or(0, |member| member.joined_bytes() + name);
        let others = self.usage.member_bytes.saturating_sub(replaced);
        let member_bytes = others.saturating_add(join_bytes(request) + name);
        if member_bytes > self.config.max_member_bytes {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        if group.is_some() {
            Ok(())
        } else if !is_new {
            Err(ErrorCode::UnknownMemberId)
        } else {
            // This request creates a group. The group's metadata record will hold its name, and stays even after all
            // members have left. So check that the record fits within `max_live_bytes`.
            let record_bytes = self.usage.record_bytes.saturating_add(OFFSET_BYTES + name);
            if record_bytes > self.config.max_live_bytes {
                return Err(ErrorCode::GroupMaxSizeReached);
            }
            self.check_new_group()
        }
    }

    /// Checks that the shard has room for the assignments in a `SyncGroup`. The group's current assignments do not
    /// count, because they will be replaced.
    pub(super) fn check_sync(&self, request: &SyncGroup) -> Result<(), ErrorCode> {
        let sent: usize = request.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        let replaced = self.groups.get(&request.group).map_or(0, Group::assignment_bytes);
        let others = self.usage.member_bytes.saturating_sub(replaced);
        if sent > replaced && others.saturating_add(sent) > self.config.max_member_bytes {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        Ok(())
    }

    /// Checks that the shard has room for another group. The error is `GROUP_MAX_SIZE_REACHED` because clients report
    /// it to the application. With a retriable error they would retry forever.
    pub(super) fn check_new_group(&self) -> Result<(), ErrorCode> {
        if self.groups.len() < self.config.max_groups { Ok(()) } else { Err(ErrorCode::GroupMaxSizeReached) }
    }

    /// Checks that the request names no share group and no topic of an unfinished undo, and that its offsets fit.
    pub(super) fn check_commit(&self, request: &CommitOffsets) -> Result<(), ErrorCode> {
        if self.is_share_group(&request.group) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        // A fenced member of the consumer protocol keeps its id. It would repeat the commit in its new epoch.
        if request.topics.iter().any(|topic| self.catalog.replaced_topics().contains(&topic.name))
            && !request.member_id.is_empty()
            && self.groups.get(&request.group).and_then(Group::consumer).is_some()
        {
            return Err(ErrorCode::UnknownMemberId);
        }
        if request.topics.iter().any(|topic| self.catalog.awaits_offsets(&topic.name)) {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        }
        let offsets = request.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|offset| (&*topic.name, offset.partition, &*offset.metadata))
        });
        self.check_offsets(&request.group, offsets)
    }

    /// Checks that the shard has room for offsets of the group `id`, given as topic, partition and metadata.
    /// Overwriting a committed offset needs room only if the new metadata string is longer.
    ///
    /// Existing groups can therefore keep committing after `max_offsets` or `max_live_bytes` is reached.
    pub(super) fn check_offsets<'a>(
        &self,
        id: &str,
        new: impl Iterator<Item = (&'a str, i32, &'a str)>,
    ) -> Result<(), ErrorCode> {
        let group = self.groups.get(id);
        let mut offsets = self.usage.offsets;
        let mut live_bytes = self.usage.record_bytes;
        for (topic, partition, metadata) in new {
            let old = group.and_then(|group| group.metadata_len(topic, partition));
            offsets += usize::from(old.is_none());
            live_bytes = live_bytes.saturating_add(match old {
                Some(old) => metadata.len().saturating_sub(old),
                None => OFFSET_BYTES + id.len() + topic.len() + metadata.len(),
            });
        }
        let (max_offsets, max_bytes) = (self.config.max_offsets, self.config.max_live_bytes);
        if offsets > max_offsets.max(self.usage.offsets) || live_bytes > max_bytes.max(self.usage.record_bytes) {
            return Err(ErrorCode::PolicyViolation);
        }
        Ok(())
    }
}

/// Whether every string in the request is short enough to be stored in a record. Flexible request versions allow longer
/// strings than records do (KIP-482).
pub(super) fn fits_records(request: &GroupRequest) -> bool {
    let fits = |text: &Arc<str>| text.len() <= MAX_STRING_BYTES;
    let option = |text: &Option<Arc<str>>| text.as_ref().is_none_or(fits);
    match request {
        GroupRequest::Join(request) => {
            [&request.group, &request.member_id, &request.client_id, &request.client_host].into_iter().all(fits)
                && option(&request.instance_id)
                && request.protocol_type.len() <= MAX_PROTOCOL_TYPE_BYTES
                && request.protocols.iter().all(|protocol| fits(&protocol.name))
        }
        GroupRequest::Sync(request) => fits(&request.group) && fits(&request.member_id) && option(&request.instance_id),
        GroupRequest::Heartbeat(request) => fits(&request.group) && fits(&request.member_id),
        GroupRequest::Leave(request) => fits(&request.group),
        GroupRequest::Commit(commit) | GroupRequest::CommitInTransaction(CommitInTransaction { commit, .. }) => {
            fits(&commit.group) && commit.topics.iter().all(|topic| fits(&topic.name))
        }
        GroupRequest::Import(group, _) => fits(group),
        GroupRequest::WriteMarker(..) | GroupRequest::ListImports(_) | GroupRequest::Fence { .. } => true,
        GroupRequest::Fetch(request) => fits(&request.group),
        GroupRequest::DeleteOffsets(request) => fits(&request.group),
        // These requests only look up groups, so they need no length check: an overlong name simply matches no group.
        GroupRequest::DeleteGroups(_)
        | GroupRequest::Describe(_)
        | GroupRequest::DescribeConsumerGroups(_)
        | GroupRequest::List { .. } => true,
        // Their handlers check these requests, because their responses can carry an error message.
        GroupRequest::ConsumerHeartbeat(_) | GroupRequest::Share(_) => true,
    }
}
