//! The configuration keys, and the layers of configuration from which their values are resolved.
//!
//! The keys have Kafka's names, units and defaults, unless the description of a key differs. The tables [`TOPIC_KEYS`],
//! [`BROKER_KEYS`], [`REPLICA_KEYS`], [`SECURITY_KEYS`], [`REGISTRY_KEYS`], [`LOG_KEYS`], [`CLIENT_METRICS_KEYS`] and
//! [`GROUP_KEYS`] are the only source for DescribeConfigs, for configuration files and for the documentation.
//!
//! Each row declares a [`TypedKey`], by which code names the key. Lookups by name are for the names that users give.
//!
//! A new configuration key must follow these further rules:
//!
//! - The broker refuses to start with a bad value, or with an unknown key in a TOML file or flag. If it ignored a
//!   misspelled retention setting, the mistake would show only when the disk is full. An unknown `MILLRACE_...`
//!   variable is a warning, because other programs write to the environment too.
//! - A Kafka topic key that has no effect in Millrace is still accepted with the value that describes what Millrace
//!   does, because tools often set keys explicitly to their defaults.
//! - `core/metadata/src/config/kafka_keys.rs` lists the keys of Kafka's `server.properties` that Millrace lacks. The
//!   broker refuses to start with such a key if ignoring it is unsafe.

pub(crate) mod access;
mod adoption_keys;
mod application;
mod broker_config;
mod broker_keys;
mod client_metrics;
pub mod derived;
mod describe;
mod fidelity;
mod group_keys;
mod human;
mod kafka_keys;
mod key;
mod layers;
mod log_keys;
mod markdown;
mod memory;
pub(crate) mod policy;
mod queue_keys;
mod registry_keys;
mod replica_keys;
mod security_keys;
mod settings;
mod startup_values;
mod store_keys;
pub(crate) mod switches;
mod tiering;
mod topic_bounds;
mod topic_keys;
pub(crate) mod topic_rules;
mod typed;

pub use adoption_keys::*;
pub use application::Application;
pub use broker_config::BrokerConfigErrors;
pub use broker_keys::*;
pub use client_metrics::*;
pub use describe::{
    DescribedKey, DescribedSynonym, describe_broker, describe_client_metrics, describe_cluster_default, describe_group,
    describe_topic,
};
pub use fidelity::{Difference, Fidelity};
pub use group_keys::*;
pub use kafka_keys::why_no_effect;
pub use key::{ConfigError, Key, Kind, Number, Only, Scope, Synonym, Unit, Update, Valid, by_duration, list};
pub use layers::{Candidate, DynamicConfigs, Layers, Source};
pub use log_keys::*;
pub use markdown::markdown;
pub use memory::{DEFAULT_KEY_BYTES, Share};
pub use policy::POLICY_KEYS;
pub use queue_keys::*;
pub use registry_keys::*;
pub use replica_keys::*;
pub use security_keys::*;
pub use settings::{
    AckPolicy, Compression, Defaults, Origin, TimestampType, TopicSettings, UncleanRecovery, WitnessPlacement,
};
pub use startup_values::BrokerConfig;
pub use store_keys::*;
pub use tiering::*;
pub use topic_keys::*;
pub use topic_rules::TopicRules;
pub use typed::{BrokerKey, ClientMetricsKey, GroupKey, KeyValue, TopicKey, TypedKey, ValueType, owner};

/// Looks up a topic configuration key by name.
#[must_use]
pub fn topic_key(name: &str) -> Option<&'static Key> {
    TOPIC_KEYS.iter().find(|key| key.name == name)
}

/// The broker key `name`, from [`broker_keys()`].
#[must_use]
pub fn broker_key(name: &str) -> Option<&'static Key> {
    broker_keys().find(|key| key.name == name)
}

/// The key that `name` sets in a broker's startup configuration: a broker key, or one for a single listener.
#[must_use]
pub fn startup_key(name: &str) -> Option<&'static Key> {
    broker_key(name).or_else(|| Some(listener_key(name)?.1))
}

/// All broker keys: those of the process, and the defaults for topics.
pub fn broker_keys() -> impl Iterator<Item = &'static Key> {
    BROKER_KEYS
        .iter()
        .chain(REPLICA_KEYS)
        .chain(SECURITY_KEYS)
        .chain(REGISTRY_KEYS)
        .chain(QUEUE_KEYS)
        .chain(TIERING_KEYS)
        .chain(STORE_KEYS)
        .chain(ADOPTION_KEYS)
        .chain(LOG_KEYS)
}

#[cfg(test)]
mod tests;
