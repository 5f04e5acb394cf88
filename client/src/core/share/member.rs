//! Joins the share group, stays in it and leaves it, all by `ShareGroupHeartbeat`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kafka_protocol::messages::{
    RequestKind, ResponseKind, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse, TopicName,
};
use millrace_protocol::LOCK_LIMIT_TAG;
use millrace_types::{ErrorCode, Instant, Random};
use uuid::Uuid;

use super::session::Pause;
use super::{Key, ShareCore};
use crate::config::ShareConfig;
use crate::core::call::coordinator_moved;
use crate::core::cluster::{RequestId, Target};
use crate::error::{ClientError, Result};
use crate::model::TopicPartition;
use crate::wire::text;

const API: &str = "ShareGroupHeartbeat";

/// The member epoch of a heartbeat that joins the group.
const JOIN_EPOCH: i32 = 0;

/// The member epoch of a heartbeat that leaves the group.
const LEAVE_EPOCH: i32 = -1;

/// The time between heartbeats if the coordinator names none: the default of `group.share.heartbeat.interval.ms`.
const INTERVAL: Duration = Duration::from_secs(5);

/// The consumer's membership in its group.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) group: Arc<str>,
    /// The member chooses its own id, so that a repeated join does not leave a second member behind (KIP-1082).
    pub(super) id: String,
    pub(super) topics: BTreeSet<Arc<str>>,
    /// The consumer wants to be a member until this time. Each poll extends it.
    pub(super) polls_until: Instant,
    /// The locks of the buffer are renewed until this time.
    pub(super) buffers_until: Instant,
    /// If the group is a queue, the time for which heartbeats keep a lock.
    pub(super) lock_limit: Option<Duration>,
    /// The heartbeat in flight, and its member epoch.
    pub(super) in_flight: Option<(RequestId, i32)>,
    /// The member epoch of the next heartbeat. `None` if the coordinator cannot have this member.
    epoch: Option<i32>,
    /// Whether the next heartbeat has the subscription. The response to such a heartbeat has the assignment.
    needs_full_heartbeat: bool,
    assignment: BTreeSet<Key>,
    /// Counts the changes of the subscription and the assignment.
    pub(super) version: u64,
    next: Pause,
    /// When a member that cannot reach its coordinator stops trying to leave. Its session then ends by itself.
    gives_up_at: Instant,
}

impl Member {
    pub(super) fn new(group: &str, random: &mut Random) -> Self {
        let id = Uuid::from_u64_pair(random.number(), random.number());
        Self {
            group: Arc::from(group),
            // Kafka's brokers parse the member id of a session as a UUID in this encoding.
            id: URL_SAFE_NO_PAD.encode(id.as_bytes()),
            topics: BTreeSet::new(),
            polls_until: Instant::ZERO,
            buffers_until: Instant::ZERO,
            lock_limit: None,
            in_flight: None,
            epoch: None,
            needs_full_heartbeat: true,
            assignment: BTreeSet::new(),
            version: 0,
            next: Pause::default(),
            gives_up_at: Instant::NEVER,
        }
    }

    pub(super) fn subscribe(&mut self, now: Instant, topics: BTreeSet<Arc<str>>) {
        self.topics = topics;
        self.needs_full_heartbeat = true;
        self.next.until = now;
        self.version += 1;
    }

    pub(super) fn unsubscribe(&mut self, now: Instant) {
        self.topics.clear();
        self.polls_until = now;
        self.buffers_until = now;
    }

    pub(super) const fn is_out(&self) -> bool {
        self.epoch.is_none()
    }

    pub(super) fn deadlines(&self) -> impl Iterator<Item = Instant> {
        self.epoch.map(|_| [self.next.until, self.polls_until, self.gives_up_at]).into_iter().flatten()
    }

    /// Forgets the membership. The next heartbeat has `epoch`.
    fn begin(&mut self, epoch: Option<i32>) {
        self.assignment.clear();
        self.version += 1;
        self.epoch = epoch;
        self.in_flight = None;
        self.needs_full_heartbeat = true;
        self.gives_up_at = Instant::NEVER;
    }
}

impl ShareCore {
    /// The longest time of a job, and between two polls.
    pub(crate) fn longest_job(&self) -> Duration {
        let own = self.config.max_poll_interval;
        let is_default = own == ShareConfig::MAX_POLL_INTERVAL;
        if is_default { self.member.lock_limit.unwrap_or(own) } else { own }
    }

    /// Notes that the application lives.
    pub(super) fn stay(&mut self, now: Instant) {
        self.member.buffers_until = now.after(self.config.max_poll_interval);
        self.member.polls_until = now.after(self.longest_job()).max(self.member.buffers_until);
    }

    /// The assigned partitions, each with its name if the metadata has the topic's id.
    pub(super) fn assigned(&self) -> impl Iterator<Item = (Key, Option<TopicPartition>)> {
        let names: BTreeMap<_, _> = self.cluster.metadata.topics.iter().map(|(name, topic)| (topic.id, name)).collect();
        let named = move |key: &Key| (*key, names.get(&key.0).map(|name| TopicPartition::new(Arc::clone(name), key.1)));
        self.member.assignment.iter().map(named)
    }

