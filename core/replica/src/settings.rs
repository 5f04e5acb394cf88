//! Derives the settings of a partition's log and replication from those of its topic and broker.

use std::sync::Arc;
use std::time::Duration;

use millrace_metadata::Image;
use millrace_metadata::config::{
    self, BrokerKey, Difference, LOG_CLEANER_BACKOFF_MS, LOG_CLEANER_DEDUPE_BUFFER_SIZE, LOG_CLEANER_ENABLE,
    LOG_CLEANER_IO_MAX_BYTES_PER_SECOND, LOG_SEGMENT_INITIAL_BYTES, Origin, PRODUCER_IDS_MAX_PER_PARTITION,
    TimestampType as TopicTimestamps, TopicSettings,
};
use millrace_metadata::membership::Feature;
use millrace_protocol::TimestampType;
use millrace_raft::{AckPolicy, UncleanRecovery};
use millrace_storage::{CompactionConfig, ConditionalConfig, LogConfig, QueueConfig};

/// The largest record batch that any topic accepts, regardless of its settings. A larger one could not be replicated.
pub const MAX_BATCH: usize = 100 << 20;

/// `queue.max.bytes` of a topic that has neither that key nor `retention.bytes`.
const QUEUE_MAX_BYTES: u64 = 10 << 30;

/// Builds a log's settings from the topic's settings and this broker's config. `image` is the cluster metadata, and
/// includes that config.
///
/// The broker-wide limit on open segments is left at its default, for the host to fill in.
#[must_use]
pub fn log_config(topic: &TopicSettings, image: &Image) -> LogConfig {
    let config = &image.local().config;
    let segment_bytes = u64::try_from(topic.segment_bytes).unwrap_or(0);
    // A mirror's log start offset follows the source's (rule E3).
    let has_retention = topic.delete && topic.origin != Origin::Mirror;
    let is_store = topic.compact && topic.conditional_bytes.is_some_and(|bytes| bytes > 0);
    LogConfig {
        segment_bytes,
        segment_index_bytes: u64::try_from(topic.segment_index_bytes).unwrap_or(0),
        // Only sealed segments are compacted, so a segment must be sealed by the time its records are overdue.
        segment_ms: if topic.compact { topic.segment_ms.min(topic.max_compaction_lag_ms) } else { topic.segment_ms },
        segment_jitter_ms: topic.segment_jitter_ms,
        // Retention applies only if `cleanup.policy` includes `delete`; -1 turns it off.
        retention_ms: if has_retention { topic.retention_ms } else { -1 },
        retention_bytes: if has_retention { topic.retention_bytes } else { -1 },
        aligns_retention: config.fidelity().removes(Difference::RetentionChecks),
        queues: queues(topic),
        compaction: compaction(topic, image),
        conditional: topic.conditional_bytes.map(|bytes| ConditionalConfig {
            // The old keys of a tiered log are not on the disk, unless it is compacted (rule B17).
            max_bytes: if topic.tier.as_ref().is_some_and(|tier| !tier.keeps_all_local) { 0 } else { bytes },
            keeps_values: topic.compact,
        }),
        tier: topic.tier.clone(),
        gone_folder: topic.gone_folder,
        carried: (topic.origin != Origin::Mirror || !image.membership().supports(Feature::CarriedTransactions))
            .then(|| topic.carried.clone().unwrap_or_default()),
        max_message_bytes: usize::try_from(topic.max_message_bytes).unwrap_or(0).min(MAX_BATCH),
        index_interval_bytes: u32::try_from(topic.index_interval_bytes).unwrap_or(0),
        // A store that lost acknowledged records would give a lock to a second holder, with the same token.
        flush_messages: if is_store { 1 } else { u64::try_from(topic.flush_messages).unwrap_or(1) },
        flush_ms: topic.flush_ms,
        timestamp_type: match topic.timestamp_type {
            TopicTimestamps::CreateTime => TimestampType::CreateTime,
            TopicTimestamps::LogAppendTime => TimestampType::LogAppendTime,
        },
        initial_segment_bytes: match u64::try_from(config.get(LOG_SEGMENT_INITIAL_BYTES)) {
            Ok(first) if !topic.preallocate => first.min(segment_bytes),
            _ => segment_bytes,
        },
        file_delete_delay_ms: topic.file_delete_delay_ms,
        // Expiry goes by the clients' timestamps, and the retry of a forgotten producer would be refused (rule C2).
        producer_expiration_ms: if topic.conditional_bytes.is_some() {
            i64::MAX
        } else {
            image.defaults().producer_expiration_ms
        },
        max_producers: usize::try_from(config.get(PRODUCER_IDS_MAX_PER_PARTITION)).unwrap_or(1),
        is_journaled: image.membership().supports(Feature::SharedJournal),
        ..LogConfig::default()
    }
}

