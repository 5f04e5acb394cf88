//! Request dispatch. Most requests are answered at once; `JoinGroup` and `SyncGroup` may wait for a rebalance.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::{ErrorCode, Now};

use super::GroupShard;
use super::limits::fits_records;
use crate::group::{Group, refuse_join, refuse_sync};
use crate::memory::is_charged_to_client;
use crate::outcome::Outcome;
use crate::request::{
    CommitOffsets, CommitTopic, DeleteOffsets, FetchOffsets, GroupRequest, Heartbeat, JoinGroup, LeaveGroup,
    LeavingMember, SyncGroup,
};
use crate::response::{
    CommittedTopic, FetchedOffsets, FetchedTopic, GroupResponse, LeftGroup, LeftMember, ListedGroup,
};
use crate::share::ShareGroups;
use crate::state::GroupState;

impl GroupShard {
    /// Handles a request. Its reply, tagged with `token`, is added to `out` or to the outcome of a later call.
    pub fn handle(&mut self, now: Now, token: u64, request: GroupRequest, out: &mut Outcome) {
        if !fits_records(&request) {
            out.reply(token, GroupResponse::Failed(ErrorCode::InvalidRequest));
            return;
        }
        self.follow_topic_ids(now, &request, out);
        self.fence_sender(now, &request, out);
        let response = match request {
            GroupRequest::OfClient { client, group, request } => {
                let named = self.catalog.group_owner(&group);
                let pools = &mut self.config.pools;
                pools.creator =
                    is_charged_to_client([&pools.stored, &pools.members], &named, &client).then_some(client);
                self.handle(now, token, *request, out);
                self.config.pools.creator = None;
                return;
            }
            GroupRequest::Join(request) => return self.join(now, token, &request, out),
            GroupRequest::Sync(request) => return self.sync(now, token, request, out),
            GroupRequest::Heartbeat(request) => GroupResponse::Heartbeat(self.heartbeat(now, &request, out)),
            GroupRequest::Leave(request) => GroupResponse::Leave(self.leave(now, request, out)),
            GroupRequest::Commit(request) => GroupResponse::Commit(self.commit(now, request, out)),
            GroupRequest::CommitInTransaction(request) => return self.commit_in_transaction(now, token, request, out),
            GroupRequest::WriteMarker(marker, verified) => return self.write_marker(token, marker, verified, out),
            GroupRequest::Import(id, import) => {
                self.import(now, &id, import, out).map_or_else(GroupResponse::Failed, GroupResponse::Import)
            }
            GroupRequest::ListImports(epoch) => {
                self.list_imports(epoch, out).map_or_else(GroupResponse::Failed, GroupResponse::ListImports)
            }
            GroupRequest::Fence { epoch, is_forced } => self.fence(now, epoch, is_forced, out),
            GroupRequest::Fetch(request) => {
                self.fetch(request).map_or_else(GroupResponse::Failed, GroupResponse::Fetch)
            }
            GroupRequest::DeleteOffsets(request) => self.delete_offsets(now, request, out),
            GroupRequest::DeleteGroups(groups) => GroupResponse::DeleteGroups(self.delete_groups(now, groups, out)),
            GroupRequest::Describe(groups) => {
                GroupResponse::Describe(groups.into_iter().map(|id| self.describe(id)).collect())
            }
            GroupRequest::Share(request) => return self.handle_share(now, token, request, out),
            GroupRequest::List { states } => {
                let asked = |group: &ListedGroup| {
                    states.is_empty() || states.iter().any(|state| state.eq_ignore_ascii_case(group.state))
                };
                GroupResponse::List(
                    self.groups.values().map(Group::list).chain(self.shares.list()).filter(asked).collect(),
                )
            }
            GroupRequest::ConsumerHeartbeat(request) => {
                GroupResponse::ConsumerHeartbeat(self.consumer_heartbeat(now, *request, out))
            }
            GroupRequest::StreamsHeartbeat(request) => {
                GroupResponse::StreamsHeartbeat(self.streams_heartbeat(now, &request, out).map(Box::new))
            }
            GroupRequest::DescribeStreamsGroups(groups) => {
                GroupResponse::DescribeStreamsGroups(groups.iter().map(|id| self.describe_streams_group(id)).collect())
            }
            GroupRequest::DescribeConsumerGroups(groups) => GroupResponse::DescribeConsumerGroups(
                groups.iter().map(|id| self.describe_consumer_group(id)).collect(),
            ),
        };
        out.reply(token, response);
    }

