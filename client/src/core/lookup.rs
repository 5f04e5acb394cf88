//! Lookups are per-partition requests that must go to the partition's leader: ListOffsets, OffsetForLeaderEpoch and
//! DeleteRecords.
//!
//! A lookup sends one request per leader. Partitions with a retriable error, such as a leader change, are retried until
//! the lookup's deadline.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use kafka_protocol::messages::{
    DeleteRecordsRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, RequestKind, ResponseKind, TopicName,
};
use millrace_types::{ErrorCode, Instant, LeaderEpoch, Offset};

use super::backoff::Backoff;
use super::cluster::{Cluster, RequestId, Target};
use crate::config::Isolation;
use crate::error::{ClientError, Result};
use crate::model::{FoundOffset, TopicPartition};
use crate::wire::text;

/// Metadata may be stale, so a lookup waits for this many refreshes before it reports that a topic or partition does
/// not exist.
const METADATA_ATTEMPTS: u64 = 3;

/// Identity of a lookup within one client.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LookupId(pub u64);

/// The operation to perform on one partition. All partitions of a lookup must use the same variant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LookupOperation {
    /// Look up the offset for this ListOffsets timestamp (-2 means earliest, -1 latest).
    Offset(i64),
    /// Look up the end of this leader epoch (KIP-320).
    EpochEnd(LeaderEpoch),
    /// Delete the records below this offset (KIP-107).
    Delete(Offset),
}

/// The results by partition. For [`LookupOperation::Delete`] the offset is the new log start offset. For
/// [`LookupOperation::EpochEnd`] the result holds a leader epoch and that epoch's end offset.
pub(crate) type LookupResults = BTreeMap<TopicPartition, Result<FoundOffset>>;

#[derive(Debug)]
struct Item {
    ask: LookupOperation,
    running: Option<RequestId>,
    retry_at: Instant,
    attempts: u32,
    last_error: Option<ClientError>,
}

#[derive(Debug)]
struct Lookup {
    items: BTreeMap<TopicPartition, Item>,
    told: LookupResults,
    isolation: Isolation,
    deadline: Instant,
    /// Version of the metadata at the start of the lookup.
    metadata_version: u64,
}

/// The pending lookups.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    lookups: BTreeMap<LookupId, Lookup>,
    running: BTreeMap<RequestId, LookupId>,
    done: VecDeque<(LookupId, LookupResults)>,
    next_id: u64,
}

impl Lookups {
    /// Starts a lookup that is retried until `deadline`.
    pub(crate) fn begin(
        &mut self,
        cluster: &Cluster,
        asks: impl IntoIterator<Item = (TopicPartition, LookupOperation)>,
        isolation: Isolation,
        deadline: Instant,
    ) -> LookupId {
        self.next_id += 1;
        let id = LookupId(self.next_id);
        let item = |ask| Item { ask, running: None, retry_at: Instant::ZERO, attempts: 0, last_error: None };
        let items = asks.into_iter().map(|(partition, ask)| (partition, item(ask))).collect();
        let metadata_version = cluster.metadata.version;
        self.lookups.insert(id, Lookup { items, told: LookupResults::new(), isolation, deadline, metadata_version });
        id
    }

    /// Drops a lookup.
    pub(crate) fn cancel(&mut self, id: LookupId) {
        self.lookups.remove(&id);
    }

    /// Ends all lookups, with `error` for each partition that has no result yet.
    pub(crate) fn fail(&mut self, error: &ClientError) {
        for (id, mut lookup) in std::mem::take(&mut self.lookups) {
            lookup.told.extend(lookup.items.into_keys().map(|partition| (partition, Err(error.clone()))));
            self.done.push_back((id, lookup.told));
        }
    }

    /// Returns the next finished lookup.
    pub(crate) fn poll(&mut self) -> Option<(LookupId, LookupResults)> {
        self.done.pop_front()
    }

