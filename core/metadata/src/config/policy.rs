//! The keys that decide about new topics and about placement. They have one value in a cluster, whichever broker a client asks.
//!
//! Each broker registers the values of its own configuration. The value that most brokers have set applies to all.
//!
//! Brokers that leave a setting unset do not count, so a single new broker can decide it. The policy applies only from
//! feature level 3, and brokers register again when the cluster reaches that level.

use std::collections::BTreeMap;

use super::startup_values::BrokerConfig;
use super::switches;
use super::{
    AUTO_CREATE_TOPICS_ENABLE, AUTO_REBALANCE_BYTES_PER_SECOND, AUTO_REBALANCE_DELAY_MS, AUTO_REBALANCE_ENABLE,
    DEFAULT_REPLICATION_FACTOR, DELETE_TOPIC_ENABLE, LEADER_PREFERRED_RACKS, MAX_REPLICAS, MEMORY_BUDGET_BYTES,
    NUM_PARTITIONS, OFFSETS_TOPIC_NUM_PARTITIONS, OFFSETS_TOPIC_REPLICATION_FACTOR, Share, TOPIC_RULES,
    TRANSACTION_STATE_LOG_NUM_PARTITIONS, TRANSACTION_STATE_LOG_REPLICATION_FACTOR,
};
use crate::broker::Broker;

/// The keys. None deletes records, so a stray value on a new broker can do no lasting harm.
pub const POLICY_KEYS: [&str; 13] = [
    AUTO_CREATE_TOPICS_ENABLE.name,
    AUTO_REBALANCE_BYTES_PER_SECOND.name,
    AUTO_REBALANCE_DELAY_MS.name,
    AUTO_REBALANCE_ENABLE.name,
    DEFAULT_REPLICATION_FACTOR.name,
    DELETE_TOPIC_ENABLE.name,
    LEADER_PREFERRED_RACKS.name,
    NUM_PARTITIONS.name,
    OFFSETS_TOPIC_NUM_PARTITIONS.name,
    OFFSETS_TOPIC_REPLICATION_FACTOR.name,
    TOPIC_RULES.name,
    TRANSACTION_STATE_LOG_NUM_PARTITIONS.name,
    TRANSACTION_STATE_LOG_REPLICATION_FACTOR.name,
];

/// The memory of an idle replica.
const REPLICA_BYTES: usize = 12 << 10;

impl BrokerConfig {
    /// The size of the broker's pool of replicas, if it has a limit.
    #[must_use]
    pub fn max_replicas(&self) -> Option<usize> {
        let set = self.get(MAX_REPLICAS).and_then(|count| usize::try_from(count).ok());
        set.or_else(|| self.get(MEMORY_BUDGET_BYTES).map(|_| self.memory(Share::Replicas) / REPLICA_BYTES))
    }

    /// The values that are set for [`POLICY_KEYS`] and for the safety switches, the limit of replicas, and the lack of
    /// a remote store.
    #[must_use]
    pub fn policy(&self) -> BTreeMap<String, String> {
        let defaults = POLICY_KEYS.iter().filter_map(|key| Some(((*key).to_owned(), self.values.get(*key)?.clone())));
        let named = switches::shared().filter_map(|switch| Some((switch.key.name.to_owned(), switch.named(self)?)));
        let limit = self.max_replicas().map(|count| (MAX_REPLICAS.name.to_owned(), count.to_string()));
        let no_store = (!self.has_store()).then(|| (Broker::NO_STORE.to_owned(), "true".to_owned()));
        defaults.chain(named).chain(limit).chain(no_store).collect()
    }
}

/// Returns the value that most brokers have set for each key. The highest id decides a tie: that broker is the newest.
pub(crate) fn agreed<'a>(brokers: impl Iterator<Item = &'a Broker> + Clone) -> BTreeMap<String, String> {
    let winner = |key: &str| {
        let votes = brokers.clone().filter_map(|broker| Some((broker.policy.get(key)?, broker.id)));
        let count = |value: &String| votes.clone().filter(|(other, _)| *other == value).count();
        let (value, _) = votes.clone().max_by_key(|(value, id)| (count(value), *id))?;
        // A later release may register a value that this one does not know.
        Some((key.to_owned(), BrokerConfig::check_value(key, value).ok()?))
    };
    POLICY_KEYS.into_iter().filter_map(winner).collect()
}
