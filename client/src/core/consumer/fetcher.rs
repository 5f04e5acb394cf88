//! Sends fetch requests, one at a time per broker, and handles the responses for each partition.
//!
//! Each batch is copied out of its response, since a reference would keep the whole response in memory. Once a batch is
//! decompressed, its decompressed size counts towards `prefetch_max_bytes`. At the limit, the consumer drops the
//! buffered records of paused partitions, so they do not block others.
//!
//! A partition with more than `max_partition_fetch_bytes` buffered leaves the fetch session. When the application has
//! drained it, it can rejoin only with the next fetch, and so must wait for the current one to return. To keep that
//! delay short, the consumer lowers the maximum wait of each fetch to half of the time for which the partition has been
//! out of the session.
//!
//! With `client_rack`, a consumer reads from the follower that the leader names (KIP-392). If a fetch from that
//! follower fails, the consumer reads from the leader and omits its rack for `retry_backoff_max`, because the leader
//! would name the same follower again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse, RequestKind, ResponseKind, TopicName};
use millrace_types::{ErrorCode, Instant};
use uuid::Uuid;

use super::ConsumerCore;
use super::reader::{Stage, corrupt};
use super::readers::{Entry, Slot, put};
use super::reports::ResetCause;
use crate::config::{Isolation, OffsetReset};
use crate::core::cluster::RequestId;
use crate::error::{ClientError, Result};
use crate::model::{OffsetSpec, TopicPartition};
use crate::wire::text;

/// How long the consumer reads from a follower before it asks the leader again for the best replica.
///
/// A follower that has stopped replicating, for example on a full disk, still answers without an error. Without this
/// limit, the consumer would keep fetching from that follower and get no new records.
const FOLLOWER_READ_PERIOD: Duration = Duration::from_secs(10);

impl ConsumerCore {
    /// Files each reader that has changed under the broker from which it is fetched: its leader, or the follower that
    /// the leader has recommended.
    pub(super) fn review(&mut self, now: Instant) {
        if std::mem::replace(&mut self.sessions_version, self.readers.version) != self.readers.version {
            self.sessions.values_mut().for_each(super::session::Session::clear);
        }
        for slot in self.readers.take_dirty(now) {
            self.update_topic_id(slot);
            let is_unsettled = self.file(now, slot).unwrap_or_default();
            self.readers.reviewed(now, slot, is_unsettled);
        }
    }

    /// Returns whether the reader needs a position, or a check of it.
    fn file(&mut self, now: Instant, slot: Slot) -> Option<bool> {
        let Entry { partition, reader, filed, is_split, .. } = self.readers.at_quietly(slot)?;
        let metadata = &mut self.cluster.metadata;
        if reader.take_corruption() {
            // Retry at the leader, whose copy of the corrupt batch may be intact.
            reader.stay_at_leader(now, &self.config.client);
            reader.pause(now, &self.config.client, &mut self.cluster.random);
        }
        reader.preferred =
            reader.preferred.filter(|(broker, until)| *until > now && metadata.nodes.contains_key(broker));
        let leader = metadata.leader(&partition.topic, partition.partition);
        let source = leader.map(|(leader, epoch)| (reader.preferred.map_or(leader, |(broker, _)| broker), epoch));
        reader.fetching.take_if(|fetching| Some(*fetching) != source);
        let is_wanted =
            reader.wants_fetch(now, &self.config) && reader.wrong_metadata.is_none_or(|wrong| wrong < metadata.version);
        let broker = source.map(|(broker, _)| broker);
        if let Some(former) = std::mem::replace(&mut filed.broker, broker).filter(|former| Some(*former) != broker) {
            self.sessions.entry(former).or_default().remove(slot);
        }
        if let Some(broker) = broker {
            let session = self.sessions.entry(broker).or_default();
            session.set_wanted(now, slot, is_wanted, reader.fetching.is_none());
            session.at_leader_until = session.at_leader_until.max(reader.at_leader_until);
            put(&mut session.followed, slot, leader != source);
        } else if is_wanted {
            metadata.look_again();
        }
        // A stream that was dropped is offered again once its pause is over.
        self.changed |= !*is_split && std::mem::replace(&mut filed.is_pausing, reader.retry_at > now);
        let is_doubtful =
            |(_, epoch)| epoch > reader.checked_epoch || (reader.switched_back && epoch < reader.leader_epoch);
        Some(reader.stage != Stage::Reading || leader.is_some_and(is_doubtful))
    }

    /// Sends a fetch to each broker that has none in flight.
    pub(super) fn fetch(&mut self, now: Instant) {
        self.leave_silent_followers(now);
        self.make_room(now);
        self.review(now);
        if self.readers.is_full() {
            return;
        }
        let idle =
            self.sessions.iter().filter(|(_, session)| session.in_flight.is_none() && !session.wanted.is_empty());
        for broker in idle.map(|(broker, _)| *broker).collect::<Vec<_>>() {
            if self.cluster.ready(now, broker) {
                self.send_fetch(now, broker);
            }
        }
    }

