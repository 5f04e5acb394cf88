//! Joins a group: JoinGroup, the assignment by the group's leader, SyncGroup.
//!
//! The leader of a classic group looks for added partitions every 15 seconds.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages as m;
use kafka_protocol::messages::{RequestKind, ResponseKind};
use millrace_types::{ErrorCode, Instant};

use super::group::Phase;
use super::{ConsumerCore, Selection};
use crate::config::Assignor;
use crate::core::assignor::{self, Assignment, Member, PartitionCounts, protocol};
use crate::core::call::coordinator_moved;
use crate::core::cluster::Target;
use crate::error::{ClientError, Result};
use crate::model::TopicPartition;
use crate::wire::text;

/// The maximum age of the metadata of a group's leader. No other member makes a classic group read added partitions.
const LEADER_METADATA_AGE: Duration = Duration::from_secs(15);

/// The topics and partition counts of the last assignment that this consumer has made as the group's leader.
#[derive(Debug)]
pub(super) struct AssignmentInputs {
    /// All topics that members subscribe to, including topics that did not exist.
    topics: BTreeSet<Arc<str>>,
    counts: PartitionCounts,
}

impl ConsumerCore {
    pub(super) fn send_join(&mut self, now: Instant) {
        let Selection::Topics(topics) = &self.selection else { return };
        let cooperative = self.is_cooperative();
        let owned = if cooperative { self.assignment() } else { Vec::new() };
        let seen = self.topics_seen.counts();
        let Some(group) = &mut self.group else { return };
        let generation = if cooperative { group.generation } else { -1 };
        let subscription = protocol::Subscription { topics: topics.clone(), owned, generation };
        let row = |assignor: &Assignor| {
            let sticky = *assignor == Assignor::CooperativeSticky;
            m::join_group_request::JoinGroupRequestProtocol::default()
                .with_name(text(assignor::name(*assignor)))
                .with_metadata(protocol::write_subscription_and_seen(&subscription, sticky, seen))
        };
        let millis = |duration: Duration| i32::try_from(duration.as_millis()).unwrap_or(i32::MAX);
        let request = m::JoinGroupRequest::default()
            .with_group_id(text(&group.id).into())
            .with_session_timeout_ms(millis(self.config.session_timeout))
            .with_rebalance_timeout_ms(millis(self.config.max_poll_interval))
            .with_member_id(text(&group.member_id))
            .with_group_instance_id(self.config.group_instance_id.as_deref().map(text))
            .with_protocol_type(text("consumer"))
            .with_protocols(self.config.assignors.iter().map(row).collect())
            .with_reason(group.rejoin.take().map(text));
        // The coordinator answers when all members have joined, or after the rebalance timeout.
        let timeout = self.config.max_poll_interval.saturating_add(Duration::from_secs(5));
        let target = Target::Coordinator(Arc::clone(&group.id));
        group.phase = Phase::Joining(self.cluster.send(now, target, RequestKind::JoinGroup(request), timeout));
    }

    fn send_sync(&mut self, now: Instant, assignment: &Assignment) {
        let seen = self.topics_seen.counts();
        let Some(group) = &mut self.group else { return };
        let row = |(member, partitions): (&String, &Vec<TopicPartition>)| {
            m::sync_group_request::SyncGroupRequestAssignment::default()
                .with_member_id(text(member))
                .with_assignment(protocol::write_assignment_and_seen(partitions, seen))
        };
        let request = m::SyncGroupRequest::default()
            .with_group_id(text(&group.id).into())
            .with_generation_id(group.generation)
            .with_member_id(text(&group.member_id))
            .with_group_instance_id(self.config.group_instance_id.as_deref().map(text))
            .with_protocol_type(Some(text("consumer")))
            .with_protocol_name(Some(text(&group.protocol)))
            .with_assignments(assignment.iter().map(row).collect());
        let timeout = self.config.max_poll_interval.saturating_add(Duration::from_secs(5));
        let target = Target::Coordinator(Arc::clone(&group.id));
        group.phase = Phase::Syncing(self.cluster.send(now, target, RequestKind::SyncGroup(request), timeout));
    }

