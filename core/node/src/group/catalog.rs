//! Shows the metadata image to the groups whose partitions the coordinator assigns (KIP-848, KIP-932, KIP-1071).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_coordinator::{AdoptedTopic, Catalog, ConsumerTiming, ShareSettings, StreamsSettings};
use millrace_metadata::Image;
use millrace_metadata::config::{
    BrokerKey, CONSUMER_ASSIGNMENT_INTERVAL_MS, CONSUMER_HEARTBEAT_INTERVAL_MS, CONSUMER_SESSION_TIMEOUT_MS,
    DEAD_LETTER_TOPIC, GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS, GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS, GroupKey,
    SHARE_DELIVERY_COUNT_LIMIT, SHARE_HEARTBEAT_INTERVAL_MS, SHARE_ORDERING, SHARE_PARTITION_MAX_RECORD_LOCKS,
    SHARE_RECORD_LOCK_DURATION_MS, SHARE_RENEW_ACKNOWLEDGE_ENABLE, SHARE_RETRY_BACKOFF_MAX_MS, SHARE_RETRY_BACKOFF_MS,
    SHARE_SESSION_TIMEOUT_MS, SHARE_WORKER_CONCURRENCY, SHARE_WORKER_MAX_JOBS, SHARE_WORKER_MAX_LOCK_MS,
    STREAMS_ASSIGNMENT_INTERVAL_MS, STREAMS_HEARTBEAT_INTERVAL_MS, STREAMS_INITIAL_REBALANCE_DELAY_MS,
    STREAMS_NUM_STANDBY_REPLICAS, STREAMS_SESSION_TIMEOUT_MS,
};
use millrace_metadata::membership::Feature;
use millrace_pools::Owner;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{Principal, TopicId};

/// The topics and group configurations of one metadata image.
#[derive(Debug)]
pub(crate) struct ImageCatalog {
    image: Arc<Image>,
    /// The sorted topic names. Only subscriptions by pattern need them, so they are collected on first use.
    names: OnceLock<Arc<[Arc<str>]>>,
    /// Each request needs the replaced topics, and a restore can have many thousands of copies to search.
    replaced: OnceLock<Vec<Arc<str>>>,
}

impl ImageCatalog {
    pub(crate) const fn new(image: Arc<Image>) -> Self {
        Self { image, names: OnceLock::new(), replaced: OnceLock::new() }
    }

    /// Gives `timing` the interval of assignments that `key` has got since the broker's start, if any.
    fn current(&self, timing: ConsumerTiming, key: BrokerKey<i64>) -> ConsumerTiming {
        let layers = self.image.layers();
        let set = layers.broker.and_then(|own| key.set_in(own)).or_else(|| key.set_in(layers.default));
        let interval = set.map(|millis| Duration::from_millis(millis.unsigned_abs()));
        ConsumerTiming { assignment_interval: interval.unwrap_or(timing.assignment_interval), ..timing }
    }
}

