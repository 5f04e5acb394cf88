//! The changes of brokers' settings that Kafka refuses for their scope, or because of another setting.

use std::collections::BTreeMap;

use millrace_metadata::config::{
    Difference, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, Layers, MIN_INSYNC_REPLICAS, RETENTION_BYTES, RETENTION_MS,
    TopicKey,
};
use millrace_metadata::{ConfigOperation, ConfigOperationKind};
use millrace_types::BrokerId;

/// Returns the difference on which a request relies if it applies `operation` to `broker`, or else to the cluster.
/// `layers` has the settings before it.
pub(super) fn difference(
    broker: Option<BrokerId>,
    operation: &ConfigOperation,
    layers: Layers<'_>,
) -> Option<Difference> {
    let old = if broker.is_some() { layers.broker } else { Some(layers.default) };
    let new = changed(old, operation);
    let min_in_sync = MIN_INSYNC_REPLICAS.name;
    let (changes_min_in_sync, layers) = if broker.is_some() {
        (operation.names(min_in_sync), Layers { broker: Some(&new), ..layers })
    } else {
        // Kafka always stores this key for the cluster, so a replacement without it is a deletion.
        let is_affected = operation.names(min_in_sync) || matches!(operation, ConfigOperation::Replace(_));
        (is_affected && !new.contains_key(min_in_sync), Layers { default: &new, ..layers })
    };
    let exceeds = |(local, whole): (TopicKey<i64>, TopicKey<i64>)| {
        let local = layers.of_topic(&BTreeMap::new(), local);
        let whole = layers.of_topic(&BTreeMap::new(), whole);
        whole >= 0 && (local == -1 || local > whole)
    };
    if [(LOCAL_RETENTION_MS, RETENTION_MS), (LOCAL_RETENTION_BYTES, RETENTION_BYTES)].into_iter().any(exceeds) {
        return Some(Difference::LongLocalRetention);
    }
    changes_min_in_sync.then_some(Difference::BrokerMinInSync)
}

/// Returns the settings after `operation`, without checking them. It leaves out changes of lists.
fn changed(old: Option<&BTreeMap<String, String>>, operation: &ConfigOperation) -> BTreeMap<String, String> {
    let pair = |key: &String, value: &Option<String>| Some((key.clone(), value.as_ref()?.trim().to_owned()));
    match operation {
        ConfigOperation::Replace(values) => values.iter().filter_map(|(key, value)| pair(key, value)).collect(),
        ConfigOperation::Incremental(steps) => {
            let mut new = old.cloned().unwrap_or_default();
            for (key, kind, value) in steps {
                new.remove(key);
                if *kind == ConfigOperationKind::Set {
                    new.extend(pair(key, value));
                }
            }
            new
        }
    }
}
