//! The requests to one broker of the source, one at a time. Fetches use a session (KIP-227), so that an idle partition
//! costs both sides little.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::fetch_response::FetchableTopicResponse;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, FetchRequest, ListOffsetsRequest, TopicName};
use millrace_host::text;
use millrace_types::{Instant, LeaderEpoch, Offset, Timestamp};
use uuid::Uuid;

use super::Key;

/// The limit of a response. The source exceeds it for a first batch that is larger.
const FETCH_BYTES: i32 = 3 << 20;
/// The limit of a session's first response. It grows while the line delivers a response within [`BRISK`].
const FIRST_BYTES: i32 = 256 << 10;
const BRISK: Duration = Duration::from_secs(2);
/// The interval at which a session lists its idle partitions again. Until then, a source with an older release of
/// Millrace may not tell that the log start offset of such a partition has risen.
const RELIST_MS: u64 = 10_000;

/// A partition's next request. A response counts only while the partition still has the same need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct NextRequest {
    /// Differs each time that the partition begins again at its log end.
    pub(super) attempt: u64,
    pub(super) topic_id: Uuid,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) ask: Ask,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ask {
    /// The batches from this offset on, and whether the source's epoch of our last batch reaches it (KIP-320).
    Batches(Offset, Option<LeaderEpoch>),
    /// The log start offset.
    Start,
    /// The high watermark. In a fetch, that of a new leader may be too low (KIP-207).
    End,
}

#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) is_busy: bool,
    pub(super) not_before: Instant,
    /// The time at which the last successful fetch was sent.
    heard_at: Timestamp,
    /// The partitions that have joined since that fetch.
    unheard: BTreeSet<Key>,
    relisted_at: Option<Timestamp>,
    /// The bytes that the line has lately delivered within [`BRISK`], so that a slow one shows its progress.
    brisk_bytes: Option<i32>,
    id: i32,
    epoch: i32,
    lookups: BTreeMap<Key, NextRequest>,
    wanted: BTreeMap<Key, NextRequest>,
    /// The partitions of the session as the source knows them.
    sent: BTreeMap<Key, NextRequest>,
    changed: BTreeSet<Key>,
    names: BTreeMap<Uuid, Arc<str>>,
    /// Without a session the source serves partitions in our order, so a full fetch begins after this one.
    served_last: Option<Key>,
}

impl Session {
    pub(super) fn set(&mut self, key: &Key, need: Option<NextRequest>) {
        self.lookups.remove(key);
        self.wanted.remove(key);
        if let Some(need) = need {
            let needs = if matches!(need.ask, Ask::Batches(..)) { &mut self.wanted } else { &mut self.lookups };
            needs.insert(key.clone(), need);
        }
        self.changed.insert(key.clone());
    }

    pub(super) fn is_unused(&self) -> bool {
        self.wanted.is_empty() && self.lookups.is_empty()
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        self.wanted.keys().chain(self.lookups.keys()).cloned().collect()
    }

    /// Returns a ListOffsets request with the needs that it serves, if there are any.
    pub(super) fn lookup(&self) -> Option<(ListOffsetsRequest, BTreeMap<Key, NextRequest>)> {
        let all: Vec<_> = self.lookups.iter().map(|(key, need)| (key.clone(), *need)).collect();
        let topics = by_topic(&all, |name, _, needs| {
            let partitions = needs.iter().map(|(key, need)| {
                ListOffsetsPartition::default()
                    .with_partition_index(key.1)
                    .with_current_leader_epoch(need.leader_epoch)
                    .with_timestamp(if need.ask == Ask::Start { -2 } else { -1 })
            });
            ListOffsetsTopic::default().with_name(name).with_partitions(partitions.collect())
        });
        let request = ListOffsetsRequest::default().with_replica_id(BrokerId(-1)).with_topics(topics);
        (!all.is_empty()).then(|| (request, all.into_iter().collect()))
    }

