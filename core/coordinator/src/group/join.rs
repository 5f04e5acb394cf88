//! `JoinGroup`: a member joins, or joins again.
//!
//! A static member normally restarts without a rebalance. Here its restart does start one if the member owned a
//! partition at its last join, and that partition is now assigned to nobody.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::ErrorCode;

use super::membership::refuse_join;
use super::{Group, GroupContext};
use crate::consumer::{CONSUMER, ConsumerGroup};
use crate::member_id::MemberIds;
use crate::record::{ClassicSubscription, decode_assignment};
use crate::request::JoinGroup;
use crate::response::GroupResponse;
use crate::state::GroupState;
use crate::streams_group::StreamsGroup;

impl Group {
    /// Handles a `JoinGroup`. The caller has already checked the session timeout and the limits on members and memory.
    pub(crate) fn join(&mut self, ids: &mut MemberIds, token: u64, request: &JoinGroup, work: &mut GroupContext<'_>) {
        if self.streams().is_some_and(StreamsGroup::has_members) {
            return work.reply(token, refuse_join(request.member_id.clone(), ErrorCode::InconsistentGroupProtocol));
        }
        if self.consumer().is_some_and(ConsumerGroup::has_members) {
            let protocols = super::member::own_protocols(&request.protocols);
            match self.with_consumer(work, |consumer, work| consumer.classic_join(ids, request, protocols, work)) {
                Some(Ok(joined)) => work.reply(token, GroupResponse::Join(joined)),
                Some(Err((member_id, error))) => work.reply(token, refuse_join(member_id, error)),
                None => work.reply(token, refuse_join(request.member_id.clone(), ErrorCode::UnknownMemberId)),
            }
            return;
        }
        if request.member_id.is_empty() && self.supports(&request.protocol_type, &request.protocols) {
            // A group without members takes the protocol of the next member that joins.
            self.end_consumer(work);
            self.end_streams(work);
        }
        let refusal = if !self.has_capacity_for(&request.member_id, work) {
            self.remove_surplus(&request.member_id, work);
            Some(("".into(), ErrorCode::GroupMaxSizeReached))
        } else if !self.supports(&request.protocol_type, &request.protocols) {
            Some((request.member_id.clone(), ErrorCode::InconsistentGroupProtocol))
        } else if request.member_id.is_empty() {
            self.join_new(ids, token, request, work);
            None
        } else {
            self.join_known(token, request, work).err().map(|error| (request.member_id.clone(), error))
        };
        if let Some((member_id, error)) = refusal {
            work.reply(token, refuse_join(member_id, error));
        }
    }

    /// Whether the member can join without exceeding `group.max.size`. During a rebalance, only the members that have
    /// already rejoined count.
    ///
    /// So if the group is larger than a newly lowered limit, the last members to rejoin are refused.
    fn has_capacity_for(&self, member_id: &str, work: &GroupContext<'_>) -> bool {
        let max = work.config.max_group_size;
        let member = self.members.get(member_id);
        match self.state {
            GroupState::Empty | GroupState::Dead => true,
            GroupState::PreparingRebalance => {
                member.is_some_and(super::Member::is_awaiting_join) || self.awaiting_join < max
            }
            GroupState::CompletingRebalance | GroupState::Stable => member.is_some() || self.members.len() < max,
        }
    }

    fn remove_surplus(&mut self, member_id: &str, work: &mut GroupContext<'_>) {
        self.remove_pending(member_id, work);
        self.remove_member(member_id, work);
        self.complete_join_if_all_joined(work);
    }

    fn join_new(&mut self, ids: &mut MemberIds, token: u64, request: &JoinGroup, work: &mut GroupContext<'_>) {
        let Some(instance_id) = &request.instance_id else {
            let member_id = ids.draw(&request.client_id);
            if request.requires_known_member_id {
                self.add_pending(member_id.clone(), request.session_timeout, work);
                work.reply(token, refuse_join(member_id, ErrorCode::MemberIdRequired));
            } else {
                self.add_and_rebalance(member_id, request, token, work);
            }
            return;
        };
        let member_id = ids.draw(instance_id);
        match self.statics.get(instance_id).cloned() {
            Some(old_id) => self.rejoin_static(&old_id, member_id, request, token, work),
            None => self.add_and_rebalance(member_id, request, token, work),
        }
    }

