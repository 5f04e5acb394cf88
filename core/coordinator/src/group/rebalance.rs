//! The rebalance: all members join again, the group selects a protocol and a leader, and a generation begins.

use std::cmp::min;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_types::ErrorCode;

use super::membership::refuse_sync;
use super::{Group, GroupContext, InitialDelay, Timer};
use crate::response::{GroupResponse, JoinedGroup};
use crate::state::GroupState;

/// The minimum time to wait for members to rejoin when only static members are left and none has rejoined.
///
/// In that state the rebalance timer is set again whenever it fires. A rebalance timeout of zero would make it fire in
/// a loop.
const MIN_WAIT: Duration = Duration::from_secs(1);

/// The minimum time to wait for members to rejoin if the previous rebalance has removed a late member. It is longer
/// than the clients' default heartbeat interval of 3 s.
///
/// A member learns of a rebalance from its next heartbeat. With a shorter rebalance timeout it is removed before that,
/// joins again, and so removes the others in turn, without end.
const WAIT_AFTER_REMOVAL: Duration = Duration::from_secs(4);

impl Group {
    pub(super) fn enter_state(&mut self, next: GroupState, work: &GroupContext<'_>) {
        debug_assert!(self.state.may_become(next), "{} to {next}", self.state);
        self.state = next;
        self.state_since = Some(work.now.wall);
    }

    /// The longest rebalance timeout of the members.
    pub(super) fn rebalance_timeout(&self) -> Duration {
        self.members.values().map(|member| member.rebalance_timeout).max().unwrap_or_default()
    }

    /// Starts a rebalance after the members or their protocols have changed. If the group is already waiting for
    /// members to rejoin, only checks whether all have done so, and then completes the join phase.
    pub(super) fn rebalance(&mut self, work: &mut GroupContext<'_>) {
        match self.state {
            GroupState::PreparingRebalance => self.complete_join_if_all_joined(work),
            GroupState::Empty | GroupState::CompletingRebalance | GroupState::Stable => self.prepare_rebalance(work),
            GroupState::Dead => {}
        }
    }

    /// Completes the rebalance in progress if all members have joined. Does nothing during the initial rebalance delay
    /// of a previously empty group, because more members may still arrive.
    pub(super) fn complete_join_if_all_joined(&mut self, work: &mut GroupContext<'_>) {
        if self.state == GroupState::PreparingRebalance && self.initial.is_none() && self.has_all_joined() {
            self.complete_join(work);
        }
    }

    pub(super) fn prepare_rebalance(&mut self, work: &mut GroupContext<'_>) {
        if self.state == GroupState::CompletingRebalance {
            self.refuse_waiting_syncs(ErrorCode::RebalanceInProgress, work);
        }
        work.cancel(&Timer::Sync(self.id.clone()));
        let was_empty = self.state == GroupState::Empty;
        self.enter_state(GroupState::PreparingRebalance, work);
        if was_empty {
            let delay = work.config.initial_rebalance_delay;
            let remaining = self.rebalance_timeout().saturating_sub(delay);
            self.initial = Some(InitialDelay { delay, remaining, extended: false });
            work.set_timer(Timer::Join(self.id.clone()), delay);
        } else if self.has_all_joined() {
            self.complete_join(work);
        } else {
            let least = if self.has_removed_late_member { WAIT_AFTER_REMOVAL } else { Duration::ZERO };
            work.set_timer(Timer::Join(self.id.clone()), self.rebalance_timeout().max(least));
        }
    }

    /// Handles the expiry of the rebalance timeout or of the initial rebalance delay.
    pub(crate) fn on_join_timer(&mut self, work: &mut GroupContext<'_>) {
        if self.state != GroupState::PreparingRebalance {
            return;
        }
        match self.initial {
            Some(InitialDelay { delay, remaining, extended: true }) if !remaining.is_zero() => {
                let next = min(work.config.initial_rebalance_delay, remaining);
                self.initial =
                    Some(InitialDelay { delay: next, remaining: remaining.saturating_sub(delay), extended: false });
                work.set_timer(Timer::Join(self.id.clone()), next);
            }
            _ => self.complete_join(work),
        }
    }