    /// Assigns the partitions as the group's leader, as soon as the metadata contains the topics of all members.
    pub(super) fn plan(&mut self, now: Instant) {
        let Some(Phase::Planning(members, assignor)) = self.group.as_ref().map(|group| &group.phase) else { return };
        let topics: BTreeSet<Arc<str>> = members.iter().flat_map(|member| member.subscription.topics.clone()).collect();
        for topic in &topics {
            self.cluster.metadata.want(now, topic);
        }
        if topics.iter().any(|topic| !self.cluster.metadata.topics.contains_key(topic)) {
            return;
        }
        let counts = self.counts(&topics);
        let assign = |assignor| assignor::assign(assignor, members, &counts);
        let assignment = assignor.map(assign).unwrap_or_default();
        if let Some(group) = &mut self.group {
            group.planned = Some(AssignmentInputs { topics, counts });
        }
        self.send_sync(now, &assignment);
    }

    /// Returns the partition count of each of `topics` from the cached metadata. Unknown topics are omitted.
    fn counts(&self, topics: &BTreeSet<Arc<str>>) -> PartitionCounts {
        let count = |name: &Arc<str>| {
            let count = self.cluster.metadata.topic(name).map(|topic| topic.partitions.len())?;
            Some((Arc::clone(name), count))
        };
        topics.iter().filter_map(count).collect()
    }

    /// Checks new metadata and reports subscribed topics that are invalid or unauthorized. The group's leader also
    /// triggers a rebalance if partition counts have changed since it computed the assignment.
    pub(super) fn check_topics(&mut self) {
        if let Selection::Topics(topics) = &self.selection {
            let code = |topic: &Arc<str>| Some((Arc::clone(topic), self.cluster.metadata.topics.get(topic)?.error));
            let denied = |(_, code): &(Arc<str>, ErrorCode)| {
                matches!(code, ErrorCode::TopicAuthorizationFailed | ErrorCode::InvalidTopicException)
            };
            if let Some((topic, code)) = topics.iter().filter_map(code).find(denied) {
                if code == ErrorCode::TopicAuthorizationFailed {
                    // The user may get the permission at any time, and only new metadata shows that.
                    self.cluster.metadata.look_again();
                }
                self.report_error(ClientError::broker("Metadata", code).on_topic(&topic));
            }
        }
        let Some(group) = &self.group else { return };
        let (Phase::Stable, Some(planned)) = (&group.phase, &group.planned) else { return };
        self.cluster.metadata.limit_age(LEADER_METADATA_AGE);
        if self.counts(&planned.topics) != planned.counts
            && let Some(group) = &mut self.group
        {
            group.rejoin = Some("the topics changed");
        }
    }

