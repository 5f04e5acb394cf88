//! Shows the metadata image to the groups whose partitions the coordinator assigns (KIP-848, KIP-932).

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use millrace_coordinator::{AdoptedTopic, Catalog, ConsumerTiming, ShareSettings};
use millrace_metadata::Image;
use millrace_metadata::config::LETTER_TOPIC;
use millrace_metadata::security::Authorizer;
use millrace_types::acl::{Operation, ResourceType};
use millrace_types::{Principal, TopicId};

/// The topics and group configurations of one metadata image.
#[derive(Debug)]
pub(crate) struct ImageCatalog {
    image: Arc<Image>,
    /// The sorted topic names. Only subscriptions by pattern need them, so they are collected on first use.
    names: OnceLock<Arc<[Arc<str>]>>,
    /// Only subscriptions by pattern need the authorizer too.
    authorizer: OnceLock<Authorizer>,
}

impl ImageCatalog {
    pub(crate) const fn new(image: Arc<Image>) -> Self {
        Self { image, names: OnceLock::new(), authorizer: OnceLock::new() }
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

    fn is_scheduled(&self, id: TopicId) -> bool {
        self.image.topic_by_id(id).is_some_and(|topic| topic.settings.is_scheduled)
    }

    fn topic_names(&self) -> Arc<[Arc<str>]> {
        Arc::clone(self.names.get_or_init(|| self.image.topics().map(|topic| Arc::clone(&topic.name)).collect()))
    }

    fn may_describe(&self, principal: &Principal, host: &str, name: &str) -> bool {
        let authorizer = self.authorizer.get_or_init(|| Authorizer::of(&self.image.local().config));
        authorizer.allows(self.image.security(), principal, host, Operation::Describe, ResourceType::Topic, name)
    }

    fn timing(&self, group: &str, defaults: ConsumerTiming) -> ConsumerTiming {
        let Some(overrides) = self.image.group_configs().get(group) else { return defaults };
        let millis = |key: &str| overrides.get(key).and_then(|value| value.parse().ok()).map(Duration::from_millis);
        ConsumerTiming {
            session_timeout: millis("consumer.session.timeout.ms").unwrap_or(defaults.session_timeout),
            heartbeat_interval: millis("consumer.heartbeat.interval.ms").unwrap_or(defaults.heartbeat_interval),
            assignment_interval: millis("consumer.assignment.interval.ms").unwrap_or(defaults.assignment_interval),
        }
    }

    fn share_settings(&self, group: &str, defaults: ShareSettings) -> ShareSettings {
        let Some(overrides) = self.image.group_configs().get(group) else { return defaults };
        let millis = |key: &str| overrides.get(key).and_then(|value| value.parse().ok()).map(Duration::from_millis);
        let count = |key: &str| overrides.get(key).and_then(|value| value.parse::<i16>().ok());
        ShareSettings {
            session_timeout: millis("share.session.timeout.ms").unwrap_or(defaults.session_timeout),
            heartbeat_interval: millis("share.heartbeat.interval.ms").unwrap_or(defaults.heartbeat_interval),
            lock_duration: millis("share.record.lock.duration.ms").unwrap_or(defaults.lock_duration),
            delivery_limit: count("share.delivery.count.limit").unwrap_or(defaults.delivery_limit),
            max_locks: count("share.partition.max.record.locks").map_or(defaults.max_locks, i64::from),
            max_size: defaults.max_size,
            may_renew: overrides
                .get("share.renew.acknowledge.enable")
                .is_none_or(|value| !value.eq_ignore_ascii_case("false")),
            backoff: millis("share.retry.backoff.ms").unwrap_or(defaults.backoff),
            max_backoff: millis("share.retry.backoff.max.ms").unwrap_or(defaults.max_backoff),
            is_ordered: overrides.get("share.ordering").is_some_and(|value| value == "key"),
            has_letters: overrides.get(LETTER_TOPIC).is_some_and(|name| !name.is_empty()),
        }
    }
}