    /// Removes the members that did not send `SyncGroup` in time, and starts a rebalance if there were any.
    pub(crate) fn on_sync_timer(&mut self, work: &mut GroupContext<'_>) {
        let completing = matches!(self.state, GroupState::CompletingRebalance | GroupState::Stable);
        if !completing || self.unsynced.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.unsynced) {
            self.remove_member(&member_id, work);
        }
        self.prepare_rebalance(work);
    }

    /// Records that a member has sent `SyncGroup`. Cancels the sync timer once all members have.
    pub(super) fn has_synced(&mut self, member_id: &str, work: &mut GroupContext<'_>) {
        if self.unsynced.remove(member_id) && self.unsynced.is_empty() {
            work.cancel(&Timer::Sync(self.id.clone()));
        }
    }

    fn has_all_joined(&self) -> bool {
        self.awaiting_join == self.members.len() && self.pending.is_empty()
    }

    /// Ends the join phase: removes the dynamic members that have not rejoined, and starts the next generation.
    fn complete_join(&mut self, work: &mut GroupContext<'_>) {
        debug_assert_eq!(self.state, GroupState::PreparingRebalance);
        work.cancel(&Timer::Join(self.id.clone()));
        let is_gone = |member: &&super::Member| !member.is_awaiting_join() && member.instance_id.is_none();
        let gone: Vec<_> = self.members.values().filter(is_gone).map(|member| member.id.clone()).collect();
        self.has_removed_late_member = !gone.is_empty();
        for member_id in gone {
            self.remove_member(&member_id, work);
        }
        if !self.elect_joined_leader() && !self.members.is_empty() {
            // Only static members are left, and none has joined. Wait until one joins or their sessions expire.
            self.initial = None;
            work.set_timer(Timer::Join(self.id.clone()), self.rebalance_timeout().max(MIN_WAIT));
            return;
        }
        self.initial = None;
        self.generation = self.generation.checked_add(1).unwrap_or(1);
        self.unsynced.clear();
        if self.members.is_empty() {
            self.protocol = None;
            self.enter_state(GroupState::Empty, work);
            // Record that the group is empty. Otherwise a restart would restore an earlier generation and wait for its
            // members' sessions to expire. The result of `write` is ignored: an empty group's record always fits into a
            // batch.
            self.write(work);
        } else {
            self.protocol = self.select_protocol();
            self.enter_state(GroupState::CompletingRebalance, work);
            self.answer_all_joins(work);
        }
    }

    /// Ensures that the group leader is a member that has joined in this rebalance. Returns false if no member has
    /// joined.
    fn elect_joined_leader(&mut self) -> bool {
        let leads = |id: &Arc<str>| self.members.get(id).is_some_and(super::Member::is_awaiting_join);
        if self.leader.as_ref().is_some_and(leads) {
            return true;
        }
        let Some(joined) = self.members.values().find(|member| member.is_awaiting_join()) else { return false };
        self.leader = Some(joined.id.clone());
        true
    }

    fn answer_all_joins(&mut self, work: &mut GroupContext<'_>) {
        let members: Vec<_> = self.members.keys().cloned().collect();
        for member_id in &members {
            let response = self.joined(member_id, self.is_leader(member_id), false);
            self.answer_join(member_id, response, work);
            if let Some(member) = self.members.get_mut(member_id) {
                member.is_new = false;
            }
            self.restart_session(member_id, work);
        }
        self.unsynced.extend(members);
        work.set_timer(Timer::Sync(self.id.clone()), self.rebalance_timeout());
    }

    /// Builds a successful `JoinGroup` response. `with_members` adds the member list, which only the leader needs.
    /// `skip_assignment` tells the leader to keep the existing assignment.
    pub(super) fn joined(&self, member_id: &Arc<str>, with_members: bool, skip_assignment: bool) -> GroupResponse {
        let protocol = self.protocol.as_deref();
        let members = if with_members {
            self.members.values().map(|member| member.to_joined(protocol)).collect()
        } else {
            Vec::new()
        };
        GroupResponse::Join(JoinedGroup {
            error: ErrorCode::None,
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol: self.protocol.clone(),
            leader: self.leader.clone().unwrap_or_default(),
            skip_assignment,
            member_id: member_id.clone(),
            members,
        })
    }

    /// Whether a joining member is compatible with the group: the protocol type must match, and at least one of
    /// `protocols` must be supported by every current member.
    pub(super) fn supports(&self, protocol_type: &str, protocols: &[crate::request::JoinProtocol]) -> bool {
        if self.members.is_empty() {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| self.supported.get(&protocol.name) == Some(&self.members.len()))
    }

    /// Selects the protocol by vote: each member votes for the first protocol in its list that all members support. The
    /// group leader's order of preference breaks a tie.
    pub(super) fn select_protocol(&self) -> Option<Arc<str>> {
        let supported_by_all = |name: &Arc<str>| self.supported.get(name) == Some(&self.members.len());
        let mut votes = BTreeMap::<&Arc<str>, usize>::new();
        for member in self.members.values() {
            if let Some(vote) =
                member.protocols.iter().map(|protocol| &protocol.name).find(|name| supported_by_all(name))
            {
                *votes.entry(vote).or_default() += 1;
            }
        }
        let leader = self.leader.as_ref().and_then(|leader| self.members.get(leader))?;
        let candidates = leader.protocols.iter().map(|protocol| &protocol.name).filter(|name| supported_by_all(name));
        let most = candidates.rev().max_by_key(|name| votes.get(*name).copied().unwrap_or(0));
        most.cloned()
    }

    /// Answers every waiting `SyncGroup` with `error`, and removes all assignments.
    pub(super) fn refuse_waiting_syncs(&mut self, error: ErrorCode, work: &mut GroupContext<'_>) {
        let members: Vec<_> = self.members.keys().cloned().collect();
        for member_id in members {
            self.set_assignment(&member_id, Bytes::new());
            if let Some(token) = self.members.get_mut(&member_id).and_then(|member| member.sync.take()) {
                work.reply(token, refuse_sync(error));
                self.restart_session(&member_id, work);
            }
        }
    }
}