/// Returns the queues of a topic. A mirror needs none, since its source has asked them.
fn queues(topic: &TopicSettings) -> Option<Arc<QueueConfig>> {
    // A tight limit is meant for old records, and should not refuse an ordinary burst of jobs.
    let retained =
        (topic.delete && topic.retention_bytes >= 0).then(|| topic.retention_bytes.unsigned_abs().max(1 << 30));
    let max_bytes = topic.queue_max_bytes.or(retained).unwrap_or(QUEUE_MAX_BYTES);
    let has_jobs = !topic.queues.is_empty() && topic.origin != Origin::Mirror;
    has_jobs.then(|| Arc::new(QueueConfig { names: topic.queues.clone(), max_bytes }))
}

/// Returns the settings of compaction if the topic is compacted. Nothing is compacted until an upgrade is finalized,
/// because the previous release can neither open nor copy a compacted log.
fn compaction(topic: &TopicSettings, image: &Image) -> Option<CompactionConfig> {
    let config = &image.local().config;
    let number = |key: BrokerKey<i64>| u64::try_from(image.layers().get(key)).unwrap_or(0);
    let is_on = topic.compact && image.membership().supports(Feature::Compaction) && config.get(LOG_CLEANER_ENABLE);
    is_on.then(|| CompactionConfig {
        delete_retention_ms: topic.delete_retention_ms,
        min_lag_ms: topic.min_compaction_lag_ms,
        max_lag_ms: topic.max_compaction_lag_ms,
        min_dirty_ratio: f64::from(topic.min_dirty_millionths) / 1e6,
        map_bytes: number(LOG_CLEANER_DEDUPE_BUFFER_SIZE),
        bytes_per_second: config.rate(LOG_CLEANER_IO_MAX_BYTES_PER_SECOND),
        // An idle log checks at this interval, so 0 would keep a thread busy.
        backoff: Duration::from_millis(number(LOG_CLEANER_BACKOFF_MS).max(10)),
        seals_idle: !config.fidelity().removes(Difference::IdleCompaction),
    })
}

/// The replication settings of a partition, from its topic and its broker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replication {
    /// How many replicas must hold a record before acks=all acknowledges it (`min.insync.replicas`), at least 1.
    pub min_in_sync: usize,
    /// Selects the replicas that an acknowledgement waits for, beyond a majority (`ack.policy`).
    pub ack_policy: AckPolicy,
    /// How a leader is elected when too many voters may have lost acknowledged records (`unclean.recovery.strategy`).
    pub unclean_recovery: UncleanRecovery,
    /// How long an in-sync replica may be behind (`replica.lag.time.max.ms`).
    pub lag_max: Duration,
    /// Whether the topic is adopted, as far as this broker's metadata know.
    pub origin: Origin,
    /// Whether the topic is adopted and the cluster has a link, so that its records may be returned (rule E15).
    pub has_way_back: bool,
    /// Whether fillers replace the corrupt records of sealed segments that no replica has. An operator asks for that
    /// by `unclean.recovery.strategy=after:0`.
    pub gives_up_corrupt: bool,
}

