//! Fences the members that may have positions in a topic that an undo has replaced (rule B26).
//!
//! Clients keep positions by the topic's name, and drop them only when they lose the partitions. So such a *stale*
//! member is removed by its next heartbeat, whose answer tells it so. The members that remain are those that the undo
//! must still wait for, and a new coordinator needs no further state to go on.

use millrace_types::{ErrorCode, Now};

use super::GroupShard;
use crate::outcome::Outcome;
use crate::request::GroupRequest;
use crate::response::GroupResponse;

impl GroupShard {
    /// Removes the sender of a heartbeat if it is stale, so that the request finds no member.
    pub(super) fn fence_sender(&mut self, now: Now, request: &GroupRequest, out: &mut Outcome) {
        if self.catalog.replaced_topics().is_empty() {
            return;
        }
        let (id, member) = match request {
            GroupRequest::Heartbeat(request) => (&request.group, &request.member_id),
            GroupRequest::ConsumerHeartbeat(request) if request.epoch >= 0 => (&request.group, &request.member_id),
            _ => return,
        };
        if self.groups.get(id).is_some_and(|group| group.is_stale(member, &*self.catalog)) {
            self.with_group(now, id, out, |group, work| group.fence(std::slice::from_ref(member), work));
        }
    }

    /// Succeeds once no group has a stale member.
    pub(super) fn fence(&mut self, now: Now, epoch: u64, is_forced: bool, out: &mut Outcome) -> GroupResponse {
        if self.catalog.version() < epoch.cast_signed() {
            return GroupResponse::Failed(ErrorCode::CoordinatorNotAvailable);
        }
        let all = self.groups.iter().map(|(id, group)| (id.clone(), group.stale_members(&*self.catalog)));
        let stale: Vec<_> = all.filter(|(_, members)| !members.is_empty()).collect();
        if !is_forced && !stale.is_empty() {
            return GroupResponse::Failed(ErrorCode::RebalanceInProgress);
        }
        for (id, members) in stale {
            self.with_group(now, &id, out, |group, work| group.fence(&members, work));
        }
        GroupResponse::Fenced
    }
}