    fn add_and_rebalance(&mut self, member_id: Arc<str>, request: &JoinGroup, token: u64, work: &mut GroupContext<'_>) {
        if let Some(initial) = &mut self.initial {
            initial.extended = true;
        }
        self.add_member(member_id, request, token, work);
        self.rebalance(work);
    }

    /// Replaces a static member whose process has restarted. If the group would still select the same protocol, there
    /// is no rebalance (KIP-345), unless the old process stopped in the middle of a cooperative rebalance.
    fn rejoin_static(
        &mut self,
        old_id: &Arc<str>,
        new_id: Arc<str>,
        request: &JoinGroup,
        token: u64,
        work: &mut GroupContext<'_>,
    ) {
        let old_leader = self.leader.clone().unwrap_or_default();
        let is_settled = self.state == GroupState::Stable && !self.owes_rejoin(old_id);
        self.replace_static(old_id, new_id.clone(), work);
        self.update_member(&new_id, request, token, work);
        self.restart_session(&new_id, work);
        let is_unchanged = is_settled && self.protocol == self.select_protocol();
        if !is_unchanged || !self.write(work) {
            self.rebalance(work);
            return;
        }
        let is_leader = self.is_leader(&new_id);
        let skips = request.supports_skipping_assignment;
        let mut response = self.joined(&new_id, is_leader && skips, is_leader && skips);
        if let (GroupResponse::Join(joined), false) = (&mut response, skips) {
            // Without KIP-814 a client cannot be told to skip the assignment. If it saw itself as the leader, it would
            // compute a second assignment for the current generation. So report the id that the leader had before this
            // static member was replaced. That id never equals the client's new id.
            joined.leader = old_leader;
        }
        self.answer_join(&new_id, response, work);
    }

    /// Whether the member joined this generation with a partition that is now assigned to nobody.
    ///
    /// A cooperative assignor moves a partition in two rebalances (KIP-429). The first takes it from its owner, and the
    /// owner starts the second by joining again. A restarted process does not know that it has to, so the partition
    /// would stay unread.
    fn owes_rejoin(&self, member_id: &str) -> bool {
        let is_consumer = self.protocol_type.as_deref() == Some(CONSUMER);
        if !is_consumer {
            return false;
        }
        let Some(member) = self.members.get(member_id) else { return false };
        let subscription = ClassicSubscription::decode(&member.metadata(self.protocol.as_deref())).unwrap_or_default();
        let mut unassigned = BTreeSet::new();
        for (topic, partitions) in subscription.owned {
            unassigned.extend(partitions.into_iter().map(|partition| (topic.clone(), partition)));
        }
        // The member usually keeps all its partitions, so its own assignment comes first.
        for owner in std::iter::once(member).chain(self.members.values()) {
            if unassigned.is_empty() {
                break;
            }
            let Ok((assigned, _)) = decode_assignment(&owner.assignment) else { return false };
            for (topic, partitions) in assigned {
                for partition in partitions {
                    unassigned.remove(&(topic.clone(), partition));
                }
            }
        }
        !unassigned.is_empty()
    }

    fn join_known(&mut self, token: u64, request: &JoinGroup, work: &mut GroupContext<'_>) -> Result<(), ErrorCode> {
        let member_id = &request.member_id;
        if self.pending.contains(member_id) {
            if request.instance_id.is_some() {
                return Err(ErrorCode::UnknownMemberId);
            }
            self.add_and_rebalance(member_id.clone(), request, token, work);
            return Ok(());
        }
        self.validate_member(member_id, request.instance_id.as_ref())?;
        let unchanged = self.members.get(member_id).is_some_and(|member| member.matches(&request.protocols));
        let is_leader = self.is_leader(member_id);
        match self.state {
            // An unchanged rejoin means that the member missed its `JoinGroup` response, so send that response again.
            GroupState::CompletingRebalance if unchanged => {
                work.reply(token, self.joined(member_id, is_leader, false));
            }
            // An unchanged member that is not the group leader gets the current generation back, without a rebalance. A
            // rejoining leader does cause a rebalance: it rejoins to change the assignment, for example when a topic
            // has gained partitions.
            GroupState::Stable if unchanged && !is_leader => {
                work.reply(token, self.joined(member_id, false, false));
            }
            GroupState::PreparingRebalance | GroupState::CompletingRebalance | GroupState::Stable => {
                self.update_member(member_id, request, token, work);
                self.rebalance(work);
            }
            GroupState::Empty | GroupState::Dead => return Err(ErrorCode::UnknownMemberId),
        }
        Ok(())
    }
}