impl Default for Replication {
    /// The default settings.
    fn default() -> Self {
        let millrace_raft::Settings { min_in_sync, ack_policy, unclean_recovery, lag_max, .. } =
            millrace_raft::Settings::default();
        Self {
            min_in_sync,
            ack_policy,
            unclean_recovery,
            lag_max,
            origin: Origin::Own,
            has_way_back: false,
            gives_up_corrupt: false,
        }
    }
}

impl Replication {
    /// Builds the replication settings from the topic's settings and the broker defaults in the cluster metadata
    /// `image`.
    #[must_use]
    pub fn of(topic: &TopicSettings, image: &Image) -> Self {
        Self {
            min_in_sync: usize::try_from(topic.min_insync_replicas).unwrap_or(1).max(1),
            ack_policy: match topic.ack_policy {
                config::AckPolicy::InSync => AckPolicy::InSync,
                config::AckPolicy::Quorum => AckPolicy::Quorum,
            },
            unclean_recovery: match topic.unclean_recovery {
                config::UncleanRecovery::Unanimous => UncleanRecovery::Unanimous,
                config::UncleanRecovery::After(millis) => {
                    UncleanRecovery::After(Duration::from_millis(u64::from(millis)))
                }
                config::UncleanRecovery::Manual => UncleanRecovery::Manual,
            },
            lag_max: Duration::from_millis(u64::try_from(image.defaults().replica_lag_max_ms).unwrap_or(u64::MAX)),
            origin: topic.origin,
            has_way_back: topic.origin != Origin::Own && image.link().is_some(),
            // An earlier release does not tell of its later intact batches, so they would be given up too.
            gives_up_corrupt: matches!(topic.unclean_recovery, config::UncleanRecovery::After(0))
                && image.membership().supports(Feature::GivingUpRecords),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use millrace_metadata::LocalState;
    use millrace_metadata::config::BrokerConfig;
    use millrace_types::BrokerId;

    use super::*;

    fn map(values: &[(&str, &str)]) -> BTreeMap<String, String> {
        values.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    fn image(config: &[(&str, &str)]) -> Image {
        let config = BrokerConfig::new(config.iter().copied()).unwrap();
        Image::new(LocalState { broker: Some(BrokerId(1)), config, ..LocalState::default() })
    }

    fn logs(image: &Image, overrides: &[(&str, &str)]) -> LogConfig {
        log_config(&TopicSettings::resolve(&map(overrides), &image.layers()), image)
    }

    #[test]
    fn a_store_flushes_before_it_acknowledges() {
        let image = image(&[("log.flush.interval.messages", "100")]);
        let flushes =
            |policy| logs(&image, &[("conditional.append.enable", "true"), ("cleanup.policy", policy)]).flush_messages;
        assert_eq!(["compact", "delete"].map(flushes), [1, 100]);
    }

    #[test]
    fn the_bound_of_a_queue_follows_the_size_limit_of_its_topic() {
        let image = image(&[]);
        let bound = |pair| logs(&image, &[("queue.names", "q"), pair]).queues.unwrap().max_bytes;
        assert_eq!(bound(("retention.bytes", "-1")), 10 << 30);
        assert_eq!(bound(("retention.bytes", "5")), 1 << 30);
        assert_eq!(bound(("retention.bytes", "5000000000")), 5_000_000_000);
        assert_eq!(bound(("queue.max.bytes", "2000000")), 2_000_000);
        assert_eq!(logs(&image, &[]).queues, None);
        let topic = TopicSettings::resolve(&map(&[("queue.names", "q")]), &image.layers());
        assert_eq!(log_config(&TopicSettings { origin: Origin::Mirror, ..topic }, &image).queues, None);
    }

    #[test]
    fn a_log_follows_its_topic() {
        let image = image(&[("log.roll.hours", "2"), ("producer.ids.max.per.partition", "3")]);
        let config = logs(&image, &[("retention.ms", "5"), ("message.timestamp.type", "LogAppendTime")]);
        assert_eq!((config.retention_ms, config.retention_bytes), (5, -1));
        assert_eq!(config.timestamp_type, TimestampType::LogAppendTime);
        assert_eq!(
            (config.segment_index_bytes, logs(&image, &[("segment.index.bytes", "64")]).segment_index_bytes),
            (10 << 20, 64)
        );
        assert_eq!((config.segment_ms, config.segment_bytes), (7_200_000, 1 << 30));
        assert_eq!((config.flush_messages, config.flush_ms), (1, i64::MAX));
        assert_eq!((config.max_producers, config.producer_expiration_ms), (3, 86_400_000));
        assert_eq!(config.initial_segment_bytes, 65_536);
    }

    #[test]
    fn a_topic_with_conditional_appends_forgets_producers_only_by_their_number() {
        let config = logs(&image(&[]), &[("conditional.append.enable", "true")]);
        assert_eq!((config.max_producers, config.producer_expiration_ms), (100_000, i64::MAX));
    }

    #[test]
    fn a_first_allocation_is_no_larger_than_the_segment() {
        let config = logs(&image(&[]), &[("segment.bytes", "8192")]);
        assert_eq!((config.segment_bytes, config.initial_segment_bytes), (8_192, 8_192));
    }

    #[test]
    fn a_topic_can_have_its_segments_allocated_whole() {
        let config = logs(&image(&[("log.preallocate", "true")]), &[("segment.bytes", "1048576")]);
        assert_eq!(config.initial_segment_bytes, 1_048_576);
        let config = logs(&image(&[("log.preallocate", "true")]), &[("preallocate", "false")]);
        assert_eq!(config.initial_segment_bytes, 65_536);
    }

    #[test]
    fn a_topic_without_a_policy_keeps_everything() {
        let config = logs(&image(&[]), &[("cleanup.policy", ""), ("retention.ms", "5"), ("retention.bytes", "6")]);
        assert_eq!((config.retention_ms, config.retention_bytes), (-1, -1));
    }

    #[test]
    fn a_compacted_topic_has_no_retention() {
        let overrides = [("cleanup.policy", "compact"), ("retention.ms", "5"), ("retention.bytes", "6")];
        let config = logs(&image(&[]), &overrides);
        assert_eq!((config.retention_ms, config.retention_bytes), (-1, -1));
    }

    #[test]
    fn a_mirror_has_retention_only_after_its_promotion() {
        let image = image(&[]);
        let topic = TopicSettings::resolve(&map(&[("retention.ms", "5"), ("retention.bytes", "6")]), &image.layers());
        for (origin, retention) in [(Origin::Mirror, (-1, -1)), (Origin::Promoted, (5, 6))] {
            let config = log_config(&TopicSettings { origin, ..topic.clone() }, &image);
            assert_eq!((config.retention_ms, config.retention_bytes), retention);
        }
    }

    #[test]
    fn replication_follows_the_topic_and_its_broker() {
        let replication = |config: &[(&str, &str)], overrides: &[(&str, &str)]| {
            let image = image(config);
            Replication::of(&TopicSettings::resolve(&map(overrides), &image.layers()), &image)
        };
        assert_eq!(replication(&[], &[]), Replication::default());
        let broker = [
            ("ack.policy", "quorum"),
            ("unclean.recovery.strategy", "manual"),
            ("replica.lag.time.max.ms", "700"),
            ("min.insync.replicas", "2"),
        ];
        let set = Replication {
            min_in_sync: 2,
            ack_policy: AckPolicy::Quorum,
            unclean_recovery: UncleanRecovery::Manual,
            lag_max: Duration::from_millis(700),
            origin: Origin::Own,
            has_way_back: false,
            gives_up_corrupt: false,
        };
        assert_eq!(replication(&broker, &[]), set);
        let after = replication(&broker, &[("unclean.recovery.strategy", "after:60000")]);
        assert_eq!(after.unclean_recovery, UncleanRecovery::After(Duration::from_mins(1)));
        let topic = [("ack.policy", "isr"), ("unclean.recovery.strategy", "unanimous"), ("min.insync.replicas", "3")];
        let own = Replication { lag_max: Duration::from_millis(700), min_in_sync: 3, ..Replication::default() };
        assert_eq!(replication(&broker, &topic), own);
    }
}
