//! The settings of the internal topics, and the changes that clients may not make to them.
//!
//! The active segment is never compacted, so a coordinator that loads its partition must read all of it. To keep loads
//! short, internal topics have segments of only 8 MiB. If `__consumer_offsets` still has the 100 MiB that earlier
//! releases set, finalizing the upgrade changes it to 8 MiB.

use std::collections::BTreeMap;

use millrace_types::ErrorCode;

use super::apps;
use crate::config::{CLEANUP_POLICY, COMPRESSION_TYPE, Defaults, FLUSH_MESSAGES, MIN_INSYNC_REPLICAS, SEGMENT_BYTES};
use crate::name::{TRANSACTION_STATE, holds_state};
use crate::outcome::ItemError;

/// Returns the settings that the internal topic `name` must keep.
///
/// A coordinator sends markers once its decision is committed. `__transaction_state` therefore flushes every record, or
/// a power loss could erase a decision that some partitions have carried out (transactions T1).
pub(super) fn fixed_configs(name: &str) -> &'static [(&'static str, &'static str)] {
    match name {
        TRANSACTION_STATE => &[(CLEANUP_POLICY.name, "compact"), (FLUSH_MESSAGES.name, "1")],
        _ if holds_state(name) => &[(CLEANUP_POLICY.name, "compact")],
        _ => apps::own_topic(name).map_or(&[], |own| own.fixed_settings),
    }
}

/// Refuses `overrides` of an internal topic that lack one of its fixed settings.
pub(super) fn check_fixed(name: &str, overrides: &BTreeMap<String, String>) -> Result<(), ItemError> {
    let fixed = if holds_state(name) { fixed_configs(name) } else { &[] };
    match fixed.iter().find(|(key, value)| overrides.get(*key).map(String::as_str) != Some(value)) {
        Some((key, value)) => Err(ItemError::new(
            ErrorCode::InvalidConfig,
            format!("The internal topic '{name}' must keep {key}={value}."),
        )),
        None => Ok(()),
    }
}

/// Returns the overrides with which the internal topic `name` is created, as in Kafka. They include those that come
/// from the broker's keys only if `defaults` is given.
pub(crate) fn configs(name: &str, defaults: Option<&Defaults>) -> BTreeMap<String, String> {
    let mut configs: Vec<_> = fixed_configs(name).iter().map(|(key, value)| (*key, (*value).to_owned())).collect();
    configs.push((COMPRESSION_TYPE.name, "producer".to_owned()));
    match defaults {
        Some(defaults) if name == TRANSACTION_STATE => configs.extend([
            (MIN_INSYNC_REPLICAS.name, defaults.transaction_topic_min_in_sync.to_string()),
            (SEGMENT_BYTES.name, defaults.transaction_topic_segment_bytes.to_string()),
        ]),
        Some(defaults) => configs.push((SEGMENT_BYTES.name, defaults.offsets_topic_segment_bytes.to_string())),
        None => {}
    }
    configs.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}
