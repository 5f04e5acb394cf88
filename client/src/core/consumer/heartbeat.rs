//! Sends heartbeats and handles their errors. Also leaves the group if the application stops polling.

use std::sync::Arc;

use kafka_protocol::messages as m;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant};

use super::group::Phase;
use super::{ConsumerCore, Selection};
use crate::core::call::coordinator_moved;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::wire::text;

impl ConsumerCore {
    /// Leaves the group if the application has not polled for too long, so that another member reads the partitions.
    pub(super) fn check_poll_interval(&mut self, now: Instant) {
        let Some(group) = &self.group else { return };
        let late = group.last_poll.is_some_and(|at| at.after(self.config.max_poll_interval) <= now);
        if !late || group.generation < 0 {
            return;
        }
        tracing::warn!(group = %group.id, "no poll within max_poll_interval: leaving the group");
        if self.announces_leaving() {
            let _call = self.send_leave(now);
        }
        self.expelled(now, self.config.group_instance_id.is_none());
    }

    pub(super) fn send_heartbeat(&mut self, now: Instant) {
        let Some(group) = &mut self.group else { return };
        if !group.needs_heartbeats() {
            return;
        }
        if group.last_contact.after(self.config.session_timeout) <= now {
            let id = Arc::clone(&group.id);
            group.last_contact = now;
            group.heartbeat = None;
            if let Some(member) = &mut group.incremental {
                // The abandoned heartbeat may have carried a new subscription, or its response a new assignment.
                member.needs_full_heartbeat = true;
            }
            self.cluster.forget_coordinator(&id);
        }
        let Some(group) = &mut self.group else { return };
        if group.heartbeat.is_some() || group.next_heartbeat > now {
            return;
        }
        let classic = m::HeartbeatRequest::default()
            .with_group_id(text(&group.id).into())
            .with_generation_id(group.generation)
            .with_member_id(text(&group.member_id))
            .with_group_instance_id(self.config.group_instance_id.as_deref().map(text));
        group.next_heartbeat = now.after(self.config.heartbeat_interval);
        let target = Target::Coordinator(Arc::clone(&group.id));
        let timeout = self.config.session_timeout.min(self.config.client.request_timeout);
        let epoch = group.generation;
        let request = self.member_heartbeat(epoch).unwrap_or(RequestKind::Heartbeat(classic));
        let request = self.cluster.send(now, target, request, timeout);
        if let Some(group) = &mut self.group {
            group.heartbeat = Some(request);
        }
    }

    pub(super) fn heartbeat_answered(&mut self, now: Instant, result: Result<ResponseKind>) {
        let error = match result {
            Ok(ResponseKind::Heartbeat(response)) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => None,
                code => Some(ClientError::broker("Heartbeat", code)),
            },
            Ok(_) => Some(ClientError::protocol("Heartbeat", "a response to another request")),
            Err(error) => Some(error),
        };
        let Some(group) = &mut self.group else { return };
        match error {
            None => group.last_contact = now,
            Some(error) => self.membership_error(now, &error),
        }
    }

    /// Handles a refused commit.
    pub(super) fn commit_refused(&mut self, now: Instant, error: &ClientError) {
        if matches!(self.selection, Selection::Topics(_)) && error.code().is_some() {
            let due = self.group.as_ref().map_or(Instant::NEVER, |group| group.next_heartbeat);
            self.membership_error(now, error);
            // A refused commit must not postpone the heartbeat. Frequent ones would let the session expire.
            if let Some(group) = &mut self.group {
                group.next_heartbeat = group.next_heartbeat.min(due);
            }
        }
    }

    /// Updates the group membership after a Heartbeat or OffsetCommit request has failed with `error`.
    fn membership_error(&mut self, now: Instant, error: &ClientError) {
        let Some(group) = &mut self.group else { return };
        self.cluster.note_retry(now, error);
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => {
                group.last_contact = now;
                if matches!(group.phase, Phase::Stable | Phase::Assigning(_) | Phase::Received(_)) {
                    group.rejoin = Some("the group is rebalancing");
                }
            }
            Some(ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound) => self.expelled(now, true),
            Some(ErrorCode::IllegalGeneration) => self.expelled(now, false),
            Some(ErrorCode::FencedInstanceId | ErrorCode::GroupAuthorizationFailed) => {
                self.end_membership(error.clone())
            }
            _ if coordinator_moved(error) => {
                let id = Arc::clone(&group.id);
                // The membership is still valid. The next heartbeat goes to the new coordinator.
                group.next_heartbeat = now.after(self.config.client.retry_backoff);
                self.cluster.forget_coordinator(&id);
            }
            _ => group.next_heartbeat = now.after(self.config.client.retry_backoff),
        }
    }

    /// Ends the membership for good.
    pub(super) fn end_membership(&mut self, error: ClientError) {
        tracing::warn!(%error, "the consumer cannot be a member of its group");
        if !self.readers.is_empty() {
            self.lost = self.assignment();
        }
        self.readers.clear();
        if let Some(group) = &mut self.group {
            group.phase = Phase::Out;
            group.generation = -1;
            group.fatal = Some(error);
        }
        self.changed = true;
    }
}
