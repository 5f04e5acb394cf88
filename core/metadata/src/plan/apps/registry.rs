//! The rules for the topic of the schema registry, and for the topics whose schemas it validates.

use millrace_types::ErrorCode;

use super::OwnTopic;
use crate::config::{CLEANUP_POLICY, FLUSH_MESSAGES};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::apps::SCHEMAS;
use crate::name::holds_state;
use crate::outcome::{ItemError, Outcome};
use crate::plan::edit::{Configs, invalid};
use crate::plan::kinds::Request;
use crate::plan::tiering;
use crate::topic::Topic;

/// Each record is flushed, or a power loss could free an id that records already carry.
pub(super) const TOPIC: OwnTopic = OwnTopic {
    name: SCHEMAS,
    partitions: 1,
    fixed_settings: &[(CLEANUP_POLICY.name, "compact"), (FLUSH_MESSAGES.name, "1")],
    key_prefix: b"{\"keytype\":",
};

/// Only the registry changes its topic, apart from the topic's tiering.
pub(in crate::plan) fn check_request(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    match request {
        Request::Configure(new) if tiering::is_only_change(&topic.overrides, new) => Ok(()),
        Request::Delete | Request::AddPartitions if topic.is_mirror() => Ok(()),
        Request::Produce { is_broker: false } | Request::AddPartitions | Request::Delete | Request::Configure(_) => {
            check_not_own(image, &topic.name)
        }
        _ => Ok(()),
    }
}

/// Refuses a client's change of the topic that the schema registry owns.
pub(super) fn check_not_own(image: &Image, name: &str) -> Outcome<()> {
    if !image.defaults().is_of_registry(name) {
        return Ok(());
    }
    let text = format!("Topic '{name}' belongs to the schema registry. Clients cannot change it while that is on.");
    Err(ItemError::new(ErrorCode::InvalidTopicException, text))
}

/// A leader of an earlier release would take any record, and one without the registry would take none.
pub(super) fn check_topic_settings(name: &str, configs: &Configs, image: &Image) -> Outcome<()> {
    let mut set = configs.iter().filter(|(key, _)| key.starts_with("confluent.")).peekable();
    if set.peek().is_some() && !image.membership().supports(Feature::SchemaValidation) {
        return Err(invalid("The validation of schemas needs a finalized upgrade: run `millrace cluster finalize`."));
    }
    match set.find(|(_, value)| *value == "true") {
        Some((key, _)) if holds_state(name) || name == SCHEMAS => {
            Err(invalid(&format!("The topic '{name}' must keep {key}=false.")))
        }
        Some((key, _)) if !image.defaults().schema_registry => Err(invalid(&format!(
            "{key} needs the schema registry: start the brokers with schema.registry.enable=true."
        ))),
        _ => Ok(()),
    }
}