    fn join(&mut self, now: Now, token: u64, request: &JoinGroup, out: &mut Outcome) {
        let mut checked = self.check_join(request);
        if checked == Err(ErrorCode::PolicyViolation) && self.revoke_pending_ids(now, request, out) {
            checked = self.check_join(request);
        }
        if let Err(error) = checked {
            out.reply(token, refuse_join(request.member_id.clone(), error));
            return;
        }
        // Move the id generator out temporarily: the closure needs it while `with_group` borrows all of `self`.
        let mut ids = std::mem::take(&mut self.ids);
        self.groups.entry(request.group.clone()).or_insert_with(|| Group::new(request.group.clone()));
        self.with_group(now, &request.group, out, |group, work| group.join(&mut ids, token, request, work));
        self.ids = ids;
    }

    /// Makes room for `request` by revoking pending ids (handed out, but not yet used to join), and returns whether it
    /// has revoked any. They are taken from the owner's group with the most pending ids.
    ///
    /// Otherwise clients that request ids and never join could use up the owner's room. A live client whose id is
    /// revoked requests another id.
    fn revoke_pending_ids(&mut self, now: Now, request: &JoinGroup, out: &mut Outcome) -> bool {
        let account = self.config.pools.members.account(&self.owner(&request.group));
        let needed = self.join_growth(request);
        if needed <= account.room() {
            return false;
        }
        let is_own =
            |group: &Group| group.charges.as_ref().is_some_and(|it| it.members.account().owner() == account.owner());
        let own = self.groups.iter().filter(|(_, group)| group.pending() > 0 && is_own(group));
        let Some((mut left, id)) = own.map(|(id, group)| (group.pending(), Arc::clone(id))).max() else { return false };
        while left > 0 && account.room() < needed {
            self.with_group(now, &id, out, Group::revoke_pending_id);
            left -= 1;
        }
        true
    }

    fn sync(&mut self, now: Now, token: u64, request: SyncGroup, out: &mut Outcome) {
        let id = request.group.clone();
        if id.is_empty() {
            out.reply(token, refuse_sync(ErrorCode::InvalidGroupId));
        } else if let Err(error) = self.check_sync(&request) {
            out.reply(token, refuse_sync(error));
        } else if self.with_group(now, &id, out, |group, work| group.sync(token, request, work)).is_none() {
            out.reply(token, refuse_sync(ErrorCode::UnknownMemberId));
        }
    }

    fn heartbeat(&mut self, now: Now, request: &Heartbeat, out: &mut Outcome) -> ErrorCode {
        if request.group.is_empty() {
            return ErrorCode::InvalidGroupId;
        }
        self.with_group(now, &request.group, out, |group, work| group.heartbeat(request, work))
            .unwrap_or(ErrorCode::UnknownMemberId)
    }

    fn leave(&mut self, now: Now, request: LeaveGroup, out: &mut Outcome) -> LeftGroup {
        if request.group.is_empty() {
            return LeftGroup { error: ErrorCode::InvalidGroupId, members: Vec::new() };
        }
        let members = request.members;
        let id = request.group;
        if !self.groups.contains_key(&id) {
            // The group does not exist. Each member gets `UNKNOWN_MEMBER_ID`, while the request's top-level error stays
            // `NONE`.
            let unknown = |LeavingMember { member_id, instance_id }| LeftMember {
                member_id,
                instance_id,
                error: ErrorCode::UnknownMemberId,
            };
            return LeftGroup { error: ErrorCode::None, members: members.into_iter().map(unknown).collect() };
        }
        let left = self.with_group(now, &id, out, |group, work| group.leave(members, work));
        LeftGroup { error: ErrorCode::None, members: left.unwrap_or_default() }
    }

    fn commit(&mut self, now: Now, request: CommitOffsets, out: &mut Outcome) -> Vec<CommittedTopic> {
        if let Err(error) = self.check_commit(&request).and_then(|()| self.validate_commit(&request)) {
            return request.topics.into_iter().map(|topic| refuse_topic(topic, error)).collect();
        }
        let id = request.group.clone();
        self.groups.entry(id.clone()).or_insert_with(|| Group::new(id.clone()));
        self.with_group(now, &id, out, |group, work| group.commit(request, work)).unwrap_or_default()
    }

    /// Checks that the request may commit offsets. A commit without a generation, from a consumer without group
    /// management, may create the group.
    pub(super) fn validate_commit(&self, request: &CommitOffsets) -> Result<(), ErrorCode> {
        match self.groups.get(&request.group) {
            Some(group) => match (group.consumer(), group.streams()) {
                (_, Some(streams)) => streams.validate_commit(request),
                (Some(consumer), None) => consumer.validate_commit(request, &*self.catalog),
                (None, None) => group.validate_commit(request),
            },
            None if request.generation < 0 => Ok(()),
            None if request.knows_missing_group => Err(ErrorCode::GroupIdNotFound),
            None => Err(ErrorCode::IllegalGeneration),
        }
    }

