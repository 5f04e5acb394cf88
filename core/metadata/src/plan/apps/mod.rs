//! The rules that the applications add to the plans, with one file or folder for each.
//!
//! The plans of the log call the functions of this file, which list the applications that have a say, in their order.
//! The refusals of requests for an existing topic are in the table of [`kinds`](super::kinds).

pub(super) mod adoption;
pub(super) mod backup;
mod derived_settings;
pub(super) mod keys;
pub(super) mod queues;
pub(super) mod registry;

pub(super) use self::backup::{above_lost_cluster, check_operation, report_store};
pub(super) use self::derived_settings::edit_topic_settings;
pub(super) use self::queues::NewTopicSettings;
pub(super) use self::queues::settings::{check_group_settings, complete_group_settings};
use super::edit::Configs;
use crate::image::Image;
use crate::outcome::Outcome;
use crate::topic::Topic;

/// A topic in which an application keeps its state.
pub(super) struct OwnTopic {
    name: &'static str,
    pub(super) partitions: i32,
    /// The settings that the topic must keep.
    pub(super) fixed_settings: &'static [(&'static str, &'static str)],
    /// The beginning of the key of each record, by which a log without metadata is recognized.
    key_prefix: &'static [u8],
}

const OWN_TOPICS: &[OwnTopic] = &[registry::TOPIC];

/// Returns the topic of an application that has this name.
pub(super) fn own_topic(name: &str) -> Option<&'static OwnTopic> {
    OWN_TOPICS.iter().find(|topic| topic.name == name)
}

/// Returns the name of the topic of an application whose records have such a `key`.
pub(crate) fn own_topic_with_key(key: &[u8]) -> Option<&'static str> {
    OWN_TOPICS.iter().find(|topic| key.starts_with(topic.key_prefix)).map(|topic| topic.name)
}

/// Refuses a name for a client's new topic that an application has taken.
pub(super) fn check_new_name(image: &Image, name: &str) -> Outcome<()> {
    registry::check_not_own(image, name)?;
    backup::check_new_name(image, name)
}

/// Adds the values to a topic's normalized `configs` that its applications need, so that it does not inherit them.
pub(super) fn complete_topic_settings(name: &str, configs: &mut Configs, image: &Image) -> Outcome<()> {
    keys::complete_topic_settings(configs, image);
    queues::settings::complete_topic_settings(name, configs, image)
}

/// Checks the completed `configs` of a topic.
pub(super) fn check_topic_settings(name: &str, configs: &Configs, image: &Image) -> Outcome<()> {
    keys::check_topic_settings(name, configs, image)?;
    registry::check_topic_settings(name, configs, image)
}

/// Refuses a dynamic setting of the brokers that some of them would not understand.
pub(super) fn check_broker_key(key: &str, image: &Image) -> Outcome<()> {
    adoption::check_broker_key(key, image)
}

/// Whether this cluster decides the settings of `topic`. A mirror keeps those of its source.
pub(super) fn has_own_settings(topic: &Topic) -> bool {
    !topic.is_mirror()
}