    /// Returns when [`Lookups::advance`] must be called next. Retry times in the past are ignored: those partitions are
    /// waiting for metadata, and the Metadata response triggers `advance` anyway.
    pub(crate) fn deadline(&self, now: Instant) -> Instant {
        let times = self.lookups.values().flat_map(|lookup| {
            let retries = lookup.items.values().filter(|item| item.running.is_none()).map(|item| item.retry_at);
            retries.filter(move |at| *at > now).chain([lookup.deadline])
        });
        times.min().unwrap_or(Instant::NEVER)
    }

    /// Sends the requests that are due, and ends the lookups that are complete or that have timed out.
    pub(crate) fn advance(&mut self, now: Instant, cluster: &mut Cluster) {
        let ids: Vec<LookupId> = self.lookups.keys().copied().collect();
        for id in ids {
            let Some(lookup) = self.lookups.get_mut(&id) else { continue };
            if cluster.is_stopped() {
                let items = std::mem::take(&mut lookup.items).into_keys();
                lookup.told.extend(items.map(|partition| (partition, Err(ClientError::Closed))));
            }
            for (leader, partitions) in lookup.by_leader(now, cluster) {
                let Some(request) = lookup.request(cluster, &partitions) else { continue };
                let timeout = lookup.deadline.since(now).min(cluster.config.request_timeout);
                let request = cluster.send(now, Target::Broker(leader), request, timeout);
                self.running.insert(request, id);
                for partition in &partitions {
                    if let Some(item) = lookup.items.get_mut(partition) {
                        item.running = Some(request);
                    }
                }
            }
            if lookup.deadline <= now {
                lookup.give_up(cluster);
            }
            if lookup.items.is_empty()
                && let Some(lookup) = self.lookups.remove(&id)
            {
                self.done.push_back((id, lookup.told));
            }
        }
    }

    /// If a lookup sent `request`, applies the result to that lookup and returns `None`. Otherwise returns `result` for
    /// the caller to handle.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        cluster: &mut Cluster,
        request: RequestId,
        result: Result<ResponseKind>,
    ) -> Option<Result<ResponseKind>> {
        let Some(id) = self.running.remove(&request) else { return Some(result) };
        let lookup = self.lookups.get_mut(&id)?;
        let (rows, missing) = match result {
            Ok(response) => (read(response), ClientError::protocol("response", "a partition is missing")),
            Err(error) => (Vec::new(), error),
        };
        for (partition, row) in rows {
            lookup.settle(now, cluster, request, &partition, row);
        }
        let left: Vec<TopicPartition> = lookup
            .items
            .iter()
            .filter(|(_, item)| item.running == Some(request))
            .map(|(partition, _)| partition.clone())
            .collect();
        for partition in left {
            lookup.settle(now, cluster, request, &partition, Err(missing.clone()));
        }
        None
    }
}

impl Lookup {
    /// Returns the partitions that are due to be requested, grouped by leader. Partitions with a permanent metadata
    /// error, such as an unknown topic, are completed with that error instead.
    fn by_leader(&mut self, now: Instant, cluster: &mut Cluster) -> BTreeMap<i32, Vec<TopicPartition>> {
        let mut leaders: BTreeMap<i32, Vec<TopicPartition>> = BTreeMap::new();
        let mut impossible = Vec::new();
        for (partition, item) in &mut self.items {
            if item.running.is_some() || item.retry_at > now {
                continue;
            }
            cluster.metadata.want(now, &partition.topic);
            match locate(cluster, partition, cluster.metadata.version >= self.metadata_version + METADATA_ATTEMPTS) {
                Ok(Some(leader)) => leaders.entry(leader).or_default().push(partition.clone()),
                // The leader is unknown, so request metadata. `by_leader` runs again after the response.
                Ok(None) if cluster.metadata.asking.is_none() => cluster.metadata.look_again(),
                Ok(None) => {}
                Err(error) => impossible.push((partition.clone(), error)),
            }
        }
        for (partition, error) in impossible {
            if error.is_unauthorized() {
                // The user may get the permission at any time, and the cache would hide that from the next lookup.
                cluster.metadata.look_again();
            }
            self.items.remove(&partition);
            self.told.insert(partition, Err(error));
        }
        leaders
    }

