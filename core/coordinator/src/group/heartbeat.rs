//! `Heartbeat`, and the removal of members that do not send it.

use std::sync::Arc;

use millrace_types::ErrorCode;

use super::{Group, GroupContext};
use crate::request::Heartbeat;
use crate::state::GroupState;

impl Group {
    /// Answers a `Heartbeat`.
    pub(crate) fn heartbeat(&mut self, request: &Heartbeat, work: &mut GroupContext<'_>) -> ErrorCode {
        if let Some(result) = self.with_consumer(work, |consumer, work| consumer.classic_heartbeat(request, work)) {
            return result.err().unwrap_or(ErrorCode::None);
        }
        if let Err(error) = self.validate_member(&request.member_id, request.instance_id.as_ref()) {
            return error;
        }
        if request.generation != self.generation {
            return ErrorCode::IllegalGeneration;
        }
        match self.state {
            GroupState::Empty | GroupState::Dead => ErrorCode::UnknownMemberId,
            GroupState::PreparingRebalance => {
                self.restart_session(&request.member_id, work);
                ErrorCode::RebalanceInProgress
            }
            GroupState::CompletingRebalance | GroupState::Stable => {
                self.restart_session(&request.member_id, work);
                ErrorCode::None
            }
        }
    }

    /// Removes a member whose session has expired, or a pending member id that was not used to join in time.
    pub(crate) fn on_session_timer(&mut self, member_id: &Arc<str>, work: &mut GroupContext<'_>) {
        if self.remove_pending(member_id, work) {
            self.complete_join_if_all_joined(work);
            return;
        }
        // A member sends no heartbeats while it waits for a `JoinGroup` or `SyncGroup` response, so keep it. Its
        // session timer restarts when the response is sent.
        if !self.members.get(member_id).is_some_and(super::Member::is_expected_to_heartbeat) {
            return;
        }
        self.remove_member(member_id, work);
        self.rebalance(work);
    }
}