    /// Answers an `OffsetFetch`.
    fn fetch(&self, request: FetchOffsets) -> Result<FetchedOffsets, ErrorCode> {
        if request.topics.is_none() && self.is_share_group(&request.group) {
            // Consumers always name their partitions. Tools that ask for all offsets get the start offsets, so that
            // they can show the group's lag.
            let topics = self.shares.offsets_as_committed(&request.group, &*self.catalog);
            return Ok(FetchedOffsets { group: request.group, topics });
        }
        let nothing;
        let group = match self.groups.get(&request.group) {
            Some(group) => group,
            None => {
                nothing = Group::new(request.group.clone());
                &nothing
            }
        };
        if let Some((consumer, (member_id, epoch))) = group.consumer().zip(request.member.as_ref()) {
            consumer.validate_fetch(member_id, *epoch)?;
        }
        if let Some((streams, (member_id, epoch))) = group.streams().zip(request.member.as_ref()) {
            streams.validate_fetch(member_id, *epoch)?;
        }
        let mut topics = group.fetch(request.topics.as_deref());
        if request.require_stable {
            group.hide_unstable(&mut topics);
        }
        if request.topics.is_some() {
            self.hide_awaited(&mut topics, request.require_stable)?;
        }
        Ok(FetchedOffsets { group: request.group, topics })
    }

    /// Makes a consumer retry until an undo has restored its offsets. Otherwise the consumer would reset its position.
    fn hide_awaited(&self, topics: &mut [FetchedTopic], require_stable: bool) -> Result<(), ErrorCode> {
        for topic in topics.iter_mut().filter(|topic| self.catalog.awaits_offsets(&topic.name)) {
            // Only a client that asks for stable offsets expects a retriable error for a single partition.
            if !require_stable {
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
            for fetched in &mut topic.partitions {
                fetched.offset = -1;
                fetched.error = ErrorCode::UnstableOffsetCommit;
            }
        }
        Ok(())
    }

    fn delete_offsets(&mut self, now: Now, request: DeleteOffsets, out: &mut Outcome) -> GroupResponse {
        if request.group.is_empty() {
            return GroupResponse::Failed(ErrorCode::InvalidGroupId);
        }
        let topics = request.topics;
        match self.with_group(now, &request.group, out, |group, work| group.delete_offsets(topics, work)) {
            Some(Ok(topics)) => GroupResponse::DeleteOffsets(topics),
            Some(Err(error)) => GroupResponse::Failed(error),
            None => GroupResponse::Failed(ErrorCode::GroupIdNotFound),
        }
    }

    fn delete_groups(&mut self, now: Now, groups: Vec<Arc<str>>, out: &mut Outcome) -> Vec<(Arc<str>, ErrorCode)> {
        let mut results = Vec::with_capacity(groups.len());
        for id in groups {
            let error = self.with_group(now, &id, out, |group, work| {
                if group.state() != GroupState::Empty || group.has_members() || group.has_staged() {
                    return ErrorCode::NonEmptyGroup;
                }
                group.delete(work);
                ErrorCode::None
            });
            let error = error.unwrap_or_else(|| self.with_shares(now, out, |shares, env| shares.delete(&id, env)));
            results.push((id, error));
        }
        results
    }

    /// Deletes the committed offsets of deleted topics. Otherwise consumers of a new topic with the same name would
    /// resume at the old topic's offsets.
    pub fn forget_topics(&mut self, now: Now, topics: &BTreeSet<Arc<str>>, out: &mut Outcome) {
        let deleted = topics.iter().filter(|name| !self.has_successor(name)).cloned().collect();
        self.delete_offsets_of(now, &deleted, out);
        self.with_shares(now, out, ShareGroups::forget_deleted_topics);
    }

    pub(super) fn delete_offsets_of(&mut self, now: Now, topics: &BTreeSet<Arc<str>>, out: &mut Outcome) {
        let groups: Vec<_> =
            self.groups.iter().filter(|(_, group)| group.has_offsets_of(topics)).map(|(id, _)| id.clone()).collect();
        for id in groups {
            self.with_group(now, &id, out, |group, work| group.forget_topics(topics, work));
        }
    }

    fn describe(&self, id: Arc<str>) -> crate::response::DescribedGroup {
        match self.groups.get(&id) {
            Some(group) => match (group.consumer(), group.streams()) {
                (_, Some(streams)) => streams.describe_as_classic(&*self.catalog),
                (Some(consumer), None) => consumer.describe_as_classic(&self.config.consumer, &*self.catalog),
                (None, None) => group.describe(),
            },
            None => self.shares.describe_as_classic(&id, &*self.catalog).unwrap_or_else(|| Group::describe_missing(id)),
        }
    }
}

pub(super) fn refuse_topic(topic: CommitTopic, error: ErrorCode) -> CommittedTopic {
    let partitions = topic.partitions.into_iter().map(|offset| (offset.partition, error)).collect();
    CommittedTopic { name: topic.name, partitions }
}
