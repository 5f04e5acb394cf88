//! The changes that a kind of topic refuses (`docs/operating/topic_kinds.md`).
//!
//! A topic can be of several kinds. A change is refused if it would silently end a guarantee of one of them.

use millrace_types::ErrorCode;

use super::edit::{Configs, invalid};
use crate::config::TopicSettings;
use crate::image::Image;
use crate::name::holds_state;
use crate::outcome::{ItemError, Outcome};
use crate::tiering::is_enabled;
use crate::topic::Topic;

/// A client's change of an existing topic.
#[derive(Debug, Clone, Copy)]
pub(super) enum Request<'a> {
    AddPartitions,
    /// The new overrides, each of which is valid.
    Configure(&'a Configs),
}

/// Refuses `request` if a kind of `topic` does not allow it.
pub(super) fn check(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    let (name, old) = (&topic.name, &topic.settings);
    let had_keys = has_keys(old, old.tier.is_some());
    match request {
        Request::AddPartitions if topic.is_mirror() => Err(image.mirror_refusal(topic)),
        Request::AddPartitions if holds_state(name) => {
            // A group's coordinator is chosen by the hash of the group's name modulo the number of partitions. Adding
            // partitions would move groups away from their stored offsets.
            let text = format!("The number of partitions of the internal topic '{name}' cannot be changed.");
            Err(ItemError::new(ErrorCode::InvalidTopicException, text))
        }
        Request::AddPartitions => {
            super::internal_config::check_not_of_registry(image, name)?;
            let text = format!(
                "Topic '{name}' has conditions on keys, which hold within one partition. Clients would send a key to \
                 another partition, where a held lock is free. Set conditional.append.max.bytes=0 to give them up."
            );
            if had_keys { Err(ItemError::new(ErrorCode::InvalidPartitions, text)) } else { Ok(()) }
        }
        Request::Configure(overrides) => {
            super::internal_config::check_fixed(name, overrides)?;
            super::adoption::check_own_keys(image, topic, overrides)?;
            let new = TopicSettings::resolve(overrides, &image.layers());
            if !had_keys || new.conditional_bytes.is_none_or(|bytes| bytes == 0) {
                return Ok(());
            }
            let cause = if old.compact && !new.compact {
                "without compact in cleanup.policy, its keys could not be read any more"
            } else if !has_keys(&new, is_enabled(overrides)) {
                "with tiered storage and without compaction, its old keys would not be on the disk"
            } else {
                return Ok(());
            };
            Err(invalid(&format!(
                "Topic '{name}' has conditions on keys: {cause}. Also set conditional.append.max.bytes=0 to give them up."
            )))
        }
    }
}

/// Whether the replicas know the last record of each key. Only a compacted topic keeps its whole log on the disk when it
/// is tiered (rule B17).
fn has_keys(settings: &TopicSettings, is_tiered: bool) -> bool {
    settings.conditional_bytes.is_some_and(|bytes| bytes > 0) && (settings.compact || !is_tiered)
}
