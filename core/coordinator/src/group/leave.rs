//! `LeaveGroup`: members leave, or an administrator removes them by their instance ids.

use millrace_types::ErrorCode;

use super::{Group, GroupContext};
use crate::request::LeavingMember;
use crate::response::LeftMember;
use crate::state::GroupState;

/// The kind of member id that has left the group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaverKind {
    /// A member.
    Member,
    /// A pending member id: the coordinator handed it out, but no member has joined with it yet (KIP-394).
    PendingId,
}

impl Group {
    /// Removes members, then rebalances once for all of them. Removing a pending id (handed out, but not yet used to
    /// join) starts no rebalance, but can complete a rebalance that was waiting for that id.
    pub(crate) fn leave(&mut self, members: Vec<LeavingMember>, work: &mut GroupContext<'_>) -> Vec<LeftMember> {
        if self.consumer.is_some() {
            return self
                .with_consumer(work, |consumer, work| consumer.classic_leave(members, work))
                .unwrap_or_default();
        }
        let mut left = Vec::with_capacity(members.len());
        let mut has_lost_member = false;
        for LeavingMember { member_id, instance_id } in members {
            let result = self.leave_one(&member_id, instance_id.as_ref(), work);
            has_lost_member |= result == Ok(LeaverKind::Member);
            left.push(LeftMember { member_id, instance_id, error: result.err().unwrap_or(ErrorCode::None) });
        }
        if has_lost_member && self.state != GroupState::Empty {
            self.rebalance(work);
        } else {
            self.complete_join_if_all_joined(work);
        }
        left
    }

    fn leave_one(
        &mut self,
        member_id: &std::sync::Arc<str>,
        instance_id: Option<&std::sync::Arc<str>>,
        work: &mut GroupContext<'_>,
    ) -> Result<LeaverKind, ErrorCode> {
        if member_id.is_empty() {
            // An administrator identifies a static member by its instance id alone.
            let named = instance_id.and_then(|instance_id| self.statics.get(instance_id)).cloned();
            self.remove_member(&named.ok_or(ErrorCode::UnknownMemberId)?, work);
        } else if self.remove_pending(member_id, work) {
            return Ok(LeaverKind::PendingId);
        } else {
            self.validate_member(member_id, instance_id)?;
            self.remove_member(member_id, work);
        }
        Ok(LeaverKind::Member)
    }
}
