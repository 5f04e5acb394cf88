//! Sends fetch requests, one at a time per broker, and handles the responses for each partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestKind, ResponseKind, TopicName};
use millrace_types::{ErrorCode, Instant};
use uuid::Uuid;

use super::ConsumerCore;
use super::reader::{Stage, corrupt};
use crate::config::{Isolation, OffsetReset};
use crate::core::cluster::RequestId;
use crate::error::{ClientError, Result};
use crate::model::{OffsetSpec, TopicPartition};
use crate::wire::text;

/// How long the consumer reads from a follower before it asks the leader again for the best replica.
///
/// A follower that has stopped replicating, for example on a full disk, still answers without an error. Without this
/// limit, the consumer would keep fetching from that follower and get no new records.
const FOLLOWER_STAY: Duration = Duration::from_secs(10);

/// A fetch in flight.
#[derive(Debug)]
pub(super) struct Fetch {
    broker: i32,
    partitions: Vec<TopicPartition>,
    /// Maps topic ids to names, because newer Fetch responses identify topics only by id.
    topics: BTreeMap<Uuid, Arc<str>>,
}

impl ConsumerCore {
    /// Sends a fetch to each broker that has none in flight. A partition is fetched from its leader, or from the
    /// follower that the leader has recommended.
    pub(super) fn fetch(&mut self, now: Instant) {
        self.leave_silent_followers(now);
        self.pause_after_corruption(now);
        if self.buffered() >= self.config.prefetch_max_bytes {
            return;
        }
        let mut leaders: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        for (partition, reader) in &self.readers {
            let metadata = self.cluster.metadata.version;
            if !reader.wants_fetch(now, &self.config) || reader.wrong_metadata.is_some_and(|wrong| wrong >= metadata) {
                continue;
            }
            let nodes = &self.cluster.metadata.nodes;
            let preferred = reader.preferred.filter(|(broker, _)| nodes.contains_key(broker));
            let leader = self.cluster.metadata.leader(&partition.topic, partition.partition).map(|(leader, _)| leader);
            match leader.map(|leader| preferred.map_or(leader, |(broker, _)| broker)) {
                Some(broker) => leaders.entry(broker).or_default().push(partition.clone()),
                None => self.cluster.metadata.look_again(),
            }
        }
        for (leader, mut partitions) in leaders {
            let busy = self.fetches.values().any(|fetch| fetch.broker == leader);
            if busy || !self.cluster.ready(now, leader) {
                continue;
            }
            // The broker fills the response in request order, up to the size limit. Start at a random partition so that
            // none is starved.
            let first = self.cluster.random.below(partitions.len());
            partitions.rotate_left(first);
            self.send_fetch(now, leader, partitions);
        }
    }

    /// Switches partitions back to their leader if the follower they read from is unresponsive or unreachable. This is
    /// safe because the leader has every record that the follower has.
    fn leave_silent_followers(&mut self, now: Instant) {
        for (partition, reader) in &mut self.readers {
            reader.preferred = reader.preferred.filter(|(_, until)| *until > now);
            let leader = self.cluster.metadata.leader(&partition.topic, partition.partition).map(|(leader, _)| leader);
            let follower = reader.preferred.map(|(broker, _)| broker).filter(|broker| Some(*broker) != leader);
            let is_unreachable =
                |broker| self.cluster.is_broker_silent(now, broker) || self.cluster.is_broker_out_of_reach(now, broker);
            if follower.is_some_and(is_unreachable) {
                reader.stay_at_leader(now, &self.config.client);
                reader.fetching = None;
            }
        }
    }

    fn pause_after_corruption(&mut self, now: Instant) {
        for reader in self.readers.values_mut() {
            if reader.take_corruption() {
                // Retry at the leader, whose copy of the corrupt batch may be intact.
                reader.stay_at_leader(now, &self.config.client);
                reader.pause(now, &self.config.client, &mut self.cluster.random);
            }
        }
    }

