//! Reads a compacted topic as a table: first the latest value of each key, then every change.
//!
//! `LatestValues` keeps each key's last committed record, up to a limit. It fails when the topic's id changes, so that
//! the values of two topics never mix.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures_util::Stream;
use millrace_types::{ErrorCode, Offset};
use uuid::Uuid;

use super::Consumer;
use crate::config::{ConsumerConfig, Isolation, OffsetReset};
use crate::core::Machine;
use crate::core::consumer::{ConsumerCore, Polled};
use crate::core::latest::Snapshot;
use crate::error::{ClientError, Result};
use crate::model::{ConsumerRecord, OffsetSpec, TopicPartition};
use crate::security::Secured;

/// An item of [`LatestValues`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyUpdate {
    /// The record's key has the record's value.
    Value(ConsumerRecord),
    /// The record's key was deleted. This only occurs after [`KeyUpdate::CaughtUp`].
    Deleted(ConsumerRecord),
    /// Every key that had a value when the reader connected has been returned once, or has been deleted since.
    CaughtUp,
}

/// Reads the latest value of each key of a topic, and then follows the topic's changes.
///
/// The reader first reads all partitions to their end, and keeps the latest values in memory. So it returns each key
/// once before [`KeyUpdate::CaughtUp`], however much of the topic the brokers have compacted. It skips records without
/// a key. A reader that takes longer than the topic's `delete.retention.ms` to catch up may miss a deletion.
///
/// The reader always uses [`Isolation::ReadCommitted`], because compaction keeps only committed values. It does not see
/// records behind an open transaction until that transaction ends.
#[derive(Debug)]
pub struct LatestValues {
    consumer: Consumer,
    topic: Arc<str>,
    /// The id that the topic had when the reader connected. It is nil if the brokers do not report topic ids.
    topic_id: Uuid,
    /// The end offsets that the reader must reach, and the values so far. `None` once it has reached them.
    loading: Option<(BTreeMap<TopicPartition, Offset>, Snapshot)>,
    ready: VecDeque<KeyUpdate>,
    /// The error that has made the values incomplete. Every later call returns it.
    failure: Option<ClientError>,
}

impl LatestValues {
    /// Connects to the cluster and looks up the end of `topic`. `max_bytes` limits the memory for the latest values.
    /// The settings `group_id`, `offset_reset` and `isolation` are ignored.
    ///
    /// # Errors
    /// The errors of [`Consumer::connect`], or the topic does not exist, or its end is not known within `api_timeout`.
    pub async fn connect(config: ConsumerConfig, topic: &str, max_bytes: usize) -> Result<Self> {
        Self::start(Secured::plain(config), topic, max_bytes).await
    }

    pub(super) async fn start(mut client: Secured<ConsumerConfig>, topic: &str, max_bytes: usize) -> Result<Self> {
        let config = &mut client.config;
        config.group_id = None;
        config.offset_reset = OffsetReset::Earliest;
        config.allow_auto_create_topics = false;
        config.isolation = Isolation::ReadCommitted;
        let consumer = client.connect().await?;
        let topic = Arc::from(topic);
        let found = tokio::time::timeout(consumer.api_timeout, find_topic(&consumer, &topic)).await;
        let topic_id =
            found.map_err(|_| ClientError::timeout("waiting for the topic's metadata", consumer.obstacle()))??;
        let mut reader = Self { consumer, topic, topic_id, loading: None, ready: VecDeque::new(), failure: None };
        reader.assign_all_partitions()?;
        let specs = reader.consumer.assignment().into_iter().map(|partition| (partition, OffsetSpec::Latest));
        let ends = reader.consumer.offsets(&specs.collect()).await?;
        let ends = ends.into_iter().map(|(partition, end)| (partition, end.offset)).collect();
        reader.loading = Some((ends, Snapshot::new(max_bytes)));
        Ok(reader)
    }

