//! `AlterConfigs` and `IncrementalAlterConfigs` (KIP-133, KIP-226, KIP-339).

use millrace_types::{BrokerId, ErrorCode};

use super::edit::{Configs, changed};
use super::{CommandPlan, apps, client_metrics, duplicates, group_config, kinds, topic_config};
use crate::command::{ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange, SetConfigs};
use crate::config::{
    GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS, GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
    GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS, GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
    GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS, GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS, LEADER_PREFERRED_RACKS,
    LOG_CLEANER_BACKOFF_MS, LOG_CLEANUP_POLICY, LOG_RETENTION_BYTES, Layers, POLICY_KEYS, REPLICA_ALTER_LOG_DIRS_RATE,
    TOPIC_RULES, broker_key, startup_key, why_no_effect,
};
use crate::entry::Change;
use crate::image::Image;
use crate::membership::Feature;
use crate::name::check_topic_name;
use crate::outcome::{CommandResult, ItemError};
use crate::topic::Topic;

/// The maximum length in bytes of the error message that explains unsupported keys. It must stay below 32 KiB, the
/// limit for strings in older response versions.
const REASONS_MAX: usize = 8 << 10;

/// The broker keys that releases below feature level 5 read only at their start.
const NEWLY_DYNAMIC: [&str; 3] = [
    GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS.name,
    GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS.name,
    LOG_CLEANER_BACKOFF_MS.name,
];

pub(super) fn plan(image: &Image, request: SetConfigs) -> CommandPlan {
    let twice = duplicates(request.resources.iter().map(|change| &change.resource));
    let mut changes = Vec::new();
    let mut results = Vec::with_capacity(request.resources.len());
    let mut counts = Counts { subscriptions: image.client_metrics().len(), groups: None };
    for change in &request.resources {
        let planned = if twice.contains(&change.resource) {
            Err(ItemError::new(ErrorCode::InvalidRequest, "Each resource must appear at most once."))
        } else {
            one(image, change, &mut counts)
        };
        let outcome = planned.map(|change| changes.extend(change));
        results.push((change.resource.clone(), outcome));
    }
    if request.validate_only {
        return CommandPlan::validated(image, &changes, CommandResult::SetConfigs(results));
    }
    CommandPlan::new(changes, CommandResult::SetConfigs(results))
}

/// The number of subscriptions and of configured groups, for checking their limits. Includes those that the current
/// command adds.
struct Counts {
    subscriptions: usize,
    groups: Option<group_config::Places>,
}

/// Plans the configuration change of one resource; `None` if nothing changes.
fn one(image: &Image, change: &ResourceChange, counts: &mut Counts) -> Result<Option<Change>, ItemError> {
    match &change.resource {
        ConfigResource::Topic(name) => topic(image, name, &change.operation),
        ConfigResource::Broker(id) => broker(image, *id, &change.operation),
        ConfigResource::ClientMetrics(name) => {
            client_metrics::plan(image, name, &change.operation, &mut counts.subscriptions)
        }
        ConfigResource::Group(name) => group_config::plan(image, name, &change.operation, &mut counts.groups),
    }
}

fn topic(image: &Image, name: &str, operation: &ConfigOperation) -> Result<Option<Change>, ItemError> {
    if name.is_empty() {
        let text = "Default topic resources are not allowed.";
        return Err(ItemError::new(ErrorCode::InvalidRequest, text));
    }
    check_topic_name(name).map_err(|text| ItemError::new(ErrorCode::InvalidTopicException, text))?;
    let Some(topic) = image.topic(name) else {
        let text = format!("The topic '{name}' does not exist.");
        return Err(ItemError::new(ErrorCode::UnknownTopicOrPartition, text));
    };
    let overrides = overrides(image, topic, operation)?;
    Ok((overrides != topic.overrides).then(|| Change::SetTopicConfig { id: topic.id, overrides }))
}

/// The checked settings of `topic` after `operation`.
pub(super) fn overrides(image: &Image, topic: &Topic, operation: &ConfigOperation) -> Result<Configs, ItemError> {
    let wanted = apps::edit_topic_settings(image, topic, operation)?;
    let overrides = topic_config::check(&topic.name, wanted, image)?;
    kinds::check(image, topic, kinds::Request::Configure(&overrides))?;
    Ok(overrides)
}

pub(super) fn broker(
    image: &Image,
    id: Option<BrokerId>,
    operation: &ConfigOperation,
) -> Result<Option<Change>, ItemError> {
    if let Some(id) = id
        && image.broker(id).is_none()
    {
        let text = format!("Unexpected broker id {id}: no such broker is registered.");
        return Err(ItemError::new(ErrorCode::InvalidRequest, text));
    }
    refuse_keys_without_effect(operation)?;
    let configs = image.broker_configs();
    let none = Configs::new();
    let current = match id {
        None => &configs.default,
        Some(id) => configs.brokers.get(&id).unwrap_or(&none),
    };
    let mut overrides = Configs::new();
    for (key, value) in changed(current, operation, broker_key)? {
        if id.is_some() && POLICY_KEYS.contains(&key.as_str()) {
            let text = format!(
                "Cannot update these configs dynamically: Set({key}). All brokers share this key: set it for the cluster."
            );
            return Err(ItemError::new(ErrorCode::InvalidRequest, text));
        }
        overrides.insert(key.clone(), broker_value(&key, &value, image)?);
    }
    check_assignment_intervals(image, current, &overrides)?;
    check_inherited_policy(image, id, current, &overrides)?;
    Ok((overrides != *current).then_some(Change::SetBrokerConfig { broker: id, overrides }))
}

