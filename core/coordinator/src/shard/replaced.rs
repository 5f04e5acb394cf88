//! Fences the members that may have positions in a topic that an undo has replaced (rule B26).
//!
//! Clients keep positions by the topic's name, and drop them only when they lose the partitions. So such a *stale*
//! member is removed by its next heartbeat, whose answer tells it so. The members that remain are those that the undo
//! must still wait for, and a new coordinator needs no further state to go on.
//!
//! An *undo* restores one topic while the cluster runs. Consumers must wait until the undo has restored the offsets of
//! all groups:
//!
//! - An OffsetFetch that names the topic gets UNSTABLE_OFFSET_COMMIT if it requires stable offsets, else
//!   COORDINATOR_LOAD_IN_PROGRESS. This applies from the moment at which the undo begins to copy the topic, since the
//!   consumer's metadata may be ahead of the coordinator's.
//! - A commit that names the topic gets COORDINATOR_LOAD_IN_PROGRESS.
//! - A share group does not apply `share.auto.offset.reset` to the topic.
//!
//! An undo that replaces a topic fences its consumers even in groups that the restore point lacks. Share groups need no
//! fence, since their state has the topic's id. From the replacement until the undo ends:
//!
//! - A Fetch of the topic waits, and gets OFFSET_NOT_AVAILABLE.
//! - At its next heartbeat, a classic member that subscribes to the topic is removed from its group. So is a KIP-848
//!   member that owns a partition of a deleted topic id. The member gets UNKNOWN_MEMBER_ID, drops its positions, and
//!   joins again.
//! - A classic member that joins with a subscription to the topic gets COORDINATOR_LOAD_IN_PROGRESS. The coordinator
//!   could not tell it from a member with old positions. This way, every subscriber that is still in the group has yet
//!   to be fenced.
//! - A KIP-848 member's commit for the topic gets UNKNOWN_MEMBER_ID. A fenced member keeps its id when it joins again.
//!   After a retriable error it would repeat the commit in its new epoch, with an offset of the replaced topic.
//! - The members of a streams group are fenced and kept out like classic members, if the topology reads the topic.
//!   Their commits are refused like those of KIP-848.
//!
//! The broker that runs the undo polls each coordinator until no member remains to be fenced. After 20 s it tells the
//! coordinators to remove the members that have stayed silent.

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
            GroupRequest::StreamsHeartbeat(request) if request.epoch >= 0 => (&request.group, &request.member_id),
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
