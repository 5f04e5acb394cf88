//! Leaves the group, if there is one, and gives up all partitions.
//!
//! The consumer finishes its pending commits before it leaves. Afterwards the coordinator would refuse the commits, and
//! the connections might already be closed.
//!
//! If a consumer closes while its JoinGroup waits at the coordinator, it first closes that connection. It sends
//! LeaveGroup on a new one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{Instant, Now};

use super::group::Phase;
use super::{ConsumerCore, ConsumerEvent, Rebalance, Selection};
use crate::core::call::CallId;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::wire::text;

impl ConsumerCore {
    /// Stops returning records and taking part in rebalances. The consumer keeps its partitions until it leaves, so
    /// that it can commit their offsets.
    pub(crate) fn stop_reading(&mut self, is_dropped: bool) {
        self.is_stopping = true;
        self.is_dropped = is_dropped;
        self.changed = true;
        self.readers.close_all();
    }

    pub(super) const fn is_leaving(&self) -> bool {
        self.is_stopping || self.leaving.is_some()
    }

    /// Whether a partition that is being given up has unfinished records.
    pub(crate) fn is_draining(&mut self) -> bool {
        self.readers.is_draining() && !self.is_losing()
    }

    /// The change by which a member gives up all partitions of which the application knows.
    pub(crate) fn last_rebalance(&mut self) -> Option<Rebalance> {
        if let Some(lost) = self.take_lost() {
            return Some(lost);
        }
        if !matches!(self.selection, Selection::Topics(_)) {
            return None;
        }
        let group = self.group.as_ref()?;
        let mut partitions = self.assignment();
        if let Phase::Assigning(added) = &group.phase {
            let added: BTreeSet<_> = added.iter().collect();
            partitions.retain(|partition| !added.contains(partition));
        }
        let change = if self.is_losing() { Rebalance::Lost } else { Rebalance::Revoked };
        (!partitions.is_empty()).then(|| change(partitions))
    }

    /// Returns the loss of partitions by an error that has ended the membership, once.
    pub(crate) fn take_lost(&mut self) -> Option<Rebalance> {
        (!self.lost.is_empty()).then(|| Rebalance::Lost(std::mem::take(&mut self.lost)))
    }

    /// Starts to leave the group and give up all partitions. First waits up to `api_timeout` for pending commits; polls
    /// return nothing meanwhile. [`ConsumerEvent::Left`] reports completion.
    pub fn leave(&mut self, now: Now) {
        let latest = now.instant.after(self.config.client.api_timeout);
        self.leaving.get_or_insert(latest);
        self.leave_when_committed(now.instant);
    }

    /// Leaves without a further wait for commits. Returns whether any was pending.
    pub(crate) fn abandon_commits(&mut self, now: Now) -> bool {
        let is_waiting = self.leaving.is_some();
        if is_waiting {
            self.end_commits(&ClientError::timeout("OffsetCommit", self.cluster.problem()));
            self.leave_at_once(now.instant);
        }
        is_waiting
    }

    pub(super) fn leave_when_committed(&mut self, now: Instant) {
        if self.leaving.is_some_and(|latest| latest <= now || self.commits.is_empty()) {
            self.leave_at_once(now);
        }
    }

    /// Cancels a pending leave because the application has subscribed again. Still emits [`ConsumerEvent::Left`], to
    /// wake the callers that were waiting for the leave.
    pub(super) fn cancel_leaving(&mut self) {
        let left = self.group.as_ref().is_some_and(|group| matches!(group.phase, Phase::Leaving(_)));
        if self.leaving.take().is_some() || left {
            self.events.push_back(ConsumerEvent::Left);
        }
    }

    pub(super) fn leave_at_once(&mut self, now: Instant) {
        self.leaving = None;
        self.is_stopping = false;
        self.changed = true;
        self.readers.clear();
        self.selection = Selection::Nothing;
        let is_silent = !self.announces_leaving();
        let Some(group) = &mut self.group else {
            self.events.push_back(ConsumerEvent::Left);
            return;
        };
        // A LeaveGroup request is already in flight. Its response emits `Left`, which also completes this call.
        if matches!(group.phase, Phase::Leaving(_)) {
            return;
        }
        group.rejoin = None;
        group.heartbeat = None;
        if group.incremental.is_none() && matches!(group.phase, Phase::Joining(_) | Phase::Syncing(_)) && !is_silent {
            // The coordinator would read LeaveGroup only after the rebalance, and meanwhile give this member partitions.
            self.cluster.hang_up_on_coordinator(now, &group.id);
        }
        let call = if group.member_id.is_empty() || is_silent { None } else { self.send_leave(now) };
        let Some(group) = &mut self.group else { return };
        group.generation = -1;
        group.member_id.clear();
        group.phase = call.map_or(Phase::Out, Phase::Leaving);
        if call.is_none() {
            self.events.push_back(ConsumerEvent::Left);
        }
    }

    /// Whether the member tells the coordinator that it leaves. A static member of the classic protocol must not,
    /// because its partitions would then go to other members.
    pub(super) fn announces_leaving(&self) -> bool {
        self.config.group_instance_id.is_none() || self.group.as_ref().is_some_and(|group| group.incremental.is_some())
    }

    pub(super) fn send_leave(&mut self, now: Instant) -> Option<CallId> {
        let group = self.group.as_ref()?;
        tracing::info!(group = %group.id, member = %group.member_id, "leaving the group");
        let member = m::leave_group_request::MemberIdentity::default().with_member_id(text(&group.member_id));
        let request = m::LeaveGroupRequest::default().with_group_id(text(&group.id).into()).with_members(vec![member]);
        let target = Target::Coordinator(Arc::clone(&group.id));
        // Use a short timeout: even without LeaveGroup, the coordinator removes the member after the session timeout.
        let deadline = now.after(Duration::from_secs(3).min(self.config.client.api_timeout));
        let request = self.last_heartbeat().unwrap_or(RequestKind::LeaveGroup(request));
        Some(self.calls.begin(&self.cluster, target, request, deadline, None))
    }

    /// If `id` is the pending LeaveGroup call, completes the leave and returns `None`. Otherwise returns `result` for
    /// the caller to handle.
    pub(super) fn group_call(&mut self, id: CallId, result: Result<ResponseKind>) -> Option<Result<ResponseKind>> {
        let Some(group) = &mut self.group else { return Some(result) };
        if !matches!(group.phase, Phase::Leaving(call) if call == id) {
            return Some(result);
        }
        group.phase = Phase::Out;
        self.events.push_back(ConsumerEvent::Left);
        None
    }
}
