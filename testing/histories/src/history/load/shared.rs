//! The settings and names that all clients of a run share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use millrace_client::{ClientConfig, ConsumerConfig, ConsumerRecord, OffsetReset, TopicPartition};

use super::super::event::Key;
use super::recorder::Recorder;

/// The topic.
pub(crate) const TOPIC: &str = "history";
/// The consumer group.
pub(crate) const GROUP: &str = "history";

/// The process number under which the fault injector appears in the history.
pub(crate) const INJECTOR: u32 = 1_000;

/// Settings and state that all processes of a run share.
#[derive(Debug)]
pub(crate) struct Load {
    /// Bootstrap addresses of the cluster.
    pub(crate) bootstrap: String,
    /// Number of partitions.
    pub(crate) partitions: i32,
    /// Records per second of each client.
    pub(crate) rate: u64,
    /// Bytes of a record's value.
    pub(crate) record_bytes: usize,
    /// Whether producers use `acks=1` without idempotence, so that faults can lose or duplicate records. Users of
    /// a store then make stale reads.
    pub(crate) is_weak: bool,
    /// The run's seed.
    pub(crate) seed: u64,
    /// The recorder of operations.
    pub(crate) recorder: Recorder,
    /// Whether clients should stop.
    pub(crate) stop: AtomicBool,
}

impl Load {
    /// Whether clients should stop.
    pub(crate) fn is_over(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }

    /// All partitions.
    pub(crate) fn partitions(&self) -> Vec<TopicPartition> {
        let topic: Arc<str> = Arc::from(TOPIC);
        (0..self.partitions).map(|partition| TopicPartition::new(Arc::clone(&topic), partition)).collect()
    }

    /// Returns the settings that all clients share, with shorter timeouts and backoffs than the defaults.
    pub(crate) fn settings(&self) -> ClientConfig {
        let mut config = ClientConfig::new(&self.bootstrap);
        config.request_timeout = Duration::from_secs(2);
        config.api_timeout = Duration::from_secs(5);
        config.connect_timeout = Duration::from_secs(1);
        config.retry_backoff = Duration::from_millis(10);
        config.retry_backoff_max = Duration::from_millis(100);
        config.reconnect_backoff = Duration::from_millis(10);
        config.reconnect_backoff_max = Duration::from_millis(200);
        config
    }

    pub(super) fn consumer(&self, reset: OffsetReset) -> ConsumerConfig {
        let mut config = ConsumerConfig::new(&self.bootstrap);
        config.client = self.settings();
        config.offset_reset = reset;
        config.auto_commit = false;
        config.fetch_max_wait = Duration::from_millis(100);
        config
    }

    /// Returns the value of a record: its number, and padding.
    pub(super) fn value(&self, number: u64) -> Vec<u8> {
        let mut text = format!("{number} ");
        while text.len() < self.record_bytes {
            text.push(char::from(b'a' + (text.len() % 26) as u8));
        }
        text.into_bytes()
    }
}

/// Groups `records` by partition, in order, as (offset, record number).
///
/// The record number is parsed from the start of the value. An unparsable value becomes `u64::MAX`, which the checker
/// reports as never sent.
pub(super) fn places(records: &[ConsumerRecord]) -> BTreeMap<Key, Vec<(i64, u64)>> {
    let mut places: BTreeMap<Key, Vec<(i64, u64)>> = BTreeMap::new();
    for record in records {
        let text = record.value.as_deref().and_then(|value| std::str::from_utf8(value).ok());
        let number = text.and_then(|text| text.split(' ').next()?.parse().ok()).unwrap_or(u64::MAX);
        places.entry(key(&record.topic, record.partition)).or_default().push((record.offset, number));
    }
    places
}

pub(super) fn key(topic: &str, partition: i32) -> Key {
    format!("{topic}-{partition}")
}