/// Refuses a `new` default interval of assignments outside the bounds for groups. An `old` one may stay there, since
/// the bounds can change at a restart.
fn check_assignment_intervals(image: &Image, old: &Configs, new: &Configs) -> Result<(), ItemError> {
    for [key, lowest, highest] in [
        [
            GROUP_CONSUMER_ASSIGNMENT_INTERVAL_MS,
            GROUP_CONSUMER_MIN_ASSIGNMENT_INTERVAL_MS,
            GROUP_CONSUMER_MAX_ASSIGNMENT_INTERVAL_MS,
        ],
        [
            GROUP_STREAMS_ASSIGNMENT_INTERVAL_MS,
            GROUP_STREAMS_MIN_ASSIGNMENT_INTERVAL_MS,
            GROUP_STREAMS_MAX_ASSIGNMENT_INTERVAL_MS,
        ],
    ] {
        let min = image.layers().get(lowest);
        let max = image.layers().get(highest);
        let value = key.set_in(new);
        if value != key.set_in(old) && value.is_some_and(|value| !(min..=max).contains(&value)) {
            let text = format!("{key} must be between {min} ({lowest}) and {max} ({highest})");
            return Err(ItemError::new(ErrorCode::InvalidRequest, text));
        }
    }
    Ok(())
}

/// Refuses the `new` settings of a broker, or of all, if their cleanup policy does not suit a topic that inherits it.
fn check_inherited_policy(image: &Image, id: Option<BrokerId>, old: &Configs, new: &Configs) -> Result<(), ItemError> {
    if old.get(LOG_CLEANUP_POLICY.name) == new.get(LOG_CLEANUP_POLICY.name) {
        return Ok(());
    }
    let layers = match id {
        None => Layers { broker: None, default: new, ..image.layers() },
        Some(_) => Layers { broker: Some(new), ..image.layers() },
    };
    let request =
        kinds::Request::Inherit { compacts: layers.get(LOG_CLEANUP_POLICY).iter().any(|policy| policy == "compact") };
    image.topics().try_for_each(|topic| kinds::check(image, topic, request))
}

/// Refuses the operation if it sets Kafka keys that this broker does not implement, naming them all in one error.
///
/// In a configuration file, such keys only cause a warning at startup. But a response cannot carry a warning, and a
/// plain success would suggest that the keys took effect.
fn refuse_keys_without_effect(operation: &ConfigOperation) -> Result<(), ItemError> {
    let explain = |key: &String| Some(format!("{key} has no effect here: {}.", why_no_effect(key)?));
    let reasons: Vec<String> = match operation {
        ConfigOperation::Replace(values) => values.iter().filter_map(|(key, _)| explain(key)).collect(),
        ConfigOperation::Incremental(steps) => {
            let setting = steps.iter().filter(|(_, kind, _)| *kind != ConfigOperationKind::Delete);
            setting.filter_map(|(key, ..)| explain(key)).collect()
        }
    };
    if reasons.is_empty() {
        return Ok(());
    }
    let mut text = reasons.join(" ");
    text.truncate(text.floor_char_boundary(REASONS_MAX));
    Err(ItemError::new(ErrorCode::InvalidConfig, text))
}

/// Validates and normalizes a dynamic broker setting. As in Kafka, an invalid value gets `INVALID_REQUEST` rather than
/// `INVALID_CONFIG` (KAFKA-13609).
fn broker_value(key: &str, value: &str, image: &Image) -> Result<String, ItemError> {
    let Some(row) = startup_key(key) else {
        return Err(ItemError::new(ErrorCode::InvalidConfig, format!("Unknown broker config name: {key}")));
    };
    if !row.is_dynamic() {
        let text = format!(
            "Cannot update these configs dynamically: Set({key}). The broker reads this key at its start: set it in the \
             configuration file and restart the broker."
        );
        return Err(ItemError::new(ErrorCode::InvalidRequest, text));
    }
    let value = row.normalize(value).map_err(|error| ItemError::new(ErrorCode::InvalidRequest, error.to_string()))?;
    if key == LOG_CLEANUP_POLICY.name
        && !matches!(value.as_str(), "delete" | "")
        && !image.membership().supports(Feature::Compaction)
    {
        let text = format!("{key}: {}", topic_config::NOT_FINALIZED);
        return Err(ItemError::new(ErrorCode::InvalidRequest, text));
    }
    let is_new = key == REPLICA_ALTER_LOG_DIRS_RATE.name
        || (key == LOG_RETENTION_BYTES.name && value.parse().is_ok_and(|bytes: i64| bytes < -1));
    let is_of_placement = key == LEADER_PREFERRED_RACKS.name || key.starts_with("auto.rebalance.");
    if (POLICY_KEYS.contains(&key) && !image.membership().supports(Feature::SharedDefaults))
        || (key.ends_with(".throttled.rate") && !image.membership().supports(Feature::ThrottledRates))
        || (key.starts_with("broker.lost.timeout") && !image.membership().supports(Feature::LostBrokers))
        || (is_new && !image.membership().supports(Feature::DerivedSettings))
        || (key == TOPIC_RULES.name && !image.membership().supports(Feature::TopicRules))
        || (NEWLY_DYNAMIC.contains(&key) && !image.membership().supports(Feature::Kafka44Keys))
        || (is_of_placement && !image.membership().supports(Feature::PlacementKeys))
    {
        let text = format!(
            "Cannot update these configs dynamically: Set({key}). Upgrade all brokers, then run `millrace cluster finalize`."
        );
        return Err(ItemError::new(ErrorCode::InvalidRequest, text));
    }
    apps::check_broker_key(key, image)?;
    Ok(value)
}
