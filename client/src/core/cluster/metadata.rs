//! Caches topic and broker metadata, and decides when to refresh it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::{MetadataResponsePartition, MetadataResponseTopic};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, ProduceResponse, TopicName};
use millrace_protocol::AVOID_TAG;
use millrace_types::{ErrorCode, Instant, LeaderEpoch};
use uuid::Uuid;

use super::RequestId;
use crate::error::ClientError;
use crate::model::{PartitionDescription, TopicPartition};
use crate::wire::text;

/// Time without use after which a producer removes a topic from the cache (`metadata.max.idle.ms`).
const INTEREST_MAX_IDLE: Duration = Duration::from_secs(300);
/// A broker that has called itself degraded is tried again after this time.
const AVOIDANCE: Duration = Duration::from_secs(60);

/// Number of metadata refreshes that use a shorter backoff after a partition has lost its leader. An election takes
/// only a few hundred milliseconds, so the new leader should be known soon.
const ELECTION_ATTEMPTS: u32 = 10;

/// While a leader or topic is missing, the refresh backoff starts to grow exponentially after this many refreshes
/// (KIP-580). A leader or topic that is still missing by then may be missing for hours.
const STEADY_ATTEMPTS: u32 = 30;

/// Address of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
    pub(crate) rack: Option<Arc<str>>,
}

/// A partition, as of the last Metadata response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Partition {
    /// The leader, or -1 for none.
    pub(crate) leader: i32,
    /// The leader epoch, or -1 if the broker does not report it.
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    /// The last known leader, or -1 for none.
    pub(crate) last_leader: i32,
}

impl Partition {
    pub(crate) fn describe(&self, number: i32) -> PartitionDescription {
        PartitionDescription {
            partition: number,
            leader: self.leader,
            leader_epoch: self.leader_epoch,
            replicas: self.replicas.clone(),
            in_sync: self.in_sync.clone(),
        }
    }
}

/// A topic, as of the last Metadata response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Topic {
    /// The id, or nil if the broker does not report it.
    pub(crate) id: Uuid,
    pub(crate) internal: bool,
    /// The topic's error code in the response.
    pub(crate) error: ErrorCode,
    /// The partitions, indexed by partition number. Gaps in the response are filled with leaderless entries.
    pub(crate) partitions: Vec<Partition>,
}

/// The client's cache of brokers, topics and partition leaders.
#[derive(Debug)]
pub(crate) struct Metadata {
    pub(crate) nodes: BTreeMap<i32, Node>,
    pub(crate) cluster_id: Option<Arc<str>>,
    pub(crate) controller: i32,
    /// The last broker that Metadata has named as degraded or cut off.
    pub(super) avoided: Option<i32>,
    avoided_until: Instant,
    pub(crate) topics: BTreeMap<Arc<str>, Topic>,
    /// Version of the cache, incremented with each Metadata response.
    pub(crate) version: u64,
    /// The time of the last Metadata response.
    pub(crate) applied_at: Instant,
    /// Partitions with a new leader epoch. The producer or consumer drains this list.
    pub(crate) moved: Vec<TopicPartition>,
    /// Brokers that have lost a partition's leadership to another broker. `Cluster` drains this set.
    pub(crate) left: BTreeSet<i32>,
    /// The in-flight Metadata request.
    pub(crate) asking: Option<RequestId>,
    /// Whether topics stay in the cache without being used.
    pub(crate) keep_idle: bool,
    interest: BTreeMap<Arc<str>, Instant>,
    /// Whether Metadata requests may create missing topics.
    pub(crate) auto_create: bool,
    /// The topics in use that have existed. Someone has deleted such a topic if it is missing, so no refresh creates it.
    seen: BTreeSet<Arc<str>>,
    /// Whether the last request has named only the topics to create.
    has_asked_to_create: bool,
    needed: bool,
    next_try: Instant,
    /// Earliest allowed time for the next Metadata request. The planned time, `next_try`, may be later because of a
    /// backoff; `invalidate` moves it up to this time.
    soonest: Instant,
    expires: Instant,
    failures: u32,
    /// Number of consecutive responses in which a leader or a topic was missing.
    leaderless: u32,
}

impl Metadata {
    pub(crate) fn new(auto_create: bool) -> Self {
        Self {
            nodes: BTreeMap::new(),
            cluster_id: None,
            controller: -1,
            avoided: None,
            avoided_until: Instant::ZERO,
            topics: BTreeMap::new(),
            version: 0,
            applied_at: Instant::ZERO,
            moved: Vec::new(),
            left: BTreeSet::new(),
            asking: None,
            keep_idle: false,
            interest: BTreeMap::new(),
            auto_create,
            seen: BTreeSet::new(),
            has_asked_to_create: false,
            needed: true,
            next_try: Instant::ZERO,
            soonest: Instant::ZERO,
            expires: Instant::NEVER,
            failures: 0,
            leaderless: 0,
        }
    }

