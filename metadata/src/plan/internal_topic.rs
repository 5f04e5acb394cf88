//! `EnsureInternalTopic`: creates a topic in which the cluster keeps its own state.

use std::collections::BTreeMap;

use millrace_types::ErrorCode;

use super::{Planned, create_topics, manual, topic_config};
use crate::config::Defaults;
use crate::entry::{Change, TopicRecord};
use crate::image::Image;
use crate::name::{holds_state, is_internal};
use crate::named::Named;
use crate::outcome::CommandResult;
use crate::placement::{Placement, place};
use crate::topic_ids::TopicIds;

pub(super) fn plan(image: &Image, ids: &mut TopicIds, name: &str) -> Planned {
    if is_internal(name) && !holds_state(name) {
        let code = ErrorCode::UnknownTopicOrPartition;
        return Planned::refused(code, "This cluster does not use the topic.");
    }
    if !holds_state(name) {
        return Planned::refused(ErrorCode::InvalidTopicException, "The topic is not an internal topic.");
    }
    if let Some(topic) = image.topic(name) {
        let result = CommandResult::InternalTopic { id: topic.id, partitions: topic.partition_count() };
        return Planned::new(Vec::new(), result);
    }
    let defaults = image.defaults();
    let factor = match (image.data_brokers().count(), defaults.offsets_topic_replication_factor) {
        (0, _) => return Planned::refused(ErrorCode::InvalidReplicationFactor, "No broker is registered."),
        // With a single data broker, the offsets topic gets one replica. With more, the configured replication factor
        // applies, and the command fails if there are too few brokers for it.
        (1, _) => 1,
        (brokers, factor) if usize::try_from(factor).is_ok_and(|factor| factor > brokers) => {
            return Planned { entry: None, result: CommandResult::Failed(manual::too_few_brokers(factor, image)) };
        }
        (_, factor) => factor,
    };
    let placement = Placement {
        first: 0,
        partitions: defaults.offsets_topic_partitions,
        replication_factor: factor,
        seed: Named::hash(name),
    };
    let overrides = match topic_config::check(name, configs(Some(defaults)), image) {
        Ok(overrides) => overrides,
        Err(error) => return Planned { entry: None, result: CommandResult::Failed(error) },
    };
    let id = create_topics::fresh_id(image, ids);
    let partitions = place(image, placement);
    let result = CommandResult::InternalTopic { id, partitions: defaults.offsets_topic_partitions };
    let record = TopicRecord { id, name: name.to_owned(), partitions, overrides };
    Planned::new(vec![Change::CreateTopic(record)], result)
}

/// Returns the overrides with which `__consumer_offsets` is created, as in Kafka. They include `segment.bytes` only if
/// `defaults` is given.
pub(super) fn configs(defaults: Option<&Defaults>) -> BTreeMap<String, String> {
    let mut configs = BTreeMap::from([
        ("cleanup.policy".to_owned(), "compact".to_owned()),
        ("compression.type".to_owned(), "producer".to_owned()),
    ]);
    if let Some(defaults) = defaults {
        configs.insert("segment.bytes".to_owned(), defaults.offsets_topic_segment_bytes.to_string());
    }
    configs
}
