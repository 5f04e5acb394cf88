//! Tells the settings of a topic or group that a client has set from those that the brokers have derived.
//!
//! A derived value is stored like any other, so that no change of the brokers' defaults ends a guarantee. But it is
//! described as a default, because Terraform and Strimzi remove each key of the topic that their files lack.
//!
//! These resources have derived values:
//!
//! - A key-value store, a topic with scheduled delivery, or a dead-letter topic: the settings that this kind of topic
//!   must not inherit from the brokers.
//! - A key-value store in a cluster with restore points: also the setting that turns tiered storage on.
//! - A topic that is or was mirrored from another cluster: the settings that it inherited from that cluster's brokers.
//! - A topic that was restored from a backup: its previous retention, where the defaults differ.
//! - A queue: `queue.names` of its topics and `share.topics` of its group, until you set them; always
//!   `errors.deadletterqueue.configured.by`.
//!
//! When a topic stops being of a special kind, such as a dead-letter topic, Millrace removes the values that it derived
//! for that kind. There are two exceptions. A key-value store keeps its tiered storage. And a value stays if the
//! default in its place could delete compacted, adopted or restored records.

use std::collections::{BTreeMap, BTreeSet};

use super::key::list;

/// The entry of a resource's overrides that lists its derived keys. Clients can neither see nor set it.
pub const ENTRY: &str = "derived.keys";

/// The derived keys of a resource.
#[must_use]
pub fn keys(overrides: &BTreeMap<String, String>) -> BTreeSet<String> {
    overrides.get(ENTRY).into_iter().flat_map(|text| list(text)).map(str::to_owned).collect()
}

/// The values that clients have set.
#[must_use]
pub fn own(overrides: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let derived = keys(overrides);
    let mut own = overrides.clone();
    own.retain(|key, _| key != ENTRY && !derived.contains(key));
    own
}

/// Makes those of `keys` that have a value the only derived ones.
pub fn mark(overrides: &mut BTreeMap<String, String>, keys: BTreeSet<String>) {
    overrides.remove(ENTRY);
    let present: Vec<String> = keys.into_iter().filter(|key| overrides.contains_key(key)).collect();
    if !present.is_empty() {
        overrides.insert(ENTRY.to_owned(), present.join(","));
    }
}

/// Gives `key` a derived `value`, unless it has a value.
pub fn add(overrides: &mut BTreeMap<String, String>, key: &str, value: &str) {
    if !overrides.contains_key(key) {
        let mut derived = keys(overrides);
        derived.insert(key.to_owned());
        overrides.insert(key.to_owned(), value.to_owned());
        mark(overrides, derived);
    }
}

/// Sets `values` that a user has chosen, in place of any derived ones.
pub fn overrule(overrides: &mut BTreeMap<String, String>, values: impl IntoIterator<Item = (String, String)>) {
    let mut derived = keys(overrides);
    for (key, value) in values {
        derived.remove(&key);
        overrides.insert(key, value);
    }
    mark(overrides, derived);
}