    /// Switches partitions back to their leader if the follower they read from is unresponsive or unreachable. This is
    /// safe because the leader has every record that the follower has.
    fn leave_silent_followers(&mut self, now: Instant) {
        self.review(now);
        for (broker, session) in self.sessions.iter().filter(|(_, session)| !session.followed.is_empty()) {
            if self.cluster.is_broker_silent(now, *broker) || self.cluster.is_broker_out_of_reach(now, *broker) {
                for slot in &session.followed {
                    let Some(entry) = self.readers.at_mut(*slot) else { continue };
                    entry.reader.stay_at_leader(now, &self.config.client);
                }
            }
        }
    }

    fn send_fetch(&mut self, now: Instant, broker: i32) {
        let room = self.readers.budget.response(self.sessions.len(), &self.config);
        let Some(session) = self.sessions.get_mut(&broker) else { return };
        // A session would save nothing for one partition, and takes a place in the broker's cache.
        let mut changes = session.take_changes(self.readers.len() > 1);
        if changes.names_all() {
            // The broker fills the response in request order, up to the size limit. Start at a random partition so that
            // none is starved.
            let first = self.cluster.random.below(changes.named.len());
            changes.named.rotate_left(first);
        }
        let mut rows: Vec<FetchTopic> = Vec::new();
        let mut places: BTreeMap<Arc<str>, usize> = BTreeMap::new();
        for slot in &changes.named {
            let Some(Entry { partition, reader, .. }) = self.readers.at_quietly(*slot) else { continue };
            let epoch = self.cluster.metadata.leader(&partition.topic, partition.partition).map_or(-1, |(_, e)| e);
            reader.fetching = Some((broker, epoch));
            let row = FetchPartition::default()
                .with_partition(partition.partition)
                .with_current_leader_epoch(epoch)
                .with_fetch_offset(reader.next_fetch)
                .with_partition_max_bytes(reader.fetch_bytes(&self.config));
            let at = *places.entry(Arc::clone(&partition.topic)).or_insert_with(|| {
                session.topics.insert(reader.topic_id, Arc::clone(&partition.topic));
                let topic = FetchTopic::default().with_topic(TopicName(text(&partition.topic)));
                rows.push(topic.with_topic_id(reader.topic_id));
                rows.len() - 1
            });
            rows.get_mut(at).into_iter().for_each(|topic| topic.partitions.push(row.clone()));
        }
        let forgotten: Vec<&Entry> = changes.forgotten.iter().filter_map(|slot| self.readers.at(*slot)).collect();
        let forgotten = forgotten.chunk_by(|one, next| one.partition.topic == next.partition.topic);
        // Without a rack, the leader answers the fetch itself and recommends no follower.
        let rack = if now < session.at_leader_until { None } else { self.config.client_rack.as_deref() };
        let wait = session.wait(now, self.config.fetch_max_wait);
        let request = FetchRequest::default()
            .with_replica_id((-1).into())
            .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
            .with_min_bytes(self.config.fetch_min_bytes)
            .with_max_bytes(self.config.fetch_max_bytes.min(room))
            .with_isolation_level(i8::from(self.config.isolation == Isolation::ReadCommitted))
            .with_rack_id(text(rack.unwrap_or_default()))
            .with_session_id(changes.id)
            .with_session_epoch(changes.epoch)
            .with_topics(rows)
            .with_forgotten_topics_data(forgotten.filter_map(forgotten_topic).collect());
        let id = self.cluster.send_ready(now, broker, RequestKind::Fetch(request), true);
        session.in_flight = Some((id, changes.names_all()));
    }

    /// Handles the response to a fetch.
    pub(super) fn fetch_answered(&mut self, now: Instant, id: RequestId, result: Result<ResponseKind>) {
        // The slots in a session are valid only after a review.
        self.review(now);
        let mut sessions = self.sessions.iter_mut();
        let found = sessions.find_map(|(broker, it)| Some((*broker, it.in_flight.take_if(|sent| sent.0 == id)?.1, it)));
        let Some((broker, names_all, session)) = found else { return };
        let error = match result {
            Ok(ResponseKind::Fetch(response)) => match ErrorCode::from_code(response.error_code) {
                ErrorCode::None => {
                    session.answered(response.session_id);
                    return self.fetch_rows(now, broker, response);
                }
                code => ClientError::broker("Fetch", code),
            },
            Ok(_) => ClientError::protocol("Fetch", "a response to another request"),
            Err(error) => error,
        };
        session.restart();
        // A broker may evict a session at any time.
        if !names_all && error.code().is_some() {
            return;
        }
        self.cluster.metadata.invalidate();
        for slot in std::mem::take(&mut session.known) {
            self.fetch_failed(now, broker, slot, error.clone());
        }
    }

