//! The layers of configuration, and their precedence (KIP-226).

use std::collections::BTreeMap;

use millrace_types::BrokerId;

use super::DEFAULT_REPLICATION_FACTOR;
use super::key::Key;
use super::startup_values::BrokerConfig;
use super::switches;
use super::typed::{BrokerKey, KeyValue, TopicKey};

/// The dynamic configuration of brokers, which was set at run time. It is part of the replicated state.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DynamicConfigs {
    /// Set for all brokers.
    pub default: BTreeMap<String, String>,
    /// Set for one broker.
    pub brokers: BTreeMap<BrokerId, BTreeMap<String, String>>,
    /// The values of [`super::POLICY_KEYS`] that most brokers have. They follow from the registrations.
    pub agreed: BTreeMap<String, String>,
    /// The cluster's values of the safety switches, as its membership has them.
    pub switches: BTreeMap<String, String>,
    /// The default of `default.replication.factor` in a new cluster, which follows its size.
    pub factor: Option<usize>,
}

/// The layer from which a value comes. The discriminants are the wire protocol's values (KIP-133, KIP-226).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(i8)]
pub enum Source {
    /// Set on the topic.
    Topic = 1,
    /// Set for this broker at run time.
    DynamicBroker = 2,
    /// Set for all brokers at run time.
    DynamicDefault = 3,
    /// From the broker's file, environment or flags.
    Static = 4,
    /// The default of the key.
    Default = 5,
    /// Set on the client metrics subscription (KIP-714).
    ClientMetrics = 7,
    /// Set on the group (KIP-848).
    Group = 8,
}

/// A value found for a key in one configuration layer, either under the key's own name or under a synonym.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// The key or synonym that is set.
    pub name: &'static str,
    /// The value, in the unit of the key or synonym that is set.
    pub value: String,
    /// The factor that converts `value` into the unit of the requested key.
    pub factor: i64,
    /// The configuration layer that the value comes from.
    pub source: Source,
}

/// The configuration layers of a broker, in order of precedence.
#[derive(Debug, Clone, Copy)]
pub struct Layers<'a> {
    /// Set for this broker at run time.
    pub broker: Option<&'a BTreeMap<String, String>>,
    /// Set for all brokers at run time.
    pub default: &'a BTreeMap<String, String>,
    /// From the files, environments and flags of most brokers.
    pub agreed: &'a BTreeMap<String, String>,
    /// See [`DynamicConfigs::switches`]. One that is safer than the broker's own counts as set for all brokers.
    pub switches: &'a BTreeMap<String, String>,
    /// See [`DynamicConfigs::factor`].
    pub factor: Option<usize>,
    /// From the broker's file, environment and flags.
    pub fixed: &'a BrokerConfig,
}

impl<'a> Layers<'a> {
    /// Returns the configuration layers that apply to `broker`.
    #[must_use]
    pub fn of(dynamic: &'a DynamicConfigs, broker: BrokerId, fixed: &'a BrokerConfig) -> Self {
        Self {
            broker: dynamic.brokers.get(&broker),
            default: &dynamic.default,
            agreed: &dynamic.agreed,
            switches: &dynamic.switches,
            factor: dynamic.factor,
            fixed,
        }
    }

    /// Returns the values of `own` and of the synonyms of `key` from all layers, highest precedence first.
    /// Within a layer, earlier keys take precedence.
    fn candidates(&self, own: Option<&Key>, key: &Key) -> impl Iterator<Item = Candidate> {
        let synonyms = key.synonyms.iter().filter_map(|synonym| Some((synonym.key?, synonym.factor)));
        let keys = own.map(|own| (own, 1)).into_iter().chain(synonyms);
        let sources = [Source::DynamicBroker, Source::DynamicDefault, Source::Static, Source::Default];
        sources.into_iter().flat_map(move |source| {
            keys.clone().filter_map(move |(key, factor)| {
                Some(Candidate { name: key.name, value: self.value_in(source, key)?, factor, source })
            })
        })
    }

    fn value_in(&self, source: Source, key: &Key) -> Option<String> {
        match source {
            Source::Topic | Source::ClientMetrics | Source::Group => None,
            Source::DynamicBroker => self.broker?.get(key.name).cloned(),
            Source::DynamicDefault => {
                self.default.get(key.name).cloned().or_else(|| switches::overriding(self.switches, key, self.fixed))
            }
            Source::Static => self.agreed.get(key.name).or_else(|| self.fixed.values.get(key.name)).cloned(),
            Source::Default => match self.factor {
                Some(factor) if key.name == DEFAULT_REPLICATION_FACTOR.name => Some(factor.to_string()),
                _ => key.default_text(),
            },
        }
    }

    /// Returns the values of a broker key and its synonyms from all layers, highest precedence first. The list is empty
    /// if none of them is set or has a default.
    #[must_use]
    pub fn broker_candidates(&self, key: &Key) -> Vec<Candidate> {
        self.candidates(Some(key), key).collect()
    }

    /// Returns the broker-level and default values for a topic key, highest precedence first.
    #[must_use]
    pub fn topic_candidates(&self, key: &Key) -> Vec<Candidate> {
        self.candidates(None, key).collect()
    }

    /// Returns the effective value of a topic key as text.
    #[must_use]
    pub fn topic_value(&self, overrides: &BTreeMap<String, String>, key: &Key) -> Option<String> {
        let inherited = || self.candidates(None, key).next().map(|candidate| candidate.scaled());
        overrides.get(key.name).cloned().or_else(inherited).or_else(|| key.default_text())
    }

    /// Returns the effective value of a broker key as text.
    #[must_use]
    pub fn broker_value(&self, key: &Key) -> Option<String> {
        self.candidates(Some(key), key).next().map(|candidate| candidate.scaled())
    }

    /// Whether any layer above the default has a value for `key`.
    #[must_use]
    pub fn is_set<T>(&self, key: BrokerKey<T>) -> bool {
        self.candidates(Some(key.key), key.key).any(|one| one.source != Source::Default)
    }

    /// Returns the effective value of a broker key.
    #[must_use]
    pub fn get<T: KeyValue>(&self, key: BrokerKey<T>) -> T {
        key.parse(self.broker_value(key.key))
    }

    /// Returns the effective value of a key of a topic with these `overrides`.
    #[must_use]
    pub fn of_topic<T: KeyValue>(&self, overrides: &BTreeMap<String, String>, key: TopicKey<T>) -> T {
        key.parse(self.topic_value(overrides, key.key))
    }
}

impl Candidate {
    /// Converts the value to the unit of the requested key. Negative numbers mean "no limit" and are not scaled.
    #[must_use]
    pub fn scaled(&self) -> String {
        match self.value.parse::<i64>() {
            Ok(number) if self.factor != 1 && number >= 0 => number.saturating_mul(self.factor).to_string(),
            _ => self.value.clone(),
        }
    }
}
