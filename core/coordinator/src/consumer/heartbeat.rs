//! `ConsumerGroupHeartbeat`: a member joins, reports its subscription and its partitions, or leaves.
//!
//! Until the cluster's upgrade is finalized, ConsumerGroupHeartbeat gets UNSUPPORTED_VERSION, because an older broker
//! would skip the records of these groups in `__consumer_offsets`.
//!
//! A heartbeat lists the partitions that its member owns, but has no sequence number. So the coordinator cannot
//! recognize a delayed heartbeat if it has the current epoch, or the epoch 0 of a join. Its outdated list can then
//! release a partition that the member still reads. The coordinator refuses that member's further commits for the
//! partition (A5).
//!
//! A group can override settings such as its session timeout. `group.consumer.min.*` and `group.consumer.max.*` bound
//! these overrides, but not the broker's own defaults.

use std::sync::Arc;
use std::time::Duration;

use millrace_mutation::mutation;
use millrace_types::ErrorCode;

use super::{Change, ConsumerGroup};
use crate::config::ConsumerConfig;
use crate::current::{Progress, STATIC_LEAVE_EPOCH};
use crate::incremental::millis;
use crate::pattern::Pattern;
use crate::record::{ConsumerMember, CurrentValue, MAX_STRING_BYTES, by_topic};
use crate::request::ConsumerHeartbeat;
use crate::response::{ConsumerHeartbeatResult, Refusal};
use crate::work::GroupContext;