    fn send_fetch(&mut self, now: Instant, leader: i32, partitions: Vec<TopicPartition>) {
        let mut rows: Vec<FetchTopic> = Vec::new();
        let mut topics = BTreeMap::new();
        let mut places: BTreeMap<&Arc<str>, usize> = BTreeMap::new();
        for partition in &partitions {
            let Some(reader) = self.readers.get(partition) else { continue };
            let epoch = self.cluster.metadata.leader(&partition.topic, partition.partition).map_or(-1, |(_, e)| e);
            let row = FetchPartition::default()
                .with_partition(partition.partition)
                .with_current_leader_epoch(epoch)
                .with_fetch_offset(reader.next_fetch)
                .with_partition_max_bytes(self.config.max_partition_fetch_bytes);
            let at = *places.entry(&partition.topic).or_insert_with(|| {
                let id = self.cluster.metadata.topic(&partition.topic).map_or(Uuid::nil(), |topic| topic.id);
                topics.insert(id, Arc::clone(&partition.topic));
                rows.push(FetchTopic::default().with_topic(TopicName(text(&partition.topic))).with_topic_id(id));
                rows.len() - 1
            });
            if let Some(topic) = rows.get_mut(at) {
                topic.partitions.push(row);
            }
        }
        // Omit the rack if any partition is temporarily pinned to its leader, for example after an error from a
        // follower. Without a rack, the leader answers the fetch itself and recommends no follower.
        let stays = |partition| self.readers.get(partition).is_some_and(|reader| reader.stays_at_leader(now));
        let rack = self.config.client_rack.as_deref().filter(|_| !partitions.iter().any(stays));
        let wait = self.config.fetch_max_wait;
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(self.config.fetch_min_bytes)
            .with_max_bytes(self.config.fetch_max_bytes)
            .with_isolation_level(i8::from(self.config.isolation == Isolation::ReadCommitted))
            .with_rack_id(text(rack.unwrap_or_default()))
            .with_session_id(0)
            .with_session_epoch(-1)
            .with_topics(rows);
        let id = self.cluster.send_ready(now, leader, RequestKind::Fetch(request), true);
        for partition in &partitions {
            if let Some(reader) = self.readers.get_mut(partition) {
                reader.fetching = Some(id);
            }
        }
        self.fetches.insert(id, Fetch { broker: leader, partitions, topics });
    }