    /// Waits for the next item. No item is lost if the future is dropped.
    ///
    /// # Errors
    /// The errors of [`Consumer::poll`], or the latest values need more memory than `max_bytes`, or the topic was
    /// deleted and created again. After the last two errors, only a new reader can continue.
    pub async fn next(&mut self) -> Result<KeyUpdate> {
        let notify = Arc::clone(&self.consumer.changed);
        loop {
            if let Some(error) = &self.failure {
                return Err(error.clone());
            }
            if let Some(update) = self.ready.pop_front() {
                return Ok(update);
            }
            let changed = notify.notified();
            tokio::pin!(changed);
            // Register for notifications before calling the core, so that no change in between is missed.
            changed.as_mut().enable();
            self.assign_all_partitions()?;
            // `Consumer::poll` would keep waiting if a partition ends with batches that have no records to return.
            let polled = self.consumer.host.with(|front, _| front.core.poll(self.consumer.max_poll_records));
            let has_reached_ends = self.has_reached_ends();
            // This check comes last, so that the records and the positions above are known to be from the first topic.
            if self.is_recreated() {
                let reason = "the topic was deleted and created again, so the values read so far are obsolete";
                self.failure = Some(ClientError::State { reason });
                continue;
            }
            match polled? {
                Polled::Records(records) => self.failure = self.take(records).err(),
                _ if has_reached_ends => {}
                _ => changed.await,
            }
            if has_reached_ends && let Some((_, snapshot)) = self.loading.take() {
                self.ready.extend(snapshot.into_records().into_iter().map(KeyUpdate::Value));
                self.ready.push_back(KeyUpdate::CaughtUp);
            }
        }
    }

    /// Returns the items as a stream. It ends only after an error from which the reader cannot recover.
    pub fn stream(self) -> impl Stream<Item = Result<KeyUpdate>> + Send {
        futures_util::stream::unfold(Some(self), |reader| async move {
            let mut reader = reader?;
            let item = reader.next().await;
            let has_ended = reader.failure.is_some() || item.as_ref().is_err_and(ClientError::is_fatal);
            Some((item, (!has_ended).then_some(reader)))
        })
    }

    fn take(&mut self, records: Vec<ConsumerRecord>) -> Result<()> {
        for record in records.into_iter().filter(|record| record.key.is_some()) {
            match &mut self.loading {
                Some((_, snapshot)) => snapshot.apply(record)?,
                None if record.value.is_some() => self.ready.push_back(KeyUpdate::Value(record)),
                None => self.ready.push_back(KeyUpdate::Deleted(record)),
            }
        }
        Ok(())
    }

    fn has_reached_ends(&self) -> bool {
        let Some((ends, _)) = &self.loading else { return false };
        let positions = self.consumer.positions();
        ends.iter().all(|(partition, end)| positions.get(partition).is_some_and(|position| position >= end))
    }

    /// Whether the cached metadata has another topic under the same name. The consumer then reads that topic.
    fn is_recreated(&self) -> bool {
        let id = self.consumer.topic_id(&self.topic);
        !id.is_nil() && !self.topic_id.is_nil() && id != self.topic_id
    }

    /// Assigns all partitions of the topic to the consumer, if the cached metadata has more than are assigned.
    fn assign_all_partitions(&self) -> Result<()> {
        let count = self.consumer.host.peek(|front, _| partition_count(&mut front.core, &self.topic));
        let count = count.ok().flatten().unwrap_or(0);
        if count <= self.consumer.assignment().len() {
            return Ok(());
        }
        let all = (0..).take(count).map(|partition| TopicPartition::new(Arc::clone(&self.topic), partition));
        self.consumer.assign(&all.collect::<Vec<_>>())
    }
}

impl Consumer {
    /// The id of `topic`, or nil if it is not known.
    pub(crate) fn topic_id(&self, topic: &str) -> Uuid {
        self.host.peek(|front, _| topic_id(&mut front.core, topic))
    }
}

/// Waits until the consumer knows the partitions of `topic`, and returns the topic's id.
async fn find_topic(consumer: &Consumer, topic: &Arc<str>) -> Result<Uuid> {
    consumer.host.with(|front, now| front.core.cluster().metadata.want(now.instant, topic));
    loop {
        let moved = consumer.host.moved.notified();
        tokio::pin!(moved);
        moved.as_mut().enable();
        let (count, id) =
            consumer.host.peek(|front, _| (partition_count(&mut front.core, topic), topic_id(&mut front.core, topic)));
        if count?.is_some() {
            return Ok(id);
        }
        moved.await;
    }
}

/// The id of `topic` in the cached metadata, or nil if it is not known.
fn topic_id(core: &mut ConsumerCore, topic: &str) -> Uuid {
    core.cluster().metadata.topic(topic).map_or(Uuid::nil(), |known| known.id)
}

/// The number of partitions of `topic` in the cached metadata, or `None` if the client has to wait for it.
fn partition_count(core: &mut ConsumerCore, topic: &str) -> Result<Option<usize>> {
    let Some(known) = core.cluster().metadata.topics.get(topic) else { return Ok(None) };
    let error = ClientError::about("Metadata", known.error, "topic", topic);
    match known.error {
        ErrorCode::None => Ok(Some(known.partitions.len())),
        code if code != ErrorCode::UnknownTopicOrPartition && error.is_retriable() => Ok(None),
        _ => Err(error),
    }
}
