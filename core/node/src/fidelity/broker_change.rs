//! The changes of brokers' settings that Kafka refuses for their scope, or because of another setting.

use std::collections::BTreeMap;

use millrace_metadata::ConfigOperation;
use millrace_metadata::config::{
    Difference, LOCAL_RETENTION_BYTES, LOCAL_RETENTION_MS, Layers, MIN_INSYNC_REPLICAS, RETENTION_BYTES, RETENTION_MS,
    TopicKey,
};
use millrace_types::BrokerId;

/// Returns the difference on which a request relies if it applies `operation` to `broker`, or else to the cluster.
/// `layers` has the settings before it, and `new` those that it leaves.
pub(super) fn difference(
    broker: Option<BrokerId>,
    operation: &ConfigOperation,
    layers: Layers<'_>,
    new: &BTreeMap<String, String>,
) -> Option<Difference> {
    let min_in_sync = MIN_INSYNC_REPLICAS.name;
    let (changes_min_in_sync, layers) = if broker.is_some() {
        (operation.names(min_in_sync), Layers { broker: Some(new), ..layers })
    } else {
        // Kafka always stores this key for the cluster, so a replacement without it is a deletion.
        let is_affected = operation.names(min_in_sync) || matches!(operation, ConfigOperation::Replace(_));
        (is_affected && !new.contains_key(min_in_sync), Layers { default: new, ..layers })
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
