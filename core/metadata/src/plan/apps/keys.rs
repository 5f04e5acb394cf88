//! The rules for topics with conditions on keys: key-value stores and locks.

use millrace_types::ErrorCode;

use crate::config::{CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE, TopicSettings, is_tiered};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::holds_state;
use crate::outcome::{ItemError, Outcome};
use crate::plan::edit::{Configs, invalid};
use crate::plan::kinds::{Request, inherits_policy};
use crate::topic::Topic;

/// The store that `millrace lock` creates on its first use, also under a team's prefix.
pub const LOCKS: &str = "millrace-locks";

/// Stores the cleanup policy with a topic that has conditions. A restart with another default would otherwise make it a
/// store, or switch a store off.
pub(super) fn complete_topic_settings(configs: &mut Configs, image: &Image) {
    if CONDITIONAL_APPEND_ENABLE.is_true_in(configs)
        && let Some(policy) = image.layers().topic_value(configs, CLEANUP_POLICY.key)
    {
        configs.insert(CLEANUP_POLICY.name.to_owned(), policy);
    }
}

/// A broker of an earlier release would ignore conditions, and coordinators write transactions.
pub(super) fn check_topic_settings(name: &str, configs: &Configs, image: &Image) -> Outcome<()> {
    if configs.keys().any(|key| key.starts_with("conditional."))
        && !image.membership().supports(Feature::ConditionalAppends)
    {
        return Err(invalid("Conditional appends need a finalized upgrade: run `millrace cluster finalize`."));
    }
    if holds_state(name) && CONDITIONAL_APPEND_ENABLE.is_true_in(configs) {
        return Err(invalid(&format!("The internal topic '{name}' must keep conditional.append.enable=false.")));
    }
    Ok(())
}

/// Refuses the requests after which a condition could hold although it should not, or keys could not be read.
pub(in crate::plan) fn check_request(image: &Image, topic: &Topic, request: Request<'_>) -> Outcome<()> {
    const UNREADABLE: &str = "without compact in cleanup.policy, its keys could not be read any more";
    let old = &topic.settings;
    let (code, cause) = match request {
        _ if !has_keys(old, topic.is_tiered()) => return Ok(()),
        Request::AddPartitions => {
            (ErrorCode::InvalidPartitions, "clients would send a key to another partition, where a held lock is free")
        }
        Request::Delete if topic.name.ends_with(LOCKS) && !topic.is_mirror() => {
            (ErrorCode::PolicyViolation, "the next lock would create it anew, with all held locks free")
        }
        Request::Inherit { compacts: false } if old.compact && inherits_policy(topic) => {
            let text = format!("Topic '{}' is a store: {UNREADABLE}. Set its own cleanup.policy first.", topic.name);
            return Err(ItemError::new(ErrorCode::InvalidRequest, text));
        }
        Request::Configure(overrides) => match TopicSettings::resolve(overrides, &image.layers()) {
            new if new.conditional_bytes.is_none_or(|bytes| bytes == 0) => return Ok(()),
            new if old.compact && !new.compact => (ErrorCode::InvalidConfig, UNREADABLE),
            new if has_keys(&new, is_tiered(overrides)) => return Ok(()),
            _ => (
                ErrorCode::InvalidConfig,
                "with tiered storage and without compaction, its old keys would not be on the disk",
            ),
        },
        _ => return Ok(()),
    };
    let name = &topic.name;
    let text =
        format!("Topic '{name}' has conditions on keys: {cause}. Set conditional.append.max.bytes=0 to give them up.");
    Err(ItemError::new(code, text))
}

/// Whether the replicas know the last record of each key. Only a compacted topic keeps its whole log on the disk when it
/// is tiered (rule B17).
fn has_keys(settings: &TopicSettings, is_tiered: bool) -> bool {
    settings.conditional_bytes.is_some_and(|bytes| bytes > 0) && (settings.compact || !is_tiered)
}
