//! Applies an AlterConfigs or IncrementalAlterConfigs operation to the configuration of any kind of resource.

use std::collections::{BTreeMap, BTreeSet};

use millrace_types::ErrorCode;

use crate::command::{ConfigOperation, ConfigOperationKind, ConfigResource, ResourceChange};
use crate::config::{Key, broker_key, client_metrics_key, group_key, list, topic_key};
use crate::image::Image;
use crate::outcome::ItemError;

/// The keys that are set, with their values.
pub(super) type Configs = BTreeMap<String, String>;

type KeyLookup = fn(&str) -> Option<&'static Key>;

pub(super) fn invalid(message: &str) -> ItemError {
    ItemError::new(ErrorCode::InvalidConfig, message)
}

/// Returns the settings of the resource before and after `change`, without checking their values. Returns `None` for an
/// unknown topic and for a malformed operation.
#[must_use]
pub fn preview_settings(image: &Image, change: &ResourceChange) -> Option<(Configs, Configs)> {
    let (current, key_of): (_, KeyLookup) = match &change.resource {
        ConfigResource::Topic(name) => (Some(&image.topic(name)?.overrides), topic_key),
        ConfigResource::Broker(None) => (Some(&image.broker_configs().default), broker_key),
        ConfigResource::Broker(Some(id)) => (image.broker_configs().brokers.get(id), broker_key),
        ConfigResource::ClientMetrics(name) => (image.client_metrics().get(name), client_metrics_key),
        ConfigResource::Group(name) => (image.group_configs().get(name), group_key),
    };
    let before = current.cloned().unwrap_or_default();
    let after = changed(&before, &change.operation, key_of).ok()?;
    Some((before, after))
}

/// Returns the configuration that results from applying `operation` to `current`. `key_of` looks up a key's definition.
pub(super) fn changed(current: &Configs, operation: &ConfigOperation, key_of: KeyLookup) -> Result<Configs, ItemError> {
    match operation {
        ConfigOperation::Replace(values) => {
            let mut names = BTreeSet::new();
            check_keys(values.iter().map(|(key, value)| (key.as_str(), value.is_none())), &mut names)?;
            Ok(values.iter().map(|(key, value)| (key.clone(), value.clone().unwrap_or_default())).collect())
        }
        ConfigOperation::Incremental(operations) => {
            let mut names = BTreeSet::new();
            let keys = operations
                .iter()
                .map(|(key, kind, value)| (key.as_str(), value.is_none() && *kind != ConfigOperationKind::Delete));
            check_keys(keys, &mut names)?;
            let mut configs = current.clone();
            for (key, kind, value) in operations {
                step(&mut configs, key, *kind, value.as_deref().unwrap_or_default(), key_of)?;
            }
            Ok(configs)
        }
    }
}

/// Refuses a key that appears twice or has no value. Each item of `keys` is a key, and whether its value is missing.
fn check_keys<'a>(keys: impl Iterator<Item = (&'a str, bool)>, names: &mut BTreeSet<&'a str>) -> Result<(), ItemError> {
    let mut nulls = Vec::new();
    for (key, null) in keys {
        if !names.insert(key) {
            return Err(ItemError::new(ErrorCode::InvalidRequest, "Error due to duplicate config keys"));
        }
        if null {
            nulls.push(key);
        }
    }
    if nulls.is_empty() {
        return Ok(());
    }
    let text = format!("Null value not supported for : {}", nulls.join(", "));
    Err(ItemError::new(ErrorCode::InvalidRequest, text))
}

/// Applies one incremental operation.
fn step(
    configs: &mut Configs,
    key: &str,
    kind: ConfigOperationKind,
    value: &str,
    key_of: KeyLookup,
) -> Result<(), ItemError> {
    match kind {
        ConfigOperationKind::Set => {
            configs.insert(key.to_owned(), value.to_owned());
        }
        ConfigOperationKind::Delete => {
            configs.remove(key);
        }
        ConfigOperationKind::Append | ConfigOperationKind::Subtract => {
            let row = key_of(key).filter(|row| row.is_list());
            let Some(row) = row else {
                let name = if kind == ConfigOperationKind::Append { "APPEND" } else { "SUBTRACT" };
                let text = format!("Can't {name} to key {key} because its type is not LIST.");
                return Err(ItemError::new(ErrorCode::InvalidConfig, text));
            };
            let old = configs.get(key).cloned().or_else(|| row.default_text()).unwrap_or_default();
            let mut elements = list(&old);
            if kind == ConfigOperationKind::Append {
                let mut seen: BTreeSet<&str> = elements.iter().copied().collect();
                elements.extend(list(value).into_iter().filter(|new| seen.insert(*new)));
            } else {
                let gone = list(value);
                elements.retain(|element| !gone.contains(element));
            }
            configs.insert(key.to_owned(), elements.join(","));
        }
    }
    Ok(())
}