    /// Returns the cached topic, or `None` if it is not cached or is cached with an error code.
    pub(crate) fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name).filter(|topic| topic.error == ErrorCode::None)
    }

    pub(crate) fn partition(&self, topic: &str, partition: i32) -> Option<&Partition> {
        self.topic(topic)?.partitions.get(usize::try_from(partition).ok()?)
    }

    /// The leader and its epoch, if there is a leader.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<(i32, LeaderEpoch)> {
        let partition = self.partition(topic, partition)?;
        (partition.leader >= 0).then_some((partition.leader, partition.leader_epoch))
    }

    /// Returns an error if the partition exists and has no leader.
    pub(crate) fn leaderless(&self, topic: &Arc<str>, partition: i32) -> Option<ClientError> {
        let known = self.partition(topic, partition).filter(|known| known.leader < 0)?;
        Some(ClientError::NoLeader {
            topic: Arc::clone(topic),
            partition,
            replicas: Arc::from(known.replicas.as_slice()),
        })
    }

    /// Marks `topic` as in use, so that it stays cached. A topic that was not in use before triggers an immediate
    /// refresh.
    pub(crate) fn want(&mut self, now: Instant, topic: &Arc<str>) {
        if let Some(used) = self.interest.get_mut(topic) {
            *used = now;
        } else {
            self.interest.insert(Arc::clone(topic), now);
            self.needed = true;
            self.next_try = now;
        }
    }

    /// Replaces the set of topics in use with `topics`, and evicts all others. Any added topic triggers an immediate
    /// refresh.
    pub(crate) fn want_only(&mut self, now: Instant, topics: impl IntoIterator<Item = Arc<str>>) {
        let before = std::mem::take(&mut self.interest);
        for topic in topics {
            if !before.contains_key(&topic) {
                self.needed = true;
                self.next_try = now;
            }
            self.interest.insert(topic, now);
        }
        self.topics.retain(|name, _| self.interest.contains_key(name));
    }

    /// Marks the cache as stale and schedules a refresh for the earliest allowed time. Resets the backoff that builds
    /// up while a leader or topic is missing.
    pub(crate) fn invalidate(&mut self) {
        self.needed = true;
        self.leaderless = 0;
        self.next_try = self.next_try.min(self.soonest);
    }

    /// Makes a refresh due immediately, even if a Metadata request is already in flight.
    pub(crate) fn invalidate_now(&mut self, now: Instant) {
        self.invalidate();
        self.next_try = now;
        self.asking = None;
    }

    /// Schedules a refresh without shortening the current backoff. Used when a leader or its address is unknown.
    pub(crate) fn look_again(&mut self) {
        self.needed = true;
    }

    /// Makes the next refresh due when the present metadata has this age, at the latest.
    pub(crate) fn limit_age(&mut self, age: Duration) {
        self.expires = self.expires.min(self.applied_at.after(age));
    }

    /// Whether a metadata refresh is due.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.asking.is_none() && (self.needed || self.expires <= now) && self.next_try <= now
    }

    /// Returns the time when a metadata refresh becomes due.
    pub(crate) fn deadline(&self) -> Instant {
        match (self.asking, self.needed) {
            (Some(_), _) => Instant::NEVER,
            (None, true) => self.next_try,
            (None, false) => self.expires.max(self.next_try),
        }
    }

    /// Builds the next Metadata request.
    pub(crate) fn request(&mut self, now: Instant) -> MetadataRequest {
        self.needed = false;
        self.interest.retain(|_, used| self.keep_idle || used.after(INTEREST_MAX_IDLE) > now);
        self.topics.retain(|name, _| self.interest.contains_key(name));
        let topic = |name: &Arc<str>| MetadataRequestTopic::default().with_name(Some(TopicName(text(name))));
        self.seen.retain(|name| self.interest.contains_key(name));
        let request = MetadataRequest::default();
        // The permission to create covers a whole request. So beside seen topics, it needs requests of its own.
        let may_ask = self.auto_create && !self.seen.is_empty() && !std::mem::take(&mut self.has_asked_to_create);
        let is_new = |name: &&Arc<str>| self.is_missing(name) && !self.seen.contains(*name);
        let new: Vec<_> = self.interest.keys().filter(is_new).map(topic).collect();
        if may_ask && !new.is_empty() {
            self.has_asked_to_create = true;
            self.needed = true;
            return request.with_topics(Some(new)).with_allow_auto_topic_creation(true);
        }
        request
            .with_topics(Some(self.interest.keys().map(topic).collect()))
            .with_allow_auto_topic_creation(self.auto_create && self.seen.is_empty())
    }

    fn is_missing(&self, topic: &str) -> bool {
        self.topics.get(topic).is_some_and(|known| known.error == ErrorCode::UnknownTopicOrPartition)
    }

    /// Lets a refresh create `topic` although it was deleted, since the application writes to it.
    pub(crate) fn allow_creation(&mut self, topic: &str) {
        if self.is_missing(topic) {
            self.seen.remove(topic);
        }
    }

    /// Records that the Metadata request has failed, and schedules a retry after `pause`.
    pub(crate) fn failed(&mut self, now: Instant, pause: Duration) {
        self.asking = None;
        self.needed = true;
        self.failures = self.failures.saturating_add(1);
        self.next_try = now.after(pause);
        self.soonest = self.next_try;
    }

    pub(crate) fn failures(&self) -> u32 {
        self.failures
    }

    /// Number of times that the refresh backoff has doubled because a leader or a topic is missing.
    pub(crate) fn doublings(&self) -> u32 {
        self.leaderless.saturating_sub(STEADY_ATTEMPTS)
    }

    /// Backs off by `pause` before the next Metadata request while a leader or topic is missing. `invalidate` cancels
    /// this backoff.
    pub(crate) fn rest(&mut self, now: Instant, pause: Duration) {
        self.next_try = self.soonest.max(now.after(pause));
    }

    /// Applies a Metadata response.
    ///
    /// The next refresh is due after `max_age` at the latest. It may not start before `pause` has passed, or a quarter
    /// of `pause` if a partition has only recently lost its leader.
    pub(crate) fn apply(&mut self, now: Instant, response: MetadataResponse, pause: Duration, max_age: Duration) {
        self.asking = None;
        self.failures = 0;
        self.version += 1;
        self.applied_at = now;
        self.next_try = now.after(pause);
        self.expires = now.after(max_age);
        self.cluster_id = response.cluster_id.as_ref().map(|id| Arc::from(id.as_str()));
        self.controller = response.controller_id.0;
        let avoided = response.unknown_tagged_fields.get(&AVOID_TAG).and_then(|id| id.first_chunk().copied());
        if avoided.is_some() || self.avoided_until <= now {
            self.avoided = avoided.map(i32::from_be_bytes);
            self.avoided_until = now.after(AVOIDANCE);
        }
        if !response.brokers.is_empty() {
            self.nodes.clear();
        }
        for broker in &response.brokers {
            self.add_node(broker.node_id.0, &broker.host, broker.port, broker.rack.as_deref());
        }
        let mut leaderless = false;
        let mut missing = false;
        for topic in response.topics {
            let Some(name) = topic.name.clone() else { continue };
            let Some((name, _)) = self.interest.get_key_value(&*name.0) else { continue };
            let name = Arc::clone(name);
            leaderless |= topic.partitions.iter().any(|partition| partition.leader_id.0 < 0);
            missing |= crate::error::code_is_retriable(ErrorCode::from_code(topic.error_code));
            self.apply_topic(&name, topic);
        }
        self.leaderless = if leaderless || missing { self.leaderless.saturating_add(1) } else { 0 };
        if leaderless && self.leaderless <= ELECTION_ATTEMPTS {
            self.next_try = now.after(pause / 4);
        }
        self.soonest = self.next_try;
    }

    /// Stores the address of a broker, if it is valid.
    pub(crate) fn add_node(&mut self, id: i32, host: &str, port: i32, rack: Option<&str>) {
        if let Ok(port) = u16::try_from(port)
            && !host.is_empty()
        {
            self.nodes.insert(id, Node { host: Arc::from(host), port, rack: rack.map(Arc::from) });
        }
    }

    fn apply_topic(&mut self, name: &Arc<str>, described: MetadataResponseTopic) {
        let error = ErrorCode::from_code(described.error_code);
        let known = self.topics.remove(&**name);
        if error != ErrorCode::None {
            self.needed |= crate::error::code_is_retriable(error);
            // After a retriable error other than "unknown topic", keep the cached topic and its leaders.
            let is_transient = crate::error::code_is_retriable(error) && error != ErrorCode::UnknownTopicOrPartition;
            let topic = if is_transient { known } else { None };
            let topic = topic.unwrap_or(Topic { id: Uuid::nil(), internal: false, error, partitions: Vec::new() });
            self.topics.insert(Arc::clone(name), topic);
            return;
        }
        self.seen.insert(Arc::clone(name));
        // If the topic id has changed, the topic was recreated and its leader epochs have restarted. Discard the cached
        // partitions then, since their epochs cannot be compared with the new ones.
        let known = known.filter(|known| known.id == described.topic_id).map(|known| known.partitions);
        let known = known.unwrap_or_default();
        let mut partitions = Vec::new();
        for described in described.partitions {
            let Ok(number) = usize::try_from(described.partition_index) else { continue };
            if number > partitions.len() + 100_000 {
                continue;
            }
            while partitions.len() <= number {
                partitions.push(Partition {
                    leader: -1,
                    leader_epoch: -1,
                    replicas: Vec::new(),
                    in_sync: Vec::new(),
                    last_leader: -1,
                });
            }
            let merged = self.merge(name, known.get(number), &described);
            if let Some(partition) = partitions.get_mut(number) {
                *partition = merged;
            }
        }
        let topic = Topic { id: described.topic_id, internal: described.is_internal, error, partitions };
        self.topics.insert(Arc::clone(name), topic);
    }

    /// Merges a partition of a Metadata response with its cached state. The cached state wins if it has the higher
    /// leader epoch, because the responding broker's metadata may be out of date (KIP-320).
    fn merge(
        &mut self,
        topic: &Arc<str>,
        known: Option<&Partition>,
        described: &MetadataResponsePartition,
    ) -> Partition {
        let numbers = |ids: &[kafka_protocol::messages::BrokerId]| ids.iter().map(|id| id.0).collect();
        let leader =
            if described.error_code == ErrorCode::LeaderNotAvailable.code() { -1 } else { described.leader_id.0 };
        let mut received = Partition {
            leader,
            leader_epoch: described.leader_epoch,
            replicas: numbers(&described.replica_nodes),
            in_sync: numbers(&described.isr_nodes),
            last_leader: leader,
        };
        self.needed |= received.leader < 0;
        let Some(known) = known else { return received };
        if received.leader_epoch >= 0 && received.leader_epoch < known.leader_epoch {
            return known.clone();
        }
        if received.leader < 0 {
            // The epoch is kept while there is no leader, so that a later response with an older epoch is still
            // ignored.
            received.leader_epoch = received.leader_epoch.max(known.leader_epoch);
            received.last_leader = known.last_leader;
        } else if known.last_leader >= 0 && known.last_leader != received.leader {
            self.left.insert(known.last_leader);
        }
        let is_newer = received.leader_epoch > known.leader_epoch;
        if received.leader >= 0 && (is_newer || (received.leader_epoch < 0 && received.leader != known.last_leader)) {
            self.moved.push(TopicPartition::new(Arc::clone(topic), described.partition_index));
        }
        received
    }

    /// Applies the leader hints in a Produce response (KIP-951).
    pub(crate) fn take_hints(&mut self, response: &ProduceResponse) {
        for node in &response.node_endpoints {
            self.add_node(node.node_id.0, &node.host, node.port, node.rack.as_deref());
        }
        for topic in &response.responses {
            for row in topic.partition_responses.iter().filter(|row| row.current_leader.leader_id.0 >= 0) {
                let leader = &row.current_leader;
                self.hint(&topic.name.0, row.index, leader.leader_id.0, leader.leader_epoch);
            }
        }
    }

    /// Applies the current leader that a broker has named in a Produce or Fetch response (KIP-951). Returns whether
    /// `leader_epoch` was newer than the cached epoch; otherwise nothing changes.
    pub(crate) fn hint(&mut self, topic: &str, partition: i32, leader: i32, leader_epoch: LeaderEpoch) -> bool {
        let Some((name, known)) = self.topics.get_key_value(topic) else { return false };
        let name = Arc::clone(name);
        let len = known.partitions.len();
        let Some(at) = usize::try_from(partition).ok().filter(|at| *at < len) else { return false };
        let known = self.topics.get_mut(topic).and_then(|topic| topic.partitions.get_mut(at));
        let Some(known) = known.filter(|known| leader >= 0 && leader_epoch > known.leader_epoch) else { return false };
        if known.last_leader >= 0 && known.last_leader != leader {
            self.left.insert(known.last_leader);
        }
        known.leader = leader;
        known.last_leader = leader;
        known.leader_epoch = leader_epoch;
        self.moved.push(TopicPartition::new(name, partition));
        true
    }
}

#[cfg(test)]
#[path = "metadata_tests.rs"]
mod tests;
