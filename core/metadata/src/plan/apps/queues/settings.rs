//! Checks the settings of job queues, for topics and for groups.

use std::collections::{BTreeMap, BTreeSet};

use crate::config::{
    CLEANUP_POLICY, CONDITIONAL_APPEND_ENABLE, CONFLUENT_KEY_SCHEMA_VALIDATION, CONFLUENT_VALUE_SCHEMA_VALIDATION,
    DEAD_LETTER_KEYS, DEAD_LETTER_TOPIC, DEAD_LETTER_USER, DELIVERY_MODE, MESSAGE_TIMESTAMP_TYPE, QUEUE_NAMES,
    RETENTION_BYTES, SHARE_GUARD_ENABLE, SHARE_TOPICS, TAKES_DEAD_LETTERS, check_queue_limits, escape_queue_name,
    is_queue_key, queue_names,
};
use crate::image::Image;
use crate::membership::Feature;
use crate::name::apps::SCHEMAS;
use crate::name::{check_topic_name, holds_state};
use crate::outcome::Outcome;
use crate::plan::edit::invalid;

type Configs = BTreeMap<String, String>;

/// A key, the only value that a kind of topic allows for it, and the harm of another one.
type Needs = &'static [(&'static str, &'static str, &'static str)];

const SCHEDULED_NEEDS: Needs = &[
    (CLEANUP_POLICY.name, "delete", "compaction would remove jobs that are not due"),
    (MESSAGE_TIMESTAMP_TYPE.name, "CreateTime", "the timestamp is the due time"),
    (RETENTION_BYTES.name, "-1", "retention by size would delete jobs that are not due"),
];

const DEAD_LETTERS_NEED: Needs = &[
    (CLEANUP_POLICY.name, "delete", "compaction would remove letters"),
    (CONDITIONAL_APPEND_ENABLE.name, "false", "letters keep the headers of their records"),
    (CONFLUENT_KEY_SCHEMA_VALIDATION.name, "false", "letters are not validated"),
    (CONFLUENT_VALUE_SCHEMA_VALIDATION.name, "false", "letters are not validated"),
];

/// A broker of an earlier release would deliver jobs early or out of order, and would drop dead ones.
fn check_supported(image: &Image) -> Outcome<()> {
    if image.membership().supports(Feature::Queues) {
        return Ok(());
    }
    Err(invalid("The settings of queues need a finalized upgrade: run `millrace cluster finalize`."))
}

/// The most queues of one topic. Its leaders ask the coordinator of each.
const MAX_QUEUES: usize = 100;

/// A broker of an earlier release would refuse each later change of a resource that has `key`.
fn check_known(key: &str, image: &Image) -> Outcome<()> {
    if image.membership().supports(Feature::SlowJobs) {
        return Ok(());
    }
    Err(invalid(&format!("{key} needs a finalized upgrade: run `millrace cluster finalize`.")))
}

/// Gives each name in `queue.names` one spelling, so that it can be subtracted.
fn check_names(name: &str, configs: &mut Configs, image: &Image) -> Outcome<()> {
    let names: Vec<_> = queue_names(configs).iter().map(|id| escape_queue_name(id)).collect();
    if names.is_empty() {
        return Ok(());
    }
    if image.defaults().is_of_cluster(name) {
        return Err(invalid(&format!("The internal topic '{name}' cannot have {QUEUE_NAMES}.")));
    }
    if names.len() > MAX_QUEUES {
        return Err(invalid(&format!("{QUEUE_NAMES} can have at most {MAX_QUEUES} names.")));
    }
    let given = QUEUE_NAMES.set_in(configs).unwrap_or_default();
    if given.len() != names.len() || given.iter().any(|one| !names.contains(one)) {
        configs.insert(QUEUE_NAMES.name.to_owned(), names.join(","));
    }
    // A topic with queues inherits no compaction, so retention would delete the values that this one keeps.
    if image.topic(name).is_some_and(|topic| topic.settings.compact) {
        let policy = image.layers().topic_value(configs, CLEANUP_POLICY.key).filter(|it| it.contains("compact"));
        configs.extend(policy.map(|policy| (CLEANUP_POLICY.name.to_owned(), policy)));
    }
    Ok(())
}