    fn fetch_rows(&mut self, now: Instant, broker: i32, response: FetchResponse) {
        for node in &response.node_endpoints {
            self.cluster.metadata.add_node(node.node_id.0, &node.host, node.port, node.rack.as_deref());
        }
        for topic in response.responses {
            let named = Some(topic.topic.0.as_str()).filter(|name| !name.is_empty()).map(Arc::from);
            let by_id = || self.sessions.get(&broker)?.topics.get(&topic.topic_id).cloned();
            let Some(mut partition) = named.or_else(by_id).map(|name| TopicPartition::new(name, 0)) else { continue };
            for row in topic.partitions {
                partition.partition = row.partition_index;
                let hint = &row.current_leader;
                if hint.leader_id.0 >= 0 {
                    self.cluster.metadata.hint(
                        &partition.topic,
                        row.partition_index,
                        hint.leader_id.0,
                        hint.leader_epoch,
                    );
                }
                if let Some(slot) = self.readers.slot(&partition) {
                    self.fetch_row(now, broker, slot, topic.topic_id, row);
                }
            }
        }
    }

    fn fetch_row(&mut self, now: Instant, broker: i32, slot: Slot, topic_id: Uuid, row: PartitionData) {
        let Some(Entry { partition, reader, .. }) = self.readers.at_mut(slot) else { return };
        // Ignore a stale response: a seek or a leader change has abandoned this fetch since it was sent.
        if !reader.is_fetching_from(broker) || reader.stage != Stage::Reading {
            // A session does not repeat the high watermark.
            if topic_id.is_nil() || topic_id == reader.topic_id {
                reader.high_watermark = reader.high_watermark.max(row.high_watermark);
            }
            return;
        }
        let code = ErrorCode::from_code(row.error_code);
        if code != ErrorCode::None {
            let error = ClientError::broker("Fetch", code).on_topic(&partition.topic);
            return self.fetch_failed(now, broker, slot, error);
        }
        if row.preferred_read_replica.0 >= 0 {
            reader.fetching = None;
            let broker = row.preferred_read_replica.0;
            let client = &self.config.client;
            if reader.stays_at_leader(now) {
                // The leader recommends a follower although the request had no rack. Ignore the recommendation, and
                // back off so that the consumer does not refetch in a tight loop.
                reader.pause(now, client, &mut self.cluster.random);
            } else if self.cluster.metadata.nodes.contains_key(&broker) {
                reader.preferred = Some((broker, now.after(client.metadata_max_age.min(FOLLOWER_READ_PERIOD))));
            } else {
                // The recommended follower is missing from the cached metadata. Stay with the leader and refresh the
                // cache.
                reader.stay_at_leader(now, client);
                self.cluster.metadata.invalidate();
            }
            return;
        }
        if reader.last_stable.0 != row.last_stable_offset || reader.last_stable.0 >= reader.high_watermark {
            reader.last_stable = (row.last_stable_offset, now);
        }
        reader.high_watermark = row.high_watermark;
        let aborted = row.aborted_transactions.unwrap_or_default();
        let aborted = aborted.into_iter().map(|aborted| (aborted.first_offset, aborted.producer_id.0)).collect();
        let records = row.records.unwrap_or_default();
        self.counts.bytes += records.len() as u64;
        self.changed = true;
        if !records.is_empty() {
            reader.raise_allowance(now, &self.config);
        }
        match reader.fetched(records, aborted) {
            Ok(()) => reader.fetch_succeeded(),
            Err(error) => {
                let error = corrupt(partition, reader.next_fetch, &error);
                self.fetch_failed(now, broker, slot, error);
            }
        }
    }

    /// Handles a failed fetch of a partition: tries again, resets the position, or reports the error to the
    /// application.
    fn fetch_failed(&mut self, now: Instant, broker: i32, slot: Slot, error: ClientError) {
        let client = &self.config.client;
        let entry = self.readers.at_mut(slot).filter(|entry| entry.reader.is_fetching_from(broker));
        let Some(Entry { partition, reader, .. }) = entry else { return };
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
            // The start of the log comes first even with "latest", or one deleted record would skip all that remain.
            let may_choose = self.config.offset_reset != OffsetReset::None;
            reader.find(reset_stage(if may_choose { OffsetReset::Earliest } else { OffsetReset::None }, partition));
            reader.left = Some((reader.position, ResetCause::OutOfRange));
            self.changed = true;
            return;
        }
        reader.pause(now, client, &mut self.cluster.random);
        let silent = error.is_retriable() && !matches!(error, ClientError::Corrupt { .. });
        if silent {
            self.cluster.note_retry(now, &error);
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
}

fn forgotten_topic(entries: &[&Entry]) -> Option<ForgottenTopic> {
    let Entry { partition, reader, .. } = entries.first()?;
    let topic = ForgottenTopic::default().with_topic(TopicName(text(&partition.topic))).with_topic_id(reader.topic_id);
    Some(topic.with_partitions(entries.iter().map(|entry| entry.partition.partition).collect()))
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