    /// Builds one request for `partitions`, which have the same leader.
    fn request(&self, cluster: &Cluster, partitions: &[TopicPartition]) -> Option<RequestKind> {
        let mut topics: BTreeMap<&Arc<str>, Vec<(i32, LeaderEpoch, LookupOperation)>> = BTreeMap::new();
        for partition in partitions {
            let epoch = cluster.metadata.leader(&partition.topic, partition.partition).map_or(-1, |(_, epoch)| epoch);
            let ask = self.items.get(partition)?.ask;
            topics.entry(&partition.topic).or_default().push((partition.partition, epoch, ask));
        }
        let name = |topic: &Arc<str>| TopicName(text(topic));
        let first = self.items.get(partitions.first()?)?.ask;
        Some(match first {
            LookupOperation::Offset(_) => {
                let row = |(partition, epoch, ask)| {
                    let timestamp = if let LookupOperation::Offset(timestamp) = ask { timestamp } else { -1 };
                    ListOffsetsPartition::default()
                        .with_partition_index(partition)
                        .with_current_leader_epoch(epoch)
                        .with_timestamp(timestamp)
                };
                let topics = topics.into_iter().map(|(topic, rows)| {
                    ListOffsetsTopic::default()
                        .with_name(name(topic))
                        .with_partitions(rows.into_iter().map(row).collect())
                });
                RequestKind::ListOffsets(
                    ListOffsetsRequest::default()
                        .with_replica_id((-1).into())
                        .with_isolation_level(i8::from(self.isolation == Isolation::ReadCommitted))
                        .with_topics(topics.collect()),
                )
            }
            LookupOperation::EpochEnd(_) => {
                let row = |(partition, epoch, ask)| {
                    let wanted = if let LookupOperation::EpochEnd(wanted) = ask { wanted } else { -1 };
                    OffsetForLeaderPartition::default()
                        .with_partition(partition)
                        .with_current_leader_epoch(epoch)
                        .with_leader_epoch(wanted)
                };
                let topics = topics.into_iter().map(|(topic, rows)| {
                    let rows = rows.into_iter().map(row).collect();
                    OffsetForLeaderTopic::default().with_topic(name(topic)).with_partitions(rows)
                });
                let request = OffsetForLeaderEpochRequest::default().with_replica_id((-1).into());
                RequestKind::OffsetForLeaderEpoch(request.with_topics(topics.collect()))
            }
            LookupOperation::Delete(_) => {
                let row = |(partition, _, ask)| {
                    let offset = if let LookupOperation::Delete(offset) = ask { offset } else { 0 };
                    DeleteRecordsPartition::default().with_partition_index(partition).with_offset(offset)
                };
                let topics = topics.into_iter().map(|(topic, rows)| {
                    DeleteRecordsTopic::default()
                        .with_name(name(topic))
                        .with_partitions(rows.into_iter().map(row).collect())
                });
                let timeout = i32::try_from(cluster.config.request_timeout.as_millis()).unwrap_or(i32::MAX);
                let request = DeleteRecordsRequest::default().with_timeout_ms(timeout);
                RequestKind::DeleteRecords(request.with_topics(topics.collect()))
            }
        })
    }

    fn settle(
        &mut self,
        now: Instant,
        cluster: &mut Cluster,
        request: RequestId,
        partition: &TopicPartition,
        row: Result<FoundOffset>,
    ) {
        let Some(item) = self.items.get_mut(partition).filter(|item| item.running == Some(request)) else { return };
        item.running = None;
        match row {
            Err(error) if error.is_retriable() => {
                cluster.metadata.invalidate();
                let first = cluster.config.retry_backoff;
                let longest = cluster.config.retry_backoff_max;
                item.retry_at = now.after(cluster.random.backoff(first, longest, item.attempts));
                item.attempts = item.attempts.saturating_add(1);
                cluster.note_retry(now, &error);
                item.last_error = Some(error);
            }
            row => {
                self.items.remove(partition);
                self.told.insert(partition.clone(), row.map_err(|error| error.on_topic(&partition.topic)));
            }
        }
    }