impl Catalog for ImageCatalog {
    fn version(&self) -> i64 {
        self.image.epoch().cast_signed()
    }

    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.image.topic(name).map(|topic| (topic.id, topic.partition_count()))
    }

    fn topic_name(&self, id: TopicId) -> Option<Arc<str>> {
        self.image.topic_by_id(id).map(|topic| Arc::clone(&topic.name))
    }

    fn import_floor(&self) -> u64 {
        self.image.import_floor()
    }

    fn has_deleted(&self, id: TopicId) -> bool {
        self.image.has_deleted(id)
    }

    fn public_topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.image.topic(name).map(|topic| (topic.public_id(), topic.partition_count()))
    }

    fn public_name(&self, id: TopicId) -> Option<Arc<str>> {
        self.image.topic_by_public_id(id).map(|topic| Arc::clone(&topic.name))
    }

    fn adopted(&self, name: &str) -> Option<AdoptedTopic> {
        let topic = self.image.topic(name).filter(|topic| topic.adopted.is_some())?;
        Some(AdoptedTopic { id: topic.id, is_mirror: topic.is_mirror() })
    }

    fn awaits_offsets(&self, name: &str) -> bool {
        let tiering = self.image.tiering();
        // A consumer can learn of the topic from a broker whose metadata is ahead of this image.
        tiering.copies.get(name).is_some_and(|copy| copy.running_undo().is_some())
            && self.image.topic(name).is_none_or(|topic| tiering.awaits_offsets(topic))
    }

    fn replaced_topics(&self) -> &[Arc<str>] {
        let collect = || {
            let topics = self.image.tiering().copies.keys().filter_map(|name| self.image.topic(name));
            topics.filter(|topic| topic.policy.is_replacing).map(|topic| Arc::clone(&topic.name)).collect()
        };
        self.replaced.get_or_init(collect).as_slice()
    }

    fn has_offset_topic_ids(&self) -> bool {
        self.image.membership().supports(Feature::OffsetTopicIds)
    }

    fn is_scheduled(&self, id: TopicId) -> bool {
        self.image.topic_by_id(id).is_some_and(|topic| topic.settings.is_scheduled)
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        Arc::clone(self.names.get_or_init(|| self.image.topics().map(|topic| Arc::clone(&topic.name)).collect()))
    }

    fn may_describe(&self, principal: &Principal, host: &str, name: &str) -> bool {
        let authorizer = self.image.authorizer();
        authorizer.allows(self.image.security(), principal, host, Operation::Describe, ResourceType::Topic, name)
    }

    fn group_owner(&self, group: &str) -> Owner {
        self.image.name_owner(ResourceType::Group, group)
    }

    fn timing(&self, group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        let defaults = self.current(defaults, GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS);
        let Some(overrides) = self.image.group_configs().get(group) else { return defaults };
        let millis = |key: GroupKey<i64>| key.set_in(overrides)?.try_into().ok().map(Duration::from_millis);
        ConsumerTiming {
            session_timeout: millis(CONSUMER_SESSION_TIMEOUT_MS).unwrap_or(defaults.session_timeout),
            heartbeat_interval: millis(CONSUMER_HEARTBEAT_INTERVAL_MS).unwrap_or(defaults.heartbeat_interval),
            assignment_interval: millis(CONSUMER_ASSIGNMENT_INTERVAL_MS).unwrap_or(defaults.assignment_interval),
        }
    }

    fn streams_settings(&self, group: &str, defaults: StreamsSettings) -> StreamsSettings {
        let timing = self.current(defaults.timing, GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS);
        let defaults = StreamsSettings { timing, ..defaults };
        let Some(overrides) = self.image.group_configs().get(group) else { return defaults };
        let millis = |key: GroupKey<i64>| key.set_in(overrides)?.try_into().ok().map(Duration::from_millis);
        let standbys = STREAMS_NUM_STANDBY_REPLICAS.set_in(overrides).and_then(|count| usize::try_from(count).ok());
        StreamsSettings {
            timing: ConsumerTiming {
                session_timeout: millis(STREAMS_SESSION_TIMEOUT_MS).unwrap_or(timing.session_timeout),
                heartbeat_interval: millis(STREAMS_HEARTBEAT_INTERVAL_MS).unwrap_or(timing.heartbeat_interval),
                assignment_interval: millis(STREAMS_ASSIGNMENT_INTERVAL_MS).unwrap_or(timing.assignment_interval),
            },
            initial_delay: millis(STREAMS_INITIAL_REBALANCE_DELAY_MS).unwrap_or(defaults.initial_delay),
            standbys: standbys.unwrap_or(defaults.standbys),
            ..defaults
        }
    }

    fn protects_jobs(&self, group: &str) -> bool {
        self.image.group_configs().get(group).is_some_and(millrace_metadata::config::protects_jobs)
    }

    fn share_settings(&self, group: &str, defaults: ShareSettings) -> ShareSettings {
        let Some(overrides) = self.image.group_configs().get(group) else { return defaults };
        let millis = |key: GroupKey<i64>| key.set_in(overrides)?.try_into().ok().map(Duration::from_millis);
        let count = |key: GroupKey<i64>| i16::try_from(key.set_in(overrides)?).ok();
        let is_queue = self.image.is_queue(group) && self.image.membership().supports(Feature::SlowJobs);
        let defaults = if is_queue { defaults.for_queue() } else { defaults };
        let lock_duration = millis(SHARE_RECORD_LOCK_DURATION_MS).unwrap_or(defaults.lock_duration);
        let max_lock_duration = millis(SHARE_WORKER_MAX_LOCK_MS);
        ShareSettings {
            session_timeout: millis(SHARE_SESSION_TIMEOUT_MS).unwrap_or(defaults.session_timeout),
            heartbeat_interval: millis(SHARE_HEARTBEAT_INTERVAL_MS).unwrap_or(defaults.heartbeat_interval),
            is_queue,
            lock_duration: max_lock_duration.map_or(lock_duration, |max| max.min(lock_duration)),
            max_lock_duration: max_lock_duration.unwrap_or(defaults.max_lock_duration),
            concurrency: SHARE_WORKER_CONCURRENCY.set_in(overrides).unwrap_or(defaults.concurrency),
            delivery_limit: count(SHARE_DELIVERY_COUNT_LIMIT).unwrap_or(defaults.delivery_limit),
            max_locks: count(SHARE_PARTITION_MAX_RECORD_LOCKS).map_or(defaults.max_locks, i64::from),
            max_size: defaults.max_size,
            max_jobs: SHARE_WORKER_MAX_JOBS.set_in(overrides).unwrap_or(defaults.max_jobs),
            may_renew: SHARE_RENEW_ACKNOWLEDGE_ENABLE.set_in(overrides).unwrap_or(true),
            backoff: millis(SHARE_RETRY_BACKOFF_MS).unwrap_or(defaults.backoff),
            max_backoff: millis(SHARE_RETRY_BACKOFF_MAX_MS).unwrap_or(defaults.max_backoff),
            is_ordered: overrides.get(SHARE_ORDERING.name).is_some_and(|value| value == "key"),
            has_dead_letters: overrides.get(DEAD_LETTER_TOPIC.name).is_some_and(|name| !name.is_empty()),
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_metadata::{Command, DeleteTopics, TopicRef};

    use super::*;
    use crate::testing::World;

    #[test]
    fn only_a_recorded_deletion_counts() {
        let mut world = World::new(1);
        world.finalize();
        let id = world.topic("t", 1, &[]);
        assert!(!ImageCatalog::new(world.shared.directory.image()).has_deleted(id));
        world.change(Command::DeleteTopics(DeleteTopics { topics: vec![TopicRef::Name("t".to_owned())] }));
        let catalog = ImageCatalog::new(world.shared.directory.image());
        assert!(catalog.has_offset_topic_ids() && catalog.has_deleted(id));
        assert!(!catalog.has_deleted(TopicId::from_u128(9)));
    }
}