    pub(super) fn joined(&mut self, now: Instant, result: Result<ResponseKind>) {
        let response = match result {
            Ok(ResponseKind::JoinGroup(response)) => response,
            Ok(_) => return self.unjoin_later(now),
            Err(error) => return self.join_failed(now, &error),
        };
        let Some(group) = &mut self.group else { return };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::MemberIdRequired => {
                group.member_id = response.member_id.to_string();
                return self.unjoin(now);
            }
            ErrorCode::GroupIdNotFound if !group.member_id.is_empty() => return self.expelled(now, true),
            ErrorCode::UnknownMemberId => {
                return self.expelled(now, true);
            }
            code => return self.join_failed(now, &ClientError::broker("JoinGroup", code)),
        }
        group.failures = 0;
        group.generation = response.generation_id;
        group.member_id = response.member_id.to_string();
        group.protocol = response.protocol_name.as_deref().unwrap_or_default().to_owned();
        group.planned = None;
        tracing::info!(group = %group.id, member = %group.member_id, generation = group.generation, "joined the group");
        group.last_contact = now;
        group.next_heartbeat = now.after(self.config.heartbeat_interval);
        if response.leader != response.member_id {
            return self.send_sync(now, &Assignment::new());
        }
        let assignor = if response.skip_assignment { None } else { assignor::by_name(&group.protocol) };
        if assignor.is_none() && !response.skip_assignment {
            let error = ClientError::protocol("JoinGroup", format!("unknown assignor {}", group.protocol));
            return self.join_failed(now, &error);
        }
        if let Selection::Topics(topics) = &self.selection {
            // `topics_seen` holds the partition count of each topic from when the group first subscribed to it. Keep
            // only the counts of this consumer's own topics, since the others may come from members that have left. The
            // loop below adds the counts that the current members have sent.
            self.topics_seen.keep(topics);
        }
        let mut members = Vec::with_capacity(response.members.len());
        for row in response.members {
            let (member, seen) = member(row);
            self.topics_seen.join(seen);
            members.push(member);
        }
        group.phase = Phase::Planning(members, assignor);
        self.plan(now);
    }

    fn join_failed(&mut self, now: Instant, error: &ClientError) {
        let id = self.group_id().unwrap_or_default();
        let lasting = [ErrorCode::FencedInstanceId, ErrorCode::GroupAuthorizationFailed, ErrorCode::InvalidGroupId];
        if error.code().is_some_and(|code| lasting.contains(&code))
            || matches!(error, ClientError::UnsupportedVersion { .. })
        {
            return self.end_membership(error.clone());
        }
        if coordinator_moved(error) {
            self.cluster.forget_coordinator(&id);
        }
        if error.code() == Some(ErrorCode::IllegalGeneration) {
            return self.expelled(now, false);
        }
        self.unjoin_later(now);
        if error.is_retriable() {
            self.cluster.note_retry(now, error);
        } else {
            self.report_error(error.clone());
        }
    }

    pub(super) fn synced(&mut self, now: Instant, result: Result<ResponseKind>) {
        let response = match result {
            Ok(ResponseKind::SyncGroup(response)) => response,
            Ok(_) => return self.unjoin_later(now),
            Err(error) => return self.join_failed(now, &error),
        };
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => {}
            ErrorCode::RebalanceInProgress => return self.unjoin(now),
            ErrorCode::UnknownMemberId | ErrorCode::GroupIdNotFound => return self.expelled(now, true),
            code => return self.join_failed(now, &ClientError::broker("SyncGroup", code)),
        }
        let assigned = if response.assignment.is_empty() {
            Ok((Vec::new(), protocol::FirstPartitionCounts::new()))
        } else {
            protocol::read_assignment_and_seen(response.assignment)
        };
        match assigned {
            Ok((assigned, seen)) => {
                self.topics_seen.join(seen);
                for partition in &assigned {
                    self.cluster.metadata.want(now, &partition.topic);
                }
                if let Some(group) = &mut self.group {
                    group.last_contact = now;
                    group.phase = Phase::Received(assigned);
                }
                self.group_advance(now);
            }
            Err(error) => self.join_failed(now, &error),
        }
    }
}

/// Decodes one member of a JoinGroup response, including the initial per-topic partition counts in its user data. An
/// undecodable subscription is treated as empty, so that the rest of the group can still rebalance.
fn member(row: m::join_group_response::JoinGroupResponseMember) -> (Member, protocol::FirstPartitionCounts) {
    let read = protocol::read_subscription_and_seen(row.metadata);
    if let Err(error) = &read {
        tracing::warn!(member = row.member_id.as_str(), %error, "unreadable subscription: member gets no partitions");
    }
    let (subscription, seen) = read.unwrap_or_default();
    let instance_id = row.group_instance_id.map(|id| id.to_string());
    (Member { id: row.member_id.to_string(), instance_id, subscription }, seen)
}
