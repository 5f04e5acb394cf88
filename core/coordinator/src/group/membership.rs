//! Adds, updates and removes members, and keeps the group's member counters up to date.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::ErrorCode;

use super::{Group, GroupContext, Member, Timer};
use crate::request::JoinGroup;
use crate::response::{GroupResponse, JoinedGroup, SyncedGroup};

/// How long a new member may wait for its first rebalance before it is removed. It sends no heartbeats yet, so the
/// session timeout cannot detect that its client is gone.
///
/// Kafka uses the same five minutes.
const NEW_MEMBER_TIMEOUT: Duration = Duration::from_secs(300);

impl Group {
    /// Checks that `member_id` is in the group and, if `instance_id` is given, is the current id of that static member.
    pub(super) fn validate_member(&self, member_id: &str, instance_id: Option<&Arc<str>>) -> Result<(), ErrorCode> {
        if let Some(instance_id) = instance_id {
            match self.statics.get(instance_id) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(current) if **current != *member_id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    pub(super) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// Records a member id that the coordinator hands out to a client. The id expires unless the client joins with it
    /// within `session_timeout` (KIP-394).
    pub(super) fn add_pending(&mut self, member_id: Arc<str>, session_timeout: Duration, work: &mut GroupContext<'_>) {
        debug_assert!(!self.members.contains_key(&member_id), "member ids are unique");
        work.set_timer(Timer::Session(self.id.clone(), member_id.clone()), session_timeout);
        let bytes = member_id.len() + self.id.len();
        if self.pending.insert(member_id) {
            self.usage.members += 1;
            self.usage.member_bytes += bytes;
        }
    }

    /// Removes a pending member id (handed out, but not yet used to join). Returns false if `member_id` is not pending.
    pub(super) fn remove_pending(&mut self, member_id: &str, work: &mut GroupContext<'_>) -> bool {
        let Some(member_id) = self.pending.take(member_id) else { return false };
        self.usage.members -= 1;
        self.usage.member_bytes -= member_id.len() + self.id.len();
        work.cancel(&Timer::Session(self.id.clone(), member_id));
        true
    }

    /// The number of member ids that were handed out, but not yet used to join (KIP-394).
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Revokes one pending member id (handed out, but not yet used to join), if there is any. This may complete a
    /// rebalance that was waiting for the id.
    pub(crate) fn revoke_pending_id(&mut self, work: &mut GroupContext<'_>) {
        if let Some(member_id) = self.pending.first().cloned() {
            self.remove_pending(&member_id, work);
            self.complete_join_if_all_joined(work);
        }
    }

    /// Adds a member. `token` identifies its `JoinGroup`, which is answered when the join phase completes.
    pub(super) fn add_member(&mut self, id: Arc<str>, request: &JoinGroup, token: u64, work: &mut GroupContext<'_>) {
        self.remove_pending(&id, work);
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type.clone());
        }
        let mut member = Member::new(id.clone(), request);
        member.join = Some(token);
        self.awaiting_join += 1;
        self.insert(member);
        work.set_timer(Timer::Session(self.id.clone(), id), NEW_MEMBER_TIMEOUT);
    }

