//! Applies a client's operation to the settings of a topic, of which the client knows only those that were set.
//! The applications have derived the others, and each stays as long as one of them needs it.

use millrace_mutation::mutation;

use crate::command::ConfigOperation;
use crate::config::{
    CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE, DELIVERY_MODE, MESSAGE_TIMESTAMP_TYPE, QUEUE_NAMES,
    REMOTE_LOG_DELETE_ON_DISABLE, REMOTE_STORAGE_ENABLE, RETENTION_BYTES, TAKES_DEAD_LETTERS, derived, list, topic_key,
};
use crate::image::Image;
use crate::outcome::Outcome;
use crate::plan::edit::{Configs, changed};
use crate::topic::Topic;

/// Returns the unchecked settings of `topic` after `operation`. A key that the operation names is no longer derived,
/// unless a job of the brokers lists it in [`derived::ENTRY`].
pub(in crate::plan) fn edit_topic_settings(
    image: &Image,
    topic: &Topic,
    operation: &ConfigOperation,
) -> Outcome<Configs> {
    let mut old = topic.overrides.clone();
    old.remove(derived::ENTRY);
    let mut new = changed(&old, operation, topic_key)?;
    let mut marked = derived::keys(&topic.overrides);
    // A tool that replaces all settings by those of its file may know nothing of the queues.
    if !operation.names(QUEUE_NAMES.name) && !new.contains_key(QUEUE_NAMES.name) {
        new.extend(old.remove_entry(QUEUE_NAMES.name));
        marked.extend((!topic.is_mirror()).then(|| QUEUE_NAMES.name.to_owned()));
    }
    for (key, value) in old {
        if marked.contains(&key) && !operation.names(&key) {
            if stays(image, topic, &new, &key) {
                new.insert(key, value);
            } else {
                new.remove(&key);
            }
        }
    }
    // The source decides which keys of a mirror are set.
    marked.retain(|key| topic.is_mirror() || !operation.names(key));
    marked.extend(derived::keys(&new));
    if marked.contains(QUEUE_NAMES.name) && !has_queues(&new) {
        new.remove(QUEUE_NAMES.name);
    }
    derived::mark(&mut new, marked);
    // Restore points tier each store that lacks the key, and earlier releases have not marked it as derived.
    let is_store = topic.settings.compact && topic.settings.conditional_bytes.is_some() && !topic.is_mirror();
    if is_store && topic.is_tiered() && !new.contains_key(REMOTE_LOG_DELETE_ON_DISABLE.name) {
        derived::add(&mut new, REMOTE_STORAGE_ENABLE.name, "true");
    }
    Ok(new)
}

/// Whether the derived `key` outlasts a request that does not name it. It ends with the last kind that needs it, unless
/// a default could then delete compacted values, or the records of an adopted or restored topic (rule E9).
#[mutation(ForgetDerivedSettings => false)]
fn stays(image: &Image, topic: &Topic, new: &Configs, key: &str) -> bool {
    let has_ended = is_needed(&topic.overrides, key) && !is_needed(new, key);
    let own = &topic.settings;
    let default = &image.defaults().topic;
    // A tiered topic may not inherit compaction.
    let keeps_policy =
        (own.compact && (!default.compact || default.delete != own.delete)) || (default.compact && topic.is_tiered());
    let is_of_origin = topic.first_generation > 0 && key != MESSAGE_TIMESTAMP_TYPE.name;
    !has_ended || is_of_origin || (key == CLEANUP_POLICY.name && keeps_policy)
}

fn has_queues(configs: &Configs) -> bool {
    configs.get(QUEUE_NAMES.name).is_some_and(|text| !list(text).is_empty())
}

/// Whether a topic with `configs`, which need not be normalized, is of a kind that never inherits `key`.
fn is_needed(configs: &Configs, key: &str) -> bool {
    let has = |switch: &str, on: &str| configs.get(switch).is_some_and(|value| value.trim().eq_ignore_ascii_case(on));
    let is_scheduled = has(DELIVERY_MODE.name, "scheduled");
    if key == CLEANUP_POLICY.name {
        is_scheduled
            || has_queues(configs)
            || has(TAKES_DEAD_LETTERS.name, "true")
            || has(CONDITIONAL_APPEND_ENABLE.name, "true")
    } else {
        is_scheduled && [MESSAGE_TIMESTAMP_TYPE.name, RETENTION_BYTES.name].contains(&key)
    }
}
