//! Checks requests before they are handled: lengths, ranges, and the room of the group's owner.
//!
//! If no ACL assigns a topic, group or transactional id to a user, that name is *unowned*. One client could invent any
//! number of such names. So all unowned names together must leave a sixteenth of a pool free for the teams.
//!
//! One client could still use up the part of a pool that unowned names may take, and so keep all others from creating
//! groups or transactional ids. To prevent that, each client, meaning a user or else an IP address, has an allowance of
//! a 64th of the pool. When the room for a new unowned group or transactional id is nearly gone, the broker charges it
//! to the allowance of the client that creates it.
//!
//! A broker does not store who has used an allowance, so its restart gives each client a new one. The pool can
//! therefore grow beyond its size. The broker grants no allowance once the pool is a quarter above its size.

use std::sync::Arc;

use millrace_pools::{Full, Owner, Pool};
use millrace_types::ErrorCode;

use super::GroupShard;
use crate::group::{Group, join_bytes, subscribes_to_replaced};
use crate::memory::{
    COPIES, GROUP_BYTES, OFFSET_ENTRY_BYTES, TOPIC_BYTES, check_room, may_overdraw, next_member_memory,
};
use crate::record::MAX_STRING_BYTES;
use crate::request::{CommitInTransaction, CommitOffsets, GroupRequest, JoinGroup, SyncGroup};

/// An upper bound on the size, excluding strings, of an offset record or of an empty group's metadata record.
pub(super) const OFFSET_BYTES: usize = 64;

/// The maximum length of a protocol type. Every group keeps its type in memory, and real types are single words.
const MAX_PROTOCOL_TYPE_BYTES: usize = 1_024;

/// An existing member, its assignment and an offset's metadata may grow to these sizes without room. Their sizes vary
/// in normal use, and a refusal would stop a running application.
const SMALL_MEMBER: usize = 512;
const SMALL_ASSIGNMENT: usize = 256;
const SMALL_METADATA: usize = 32;

impl GroupShard {
    pub(super) fn owner(&self, id: &str) -> Owner {
        let charges = self.groups.get(id).and_then(|group| group.charges.as_ref());
        self.config.pools.owner(self.catalog.group_owner(id), charges)
    }

    /// Checks that the owner of the group `id` has room for `bytes` more in `pool`.
    fn check_growth(&self, pool: &Pool, id: &str, bytes: usize) -> Result<(), Full> {
        if bytes == 0 { Ok(()) } else { check_room(&pool.account(&self.owner(id)), bytes) }
    }

    /// Checks that the members or the staged offsets of the group `id` may grow by `bytes`.
    pub(super) fn check_members(&self, id: &str, bytes: usize) -> Result<(), Full> {
        let free = self.groups.get(id).and_then(|group| Some(group.charges.as_ref()?.allowance(group.usage().offsets)));
        self.check_growth(&self.config.pools.members, id, bytes.saturating_sub(free.unwrap_or(0)))
    }

