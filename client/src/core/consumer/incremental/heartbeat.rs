//! Builds ConsumerGroupHeartbeat requests and handles their responses.
//!
//! Each heartbeat reports the partitions of the member's target assignment together with those that it owns. The
//! coordinator therefore never gives away a partition that the member is about to take.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use kafka_protocol::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use kafka_protocol::messages::{RequestKind, ResponseKind, TopicName};
use millrace_types::{ErrorCode, Instant};
use uuid::Uuid;

use super::Partitions;
use crate::core::call::coordinator_moved;
use crate::core::cluster::Target;
use crate::core::consumer::group::Phase;
use crate::core::consumer::{ConsumerCore, Selection};
use crate::error::{ClientError, Result};
use crate::wire::text;

const API: &str = "ConsumerGroupHeartbeat";

/// The member epoch of a heartbeat that joins the group.
const JOIN_EPOCH: i32 = 0;

/// The member epoch of a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;

/// The member epoch with which a static member leaves. Its partitions are kept for the next member of its instance id.
const STATIC_LEAVE_EPOCH: i32 = -2;

impl ConsumerCore {
    /// Sends the heartbeat that joins the group. The member owns no partitions at this point.
    pub(super) fn send_first_heartbeat(&mut self, now: Instant) {
        let Some(group) = &mut self.group else { return };
        let Some(member) = &mut group.incremental else { return };
        member.target.clear();
        member.owned.clear();
        member.applying = None;
        member.needs_full_heartbeat = true;
        group.rejoin = None;
        if group.member_id.is_empty() {
            // The member chooses its own id, so that a repeated join does not leave a second member behind (KIP-1082).
            let random = &mut self.cluster.random;
            group.member_id = Uuid::from_u64_pair(random.number(), random.number()).to_string();
        }
        let target = Target::Coordinator(Arc::clone(&group.id));
        let Some(request) = self.member_heartbeat(JOIN_EPOCH) else { return };
        let request = self.cluster.send(now, target, request, self.config.client.request_timeout);
        if let Some(group) = &mut self.group {
            group.phase = Phase::Joining(request);
        }
    }

    /// Builds a heartbeat with this member epoch. Returns `None` for a member of the classic protocol.
    pub(in crate::core::consumer) fn member_heartbeat(&mut self, epoch: i32) -> Option<RequestKind> {
        let mut request = self.bare_heartbeat(epoch)?;
        let member = self.group.as_mut()?.incremental.as_mut()?;
        request.topic_partitions = Some(by_topic(&member.claimed()));
        if std::mem::take(&mut member.needs_full_heartbeat)
            && let Selection::Topics(topics) = &self.selection
        {
            request.rack_id = self.config.client_rack.as_deref().map(text);
            request.rebalance_timeout_ms = i32::try_from(self.config.max_poll_interval.as_millis()).unwrap_or(i32::MAX);
            request.subscribed_topic_names = Some(topics.iter().map(|topic| TopicName(text(topic))).collect());
            request.subscribed_topic_regex = member.pattern.as_deref().map(text);
            request.server_assignor = member.assignor.as_deref().map(text);
        }
        Some(RequestKind::ConsumerGroupHeartbeat(request))
    }

    /// Builds the heartbeat that leaves the group. Returns `None` for a member of the classic protocol.
    pub(in crate::core::consumer) fn last_heartbeat(&self) -> Option<RequestKind> {
        let epoch = if self.config.group_instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        self.bare_heartbeat(epoch).map(RequestKind::ConsumerGroupHeartbeat)
    }

    fn bare_heartbeat(&self, epoch: i32) -> Option<ConsumerGroupHeartbeatRequest> {
        let group = self.group.as_ref().filter(|group| group.incremental.is_some())?;
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text(&group.id).into())
            .with_member_id(text(&group.member_id))
            .with_member_epoch(epoch)
            .with_instance_id(self.config.group_instance_id.as_deref().map(text));
        Some(request)
    }

    /// Handles the response to a heartbeat, including the one that joins the group.
    pub(in crate::core::consumer) fn member_heartbeat_answered(&mut self, now: Instant, result: Result<ResponseKind>) {
        let response = result.and_then(|response| {
            let ResponseKind::ConsumerGroupHeartbeat(response) = response else {
                return Err(ClientError::protocol(API, "a response to another request"));
            };
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::None if response.member_epoch > JOIN_EPOCH => Ok(response),
                ErrorCode::None => Err(ClientError::protocol(API, "no member epoch")),
                code => Err(ClientError::broker_with(API, code, response.error_message.as_deref())),
            }
        });
        match response {
            Ok(response) => self.heartbeat_accepted(now, response),
            Err(error) => self.heartbeat_failed(now, error),
        }
    }

    fn heartbeat_accepted(&mut self, now: Instant, response: ConsumerGroupHeartbeatResponse) {
        let Some(group) = &mut self.group else { return };
        let Some(member) = &mut group.incremental else { return };
        let interval = u64::try_from(response.heartbeat_interval_ms).ok().filter(|millis| *millis > 0);
        let next = now.after(interval.map_or(self.config.heartbeat_interval, Duration::from_millis));
        // Keep a heartbeat due that became necessary while this one was in flight, such as to report a revocation.
        let is_joining = matches!(group.phase, Phase::Joining(_));
        if is_joining || group.next_heartbeat > now {
            group.next_heartbeat = next;
        }
        if is_joining {
            tracing::info!(group = %group.id, member = %group.member_id, "joined the group");
            group.phase = Phase::Stable;
        }
        if let Some(id) = response.member_id.filter(|id| !id.is_empty()) {
            group.member_id = id.to_string();
        }
        group.generation = response.member_epoch;
        group.last_contact = now;
        group.failures = 0;
        member.awaits_epoch = false;
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let target: Partitions =
                topics.flat_map(|topic| topic.partitions.into_iter().map(move |at| (topic.topic_id, at))).collect();
            member.has_changes |= target != member.target;
            member.target = target;
        }
    }

    fn heartbeat_failed(&mut self, now: Instant, error: ClientError) {
        let Some(group) = &mut self.group else { return };
        if let Some(member) = &mut group.incremental {
            // The coordinator may have missed a new subscription, or the member may have missed a new assignment.
            member.needs_full_heartbeat = true;
        }
        let is_joining = matches!(group.phase, Phase::Joining(_));
        let is_removed = matches!(error.code(), Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId));
        let may_pass = matches!(error, ClientError::State { .. })
            || matches!(error.code(), Some(ErrorCode::UnknownServerError | ErrorCode::TopicAuthorizationFailed));
        // For a joining member, GROUP_ID_NOT_FOUND means a group of another type.
        if (is_removed || error.code() == Some(ErrorCode::GroupIdNotFound)) && !is_joining {
            return self.expelled(now, false);
        }
        if !is_removed && !may_pass && !error.is_retriable() {
            return self.end_membership(error);
        }
        self.cluster.note_retry(now, &error);
        group.next_heartbeat = now.after(self.config.client.retry_backoff);
        if coordinator_moved(&error) {
            self.cluster.forget_coordinator(&group.id);
        }
        if is_joining {
            self.unjoin_later(now);
        }
        if may_pass {
            self.report_error(error);
        }
    }
}

fn by_topic(partitions: &Partitions) -> Vec<TopicPartitions> {
    let mut topics: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
    for (topic, partition) in partitions {
        topics.entry(*topic).or_default().push(*partition);
    }
    let row = |(topic, partitions)| TopicPartitions::default().with_topic_id(topic).with_partitions(partitions);
    topics.into_iter().map(row).collect()
}