    /// Handles the response to a fetch.
    pub(super) fn fetch_answered(&mut self, now: Instant, id: RequestId, result: Result<ResponseKind>) {
        let Some(fetch) = self.fetches.remove(&id) else { return };
        let outcome = match result {
            Ok(ResponseKind::Fetch(response)) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => Ok(response),
                code => Err(ClientError::broker("Fetch", code)),
            },
            Ok(_) => Err(ClientError::protocol("Fetch", "a response to another request")),
            Err(error) => Err(error),
        };
        match outcome {
            Ok(response) => self.fetch_rows(now, id, &fetch, response),
            Err(error) => {
                self.cluster.metadata.invalidate();
                for partition in &fetch.partitions {
                    self.fetch_failed(now, id, partition, error.clone());
                }
            }
        }
        for partition in &fetch.partitions {
            if let Some(reader) = self.readers.get_mut(partition).filter(|reader| reader.fetching == Some(id)) {
                reader.fetching = None;
            }
        }
    }

    fn fetch_rows(&mut self, now: Instant, id: RequestId, fetch: &Fetch, response: FetchResponse) {
        for node in &response.node_endpoints {
            self.cluster.metadata.add_node(node.node_id.0, &node.host, node.port, node.rack.as_deref());
        }
        for topic in response.responses {
            let named = Some(topic.topic.0.as_str()).filter(|name| !name.is_empty()).map(Arc::from);
            let Some(name) = named.or_else(|| fetch.topics.get(&topic.topic_id).cloned()) else { continue };
            for row in topic.partitions {
                let partition = TopicPartition::new(Arc::clone(&name), row.partition_index);
                let hint = &row.current_leader;
                self.cluster.metadata.hint(&name, row.partition_index, hint.leader_id.0, hint.leader_epoch);
                self.fetch_row(now, id, &partition, row);
            }
        }
    }

    fn fetch_row(&mut self, now: Instant, id: RequestId, partition: &TopicPartition, row: PartitionData) {
        let Some(reader) = self.readers.get_mut(partition) else { return };
        // Ignore a stale response: a seek or a leader change has abandoned this fetch since it was sent.
        if reader.fetching != Some(id) || reader.stage != Stage::Reading {
            return;
        }
        let code = ErrorCode::from_code(row.error_code);
        if code != ErrorCode::None {
            self.fetch_failed(now, id, partition, ClientError::broker("Fetch", code).on_topic(&partition.topic));
            return;
        }
        if row.preferred_read_replica.0 >= 0 {
            let (broker, client) = (row.preferred_read_replica.0, &self.config.client);
            if reader.stays_at_leader(now) {
                // The leader recommends a follower although the request had no rack. Ignore the recommendation, and
                // back off so that the consumer does not refetch in a tight loop.
                reader.pause(now, client, &mut self.cluster.random);
            } else if self.cluster.metadata.nodes.contains_key(&broker) {
                reader.preferred = Some((broker, now.after(client.metadata_max_age.min(FOLLOWER_STAY))));
            } else {
                // The recommended follower is missing from the cached metadata. Stay with the leader and refresh the
                // cache.
                reader.stay_at_leader(now, client);
                self.cluster.metadata.invalidate();
            }
            return;
        }
        reader.high_watermark = row.high_watermark;
        let aborted = row.aborted_transactions.unwrap_or_default();
        let aborted = aborted.into_iter().map(|aborted| (aborted.first_offset, aborted.producer_id.0)).collect();
        match reader.fetched(row.records.unwrap_or_default(), aborted) {
            Ok(()) => reader.fetch_succeeded(),
            Err(error) => {
                let error = corrupt(partition, reader.next_fetch, &error);
                self.fetch_failed(now, id, partition, error);
            }
        }
        self.changed = true;
    }

    /// Handles a failed fetch of a partition: tries again, resets the position, or reports the error to the
    /// application.
    fn fetch_failed(&mut self, now: Instant, id: RequestId, partition: &TopicPartition, error: ClientError) {
        let client = &self.config.client;
        let Some(reader) = self.readers.get_mut(partition).filter(|reader| reader.fetching == Some(id)) else { return };
        reader.fetching = None;
        // After any error from a follower, retry at the leader. This includes OFFSET_OUT_OF_RANGE, because only the
        // leader can tell whether an offset is really out of range.
        if reader.preferred.is_some() {
            reader.stay_at_leader(now, client);
            self.cluster.metadata.invalidate();
            return;
        }
        if error.code() == Some(ErrorCode::OffsetOutOfRange) {
            // Delay the offset reset until the application has taken the buffered records: the reset would drop them.
            if reader.is_ahead() {
                reader.pause(now, client, &mut self.cluster.random);
                return;
            }
            let stage = reset_stage(self.config.offset_reset, partition);
            reader.find(stage);
            self.changed = true;
            return;
        }
        reader.pause(now, client, &mut self.cluster.random);
        let silent = error.is_retriable() && !matches!(error, ClientError::Corrupt { .. });
        if silent {
            reader.wrong_metadata = error.code().map(|_| self.cluster.metadata.version);
            self.cluster.metadata.invalidate();
        } else {
            self.report_error(error);
        }
    }

    /// For each partition with a new leader epoch, abandons the fetch in flight. The consumer can then check its
    /// position with the new leader.
    pub(super) fn abandon_moved(&mut self) {
        for moved in std::mem::take(&mut self.cluster.metadata.moved) {
            if let Some(reader) = self.readers.get_mut(&moved) {
                reader.fetching = None;
                reader.preferred = None;
                reader.retry_at = Instant::ZERO;
                reader.wrong_metadata = None;
            }
        }
    }

    /// Returns the bytes fetched but not yet returned to the application. Paused partitions are excluded: their buffers
    /// do not drain, so they could use up the prefetch limit and block all other partitions.
    pub(super) fn buffered(&self) -> usize {
        self.readers.values().filter(|reader| !reader.paused).map(|reader| reader.buffered).sum()
    }
}

/// Returns the `Stage` for a partition without a valid position: an offset lookup as the `reset` policy demands, or an
/// error if the policy is `None`.
pub(super) fn reset_stage(reset: OffsetReset, partition: &TopicPartition) -> Stage {
    match reset {
        OffsetReset::Earliest => Stage::Reset(OffsetSpec::Earliest, None),
        OffsetReset::Latest => Stage::Reset(OffsetSpec::Latest, None),
        OffsetReset::None => Stage::Failed(ClientError::NoPosition {
            topic: Arc::clone(&partition.topic),
            partition: partition.partition,
        }),
    }
}