    /// Sends the heartbeat that is due, if any.
    pub(super) fn send_heartbeat(&mut self, now: Instant) {
        let member = &mut self.member;
        let timeout = self.config.client.request_timeout;
        match (member.epoch, now < member.polls_until) {
            _ if self.cluster.is_stopped() || member.gives_up_at <= now => member.begin(None),
            (Some(JOIN_EPOCH..), false) => {
                member.begin(Some(LEAVE_EPOCH));
                member.next = Pause::default();
                member.gives_up_at = now.after(timeout);
            }
            _ => {}
        }
        if now < member.polls_until && member.epoch.is_none_or(|epoch| epoch == LEAVE_EPOCH) {
            member.begin(Some(JOIN_EPOCH));
            member.next = Pause::default();
        }
        let is_due = member.in_flight.is_none() && member.next.until <= now;
        if !is_due {
            return;
        }
        let Some(epoch) = member.epoch else { return };
        let mut request = ShareGroupHeartbeatRequest::default()
            .with_group_id(text(&member.group).into())
            .with_member_id(text(&member.id))
            .with_member_epoch(epoch);
        if epoch != LEAVE_EPOCH && std::mem::take(&mut member.needs_full_heartbeat) {
            request.rack_id = self.config.client_rack.as_deref().map(text);
            request.subscribed_topic_names = Some(member.topics.iter().map(|topic| TopicName(text(topic))).collect());
        }
        let target = Target::Coordinator(Arc::clone(&member.group));
        let id = self.cluster.send(now, target, RequestKind::ShareGroupHeartbeat(request), timeout);
        member.in_flight = Some((id, epoch));
    }

    pub(super) fn heartbeat_answered(&mut self, now: Instant, result: Result<ResponseKind>) {
        let Some((_, sent)) = self.member.in_flight.take() else { return };
        let response = result.and_then(|response| {
            let ResponseKind::ShareGroupHeartbeat(response) = response else {
                return Err(ClientError::protocol(API, "a response to another request"));
            };
            match ErrorCode::from_code(response.error_code) {
                ErrorCode::None if sent == LEAVE_EPOCH || response.member_epoch > JOIN_EPOCH => Ok(response),
                ErrorCode::None => Err(ClientError::protocol(API, "no member epoch")),
                code => Err(ClientError::broker_with(API, code, response.error_message.as_deref())),
            }
        });
        match response {
            Err(error) if sent != LEAVE_EPOCH || error.is_retriable() => self.heartbeat_failed(now, sent, error),
            Ok(response) if sent != LEAVE_EPOCH => self.heartbeat_accepted(now, response),
            _ => self.member.begin(None),
        }
    }

    fn heartbeat_accepted(&mut self, now: Instant, response: ShareGroupHeartbeatResponse) {
        let member = &mut self.member;
        let limit = response.unknown_tagged_fields.get(&LOCK_LIMIT_TAG).and_then(|field| field.first_chunk::<8>());
        member.lock_limit = limit.map(|millis| Duration::from_millis(u64::from_be_bytes(*millis)));
        let interval = u64::try_from(response.heartbeat_interval_ms).ok().filter(|millis| *millis > 0);
        member.epoch = Some(response.member_epoch);
        member.next = Pause::default();
        // The subscription may have changed while this heartbeat was in flight.
        if !member.needs_full_heartbeat {
            member.next.until = now.after(interval.map_or(INTERVAL, Duration::from_millis));
        }
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.into_iter();
            member.assignment =
                topics.flat_map(|topic| topic.partitions.into_iter().map(move |at| (topic.topic_id, at))).collect();
            member.version += 1;
            self.pauses.retain(|key, _| member.assignment.contains(key));
        }
    }

    fn heartbeat_failed(&mut self, now: Instant, sent: i32, error: ClientError) {
        // The coordinator may have missed a new subscription, or the member may have missed a new assignment.
        self.member.needs_full_heartbeat = true;
        self.member.next.extend(now, &mut self.cluster);
        if coordinator_moved(&error) {
            self.cluster.forget_coordinator(&self.member.group);
        }
        if sent > JOIN_EPOCH && matches!(error.code(), Some(ErrorCode::FencedMemberEpoch | ErrorCode::UnknownMemberId))
        {
            // The sessions do not depend on the membership, so the records in hand can still be acknowledged.
            self.member.begin(Some(JOIN_EPOCH));
        } else if error.is_retriable() {
            self.cluster.note_retry(now, &error);
        } else {
            self.report(error);
        }
    }

    /// Returns what keeps the member from getting jobs at present, although no poll returns it.
    pub(crate) fn trouble(&self, now: Instant) -> Option<ClientError> {
        if self.member.is_out() {
            return None;
        }
        let mut partitions = self.assigned().filter_map(|(_, partition)| partition);
        self.cluster
            .trouble(now, &self.member.topics)
            .or_else(|| self.cluster.coordinator_error())
            .or_else(|| partitions.find_map(|it| self.cluster.leader_error(&it.topic, it.partition)))
    }
}