    /// Inserts a member and updates the group's counters. Also used for members restored from the log.
    pub(super) fn insert(&mut self, member: Member) {
        debug_assert!(!self.pending.contains(&member.id), "a member id that has joined is not pending");
        if let Some(instance_id) = &member.instance_id {
            self.statics.insert(instance_id.clone(), member.id.clone());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        self.count_protocols(&member);
        self.usage.members += 1;
        self.usage.member_bytes += member.bytes() + self.id.len();
        let replaced = self.members.insert(member.id.clone(), member);
        debug_assert!(replaced.is_none(), "a member is inserted once");
    }

    /// Removes a member and updates the group's counters. Does not choose a new group leader.
    fn extract(&mut self, member_id: &str) -> Option<Member> {
        let member = self.members.remove(member_id)?;
        self.uncount_protocols(&member);
        self.usage.members -= 1;
        self.usage.member_bytes -= member.bytes() + self.id.len();
        self.awaiting_join -= usize::from(member.join.is_some());
        if let Some(instance_id) = &member.instance_id {
            self.statics.remove(instance_id);
        }
        self.unsynced.remove(member_id);
        Some(member)
    }

    /// Removes a member. Its waiting requests are answered `UNKNOWN_MEMBER_ID`, so that a client that is still alive
    /// joins again.
    pub(super) fn remove_member(&mut self, member_id: &str, work: &mut GroupContext<'_>) {
        let Some(member) = self.extract(member_id) else { return };
        if let Some(token) = member.join {
            work.reply(token, refuse_join("".into(), ErrorCode::UnknownMemberId));
        }
        if let Some(token) = member.sync {
            work.reply(token, refuse_sync(ErrorCode::UnknownMemberId));
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
        work.cancel(&Timer::Session(self.id.clone(), member.id));
    }

    /// Gives a static member a new member id. Requests that still wait under `old_id` are answered with
    /// `FENCED_INSTANCE_ID` (KIP-345).
    pub(super) fn replace_static(&mut self, old_id: &str, new_id: Arc<str>, work: &mut GroupContext<'_>) {
        let was_leader = self.is_leader(old_id);
        let Some(mut member) = self.extract(old_id) else { return };
        if let Some(token) = member.join.take() {
            work.reply(token, refuse_join(old_id.into(), ErrorCode::FencedInstanceId));
        }
        if let Some(token) = member.sync.take() {
            work.reply(token, refuse_sync(ErrorCode::FencedInstanceId));
        }
        work.cancel(&Timer::Session(self.id.clone(), member.id));
        member.id = new_id.clone();
        member.is_new = false;
        self.insert(member);
        if was_leader {
            self.leader = Some(new_id.clone());
        }
        self.restart_session(&new_id, work);
    }

    /// Updates the protocols and timeouts of a rejoining member, and stores `token` to answer its `JoinGroup` later.
    pub(super) fn update_member(
        &mut self,
        member_id: &str,
        request: &JoinGroup,
        token: u64,
        work: &mut GroupContext<'_>,
    ) {
        let Some(mut member) = self.members.remove(member_id) else { return };
        self.uncount_protocols(&member);
        self.usage.member_bytes -= member.bytes();
        member.protocols = super::member::own_protocols(&request.protocols);
        member.rebalance_timeout = request.rebalance_timeout;
        member.session_timeout = request.session_timeout;
        self.usage.member_bytes += member.bytes();
        self.count_protocols(&member);
        match member.join.replace(token) {
            None => self.awaiting_join += 1,
            // The new `JoinGroup` replaces one that is still waiting. The client no longer waits for that earlier
            // request, so the error code of its response does not matter.
            Some(earlier) => work.reply(earlier, refuse_join(member.id.clone(), ErrorCode::RebalanceInProgress)),
        }
        self.members.insert(member.id.clone(), member);
    }

    /// Returns the existing member that sent `request`. If the request has no member id, returns the static member with
    /// the same instance id, which the sender replaces.
    pub(crate) fn predecessor(&self, request: &JoinGroup) -> Option<&Member> {
        let id = match &request.instance_id {
            Some(instance_id) if request.member_id.is_empty() => self.statics.get(instance_id)?,
            _ => &request.member_id,
        };
        self.members.get(id)
    }

    /// The size of all assignments in bytes.
    pub(crate) fn assignment_bytes(&self) -> usize {
        self.members.values().map(|member| member.assignment.len()).sum()
    }

    pub(super) fn set_assignment(&mut self, member_id: &str, assignment: Bytes) {
        if let Some(member) = self.members.get_mut(member_id) {
            self.usage.member_bytes = self.usage.member_bytes - member.assignment.len() + assignment.len();
            member.assignment = assignment;
        }
    }

    /// Answers the waiting `JoinGroup` of a member, if there is one.
    pub(super) fn answer_join(&mut self, member_id: &str, response: GroupResponse, work: &mut GroupContext<'_>) {
        let Some(member) = self.members.get_mut(member_id) else { return };
        if let Some(token) = member.join.take() {
            self.awaiting_join -= 1;
            work.reply(token, response);
        }
    }

    /// Restarts the session timeout of a member.
    pub(super) fn restart_session(&self, member_id: &str, work: &mut GroupContext<'_>) {
        if let Some(member) = self.members.get(member_id) {
            work.set_timer(Timer::Session(self.id.clone(), member.id.clone()), member.session_timeout);
        }
    }

    /// Starts the session timers of the members restored from the log. Starts a rebalance if the group exceeds
    /// `max_group_size`, or was stored without a complete assignment.
    pub(crate) fn begin_sessions(&mut self, max_group_size: usize, work: &mut GroupContext<'_>) {
        let members: Vec<_> = self.members.keys().cloned().collect();
        for member_id in &members {
            self.restart_session(member_id, work);
        }
        if std::mem::take(&mut self.is_unassigned) || members.len() > max_group_size {
            self.rebalance(work);
        }
    }

    fn count_protocols(&mut self, member: &Member) {
        for protocol in &member.protocols {
            *self.supported.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    fn uncount_protocols(&mut self, member: &Member) {
        for protocol in &member.protocols {
            if let Some(count) = self.supported.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.supported.remove(&protocol.name);
                }
            }
        }
    }

    /// The number of waiting requests, for tests.
    #[cfg(test)]
    pub(crate) fn waiting_requests(&self) -> usize {
        self.members
            .values()
            .map(|member| usize::from(member.join.is_some()) + usize::from(member.sync.is_some()))
            .sum()
    }

    /// Checks the invariants of [`Group`], for tests.
    #[cfg(test)]
    pub(crate) fn assert_invariants(&self) {
        use crate::state::GroupState;
        assert_eq!(self.awaiting_join, self.members.values().filter(|member| member.join.is_some()).count());
        assert_eq!(self.usage.members, self.members.len() + self.pending.len());
        let names = self.pending.iter().map(|id| id.len()).sum::<usize>() + self.usage.members * self.id.len();
        assert_eq!(self.usage.member_bytes, self.members.values().map(Member::bytes).sum::<usize>() + names);
        assert_eq!(self.usage.offsets, self.offsets.values().map(std::collections::BTreeMap::len).sum::<usize>());
        assert!(self.pending.iter().all(|id| !self.members.contains_key(id)));
        assert!(self.unsynced.iter().all(|id| self.members.contains_key(id)));
        assert_eq!(self.leader.is_some(), !self.members.is_empty());
        assert!(self.leader.iter().all(|id| self.members.contains_key(id)));
        for (protocol, count) in &self.supported {
            let offers = |member: &&Member| member.protocols.iter().any(|offered| offered.name == *protocol);
            assert_eq!(self.members.values().filter(offers).count(), *count);
        }
        let statics = self.members.values().filter_map(|m| Some((m.instance_id.clone()?, m.id.clone())));
        assert_eq!(self.statics, statics.collect());
        match self.state {
            GroupState::Empty => assert!(self.members.is_empty()),
            GroupState::PreparingRebalance => {}
            GroupState::CompletingRebalance | GroupState::Stable => assert_eq!(self.awaiting_join, 0),
            GroupState::Dead => panic!("a dead group is not kept"),
        }
        assert!(self.initial.is_none() || self.state == GroupState::PreparingRebalance);
    }
}

/// Builds a `JoinGroup` error response.
pub(crate) fn refuse_join(member_id: Arc<str>, error: ErrorCode) -> GroupResponse {
    GroupResponse::Join(JoinedGroup {
        error,
        generation: -1,
        protocol_type: None,
        protocol: None,
        leader: "".into(),
        skip_assignment: false,
        member_id,
        members: Vec::new(),
    })
}

/// Builds a `SyncGroup` error response.
pub(crate) fn refuse_sync(error: ErrorCode) -> GroupResponse {
    GroupResponse::Sync(SyncedGroup { error, protocol_type: None, protocol: None, assignment: Bytes::new() })
}
