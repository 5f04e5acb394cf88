//! Admits, replaces and removes members, and runs their timeouts.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_types::ErrorCode;

use super::record::GroupEpoch;
use super::{Change, StreamsGroup, StreamsKey};
use crate::current::{Current, STATIC_LEAVE_EPOCH};
use crate::incremental::{duration, millis};
use crate::memory::{COPIES, next_member_memory};
use crate::record::RecordKey;
use crate::response::Refusal;
use crate::streams::{StreamsHeartbeat, StreamsMember, Task};
use crate::work::GroupContext;

/// The changes of a heartbeat that has passed all checks.
#[derive(Debug)]
pub(crate) struct Admission {
    /// The member whose place the sender takes: itself, or the previous process of a static member.
    predecessor: Option<Arc<str>>,
    member: StreamsMember,
}

impl StreamsGroup {
    /// Checks a heartbeat that does not leave. All refusals happen here, so a refused request changes nothing.
    pub(crate) fn admit(&self, request: &StreamsHeartbeat, work: &GroupContext<'_>) -> Result<Admission, Refusal> {
        let predecessor = if request.epoch == 0 { self.predecessor(request)? } else { Some(self.sender(request)?) };
        self.check_topology(request, work)?;
        let old = predecessor.as_ref().and_then(|id| self.members.get(id));
        // A joining member sends all its settings. Those that it leaves out must not survive from an earlier process.
        let kept = if request.epoch > 0 { old.cloned() } else { None };
        let member = member_of(request, kept.unwrap_or_default());
        if old != Some(&member) {
            self.check_capacity(&request.member_id, &member, predecessor.as_ref(), work)?;
        }
        Ok(Admission { predecessor, member })
    }

    fn predecessor(&self, request: &StreamsHeartbeat) -> Result<Option<Arc<str>>, Refusal> {
        let has_left = |id: &str| self.current.get(id).is_some_and(|current| current.epoch == STATIC_LEAVE_EPOCH);
        match request.instance_id.as_ref().and_then(|instance_id| self.statics.get(instance_id)) {
            Some(holder) if *holder != request.member_id && !has_left(holder) => Err(Refusal::new(
                ErrorCode::UnreleasedInstanceId,
                &format!("The member {holder} has the same instance id, and has not left the group."),
            )),
            Some(holder) => Ok(Some(holder.clone())),
            None => Ok(self.members.contains_key(&request.member_id).then(|| request.member_id.clone())),
        }
    }

    /// Checks the member id and the epoch of a member that has already joined, and returns the id.
    fn sender(&self, request: &StreamsHeartbeat) -> Result<Arc<str>, Refusal> {
        let id = &request.member_id;
        let current = self.find(id, request.instance_id.as_ref()).map_err(|error| match error {
            ErrorCode::UnknownMemberId => {
                Refusal::new(error, &format!("Member {id} is not a member of group {}.", request.group))
            }
            _ => error.into(),
        })?;
        let owned = request.owned.as_ref().map(|owned| current.with_missed_promotions(owned, &BTreeSet::new()));
        if current.accepts(request.epoch, owned.as_ref(), self.heard.get(id)) {
            return Ok(id.clone());
        }
        let text = format!("The member epoch is {}, not {}. The member must join again.", current.epoch, request.epoch);
        Err(Refusal::new(ErrorCode::FencedMemberEpoch, &text))
    }