/// Checks the parts of a request that do not depend on the members of the group.
pub(crate) fn check_heartbeat(request: &ConsumerHeartbeat, config: &ConsumerConfig) -> Result<(), Refusal> {
    let is_empty = |text: &Option<Arc<str>>| text.as_deref() == Some("");
    let is_joining = request.epoch == 0;
    let required = [&request.group, &request.member_id, &request.client_id, &request.client_host];
    let optional = [&request.instance_id, &request.rack, &request.pattern].into_iter().flatten();
    let mut texts = required.into_iter().chain(optional).chain(request.topics.iter().flatten());
    let faults = [
        (request.group.is_empty(), "The group id is empty."),
        (request.member_id.is_empty() && (request.names_itself || !is_joining), "The member id is empty."),
        (is_empty(&request.instance_id), "The instance id is empty."),
        (is_empty(&request.rack), "The rack id is empty."),
        (texts.any(|text| text.len() > MAX_STRING_BYTES), "A string is longer than 32767 bytes."),
        (request.epoch < STATIC_LEAVE_EPOCH, "The member epoch is below -2."),
        (
            request.epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "Only a static member can leave with epoch -2.",
        ),
        (is_joining && request.rebalance_timeout.is_none(), "A joining member must send its rebalance timeout."),
        (is_joining && request.topics.is_none() && request.pattern.is_none(), "A joining member must subscribe."),
        (
            is_joining && request.owned.as_ref().is_none_or(|owned| !owned.is_empty()),
            "A joining member must send an empty list of partitions.",
        ),
    ];
    if let Some((_, text)) = faults.into_iter().find(|(is_faulty, _)| *is_faulty) {
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    let offered = || config.assignors.iter().map(|assignor| assignor.name());
    if request.assignor.as_deref().is_some_and(|asked| !offered().any(|name| name == asked)) {
        let text = format!("The assignor is not one of: {}.", offered().collect::<Vec<_>>().join(", "));
        return Err(Refusal::new(ErrorCode::UnsupportedAssignor, &text));
    }
    Ok(())
}

/// Returns `member` with the changes of `request`. A field that the request leaves out is unchanged (groups A4).
pub(crate) fn member_of(request: &ConsumerHeartbeat, mut member: ConsumerMember) -> ConsumerMember {
    member.instance_id = request.instance_id.clone().or(member.instance_id);
    member.rack = request.rack.clone().or(member.rack);
    member.assignor = request.assignor.clone().or(member.assignor);
    member.rebalance_timeout_ms = request.rebalance_timeout.map_or(member.rebalance_timeout_ms, millis);
    member.client_id = request.client_id.clone();
    member.client_host = request.client_host.clone();
    member.classic = None;
    if let Some(topics) = &request.topics {
        member.subscription.names = Arc::new(topics.iter().cloned().collect());
    }
    if let Some(pattern) = &request.pattern {
        member.subscription.pattern = Some(pattern.clone()).filter(|pattern| !pattern.is_empty());
    }
    member
}

impl ConsumerGroup {
    /// Answers a request that has passed [`check_heartbeat`] and has a member id. A refused request changes nothing.
    pub(crate) fn heartbeat(
        &mut self,
        request: &ConsumerHeartbeat,
        work: &mut GroupContext<'_>,
    ) -> Result<ConsumerHeartbeatResult, Refusal> {
        let id = &request.member_id;
        if request.epoch < 0 {
            self.leave(request, work)?;
            let interval = Duration::ZERO;
            return Ok(ConsumerHeartbeatResult {
                member_id: id.clone(),
                epoch: request.epoch,
                interval,
                assignment: None,
            });
        }
        let predecessor = if request.epoch == 0 { self.predecessor(request)? } else { Some(self.sender(request)?) };
        let old = predecessor.as_ref().and_then(|id| self.members.get(id));
        // A joining member sends all its settings. Those that it leaves out must not survive from an earlier process.
        let kept = if request.epoch > 0 { old.cloned() } else { None };
        let member = member_of(request, kept.unwrap_or_default());
        let has_changed = old != Some(&member);
        if has_changed {
            self.check_pattern(request)?;
            self.check_capacity(id, &member, predecessor.as_ref(), work)?;
        }
        if let Some(old_id) = predecessor.filter(|old_id| old_id != id) {
            self.replace_static(&old_id, id, work);
        }
        self.heard.insert(id.clone(), request.epoch);
        self.note_viewer(request, &member.subscription);
        if has_changed {
            self.put_member(id, member, work);
        }
        self.follow_topics(work);
        self.follow_permissions(id, work);
        self.assign_if_due(work);
        self.withhold_hidden(request, work);
        let has_new_partitions = self.reconcile(id, request.epoch, request.owned.as_ref(), work);
        self.restart_session(id, work);
        let current = self.current.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        // Clients send all fields after an error or a timeout, when they may have missed an assignment.
        let is_full = request.rebalance_timeout.is_some() && request.owned.is_some();
        let tells = is_full || has_new_partitions || request.epoch != current.epoch;
        let mut assignment = tells.then(|| by_topic(current.assigned.keys()));
        // After a permission is revoked, the member keeps the topic's partitions until the assignor runs again.
        assignment.iter_mut().for_each(|all| all.retain(|(topic, _)| self.may_receive(request, work.catalog, *topic)));
        Ok(ConsumerHeartbeatResult {
            member_id: id.clone(),
            epoch: current.epoch,
            interval: self.interval(current, work),
            assignment,
        })
    }

    /// Checks the request's pattern, unless the group has resolved it before. A removed or fenced member must learn of
    /// its removal first, as in Kafka, so this is no part of [`check_heartbeat`].
    pub(crate) fn check_pattern(&self, request: &ConsumerHeartbeat) -> Result<(), Refusal> {
        match request.pattern.as_deref() {
            Some(pattern) if !pattern.is_empty() && !self.patterns.contains_key(pattern) => {
                Pattern::of_topics(pattern).map(drop).map_err(|reason| {
                    let text = format!("The regular expression is not valid: {reason}.");
                    Refusal::new(ErrorCode::InvalidRegularExpression, &text)
                })
            }
            _ => Ok(()),
        }
    }

    /// Returns the member whose place a joining member takes: itself, or the previous process of a static member.
    fn predecessor(&self, request: &ConsumerHeartbeat) -> Result<Option<Arc<str>>, Refusal> {
        match request.instance_id.as_ref().and_then(|instance_id| self.statics.get(instance_id)) {
            Some(holder) if *holder != request.member_id && !self.has_released_instance(holder) => Err(Refusal::new(
                ErrorCode::UnreleasedInstanceId,
                &format!("The member {holder} has the same instance id, and has not left the group."),
            )),
            Some(holder) => Ok(Some(holder.clone())),
            None => Ok(self.members.contains_key(&request.member_id).then(|| request.member_id.clone())),
        }
    }

    /// Whether another process may take over the instance id of the member `id` (groups A7). A static member of the
    /// classic protocol never announces that it leaves, so it can always be replaced.
    #[mutation(ReplaceLiveStaticMember => true)]
    fn has_released_instance(&self, id: &str) -> bool {
        self.find(id, None)
            .is_ok_and(|(member, current)| current.epoch == STATIC_LEAVE_EPOCH || member.classic.is_some())
    }

    /// Checks the member id and the epoch of a member that has already joined, and returns the id.
    fn sender(&self, request: &ConsumerHeartbeat) -> Result<Arc<str>, Refusal> {
        let (_, current) = self.find(&request.member_id, request.instance_id.as_ref())?;
        if current.accepts(request.epoch, request.owned.as_ref(), self.heard.get(&request.member_id)) {
            return Ok(request.member_id.clone());
        }
        let text = format!("The member epoch is {}, not {}. The member must join again.", current.epoch, request.epoch);
        Err(Refusal::new(ErrorCode::FencedMemberEpoch, &text))
    }

    fn leave(&mut self, request: &ConsumerHeartbeat, work: &mut GroupContext<'_>) -> Result<(), ErrorCode> {
        let id = &request.member_id;
        let (_, current) = self.find(id, request.instance_id.as_ref())?;
        if request.epoch == STATIC_LEAVE_EPOCH {
            // The member keeps its assigned partitions until its session ends, in case its next process comes in time.
            let away = current.away();
            self.write(Change::Current(id.clone(), Some(away)), work);
            self.deadlines.rebalances.cancel(id);
        } else {
            self.remove_members(std::slice::from_ref(id), work);
        }
        Ok(())
    }

    /// When the member should send its next heartbeat.
    fn interval(&self, current: &CurrentValue, work: &GroupContext<'_>) -> Duration {
        let usual = self.timing(work).heartbeat_interval;
        if !work.config.consumer.shortens_heartbeats {
            return usual;
        }
        let is_waiting = current.progress == Progress::Waiting
            || (self.epoch.epoch > self.target_epoch.epoch && self.refused_epoch != Some(self.epoch.epoch))
            || self.searches.is_running();
        self.deadlines.interval(is_waiting, usual, work.now.instant)
    }
}