    pub(super) fn fetch(&mut self, max_bytes: i32, mut wait: Duration) -> FetchRequest {
        let mut listed = Vec::new();
        let mut forgotten = Vec::new();
        let mut known = BTreeMap::new();
        if self.id == 0 {
            known = std::mem::take(&mut self.sent);
            self.names.clear();
            self.changed = self.wanted.keys().cloned().collect();
        } else if self.names.contains_key(&Uuid::nil()) {
            // A session that began with names must keep them. Only a listed topic without an id selects that version.
            let by_name = self.wanted.iter().find(|(_, need)| need.topic_id.is_nil());
            self.changed.extend(by_name.map(|(key, _)| key.clone()));
        }
        for key in std::mem::take(&mut self.changed) {
            let sent = self.sent.remove(&key);
            let wanted = self.wanted.get(&key).copied();
            match (sent, wanted) {
                (Some(sent), None) => forgotten.push((key, sent)),
                // The source repeats its ends only for a partition that is new in the session.
                (Some(sent), Some(wanted)) if sent.attempt != wanted.attempt => {
                    self.changed.insert(key.clone());
                    forgotten.push((key, sent));
                    wait = Duration::ZERO;
                }
                (_, Some(wanted)) => {
                    if sent.is_none() {
                        self.names.insert(wanted.topic_id, Arc::clone(&key.0));
                    }
                    if sent.is_none() && !known.contains_key(&key) {
                        self.unheard.insert(key.clone());
                    }
                    self.sent.insert(key.clone(), wanted);
                    listed.push((key, wanted));
                }
                (None, None) => {}
            }
        }
        if self.id == 0 {
            let served = listed.partition_point(|(key, _)| Some(key) <= self.served_last.as_ref());
            listed.rotate_left(served);
        }
        FetchRequest::default()
            .with_unknown_tagged_field(millrace_protocol::CARRY_TAG, bytes::Bytes::new())
            .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(0))
            .with_min_bytes(1)
            .with_max_bytes(max_bytes.min(self.brisk_bytes.unwrap_or(FIRST_BYTES)).clamp(1, FETCH_BYTES))
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(by_topic(&listed, |name, id, needs| {
                let partitions = needs.iter().filter_map(|(key, need)| fetch_partition(key.1, need));
                FetchTopic::default().with_topic(name).with_topic_id(id).with_partitions(partitions.collect())
            }))
            .with_forgotten_topics_data(by_topic(&forgotten, |name, id, needs| {
                let partitions = needs.iter().map(|(key, _)| key.1);
                ForgottenTopic::default().with_topic(name).with_topic_id(id).with_partitions(partitions.collect())
            }))
    }

    /// Notes that a response with `bytes` of records has taken this time.
    pub(super) fn took(&mut self, bytes: u64, time: Duration) {
        let fits = i32::try_from(u128::from(bytes) * BRISK.as_micros() / time.as_micros().max(1)).unwrap_or(i32::MAX);
        let known = self.brisk_bytes.unwrap_or(FIRST_BYTES);
        self.brisk_bytes = Some(if time > BRISK && bytes > 0 { fits } else { known.max(fits) });
    }

    /// Goes on with the session `id`. After 0, the next fetch lists all partitions, and asks for a new session.
    pub(super) fn continue_with(&mut self, id: i32) {
        self.id = id;
        self.epoch = if id == 0 { 0 } else { self.epoch.checked_add(1).unwrap_or(1) };
    }

    /// Notes that the fetch that was sent at this time has its response.
    pub(super) fn heard(&mut self, sent_at: Timestamp) {
        self.heard_at = sent_at;
        self.unheard.clear();
        if sent_at.abs_diff(*self.relisted_at.get_or_insert(sent_at)) >= RELIST_MS {
            self.relisted_at = Some(sent_at);
            self.changed.extend(self.wanted.keys().cloned());
        }
    }

    /// A time at which the partition's high watermark was at most the last one that the source has named.
    pub(super) fn heard_of(&self, key: &Key) -> Option<Timestamp> {
        (self.sent.contains_key(key) && !self.unheard.contains(key)).then_some(self.heard_at)
    }

    pub(super) fn name_of(&self, topic: &FetchableTopicResponse) -> Option<Arc<str>> {
        if topic.topic.is_empty() {
            self.names.get(&topic.topic_id).cloned()
        } else {
            Some(topic.topic.as_str().into())
        }
    }

    /// Returns the need that the response has answered for `key`.
    pub(super) fn answered(&mut self, key: &Key, has_records: bool) -> Option<NextRequest> {
        if has_records {
            self.served_last = Some(key.clone());
        }
        self.sent.get(key).copied()
    }
}

fn fetch_partition(number: i32, need: &NextRequest) -> Option<FetchPartition> {
    let Ask::Batches(offset, last_epoch) = need.ask else { return None };
    let partition = FetchPartition::default()
        .with_partition(number)
        .with_current_leader_epoch(need.leader_epoch)
        .with_fetch_offset(offset)
        .with_last_fetched_epoch(last_epoch.unwrap_or(-1))
        .with_partition_max_bytes(FETCH_BYTES);
    Some(partition)
}

fn by_topic<T>(needs: &[(Key, NextRequest)], topic: impl Fn(TopicName, Uuid, &[(Key, NextRequest)]) -> T) -> Vec<T> {
    let topics = needs.chunk_by(|one, next| one.0.0 == next.0.0 && one.1.topic_id == next.1.topic_id);
    topics.map(|needs| topic(text(&needs[0].0.0).into(), needs[0].1.topic_id, needs)).collect()
}