    /// Checks the topology of a joining member (streams A10). A member with an older one may join, and is told so.
    fn check_topology(&self, request: &StreamsHeartbeat, work: &GroupContext<'_>) -> Result<(), Refusal> {
        let Some(sent) = &request.topology else { return Ok(()) };
        match &self.topology {
            Some(own) if sent.epoch >= own.epoch && sent != own => Err(Refusal::new(
                ErrorCode::InvalidRequest,
                "Topology updates are not supported yet. Delete the group, or use another application.id.",
            )),
            None if StreamsKey::Topology.encoded_len(&self.id) + sent.encode().len() > work.config.max_record_bytes => {
                let text = "The topology exceeds max.message.bytes of __consumer_offsets.";
                Err(Refusal::new(ErrorCode::StreamsInvalidTopology, text))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the group and its owner have room for `member`, which takes the place of `replaced`.
    fn check_capacity(
        &self,
        id: &Arc<str>,
        member: &StreamsMember,
        replaced: Option<&Arc<str>>,
        work: &GroupContext<'_>,
    ) -> Result<(), Refusal> {
        let full = |text: &str| Err(Refusal::new(ErrorCode::GroupMaxSizeReached, text));
        let max = work.config.streams.max_size;
        if replaced.is_none() && self.members.len() >= max {
            return full(&format!("The group has reached group.streams.max.size, which is {max} members."));
        }
        let bytes = StreamsKey::Member(id.clone()).encoded_len(&self.id) + member.encode().len();
        if bytes > work.config.max_record_bytes {
            return full("The member's settings exceed max.message.bytes of __consumer_offsets.");
        }
        let freed = replaced.map_or(0, |id| self.records.stored_bytes(&StreamsKey::Member(id.clone())));
        let place = if replaced.is_none() { next_member_memory(self.members.len()) } else { 0 };
        Ok(work.check_room(place + COPIES * bytes.saturating_sub(freed))?)
    }

    /// Stores the member `id`, and returns whether the change needs a new assignment.
    pub(super) fn seat(&mut self, id: &Arc<str>, admission: Admission, work: &mut GroupContext<'_>) -> bool {
        let Admission { predecessor, member } = admission;
        let old = predecessor.as_ref().and_then(|id| self.members.get(id));
        let is_relevant =
            old.is_none_or(|old| old.process_id != member.process_id || old.topology_epoch != member.topology_epoch);
        match predecessor {
            None => self.write(Change::Current(id.clone(), Some(Current::default())), work),
            Some(old_id) if old_id != *id => self.replace_static(&old_id, id, work),
            Some(_) => {}
        }
        if self.members.get(id) != Some(&member) {
            self.write(Change::Member(id.clone(), Some(member)), work);
        }
        is_relevant
    }

    /// Gives the tasks of the static member `old` to its next process, `new` (groups A7).
    fn replace_static(&mut self, old: &Arc<str>, new: &Arc<str>, work: &mut GroupContext<'_>) {
        if self.members.contains_key(new) {
            self.remove_members(std::slice::from_ref(new), work);
        }
        let target = self.targets.get(old).cloned();
        let current = self.current.get(old).map(Current::inherited).unwrap_or_default();
        self.erase(old, work);
        self.write(Change::Target(new.clone(), target), work);
        self.write(Change::Current(new.clone(), Some(current)), work);
    }

    pub(super) fn leave(&mut self, request: &StreamsHeartbeat, work: &mut GroupContext<'_>) -> Result<(), ErrorCode> {
        let id = &request.member_id;
        let away = self.find(id, request.instance_id.as_ref())?.away();
        self.note_shutdown(request);
        if request.epoch == STATIC_LEAVE_EPOCH {
            // The member keeps its assigned tasks until its session ends, in case its next process comes in time.
            self.write(Change::Current(id.clone(), Some(away)), work);
            self.deadlines.rebalances.cancel(id);
        } else {
            self.remove_members(std::slice::from_ref(id), work);
        }
        Ok(())
    }

    /// Remembers the first member that asks all members to shut down (streams A15).
    pub(super) fn note_shutdown(&mut self, request: &StreamsHeartbeat) {
        if request.shuts_down && self.shutdown_by.is_none() {
            tracing::info!(group = &*self.id, member = &*request.member_id, "a member shuts its application down");
            self.shutdown_by = Some(request.member_id.clone());
        }
    }

    /// Removes members, which frees their tasks, and raises the group epoch once.
    pub(crate) fn remove_members(&mut self, ids: &[Arc<str>], work: &mut GroupContext<'_>) {
        for id in ids {
            self.erase(id, work);
        }
        let raised = GroupEpoch { epoch: self.epoch.epoch.saturating_add(1), ..self.epoch };
        self.write(Change::Epoch(Some(raised)), work);
        if !self.has_members() {
            self.shutdown_by = None;
            // No heartbeat will come to compute the assignment of an empty group (groups A2).
            self.finish_assignment(work);
        }
    }

    fn erase(&mut self, id: &Arc<str>, work: &mut GroupContext<'_>) {
        self.write(Change::Current(id.clone(), None), work);
        self.write(Change::Target(id.clone(), None), work);
        self.write(Change::Member(id.clone(), None), work);
        self.heard.remove(id);
        self.deadlines.cancel(id);
    }

    /// Checks that `id` is a member and, if `instance_id` is given, the current process of that static member.
    pub(super) fn find(&self, id: &str, instance_id: Option<&Arc<str>>) -> Result<&Current<Task>, ErrorCode> {
        match instance_id.map(|instance_id| self.statics.get(instance_id)) {
            Some(None) => Err(ErrorCode::UnknownMemberId),
            Some(Some(holder)) if **holder != *id => Err(ErrorCode::FencedInstanceId),
            _ => self.current.get(id).ok_or(ErrorCode::UnknownMemberId),
        }
    }

    pub(super) fn restart_session(&mut self, id: &Arc<str>, work: &GroupContext<'_>) {
        let timeout = self.settings(work).timing.session_timeout;
        self.deadlines.sessions.set(id.clone(), work.now.instant.after(timeout));
    }

    /// Gives a member its rebalance timeout to act. The member is removed unless the timeout is cancelled before.
    pub(super) fn start_rebalance_timeout(&mut self, id: &Arc<str>, work: &GroupContext<'_>) {
        if let Some(member) = self.members.get(id) {
            self.deadlines.rebalances.set(id.clone(), work.now.instant.after(duration(member.rebalance_timeout_ms)));
        }
    }

    /// Removes the members whose session or rebalance timeout has expired.
    pub(crate) fn expire_members(&mut self, work: &mut GroupContext<'_>) {
        let expired = self.deadlines.take_expired(&self.id, work.now.instant);
        if !expired.is_empty() {
            self.remove_members(&expired, work);
        }
    }

    /// Sets the shard's timer to this group's next deadline. Must be called after every change of the group.
    pub(crate) fn set_timer(&self, work: &mut GroupContext<'_>) {
        self.deadlines.set_timer(&self.id, work);
    }
}

/// Returns `member` with the changes of `request`. A field that the request leaves out is unchanged (groups A4).
fn member_of(request: &StreamsHeartbeat, member: StreamsMember) -> StreamsMember {
    StreamsMember {
        instance_id: request.instance_id.clone().or(member.instance_id),
        rack: request.rack.clone().or(member.rack),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        rebalance_timeout_ms: request.rebalance_timeout.map_or(member.rebalance_timeout_ms, millis),
        topology_epoch: request.topology.as_ref().map_or(member.topology_epoch, |topology| topology.epoch),
        process_id: request.process_id.clone().unwrap_or(member.process_id),
        endpoint: request.endpoint.clone().or(member.endpoint),
        tags: request.tags.clone().unwrap_or(member.tags),
    }
}
