//! `StreamsGroupHeartbeat`: a member joins with its topology, reports its tasks, or leaves.
//!
//! Applications and tests compare the details of the statuses, so these have Kafka's wording and order.

use std::sync::Arc;

use millrace_types::ErrorCode;

use super::membership::Admission;
use super::{Change, StreamsGroup};
use crate::current::{Current, Progress, STATIC_LEAVE_EPOCH};
use crate::record::MAX_STRING_BYTES;
use crate::response::Refusal;
use crate::streams::{Status, StatusCode, StreamsHeartbeat, StreamsHeartbeatResult, Task, Topology};
use crate::work::GroupContext;

/// The most tags of a member. A tag needs far more memory than the few bytes of its record.
const MAX_TAGS: usize = 32;

/// Checks the parts of a request that depend neither on the group nor on the cluster's topics.
pub(crate) fn check_heartbeat(request: &StreamsHeartbeat) -> Result<(), Refusal> {
    let is_empty = |text: &Option<Arc<str>>| text.as_deref().is_some_and(|text| text.trim().is_empty());
    let is_joining = request.epoch == 0;
    let required = [&request.group, &request.member_id, &request.client_id, &request.client_host];
    let optional = [&request.instance_id, &request.rack, &request.process_id].into_iter().flatten();
    let host = request.endpoint.iter().map(|endpoint| &endpoint.host);
    let tags = request.tags.iter().flat_map(|tags| tags.keys().chain(tags.values()));
    let mut texts = required.into_iter().chain(optional).chain(host).chain(tags);
    let faults = [
        (request.group.trim().is_empty(), "The group id is empty."),
        (request.member_id.trim().is_empty(), "The member id is empty."),
        (is_empty(&request.instance_id), "The instance id is empty."),
        (is_empty(&request.rack), "The rack id is empty."),
        (texts.any(|text| text.len() > MAX_STRING_BYTES), "A string is longer than 32767 bytes."),
        (request.tags.as_ref().is_some_and(|tags| tags.len() > MAX_TAGS), "The member has more than 32 client tags."),
        (request.epoch < STATIC_LEAVE_EPOCH, "The member epoch is below -2."),
        (
            request.epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "Only a static member can leave with epoch -2.",
        ),
        (is_joining && request.rebalance_timeout.is_none(), "A joining member must send its rebalance timeout."),
        (
            is_joining && request.owned.as_ref().is_none_or(|owned| !owned.is_empty()),
            "A joining member must send empty lists of tasks.",
        ),
        (is_joining && request.topology.is_none(), "A joining member must send its topology."),
        (!is_joining && request.topology.is_some(), "Only a joining member may send a topology."),
        (request.topology.as_ref().is_some_and(|topology| topology.epoch < 0), "The topology epoch is negative."),
    ];
    if let Some((_, text)) = faults.into_iter().find(|(is_faulty, _)| *is_faulty) {
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    request.topology.as_ref().map_or(Ok(()), Topology::check)
}

impl StreamsGroup {
    /// Answers a request that has passed [`check_heartbeat`]. A refused request changes nothing.
    pub(crate) fn heartbeat(
        &mut self,
        request: &StreamsHeartbeat,
        work: &mut GroupContext<'_>,
    ) -> Result<StreamsHeartbeatResult, Refusal> {
        if request.epoch >= 0 {
            let admission = self.admit(request, work)?;
            return Ok(self.accept(request, admission, work));
        }
        self.leave(request, work)?;
        let member_id = request.member_id.clone();
        Ok(StreamsHeartbeatResult { member_id, epoch: request.epoch, ..StreamsHeartbeatResult::default() })
    }

    fn accept(
        &mut self,
        request: &StreamsHeartbeat,
        admission: Admission,
        work: &mut GroupContext<'_>,
    ) -> StreamsHeartbeatResult {
        let id = &request.member_id;
        let settings = self.settings(work);
        if !self.has_members() {
            self.delayed_until = Some(work.now.instant.after(settings.initial_delay));
        }
        if !self.has_topology() {
            self.write(Change::Topology(request.topology.clone()), work);
        }
        let has_changed = self.seat(id, admission, work);
        let is_first = self.heard.insert(id.clone(), request.epoch).is_none();
        self.note_shutdown(request);
        self.update_epoch(has_changed, settings.standbys, work);
        let delay = self.assign_if_due(settings.timing.assignment_interval, work);
        let has_new_tasks = self.reconcile(id, request.epoch, request.owned.as_ref(), work);
        self.restart_session(id, work);

        let Some(current) = self.current.get(id) else { unreachable!("an admitted member has an assignment") };
        // Clients send their tasks again after an error or a timeout, when they may have missed a response.
        let may_have_missed = request.owned.is_some();
        let tells_tasks = may_have_missed || has_new_tasks || request.epoch != current.epoch;
        // The endpoint epoch is not stored, so that of a previous coordinator can be equal by chance.
        let tells_endpoints = may_have_missed || is_first || request.endpoint_epoch != self.endpoint_epoch;
        let layout = self.layout.as_ref().zip(self.topology.as_ref());
        let missing_topics = layout.map(|(layout, topology)| layout.missing_topics(topology, work.catalog));
        let normal = settings.timing.heartbeat_interval;
        // Kafka Streams gives up on a missing source topic after two intervals, so that wait must not be shortened.
        let interval = if settings.shortens_heartbeats && self.epoch.validated.is_some() {
            self.deadlines.interval(self.is_waiting(current), normal, work.now.instant)
        } else {
            normal
        };
        StreamsHeartbeatResult {
            member_id: id.clone(),
            epoch: current.epoch,
            interval,
            statuses: self.statuses(id, delay),
            tasks: tells_tasks.then(|| current.assigned.keys().cloned().collect()),
            endpoint_epoch: self.endpoint_epoch,
            endpoints: tells_endpoints.then(|| self.endpoints(work.catalog)),
            missing_topics: missing_topics.unwrap_or_default(),
        }
    }

    /// Whether the member waits for an assignment, or for tasks of other members.
    fn is_waiting(&self, current: &Current<Task>) -> bool {
        current.progress == Progress::Waiting
            || (self.epoch.epoch > self.target_epoch.epoch && self.refused_epoch != Some(self.epoch.epoch))
    }

    fn statuses(&self, id: &str, delay: Option<&str>) -> Vec<Status> {
        let mut statuses = Vec::new();
        if let Some((member, topology)) = self.members.get(id).zip(self.topology.as_ref())
            && member.topology_epoch < topology.epoch
        {
            let detail = format!(
                "The member's topology epoch {} is behind the group's topology epoch {}.",
                member.topology_epoch, topology.epoch
            );
            statuses.push(Status { code: StatusCode::StaleTopology, detail });
        }
        statuses.extend(delay.map(|detail| Status { code: StatusCode::AssignmentDelayed, detail: detail.to_owned() }));
        statuses.extend(self.layout.as_ref().and_then(|layout| layout.problem.clone()));
        if let Some(member) = &self.shutdown_by {
            let detail = format!(
                "Streams group member {member} encountered a fatal error and requested a shutdown for the entire \
                 application."
            );
            statuses.push(Status { code: StatusCode::ShutdownApplication, detail });
        }
        statuses
    }
}