    fn give_up(&mut self, cluster: &Cluster) {
        for (partition, item) in std::mem::take(&mut self.items) {
            let what = match item.ask {
                LookupOperation::Offset(_) => "ListOffsets",
                LookupOperation::EpochEnd(_) => "OffsetForLeaderEpoch",
                LookupOperation::Delete(_) => "DeleteRecords",
            };
            let leader_error = cluster.leader_error(&partition.topic, partition.partition);
            let cause = cluster.problem().or(leader_error).or(item.last_error);
            self.told.insert(partition, Err(ClientError::timeout(what, cause)));
        }
    }
}

/// Returns the leader of `partition`, or `None` while the leader is unknown.
///
/// Metadata that lacks the topic or partition may just be stale, so the result is then normally `None`. With
/// `believe_denial`, the metadata is trusted and a missing topic or partition is an error.
pub(crate) fn locate(cluster: &Cluster, partition: &TopicPartition, believe_denial: bool) -> Result<Option<i32>> {
    let Some(topic) = cluster.metadata.topics.get(&partition.topic) else { return Ok(None) };
    match topic.error {
        ErrorCode::None => {}
        code => {
            let error = ClientError::broker("Metadata", code).on_topic(&partition.topic);
            let retry = error.is_retriable() && !(believe_denial && code == ErrorCode::UnknownTopicOrPartition);
            return if retry { Ok(None) } else { Err(error) };
        }
    }
    let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
    if partition.partition < 0 || (partition.partition >= count && believe_denial) {
        let topic = Arc::clone(&partition.topic);
        return Err(ClientError::UnknownPartition { topic, partition: partition.partition, count });
    }
    Ok(cluster.metadata.leader(&partition.topic, partition.partition).map(|(leader, _)| leader))
}

/// Extracts the offset or error of each partition from a response.
fn read(response: ResponseKind) -> Vec<(TopicPartition, Result<FoundOffset>)> {
    let check = |api, code, found| match ErrorCode::from_code(code) {
        ErrorCode::None => Ok(found),
        code => Err(ClientError::broker(api, code)),
    };
    let mut rows = Vec::new();
    match response {
        ResponseKind::ListOffsets(response) => {
            for topic in response.topics {
                let name: Arc<str> = Arc::from(topic.name.0.as_str());
                for row in topic.partitions {
                    let found =
                        FoundOffset { offset: row.offset, timestamp: row.timestamp, leader_epoch: row.leader_epoch };
                    let partition = TopicPartition::new(Arc::clone(&name), row.partition_index);
                    rows.push((partition, check("ListOffsets", row.error_code, found)));
                }
            }
        }
        ResponseKind::OffsetForLeaderEpoch(response) => {
            for topic in response.topics {
                let name: Arc<str> = Arc::from(topic.topic.0.as_str());
                for row in topic.partitions {
                    let found = FoundOffset { offset: row.end_offset, timestamp: -1, leader_epoch: row.leader_epoch };
                    let partition = TopicPartition::new(Arc::clone(&name), row.partition);
                    rows.push((partition, check("OffsetForLeaderEpoch", row.error_code, found)));
                }
            }
        }
        ResponseKind::DeleteRecords(response) => {
            for topic in response.topics {
                let name: Arc<str> = Arc::from(topic.name.0.as_str());
                for row in topic.partitions {
                    let found = FoundOffset { offset: row.low_watermark, timestamp: -1, leader_epoch: -1 };
                    let partition = TopicPartition::new(Arc::clone(&name), row.partition_index);
                    rows.push((partition, check("DeleteRecords", row.error_code, found)));
                }
            }
        }
        _ => {}
    }
    rows
}