    /// Checks a `JoinGroup` against the configuration and the owner's room.
    pub(super) fn check_join(&self, request: &JoinGroup) -> Result<(), ErrorCode> {
        if request.group.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if self.refuses_consumers(&request.group) {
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
        if group.is_none() {
            if !request.member_id.is_empty() {
                return Err(ErrorCode::UnknownMemberId);
            }
            self.check_new_group(&request.group).map_err(|_| ErrorCode::PolicyViolation)?;
        }
        self.check_members(&request.group, self.join_growth(request)).map_err(|_| ErrorCode::PolicyViolation)
    }

    /// The room that a `JoinGroup` needs among the members.
    pub(super) fn join_growth(&self, request: &JoinGroup) -> usize {
        let group = self.groups.get(&request.group);
        let bytes = join_bytes(request);
        // The request replaces its sender if that rejoins, or the previous process of the same static member.
        match group.and_then(|group| group.predecessor(request)) {
            Some(earlier) => COPIES * bytes.saturating_sub(earlier.joined_bytes().max(SMALL_MEMBER)),
            None if request.member_id.is_empty() => {
                let place = next_member_memory(group.map_or(0, |group| group.usage().members));
                place + COPIES * (bytes + request.group.len())
            }
            None => COPIES * bytes.saturating_sub(request.member_id.len()),
        }
    }

    /// Checks that there is room for the assignments in a `SyncGroup`, which replace the current ones.
    pub(super) fn check_sync(&self, request: &SyncGroup) -> Result<(), ErrorCode> {
        let Some(group) = self.groups.get(&request.group) else { return Ok(()) };
        let sent: usize = request.assignments.iter().map(|(_, assignment)| assignment.len()).sum();
        let free = group.assignment_bytes().max(group.usage().members * SMALL_ASSIGNMENT);
        self.check_members(&request.group, COPIES * sent.saturating_sub(free)).map_err(|_| ErrorCode::PolicyViolation)
    }

    /// Checks that there is room for the new group `id` with its record, which stays after all members have left.
    pub(super) fn check_new_group(&self, id: &str) -> Result<(), Full> {
        self.check_growth(&self.config.pools.stored, id, 2 * (GROUP_BYTES + id.len()))
    }

    /// Checks that there is room for the new streams group `id` with a topology of `bytes`, which stays too.
    pub(super) fn check_topology(&self, id: &str, bytes: usize) -> Result<(), Full> {
        self.check_growth(&self.config.pools.stored, id, 2 * (GROUP_BYTES + id.len()) + bytes)
    }

    /// Checks that the request names no share group and no topic of an unfinished undo, and that its offsets fit.
    pub(super) fn check_commit(&self, request: &CommitOffsets) -> Result<(), ErrorCode> {
        if self.refuses_consumers(&request.group) {
            return Err(ErrorCode::GroupIdNotFound);
        }
        // A fenced member with an epoch of its own keeps its id. It would repeat the commit in its new epoch.
        if request.topics.iter().any(|topic| self.catalog.replaced_topics().contains(&topic.name))
            && !request.member_id.is_empty()
            && self.groups.get(&request.group).is_some_and(Group::has_member_epochs)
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

    /// Checks that there is room for offsets of the group `id`, given as topic, partition and metadata.
    /// Overwriting a committed offset needs room only if the new metadata string is longer.
    ///
    /// A group with members may also add partitions of its topics, because a refusal would fail its whole commit.
    fn check_offsets<'a>(&self, id: &str, new: impl Iterator<Item = (&'a str, i32, &'a str)>) -> Result<(), ErrorCode> {
        let group = self.groups.get(id);
        let mut bytes = if group.is_some() { 0 } else { GROUP_BYTES + id.len() };
        let mut last = None;
        let running = group.filter(|group| group.has_members() && may_overdraw(&self.config.pools.stored));
        for (topic, partition, metadata) in new {
            let old = group.and_then(|group| group.metadata_len(topic, partition));
            if let Some(old) = old.or_else(|| running?.has_topic(topic).then_some(0)) {
                bytes += metadata.len().saturating_sub(old.max(SMALL_METADATA));
                continue;
            }
            if last.replace(topic) != Some(topic) && !group.is_some_and(|group| group.has_topic(topic)) {
                bytes += TOPIC_BYTES;
            }
            bytes += OFFSET_ENTRY_BYTES + OFFSET_BYTES + id.len() + topic.len() + metadata.len();
        }
        self.check_growth(&self.config.pools.stored, id, bytes).map_err(|_| ErrorCode::PolicyViolation)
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
        GroupRequest::OfClient { request, .. } => fits_records(request),
        GroupRequest::Import(group, _) => fits(group),
        GroupRequest::WriteMarker(..) | GroupRequest::ListImports(_) | GroupRequest::Fence { .. } => true,
        GroupRequest::Fetch(request) => fits(&request.group),
        GroupRequest::DeleteOffsets(request) => fits(&request.group),
        // These requests only look up groups, so they need no length check: an overlong name simply matches no group.
        GroupRequest::DeleteGroups(_)
        | GroupRequest::Describe(_)
        | GroupRequest::DescribeConsumerGroups(_)
        | GroupRequest::DescribeStreamsGroups(_)
        | GroupRequest::List { .. } => true,
        // Their handlers check these requests, because their responses can carry an error message.
        GroupRequest::ConsumerHeartbeat(_) | GroupRequest::StreamsHeartbeat(_) | GroupRequest::Share(_) => true,
    }
}