/// Checks the normalized `configs` of a topic. Each value that its kind needs and that it could inherit is stored
/// with it, so that no change of the brokers' defaults ends a guarantee.
pub(in crate::plan) fn complete_topic_settings(name: &str, configs: &mut Configs, image: &Image) -> Outcome<()> {
    if configs.keys().any(|key| key.starts_with("delivery.") || key == TAKES_DEAD_LETTERS.name) {
        check_supported(image)?;
    }
    check_names(name, configs, image)?;
    configs.keys().filter(|key| key.starts_with("queue.")).try_for_each(|key| check_known(key, image))?;
    for (switch, on, needs) in
        [(DELIVERY_MODE.name, "scheduled", SCHEDULED_NEEDS), (TAKES_DEAD_LETTERS.name, "true", DEAD_LETTERS_NEED)]
    {
        if configs.get(switch).is_none_or(|value| value != on) {
            continue;
        }
        if holds_state(name) || name == SCHEMAS {
            return Err(invalid(&format!("The internal topic '{name}' cannot have {switch}={on}.")));
        }
        let was_compacted = image.topic(name).is_some_and(|topic| topic.settings.compact);
        for (key, needed, harm) in needs {
            let inherited = (*key == CLEANUP_POLICY.name && was_compacted).then_some("compact");
            if configs.get(*key).map(String::as_str).or(inherited).is_some_and(|value| value != *needed) {
                return Err(invalid(&format!("A topic with {switch}={on} needs {key}={needed}: {harm}.")));
            }
            if *needed != "false" {
                configs.insert((*key).to_owned(), (*needed).to_owned());
            }
        }
    }
    Ok(())
}

/// Checks the normalized `configs` of a group. Its `derived` keys end when it is no longer a queue.
pub(in crate::plan) fn complete_group_settings(
    configs: &mut Configs,
    derived: &BTreeSet<String>,
    image: &Image,
) -> Outcome<()> {
    check_group(configs, image)?;
    if !configs.keys().any(|key| is_queue_key(key)) {
        configs.retain(|key, _| !derived.contains(key));
    }
    Ok(())
}

/// Checks the changed `configs` of a group against the limits of the brokers.
pub(in crate::plan) fn check_group_settings(configs: &Configs, image: &Image) -> Outcome<()> {
    check_queue_limits(configs, &image.layers(), image.membership().supports(Feature::SlowJobs))
        .map_err(|error| invalid(&error.to_string()))
}

/// Checks the normalized `configs` of a group, and drops the user of its dead letters if it has no other key for them.
fn check_group(configs: &mut Configs, image: &Image) -> Outcome<()> {
    if !configs.keys().any(|key| key.starts_with(DEAD_LETTER_KEYS) && key != DEAD_LETTER_USER.name) {
        configs.remove(DEAD_LETTER_USER.name);
    }
    if configs.keys().any(|key| is_queue_key(key)) {
        check_supported(image)?;
    }
    for key in [SHARE_GUARD_ENABLE.name, SHARE_TOPICS.name].into_iter().filter(|key| configs.contains_key(*key)) {
        check_known(key, image)?;
    }
    match configs.get(DEAD_LETTER_TOPIC.name).filter(|name| !name.is_empty()) {
        Some(name) if name.starts_with("__") => Err(invalid(&format!("{DEAD_LETTER_TOPIC} must not begin with '__'."))),
        Some(name) => check_topic_name(name).map_err(|why| invalid(&format!("{DEAD_LETTER_TOPIC}: {why}"))),
        None => Ok(()),
    }
}
